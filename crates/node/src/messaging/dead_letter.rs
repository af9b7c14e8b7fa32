//! Stores the attempts at a failing message, and publishes it on the dead-letter topic after the last.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use replica::consumer::{Attempt, Attempts};
use replica::{Action, KeyRange, Transaction};
use serde_json::json;

use super::consumer::Consumer;
use super::exact::settled;
use super::{Message, MessagingError, Output};
use crate::error::{Error, Result};

const KEY: &str = "attempt";

#[derive(Default)]
pub(super) struct StoredAttempts {
    pub(super) attempts: Attempts,
    stored: Option<Attempt>,
}

impl StoredAttempts {
    pub(super) async fn load(consumer: &Consumer, out: &Output) -> Result<StoredAttempts> {
        let record = out.kv().get(consumer.subkey(KEY)).await?;
        let stored: Option<Attempt> = record.and_then(|it| serde_json::from_slice(&it.value).ok());
        Ok(StoredAttempts {
            attempts: Attempts::resume(stored.clone()),
            stored,
        })
    }

    /// Returns the action that deletes the stored record, for the transaction that commits its message.
    pub(super) fn deletion(&self, consumer: &Consumer) -> Option<Action> {
        self.stored
            .as_ref()
            .map(|_| Action::Delete(KeyRange::Key(consumer.subkey(KEY).into())))
    }

    pub(super) fn on_deleted(&mut self) {
        self.stored = None;
    }

    /// Stores the record if it has changed.
    pub(super) async fn save(&mut self, consumer: &Consumer, out: &Output) -> Result<()> {
        if self.stored == self.attempts.record {
            return Ok(());
        }
        let action = match &self.attempts.record {
            Some(it) => Action::put(
                consumer.subkey(KEY),
                serde_json::to_vec(it).expect("an attempt is plain data"),
            ),
            None => Action::Delete(KeyRange::Key(consumer.subkey(KEY).into())),
        };
        Box::pin(out.kv().transact(Transaction::of([action]))).await?;
        self.stored.clone_from(&self.attempts.record);
        Ok(())
    }
}

/// Publishes a dead letter, and waits until the broker has accepted it.
pub(super) async fn publish(
    consumer: &Consumer,
    out: &Output,
    topic: &str,
    message: &Message,
    attempt: &Attempt,
) -> Result<()> {
    let Attempt { count, cause, .. } = attempt;
    let cause = cause
        .as_deref()
        .unwrap_or("the process or its connection ended during the call");
    let mut letter = json!({ "topic": message.topic, "cause": cause, "attempts": count, "consumer": consumer.name, "node": consumer.node.name() });
    match str::from_utf8(&message.payload) {
        Ok(text) => letter["payload"] = text.into(),
        Err(_) => letter["payload_base64"] = BASE64.encode(&message.payload).into(),
    }
    match out.publish(topic, letter.to_string()).await {
        // The payload alone has passed the broker before.
        Err(Error::Messaging(MessagingError::TooLarge { .. })) => {
            out.publish(topic, &message.payload).await?
        }
        published => published?,
    }
    settled(out).await?;
    consumer.warn(&format!("gave up the message on {:?} after {count} attempts, and published it on {topic:?}: {cause}", message.topic));
    Ok(())
}
