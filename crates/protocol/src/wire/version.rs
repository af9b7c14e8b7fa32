//! The oldest frame version that has a body. A process that reads only older ones would refuse it or, worse,
//! take it for something else.

use raft::message::Fetched;
use raft::{Configuration, Entry, Payload};

use crate::wire::command::command_version;
use crate::wire::{Body, Write};

impl Body {
    /// The lowest frame version in which this may be said: a process that reads only older ones would refuse
    /// it, or, worse, take it for something else.
    ///
    /// Fields that an older build may skip without harm raise nothing.
    pub fn version(&self) -> u8 {
        match self {
            Body::Consensus(message, _) => message_version(&message.body),
            Body::Request(request) => request.operation.version(),
            Body::Reply(reply) => reply.answer.version(),
            // An older build would form a cluster in which the witness is a voter like any other.
            Body::Hello(hello) if hello.witness || hello.holds.has_witnesses() => 2,
            Body::Handshake(_)
            | Body::Hello(_)
            | Body::Probe
            | Body::Occupied(_)
            | Body::StatusRequest
            | Body::Status(..)
            | Body::StaleRead(_)
            | Body::Stale(_) => 1,
            Body::SaveRequest(_)
            | Body::Save(_)
            | Body::ChunkRequest(_)
            | Body::Chunk(_)
            | Body::Watch(_)
            | Body::Watched(_)
            | Body::Duplicate(_)
            | Body::RollCall(_)
            | Body::RollAnswer(_)
            | Body::Part(_)
            | Body::Several(_) => 2,
            Body::Pairing(_)
            | Body::TakeOver(_)
            | Body::BackingPoll(_)
            | Body::BackingReply(_)
            | Body::BackingRelease(_) => 3,
        }
    }
}

impl Write {
    /// The frame version that has [`Write::raise_tokens`]: an older build would store the key, and leave its revision.
    #[doc(hidden)]
    pub const RAISE_VERSION: u8 = 3;

    /// The lowest frame version that has it.
    #[doc(hidden)]
    pub fn version(&self) -> u8 {
        match self {
            Write::Own(_) if self.raises_revision_to().is_some() => Write::RAISE_VERSION,
            Write::Put { lease, .. } if lease.is_some() => 2,
            Write::Put { .. } | Write::Delete { .. } | Write::CompareAndSwap { .. } => 1,
            Write::Transaction(_)
            | Write::Grant { .. }
            | Write::Revoke(_)
            | Write::Expire(_)
            | Write::Own(_) => 2,
        }
    }
}

fn message_version(message: &raft::message::Body) -> u8 {
    use raft::message::Body as Raft;
    match message {
        Raft::Append(append) => entries_version(&append.entries),
        Raft::SnapshotChunk(chunk) => snapshot_version(&chunk.meta),
        // A voter that does not know that the leader asked for this would not vote.
        Raft::RequestVote(request) if request.transfer => 2,
        Raft::RequestPreVote(_)
        | Raft::PreVote(_)
        | Raft::RequestVote(_)
        | Raft::Vote(_)
        | Raft::Acknowledge(_)
        | Raft::Reject(_)
        | Raft::SnapshotProgress(_) => 1,
        Raft::Fetched(Fetched::Entries(fetched)) => entries_version(&fetched.entries).max(2),
        Raft::TimeoutNow(_) | Raft::Fetch(_) | Raft::Fetched(_) => 2,
    }
}

fn entries_version(entries: &[Entry]) -> u8 {
    let versions = entries.iter().map(|entry| payload_version(&entry.payload));
    versions.max().unwrap_or(1)
}

/// The lowest frame version that has this log entry.
pub fn payload_version(payload: &Payload) -> u8 {
    match payload {
        Payload::Noop => 1,
        Payload::Command(command) => command_version(command),
        Payload::Configuration(configuration, _) => configuration_version(configuration),
        Payload::LeaseEpoch(_) => 2,
    }
}

/// The lowest frame version that has all that this snapshot says of the log.
pub fn snapshot_version(meta: &raft::SnapshotMeta) -> u8 {
    let released = meta.epoch.number > 0;
    configuration_version(&meta.configuration).max(if released { 2 } else { 1 })
}

/// An older build takes a witness for a voter like any other, and does not wait before it commits
/// where leases are read.
fn configuration_version(configuration: &Configuration) -> u8 {
    let newer = !configuration.witnesses.is_empty() || configuration.settings.lease_reads;
    if newer { 2 } else { 1 }
}
