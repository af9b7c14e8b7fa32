//! What a node of a pair keeps in its data directory beside the log. Earlier releases ignore the file.

use std::time::Duration;

use bytes::Bytes;
use raft::{NodeKey, Time};
use serde::{Deserialize, Serialize};

/// How soon a write that has failed is repeated.
const RETRY: Duration = Duration::from_secs(5);

/// The content of the file, which is JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Notes {
    /// The node id. A directory that was emptied for a new node may still hold the notes of the old one.
    pub(super) id: String,
    /// The addresses of the broker through which the two nodes last met.
    pub(super) broker: Vec<String>,
    /// The peer's last session with that broker.
    pub(super) peer_session: Option<u64>,
    /// This node's last session with it, while this node votes alone.
    pub(super) own_session: Option<u64>,
    pub(super) permit: Option<StoredPermit>,
    /// An operator or a waiver has declared the peer off, and it has not been heard since.
    pub(super) is_vouched: bool,
    /// This node gave up its vote because its machine was shutting down.
    pub(super) was_shut_down: bool,
    /// This node has promised not to take over by time (`waiver.rs`).
    pub(super) has_waived: bool,
    /// The peer's process that has promised the same.
    pub(super) waived_by: Option<[u8; 16]>,
    /// The peer was seen leading with another cluster key, so it may have writes that this node lacks.
    pub(super) is_outdated: bool,
    /// All other members have been removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_last_member: bool,
}

/// The start of a permit (`silence.rs`). It counts only in the same boot, since no clock is sure to run across one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPermit {
    pub(super) boot: u64,
    /// The node's `--take-over-after`.
    pub(super) after_ms: u64,
    pub(super) micros: u64,
}

/// The notes, and how far they have reached the disk.
pub(super) struct Notebook {
    pub(super) notes: Notes,
    durable: Notes,
    writing: Option<Notes>,
    retry_at: Time,
}

impl Notebook {
    /// Reads the file. Notes that are damaged or belong to another node count as empty.
    pub(super) fn open(key: NodeKey, file: Option<&[u8]>) -> Notebook {
        let id = format!("{:032x}", key.0);
        let stored = file.and_then(|file| serde_json::from_slice::<Notes>(file).ok());
        let empty = Notes {
            id: id.clone(),
            ..Notes::default()
        };
        let notes = stored.filter(|notes| notes.id == id).unwrap_or(empty);
        Notebook {
            durable: notes.clone(),
            notes,
            writing: None,
            retry_at: Time(0),
        }
    }

    /// Has the next write create the file, even if there is nothing to note.
    pub(super) fn create(&mut self) {
        self.durable.id.clear();
    }

    /// The notes that the disk is known to hold.
    pub(super) fn durable(&self) -> &Notes {
        &self.durable
    }

    /// Each version that a restart might find.
    pub(super) fn versions(&self) -> impl Iterator<Item = &Notes> {
        [&self.notes, &self.durable]
            .into_iter()
            .chain(&self.writing)
    }

    /// Returns the file's new content.
    pub(super) fn begin_write(&mut self) -> Bytes {
        let json = serde_json::to_vec(self.writing.insert(self.notes.clone()));
        json.expect("notes are plain data").into()
    }

    /// When the next write is due, if the notes have changed.
    pub(super) fn deadline(&self) -> Option<Time> {
        (self.writing.is_none() && self.notes != self.durable).then_some(self.retry_at)
    }

    pub(super) fn on_written(&mut self, has_succeeded: bool, now: Time) {
        match self.writing.take() {
            Some(written) if has_succeeded => self.durable = written,
            _ => self.retry_at = now + RETRY,
        }
    }
}
