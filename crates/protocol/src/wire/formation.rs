//! How a cluster is formed: what nodes say of themselves before it is, and the record that they agree on.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use raft::{Checksum, ClientId, Configuration, Entry, Index, LogPosition, NodeKey, Settings, Term};

use crate::hash::sha256;
use crate::state::missing_writes::KeysVersion;
use crate::wire::to_vec;

/// What a node says of itself in the lobby.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Hello {
    /// An answer is wanted.
    #[n(0)]
    pub question: bool,
    /// What the sender's disk holds.
    #[n(1)]
    pub holds: Holds,
    /// The voters that it was started with, sorted; empty for an observer.
    #[n(2)]
    pub voters: Vec<String>,
    /// The settings that it would form the cluster with.
    #[n(3)]
    pub settings: Settings,
    /// The keys it has heard of those voters that are as empty as itself.
    #[n(4)]
    pub heard: BTreeMap<String, NodeKey>,
    /// Instead of naming voters it would form the cluster with so many of those that say the
    /// same; `heard` then holds the voters that it would choose.
    #[n(5)]
    pub expect: Option<u32>,
    /// It would be a witness.
    #[cbor(n(6), with = "raft::codec::unless_default", has_nil)]
    pub witness: bool,
    /// It would found the cluster alone, or join one that is there.
    #[cbor(n(7), with = "raft::codec::unless_default", has_nil)]
    pub auto: bool,
    /// How the cluster stands that it is of.
    #[n(8)]
    pub standing: Option<Standing>,
    /// How the sender stands in consensus. Clients and nodes without a cluster send none.
    #[n(9)]
    pub report: Option<Box<Report>>,
    /// From an empty node: the nodes that store keys according to the broker, which may have forgotten that since. From
    /// a member: the peers that had keys, and have returned without state.
    #[cbor(n(10), with = "raft::codec::unless_default", has_nil)]
    pub keys_on: Vec<String>,
}

impl Hello {
    /// Whether a hello is of a node of another formed cluster than ours.
    pub fn is_foreign_to(&self, ours: Option<&Formation>) -> bool {
        match (ours, &self.holds) {
            // A record without voters cannot have been formed by any node.
            (Some(ours), Holds::Formed(theirs)) => ours != theirs && !theirs.voters.is_empty(),
            _ => false,
        }
    }
}

/// What decides whether two nodes are of one history, and which of two clusters may hold claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Report {
    /// The sender is its cluster's leader.
    #[n(0)]
    pub leads: bool,
    /// It knows a leader.
    #[n(1)]
    pub is_led: bool,
    /// The sender's term.
    #[n(2)]
    pub term: Term,
    /// How many voters and learners its cluster has.
    #[n(3)]
    pub members: u32,
    /// Its last entry that it knows to be committed.
    #[n(4)]
    pub committed: Option<Committed>,
    /// The voters, if the cluster has no leader and no keys of users.
    #[cbor(n(5), with = "raft::codec::unless_default", has_nil)]
    pub awaited: BTreeMap<NodeKey, String>,
    /// To another cluster: no fencing token of the sender's cluster is higher.
    #[cbor(n(6), with = "raft::codec::unless_default", has_nil)]
    pub highest_token: u64,
    /// The receiver's founder has the name of a member of the sender's cluster.
    #[cbor(n(7), with = "raft::codec::unless_default", has_nil)]
    pub knows_founder: bool,
    /// The sender leads, and wants claims to begin in its cluster.
    #[n(8)]
    pub bid: Option<u64>,
    /// The receiver's bid, once no claim of the sender's cluster is alive.
    #[n(9)]
    pub echo: Option<u64>,
    /// The receiver's incarnation, if the two have committed different entries.
    #[n(10)]
    pub forked_from: Option<ByteArray<16>>,
    /// Another cluster goes on in the place of the sender's: an empty node is to join that one.
    #[cbor(n(11), with = "raft::codec::unless_default", has_nil)]
    pub is_yielding: bool,
    /// To another cluster: the term of the sender's last entry.
    #[cbor(n(12), with = "raft::codec::unless_default", has_nil)]
    pub highest_term: Term,
    /// To another cluster: for how many milliseconds a claim may outlive the sender's cluster.
    #[cbor(n(13), with = "raft::codec::unless_default", has_nil)]
    pub longest_claim_ms: u64,
    /// To another cluster: how many members take part in the sender's history now.
    #[cbor(n(14), with = "raft::codec::unless_default", has_nil)]
    pub active_members: u32,
    /// In an answer: the sender leads, and its log holds the committed entry of the question.
    #[cbor(n(15), with = "raft::codec::unless_default", has_nil)]
    pub has_compared: bool,
    /// To another history, from a node of a pair: the floor of its fencing tokens, which a take-over raises.
    #[n(16)]
    pub token_floor: Option<u64>,
    /// From a node with a tiebreaker.
    #[n(17)]
    pub pair: Option<PairReport>,
    /// Beside the floor: how often the second node of the pair has got its vote in the sender's history.
    #[n(18)]
    pub pairings: Option<u64>,
    /// In an answer: the committed entry of the question, if the sender's log ends before it.
    #[n(19)]
    pub lacks: Option<Index>,
    /// The end of the sender's log, if it has keys and no leader.
    #[n(20)]
    pub log_end: Option<raft::LogPosition>,
    /// From a node of `elect` that follows no leader: whether it may work without listening for other clusters first.
    #[n(21)]
    pub may_work: Option<bool>,
    /// The sender's cluster has had only one leader, which its term does not show.
    #[cbor(n(22), with = "raft::codec::unless_default", has_nil)]
    pub has_first_leader: bool,
    /// To another history, from a node of a pair: its user keys.
    #[n(23)]
    pub keys: Option<KeysReport>,
}

