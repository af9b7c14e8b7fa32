//! JSON operations that are calls of the library. MQTT and HTTP both answer them here.
//!
//! An operation of which a late copy could do harm (a write, a transaction, `unlock`) is a leader's task instead: the
//! leader does it once, in its own term.

use std::time::Duration;

use integration_rules::{ApiAnswer, ApiError, Call};
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::Order;
use raft_over_mqtt::{Error, ErrorKind, Result};
use replica::LeaseId;
use serde_json::json;

use super::places::keep_place;

/// How many leases an answer lists.
const MAX_LEASES: usize = 200;

/// As [`call`], for an answer that is published unencrypted: the history comes without the programs' output.
pub(crate) async fn call_in_public(kv: &Kv, asked: &Call) -> Result<ApiAnswer> {
    let Call::History(service) = asked else {
        return call(kv, asked).await;
    };
    let mut history = kv.history(service).await?;
    history.iter_mut().for_each(|event| event.output.clear());
    Ok(ApiAnswer::default().with("history", json!(history)))
}

pub(crate) async fn call(kv: &Kv, call: &Call) -> Result<ApiAnswer> {
    let answer = ApiAnswer::default();
    Ok(match call {
        Call::Keep(place) => {
            let position = keep_place(kv, place).await?;
            answer
                .with("held", position.ahead < place.permits.unwrap_or(1) as usize)
                .with("ahead", position.ahead)
                .with("token", position.token)
        }
        Call::Elected(name) => match kv.elected(name).await? {
            Some((value, token)) => answer
                .with_bytes("value", &value)
                .with("token", token.value()),
            None => answer.with("value", ()).with("token", ()),
        },
        Call::Transfer(to) => {
            // Asked for twice, leadership must not go on to a third node.
            let from = match to {
                None => Some(kv.members().await?.leader),
                Some(_) => None,
            };
            answer.with("leader", kv.transfer(to.as_deref(), from).await?)
        }
        Call::Leases => {
            let leases = kv.leases().await?;
            let listed = describe(kv, leases.iter().take(MAX_LEASES)).await?;
            answer.with("leases", listed).with("count", leases.len())
        }
        Call::Revoke(lease) => answer.with("revision", kv.revoke(*lease).await?.revision),
        Call::Services(name) => {
            let services = kv.watch_services().await?;
            let mut listed = services.list();
            listed.retain(|service| name.as_ref().is_none_or(|name| *name == service.name));
            answer
                .with("services", json!(listed))
                .with("drained", json!(services.drained()))
        }
        Call::AcceptCopy(service) => answer
            .with("ordered", true)
            .with("accepted", kv.accept_copy(service).await?),
        Call::Drill(service) => {
            kv.drill(service).await?;
            answer.with("ordered", true)
        }
        Call::History(service) => answer.with("history", json!(kv.history(service).await?)),
        Call::Maintain(service, order) => {
            kv.maintain(service, *order).await?;
            answer.with("ordered", true)
        }
        Call::Order(order) => match kv.store_order(order.clone()).await? {
            Order::Move { to, .. } => answer.with("ordered", true).with("target", to),
            _ => answer.with("ordered", true),
        },
    })
}

async fn describe(
    kv: &Kv,
    leases: impl Iterator<Item = &LeaseId>,
) -> Result<Vec<serde_json::Value>> {
    let mut listed = Vec::new();
    for lease in leases {
        let status = match kv.lease(*lease).await {
            Err(Error::NoSuchLease) => continue,
            status => status?,
        };
        listed.push(json!({
            "lease": lease.0,
            "seconds": Duration::from_millis(status.ttl_ms).as_secs_f64(),
            "remaining": Duration::from_millis(status.remaining_ms).as_secs_f64(),
            "keys": status.keys,
        }));
    }
    Ok(listed)
}

/// An error of the library as a JSON answer.
pub(crate) fn api_error(error: Error) -> ApiError {
    let code = match error.kind() {
        ErrorKind::Unknown => "unknown",
        ErrorKind::Busy | ErrorKind::NotYet => "busy",
        ErrorKind::Full => "full",
        ErrorKind::Refused | ErrorKind::LeaseEnded => "refused",
        ErrorKind::TooLarge => "too_large",
        _ => "unavailable",
    };
    match error {
        Error::Compacted { oldest } => ApiError::compacted(oldest),
        _ => ApiError::new(code, error.to_string()),
    }
}
