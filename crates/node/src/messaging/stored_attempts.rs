//! Stores the attempts at a failing message in a key, so that they count on every node.
//!
//! Retained messages have a key of their own, because each leader handles them before the session's messages. The broker
//! does not mark them as redelivered. Instead their key exists from the start of a *pass* over them until its end, and a
//! leader that finds it records each call.

use replica::consumer::{Attempt, Attempts};
use replica::{Action, KeyRange, Transaction};
use serde::{Deserialize, Serialize};

use super::Message;
use super::consumer::Consumer;
use crate::error::Result;
use crate::state::kv::Kv;

const KEY: &str = "attempt";
const PASS_KEY: &str = "retained";

#[derive(Clone)]
pub(super) struct StoredAttempts {
    pub(super) attempts: Attempts,
    /// The pass over the retained messages, while it lasts.
    pass: Option<Pass>,
    key: String,
    stored: Option<Vec<u8>>,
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
        let mut loaded = StoredAttempts::read(consumer.subkey(KEY), kv).await?;
        loaded.attempts = Attempts::resume(loaded.parse());
        Ok(loaded)
    }

    /// Reads the record of the retained messages. Saving it begins a pass.
    pub(super) async fn load_pass(consumer: &Consumer, kv: &Kv) -> Result<StoredAttempts> {
        let mut loaded = StoredAttempts::read(consumer.subkey(PASS_KEY), kv).await?;
        let pass = Pass {
            is_repeat: loaded.stored.is_some(),
            ..loaded.parse().unwrap_or_default()
        };
        (loaded.attempts, loaded.pass) = (Attempts::resume(pass.attempt.clone()), Some(pass));
        Ok(loaded)
    }

    async fn read(key: String, kv: &Kv) -> Result<StoredAttempts> {
        Ok(StoredAttempts {
            attempts: Attempts::default(),
            pass: None,
            stored: kv.get(key.clone()).await?.map(|it| it.value.into()),
            key,
        })
    }

    fn parse<T: for<'a> Deserialize<'a>>(&self) -> Option<T> {
        serde_json::from_slice(self.stored.as_ref()?).ok()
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
    pub(super) async fn save(&mut self, kv: &Kv) -> Result<()> {
        if let Some(action) = self.take_change() {
            Box::pin(kv.transact(Transaction::of([action]))).await?;
        }
        Ok(())
    }
}
