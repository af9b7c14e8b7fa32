//! Removes a cluster from Home Assistant. This needs neither a node nor the cluster key.

use std::time::Duration;

use bytes::Bytes;
use integration_rules::Withdrawal;
use mqtt::{Answer, PublishError, Publisher};
use raft_over_mqtt::__private::{ClientId, checked, plain_session, random};
use raft_over_mqtt::config::Timeout;
use raft_over_mqtt::{Error, Mqtt, Result};
use replica::{Publish, Topics};

use crate::home_assistant::invalid_prefix;

const THROTTLED_PAUSE: Duration = Duration::from_millis(550);

/// Removes the cluster's device from Home Assistant, and its retained messages from the broker.
///
/// Running nodes do not announce the device again until they restart.
///
/// # Errors
/// Fails if an argument is invalid, if the broker cannot be reached within `timeout`, or if an MQTT 5 broker reports
/// that its access list forbids the removal.
pub async fn remove_from_home_assistant(
    mqtt: Mqtt,
    prefix: &str,
    cluster: &str,
    discovery_prefix: &str,
    timeout: impl Into<Timeout>,
) -> Result<()> {
    let timeout = timeout.into();
    let mqtt = mqtt.needing_broker()?.with_patience(timeout);
    let topics = Topics::new(prefix, &checked("cluster", cluster)?)?;
    let withdrawal = Withdrawal::of(discovery_prefix, &topics)
        .map_err(|source| invalid_prefix(discovery_prefix, source))?;
    let id = mqtt.given_client_id().cloned().map_or_else(
        || Ok::<_, Error>(format!("client-{:016x}", u64::from_be_bytes(random()?))),
        |ClientId(id)| Ok(id),
    )?;
    let mut done = Ok(());
    for options in mqtt.split().map(|broker| broker.first()) {
        // Of several brokers one may be down: the device is removed where it can be.
        done = done.and(withdraw(options, &withdrawal, &id, timeout).await);
    }
    done
}

async fn withdraw(
    options: mqtt::Options,
    withdrawal: &[Publish],
    id: &str,
    timeout: Timeout,
) -> Result<()> {
    let (id, late) = (id.to_owned(), timeout.no_session().into());
    let (publisher, _events) =
        plain_session(options, move |_| id.clone(), &[], timeout.left(), late).await?;
    let removed = tokio::time::timeout(timeout.left(), async {
        for Publish { topic, payload, .. } in withdrawal.iter().cloned() {
            let taken = retain(&publisher, &topic, payload).await;
            taken.map_err(|error| not_taken(&topic, &error))?;
        }
        Ok(())
    });
    let removed = removed
        .await
        .unwrap_or(Err(Error::Unknown(timeout.limit())));
    let _ = tokio::time::timeout(timeout.left(), publisher.disconnect()).await;
    removed
}

/// Sends the message again while the broker limits the rate: a node may just have published on the topic.
async fn retain(
    publisher: &Publisher,
    topic: &str,
    payload: Bytes,
) -> std::result::Result<(), PublishError> {
    loop {
        let mut delivery = publisher.publish_acknowledged(topic, payload.clone(), true)?;
        let taken = delivery.wait().await;
        if !delivery.refusal().is_some_and(Answer::is_throttled) {
            return taken;
        }
        tokio::time::sleep(THROTTLED_PAUSE).await;
    }
}

fn not_taken(topic: &str, error: &PublishError) -> Error {
    let hint = match error {
        // With MQTT 3.1.1 a broker has no other way to say so.
        PublishError::Unanswered => "; some brokers hang up on what their ACL forbids",
        PublishError::Refused { .. } => "; allow it in its ACL or limits",
        _ => "",
    };
    Error::Refused(format!(
        "a message on {topic} was not delivered: {error}{hint}"
    ))
}
