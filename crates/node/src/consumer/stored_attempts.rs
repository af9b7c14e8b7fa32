//! Stores the attempts at a failing message in a key, so that they count on every node.
//!
//! Retained messages have a key of their own, because each leader handles them before the session's messages. The broker
//! does not mark them as redelivered. Instead their key exists from the start of a *pass* over them until its end, and a
//! leader that finds it records each call.
//!
//! Nodes without a lasting disk forget their keys if they all crash. A leader that has lost the keys, or finds a
//! record, therefore also retains a copy at the broker.

use replica::consumer::{Attempt, Attempts};
use replica::{Action, KeyRange, Transaction};
use serde::{Deserialize, Serialize};

use super::Output;
use super::consume::Consumer;
use super::exact::settled;
use super::retained::SideConnection;
use crate::error::Result;
use crate::kv::Kv;
use crate::messaging::{Message, PublishOptions};

const KEY: &str = "attempt";
const PASS_KEY: &str = "retained";

/// The ends of the topics of their copies.
pub(super) const COPY: &str = "-attempt";
pub(super) const PASS_COPY: &str = "-retained";

#[derive(Clone)]
pub(super) struct StoredAttempts {
    pub(super) attempts: Attempts,
    /// The pass over the retained messages, while it lasts.
    pass: Option<Pass>,
    key: String,
    stored: Option<Vec<u8>>,
    /// The topic of the broker's copy and its contents, if one is kept.
    copy: Option<(String, Vec<u8>)>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Pass {
    attempt: Option<Attempt>,
    /// The checksums of the messages that were given up after a crash. Two such messages would otherwise take turns.
    given_up: Vec<u32>,
    #[serde(skip)]
    is_repeat: bool,
}

impl StoredAttempts {
    /// Reads the record of the session's messages.
    pub(super) async fn load(consumer: &Consumer, kv: &Kv) -> Result<StoredAttempts> {
        StoredAttempts::read(consumer.subkey(KEY), None, kv).await
    }

    /// Reads the record of the retained messages. Saving it begins a pass.
    pub(super) async fn load_pass(consumer: &Consumer, kv: &Kv) -> Result<StoredAttempts> {
        StoredAttempts::read(consumer.subkey(PASS_KEY), Some(Pass::default()), kv).await
    }

    async fn read(key: String, pass: Option<Pass>, kv: &Kv) -> Result<StoredAttempts> {
        let mut loaded = StoredAttempts {
            attempts: Attempts::default(),
            pass,
            stored: kv.get(key.clone()).await?.map(|it| it.value.into()),
            key,
            copy: None,
        };
        if let Some(record) = loaded.stored.clone() {
            loaded.resume(&record);
        }
        Ok(loaded)
    }

    fn resume(&mut self, record: &[u8]) {
        self.attempts = Attempts::resume(match &mut self.pass {
            Some(pass) => {
                *pass = serde_json::from_slice(record).unwrap_or_default();
                pass.is_repeat = true;
                pass.attempt.clone()
            }
            None => serde_json::from_slice(record).ok(),
        });
    }

    /// Whether the cluster's key holds a record.
    pub(super) fn exists(&self) -> bool {
        self.stored.is_some()
    }

    /// Continues from the broker's copy and keeps it up to date, unless the broker forbids its topic.
    pub(super) async fn use_copy(&mut self, consumer: &Consumer, side: Option<SideConnection>) {
        let topic = consumer.topic(self.pass.as_ref().map_or(COPY, |_| PASS_COPY));
        if let Some(record) = consumer.swap_retained_on(side, topic.clone(), None).await {
            if self.stored.is_none() && !record.is_empty() {
                self.resume(record.as_bytes());
            }
            self.copy = Some((topic, record.into_bytes()));
        }
    }

    /// Leaves out the retained messages that this pass has given up, and begins with the recorded one.
    pub(super) fn arrange(&self, retained: &mut Vec<Message>) {
        let Some(pass) = self.pass.as_ref().filter(|it| it.is_repeat) else {
            return;
        };
        retained.retain(|it| !pass.given_up.contains(&it.checksum()));
        let recorded = pass.attempt.as_ref().map(|it| it.checksum);
        let first = retained
            .iter()
            .position(|it| Some(it.checksum()) == recorded);
        retained.rotate_left(first.unwrap_or(0));
    }

    /// Returns whether the next call may be the one that has ended an earlier pass, and makes sure that it is recorded.
    pub(super) fn suspect_pass(&mut self) -> bool {
        let is_repeat = self.pass.as_ref().is_some_and(|it| it.is_repeat);
        if is_repeat {
            self.attempts.record_next_redelivery();
        }
        is_repeat
    }

    pub(super) fn on_given_up(&mut self, attempt: &Attempt) {
        if let Some(pass) = self.pass.as_mut().filter(|_| attempt.cause.is_none()) {
            pass.given_up.push(attempt.checksum);
        }
    }

    pub(super) fn end_pass(&mut self) {
        (self.pass, self.attempts.record) = (None, None);
    }

    /// Returns the action that stores the record, if that has changed. The caller commits it, or gives up this value.
    pub(super) fn take_change(&mut self) -> Option<Action> {
        let attempt = self.attempts.record.clone();
        let value = match self.pass.clone() {
            Some(pass) => Some(serde_json::to_vec(&Pass { attempt, ..pass })),
            None => attempt.map(|it| serde_json::to_vec(&it)),
        };
        let value = value.map(|it| it.expect("an attempt is plain data"));
        (std::mem::replace(&mut self.stored, value) != self.stored).then(|| match &self.stored {
            Some(value) => Action::put(self.key.clone(), value.clone()),
            None => Action::Delete(KeyRange::Key(self.key.clone().into())),
        })
    }

    /// Stores the record if it has changed. After an error the connection ends, and the next one reads it again.
    pub(super) async fn save(&mut self, out: &Output) -> Result<()> {
        if let Some(action) = self.take_change() {
            Box::pin(out.kv().transact(Transaction::of([action]))).await?;
        }
        let record = self.stored.as_deref().unwrap_or_default();
        if let Some((topic, copy)) = self.copy.as_mut().filter(|(_, it)| it != record) {
            *copy = record.to_vec();
            let retain = PublishOptions::default().retain(true);
            Box::pin(out.publish_with(&**topic, record, retain)).await?;
            settled(out).await?;
        }
        Ok(())
    }
}
