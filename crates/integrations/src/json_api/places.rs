//! A place in a queue that belongs to a named owner instead of a session: the locks and elections of JSON requests.
//!
//! The place has a lease of its own, which each request renews. So its client needs no lasting connection, and may go on
//! at another node.

use std::time::Duration;

use integration_rules::OwnedPlace;
use raft_over_mqtt::__private::check_permits;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Error, Result};
use replica::{Action, Condition, KeyRange, KeyValue, LeaseId, Target};

/// An owner's position in a queue.
pub(crate) struct Position {
    /// The number of contenders before the owner.
    pub(crate) ahead: usize,
    pub(crate) token: u64,
}

/// Takes the owner's place, or renews it.
pub(crate) async fn keep_place(kv: &Kv, place: &OwnedPlace) -> Result<Position> {
    let queue = KeyRange::Prefix(place.queue.clone());
    let mut entries = kv.list(queue.clone()).await?.pairs;
    let known = entries.iter().find(|entry| entry.key == place.key);
    // A holder that changed its number of permits could let others in beside it.
    if let Some(permits) = place.permits {
        check_permits(permits, known.map(|known| &known.value))?;
    }
    let ttl = match known {
        Some(known) => renew(kv, known.lease).await?,
        None => None,
    };
    let known = known.filter(|_| ttl.is_some());
    if ttl != Some(place.ttl) || known.is_some_and(|known| known.value != place.value) {
        // If the same owner asks twice at once, the other request may write the key.
        write_place(kv, place, known).await?;
        entries = kv.list(queue).await?.pairs;
    }
    let own = entries.iter().find(|entry| entry.key == place.key);
    let own = own.ok_or(Error::Busy)?;
    let ahead = || entries.iter().filter(|entry| entry.created < own.created);
    if let Some(permits) = place.permits
        && let Err(error) = check_permits(permits, ahead().map(|entry| &entry.value))
    {
        let _ = kv.revoke(own.lease).await;
        return Err(error);
    }
    Ok(Position {
        ahead: ahead().count(),
        token: own.created,
    })
}

/// Renews a lease. Returns its time to live, or `None` if it has ended.
async fn renew(kv: &Kv, lease: LeaseId) -> Result<Option<Duration>> {
    match kv.keep_alive(lease).await {
        Ok(granted) => Ok(Some(Duration::from_millis(granted.grant.ttl_ms))),
        Err(Error::NoSuchLease) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes the key under a new lease. A `known` key moves to that lease and keeps its position.
async fn write_place(kv: &Kv, place: &OwnedPlace, known: Option<&KeyValue>) -> Result<()> {
    let lease = kv.grant(place.ttl).await?.lease();
    let unchanged = Condition::equal(
        place.key.clone(),
        Target::Created(known.map_or(0, |known| known.created)),
    );
    let put = Action::put_with(place.key.clone(), place.value.clone(), Some(lease));
    let written = kv.act([unchanged], [put]).await;
    let unused = match &written {
        Ok(done) if done.succeeded => known.map(|known| known.lease),
        Err(Error::Unknown(_)) => None,
        _ => Some(lease),
    };
    if let Some(unused) = unused {
        let _ = kv.revoke(unused).await;
    }
    written.map(drop)
}
