//! What a log holds, and what stands in for its beginning once that was compacted.

use bytes::Bytes;

use crate::configuration::Configuration;
use crate::id::{ClientId, Index, LeaseEpoch, LogPosition, NodeKey, RequestNumber, Term};
use crate::lease_source::LeaseSource;

/// One entry of the log.
///
/// On the wire and on disk the index is not repeated for each: entries are consecutive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Where the entry stands.
    pub index: Index,
    /// The term in which a leader appended it.
    pub term: Term,
    /// What it says.
    pub payload: Payload,
}

impl Entry {
    /// An entry from its parts.
    pub fn new(index: Index, term: Term, payload: Payload) -> Entry {
        Entry {
            index,
            term,
            payload,
        }
    }

    /// The entry with which every log begins: the cluster's first configuration.
    pub fn first(configuration: Configuration) -> Entry {
        Entry::new(
            Index(1),
            Term(1),
            Payload::Configuration(Box::new(configuration), None),
        )
    }

    /// The entry's index and term.
    pub fn position(&self) -> LogPosition {
        LogPosition::new(self.index, self.term)
    }

    /// The lease epoch that the entry opens.
    pub fn opens(&self) -> Option<LeaseEpoch> {
        let number = match self.payload {
            Payload::Noop => 0,
            Payload::LeaseEpoch(number) => number,
            Payload::Configuration(..) | Payload::Command(_) => return None,
        };
        let term = self.term;
        Some(LeaseEpoch { term, number })
    }

    /// Roughly the bytes that the entry takes in a frame or on disk; used for bounds only.
    pub fn size(&self) -> usize {
        match &self.payload {
            Payload::Noop | Payload::LeaseEpoch(_) => OVERHEAD,
            Payload::Command(command) => command.size(),
            Payload::Configuration(configuration, _) => {
                OVERHEAD + configuration.member_count() * 64
            }
        }
    }
}

/// About what an entry takes beside its data.
const OVERHEAD: usize = 32;

/// What an entry says. Variants are only ever added: the numbers stand on disks.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(flat)]
pub enum Payload {
    /// Opens a term, so that its leader can commit (Raft §5.4.2), and its lease epoch 0.
    #[n(0)]
    Noop,
    /// The cluster's members and settings from here on, and the source of their lease. Boxed: a node holds up to a
    /// hundred thousand entries, and few are this large.
    #[n(1)]
    Configuration(#[n(0)] Box<Configuration>, #[n(1)] Option<LeaseSource>),
    /// A client's command for the state machine.
    #[n(2)]
    Command(#[n(0)] Command),
    /// Opens another lease epoch of its term, since the one before was released in vain.
    #[n(3)]
    LeaseEpoch(#[n(0)] u64),
}

/// A command as the log carries it: opaque to consensus, numbered so that the state machine
/// recognises a retry.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Command {
    /// The client that asked.
    #[n(0)]
    pub client: ClientId,
    /// Which of its requests this is.
    #[n(1)]
    pub request: RequestNumber,
    /// What the state machine is to do.
    #[cbor(n(2), with = "crate::codec")]
    pub data: Bytes,
}

impl Command {
    /// One request of one client.
    pub fn new(client: ClientId, request: RequestNumber, data: Bytes) -> Command {
        Command {
            client,
            request,
            data,
        }
    }

    /// Roughly the bytes that it takes as an entry; used for bounds only.
    pub fn size(&self) -> usize {
        OVERHEAD + self.data.len()
    }
}

/// Term and vote, which a node may never forget (Raft §5.1), and how much of its log it may never give up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct HardState {
    /// The newest term that this node has taken part in.
    #[n(0)]
    pub term: Term,
    /// The candidate that it voted for in that term.
    #[n(1)]
    pub voted_for: Option<NodeKey>,
    /// The entries up to here are committed, and on this disk. Stored with the next entries, so it may lag.
    #[cbor(n(2), with = "crate::codec::unless_default", has_nil)]
    pub committed: Index,
}

impl HardState {
    /// A term and a vote, with no commit index stored yet.
    pub fn new(term: Term, voted_for: Option<NodeKey>) -> HardState {
        HardState {
            term,
            voted_for,
            committed: Index::default(),
        }
    }
}

/// The state as of one applied entry, in place of all entries up to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// What the snapshot stands for.
    pub meta: SnapshotMeta,
    /// The state machine's own encoding of its state.
    pub data: Bytes,
}

/// What a snapshot stands for: position and configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SnapshotMeta {
    /// The last entry whose effect the snapshot contains.
    #[n(0)]
    pub last: LogPosition,
    /// The configuration in force there: the entry that set it is gone with the log.
    #[n(1)]
    pub configuration: Configuration,
    /// The newest lease epoch opened by then.
    #[cbor(n(2), with = "crate::codec::unless_default", has_nil)]
    pub epoch: LeaseEpoch,
    /// The source of the configuration's lease, if its entry recorded one.
    #[n(3)]
    pub lease_source: Option<LeaseSource>,
}

impl SnapshotMeta {
    /// The description of a snapshot from before any lease epoch.
    pub fn new(last: LogPosition, configuration: Configuration) -> SnapshotMeta {
        SnapshotMeta {
            last,
            configuration,
            epoch: LeaseEpoch::default(),
            lease_source: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Settings;

    fn entry(payload: Payload) -> Entry {
        Entry::new(Index(1), Term(1), payload)
    }

    /// What an entry weighs when windows and budgets are filled.
    /// Between two snapshots a log holds up to a hundred thousand entries.
    #[test]
    fn an_entry_is_small() {
        assert!(size_of::<Entry>() <= 72);
    }

    #[test]
    fn sizes() {
        let command = Command::new(
            ClientId(1),
            RequestNumber(1),
            Bytes::from_static(b"1234567"),
        );
        let members = (1..=3).map(|n| (NodeKey(n), String::new())).collect();
        let configuration = Configuration::of(members, Settings::default());
        assert_eq!(entry(Payload::Noop).size(), 32);
        assert_eq!(entry(Payload::LeaseEpoch(1)).size(), 32);
        assert_eq!(entry(Payload::Command(command)).size(), 39);
        assert_eq!(
            entry(Payload::Configuration(Box::new(configuration), None)).size(),
            224
        );
    }
}
