//! Recognises a repeated write by a record in the state.

use bytes::Bytes;
use protocol::hash::digest;
use protocol::state::pair::PAIR_OVERHEAD;
use protocol::state::reserved::REQUESTS;
use protocol::state::{Action, LeaseId};

/// The size of a record in the state.
pub(crate) const RECORD_BYTES: usize = REQUESTS.len() + 16 + 17 + PAIR_OVERHEAD;

/// The identity of a write, by which its copies are recognised.
#[derive(Clone, Copy, Debug, Eq)]
pub struct WriteId {
    /// A hash of the sender's name for the write. A sender may use one name for several writes.
    pub name: [u8; 16],
    /// A hash of the write's contents.
    pub words: [u8; 16],
    /// Another name under which the same write may have been recorded.
    pub other_name: Option<[u8; 16]>,
    /// Another name under which it is recorded too.
    pub also_recorded_as: Option<[u8; 16]>,
}

impl PartialEq for WriteId {
    fn eq(&self, other: &WriteId) -> bool {
        (self.name, self.words) == (other.name, other.words)
    }
}

pub(crate) fn record_key(name: [u8; 16]) -> Bytes {
    [REQUESTS, &name].concat().into()
}

impl WriteId {
    /// The id with these hashes of name and contents.
    pub fn of(name: [u8; 32], words: [u8; 32]) -> WriteId {
        let half = |digest: [u8; 32]| digest[..16].try_into().expect("half of 32 bytes");
        WriteId {
            name: half(name),
            words: half(words),
            other_name: None,
            also_recorded_as: None,
        }
    }

    /// Returns this id with a second name under which its record is looked up.
    pub fn or_called(self, other: [u8; 32]) -> WriteId {
        let other_name = Some(WriteId::of(other, other).name);
        WriteId { other_name, ..self }
    }

    /// Returns this id with a second name under which it is recorded.
    pub fn also_recorded_as(self, other: [u8; 32]) -> WriteId {
        let also_recorded_as = Some(WriteId::of(other, other).name);
        WriteId {
            also_recorded_as,
            ..self
        }
    }

    /// Whether the two ids may refer to the same record.
    pub(crate) fn may_be(self, other: WriteId) -> bool {
        self.name == other.name
            || self.other_name == Some(other.name)
            || other.other_name == Some(self.name)
    }

    /// The id of a request with this `id` that did not come over MQTT.
    pub fn of_request(sender: &str, id: &str, request: &[u8]) -> WriteId {
        WriteId::of(
            digest(&[sender.as_bytes(), id.as_bytes()]),
            digest(&[request]),
        )
    }

    /// The key of its record.
    pub fn record_key(self) -> Bytes {
        record_key(self.name)
    }

    pub(crate) fn record_keys(self) -> impl Iterator<Item = Bytes> {
        let names = [Some(self.name), self.also_recorded_as];
        names.into_iter().flatten().map(record_key)
    }

    /// Returns the actions that record whether the write was applied.
    pub fn records(self, applied: bool, lease: LeaseId) -> impl Iterator<Item = Action> {
        let value: Bytes = [&[u8::from(applied)], &self.words[..]].concat().into();
        self.record_keys().map(move |key| Action::Put {
            key,
            value: value.clone(),
            lease: Some(lease),
        })
    }

    /// Whether this write was applied, by its record; `None` if the record is of another write with this name.
    pub fn recorded(self, record: &[u8]) -> Option<bool> {
        let (applied, words) = record.split_first()?;
        (words == self.words).then_some(*applied == 1)
    }
}