/// The part of a report by which two histories find out which of them has the newer user keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KeysReport {
    /// The sender's keys. If it may lack writes, this is from before it began to lead.
    #[n(0)]
    pub version: KeysVersion,
    /// The sender's history may lack writes, and has acknowledged none since it has known that.
    #[n(1)]
    pub may_lack_writes: bool,
    /// The sender waits for the receiver to say [`KeysReport::gives_way`].
    #[n(2)]
    pub awaits_receiver: bool,
    /// The sender has lost to the receiver, accepts no more writes, and knows of no third node that may have some.
    #[n(3)]
    pub gives_way: bool,
    /// The sender votes alone, and may have acknowledged writes that way, as on one side of a split.
    #[n(4)]
    pub has_written_alone: bool,
}

/// The part of a report by which a node with `--take-over-after` learns that its peer has not taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PairReport {
    /// The sender is the only voter in its own log.
    #[n(0)]
    pub votes_alone: bool,
    /// The sender's `--take-over-after`, in milliseconds.
    #[n(1)]
    pub take_over_ms: Option<u64>,
    /// In a question, the sender's clock in microseconds. The answer repeats it.
    #[n(2)]
    pub asked_at: Option<u64>,
    /// Identifies the sender's machine, if it has `--take-over-after`.
    #[n(3)]
    pub machine: Option<u64>,
    /// The sender is shutting down with the broker, and has stored that it will not take over by time.
    #[cbor(n(4), with = "raft::codec::unless_default", has_nil)]
    pub waives: bool,
}

/// A committed entry, told from another at the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Committed {
    /// The position of a log entry.
    #[n(0)]
    pub position: LogPosition,
    /// How many entries up to it the checksum covers; none if it was compacted.
    #[n(1)]
    pub entries: u64,
    /// The checksum of those entries.
    #[n(2)]
    pub checksum: u32,
    /// For a leader that has compacted the entry: the client that wrote last up to it, and where.
    #[n(3)]
    pub last_writer: Option<(ClientId, Index)>,
    /// The checksum of the whole log up to the entry. Older releases have only `checksum`.
    #[n(4)]
    pub chained: Option<Checksum>,
}

/// What another cluster has to know to choose which of the two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Standing {
    /// It has a leader.
    #[n(0)]
    pub is_led: bool,
    /// It holds nothing that a user wrote.
    #[n(1)]
    pub is_free_of_keys: bool,
}

/// How far a node has come in forming the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Holds {
    /// Nothing: a fresh or a wiped disk, or a client.
    #[n(0)]
    Nothing,
    /// It has promised to form this cluster and no other.
    #[n(1)]
    Accepted(#[n(0)] Formation),
    /// It is of this cluster.
    #[n(2)]
    Formed(#[n(0)] Formation),
}

impl Holds {}

/// How the cluster was formed: log entry 1, the same on every node, and by its digest part of every
/// frame's cluster id.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Formation {
    /// The first voters by key.
    #[n(0)]
    pub voters: BTreeMap<NodeKey, String>,
    /// What they settled.
    #[n(1)]
    pub settings: Settings,
    /// Where the state came from that the cluster began with; `None`: it began empty.
    #[n(2)]
    pub origin: Option<Origin>,
    /// Those of the voters that hold the log for others and apply nothing.
    #[cbor(n(3), with = "raft::codec::unless_default", has_nil)]
    pub witnesses: BTreeSet<NodeKey>,
}

/// The ancestry of a cluster as its formation record stores it. `Formation::ancestry` decodes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Origin {
    /// The digest of the formation record of the cluster that was restored or recovered.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub formation: [u8; 32],
    /// Drawn for the new cluster, so that restoring twice makes two clusters.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub nonce: [u8; 16],
}

impl Origin {
    /// The encoding of [`Ancestry::Auto`].
    const AUTO: Origin = Origin {
        formation: [0; 32],
        nonce: [0; 16],
    };
}

/// How a cluster came to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ancestry {
    /// Voters that were listed or counted formed it, with an empty state.
    Planned,
    /// One node founded it by itself, with an empty state.
    Auto,
    /// It was restored or recovered from the cluster whose formation record has this digest.
    Restored([u8; 32]),
}

impl Formation {
    /// A formation of data nodes that were named in a list.
    pub fn new(voters: BTreeMap<NodeKey, String>, settings: Settings) -> Formation {
        Formation {
            voters,
            settings,
            origin: None,
            witnesses: BTreeSet::new(),
        }
    }

    /// The formation of a node that founds a cluster by itself.
    #[doc(hidden)]
    pub fn auto(voters: BTreeMap<NodeKey, String>, settings: Settings) -> Formation {
        Formation {
            origin: Some(Origin::AUTO),
            ..Formation::new(voters, settings)
        }
    }

    /// Returns how the cluster was created.
    #[doc(hidden)]
    pub fn ancestry(&self) -> Ancestry {
        match self.origin {
            None => Ancestry::Planned,
            Some(Origin::AUTO) => Ancestry::Auto,
            Some(origin) => Ancestry::Restored(origin.formation),
        }
    }

    /// Whether a node founded it by itself, without a list of voters.
    pub fn is_auto(&self) -> bool {
        self.ancestry() == Ancestry::Auto
    }

    /// SHA-256 of the record as it stands on the wire.
    pub fn digest(&self) -> [u8; 32] {
        sha256(&to_vec(self))
    }

    /// The key of the voter called `name`.
    pub fn key_of(&self, name: &str) -> Option<NodeKey> {
        self.voters
            .iter()
            .find(|(_, voter)| *voter == name)
            .map(|(key, _)| *key)
    }

    /// The first voter with the smallest name.
    #[doc(hidden)]
    pub fn founder(&self) -> Option<(String, NodeKey)> {
        let founders = self.voters.iter().map(|(key, name)| (name.clone(), *key));
        founders.min()
    }

    /// Whether this cluster was restored or recovered from `source`.
    #[doc(hidden)]
    pub fn is_recovered_from(&self, source: &Formation) -> bool {
        matches!(self.ancestry(), Ancestry::Restored(digest) if digest == source.digest())
    }

    /// Whether no key is in both.
    #[doc(hidden)]
    pub fn is_disjoint(&self, other: &Formation) -> bool {
        !self.voters.keys().any(|key| other.voters.contains_key(key))
    }

    /// Log entry 1, of term 1, which no election reaches.
    pub fn first_entry(&self) -> Entry {
        let configuration = Configuration {
            witnesses: self.witnesses.clone(),
            ..Configuration::of(self.voters.clone(), self.settings)
        };
        Entry::first(configuration)
    }
}
