//! The messages that nodes and clients exchange.
//!
//! [`Body`] lists everything that a frame can carry, and the submodules define the payloads by
//! subject. `docs/internals/wire.md` describes the protocol.
//!
//! Messages are encoded as CBOR with numbered fields and variants. To stay compatible with released
//! nodes, only ever add fields and variants.

mod backing;
mod cbor;
pub mod command;
mod formation;
mod gathering;
mod limits;
pub mod local;
mod members;
mod pair;
mod request;
mod request_error;
mod snapshot;
mod status;
mod watch;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::NodeKey;
use raft::message::{Body as RaftBody, Fetched};

use crate::channel::frame::{OLDEST, USUAL, VERSION};
use crate::name::Name;

pub use backing::{BackingPoll, BackingReply};
pub use cbor::Value;
pub use cbor::{append_to, from_slice, several, to_vec};
pub use formation::{Ancestry, Committed, Hello, KeysReport, PairReport, Report, Standing};
pub use formation::{Formation, Holds, Origin};
pub use gathering::Gatherings;
pub use limits::{Excess, MAX_TRANSACTION};
pub use limits::{key_fits, value_fits};
pub use members::{Change, LeaseChoice, Member, MemberOperation, Members, Transfer};
pub use pair::{Epoch, Pairing, Settled, TakeOver};
pub use pair::{PairStatus, Tiebreaker};
pub use request::{
    Answer, GatherHint, MAX_KEY, MAX_VALUE, Operation, Reading, Reply, Request, Write, Written,
};
pub use request::{Stale, StaleRead};
pub use request_error::{RequestError, full};
pub use snapshot::{Chunk, ChunkRequest, SaveRequest};
pub use snapshot::{Export, Save, SavedMeta};
pub use status::{
    AtStake, ConsumerStatus, NodeFacts, NodeReport, NodeStatus, Path, Paths, Problem, Prospects,
};
pub use status::{RollAnswer, RollCall};
pub use watch::{WatchReply, WatchRequest};

/// The body of a frame.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum Body {
    /// Between members of one formed cluster: to all, or to the node with this key. A name alone
    /// does not tell apart two processes that share it.
    #[n(0)]
    Consensus(#[n(0)] raft::Message, #[n(1)] Option<NodeKey>),
    /// Proves that both sides live now; see `peers.rs`.
    #[n(1)]
    Handshake(#[n(0)] Handshake),
    /// What a node was started with and what it holds; spoken in the lobby.
    #[n(2)]
    Hello(#[n(0)] Hello),
    /// From a client to the leader.
    #[n(3)]
    Request(#[n(0)] Request),
    /// The answer.
    #[n(4)]
    Reply(#[n(0)] Reply),
    /// Asks whether another process has the sender's name; on the sender's own unicast topic, in the lobby.
    #[n(5)]
    Probe,
    /// The answer of a process that has the name, and had it first.
    #[n(6)]
    Occupied(#[n(0)] Occupied),
    /// "Tell me how you are."
    #[n(7)]
    StatusRequest,
    /// The answer, with the status of the node's tiebreaker if it has one, the nodes that it has direct paths to if it
    /// may have any, and its report. See [`NodeFacts`]. A leader adds the consumers, if there are any.
    #[n(8)]
    Status(
        #[n(0)] NodeStatus,
        #[n(1)] Option<PairStatus>,
        #[n(2)] Option<Vec<String>>,
        #[n(3)] Option<Box<NodeReport>>,
        #[n(4)] Option<Vec<ConsumerStatus>>,
        #[n(5)] Option<Box<Prospects>>,
    ),
    /// "What does your own copy say of this key?"
    #[n(9)]
    StaleRead(#[n(0)] StaleRead),
    /// The answer, perhaps behind the leader's.
    #[n(10)]
    Stale(#[n(0)] Stale),
    /// "Give me a copy of your state."
    #[n(20)]
    SaveRequest(#[n(0)] SaveRequest),
    /// The answer.
    #[n(21)]
    Save(#[n(0)] Save),
    /// "Give me this part of the copy."
    #[n(22)]
    ChunkRequest(#[n(0)] ChunkRequest),
    /// The answer.
    #[n(23)]
    Chunk(#[n(0)] Chunk),
    /// "Tell me of changes."
    #[n(24)]
    Watch(#[n(0)] WatchRequest),
    /// The answer, when there is one.
    #[n(25)]
    Watched(#[n(0)] WatchReply),
    /// "Your node key is mine as well", between two processes under one key.
    #[n(30)]
    Duplicate(#[n(0)] Duplicate),
    /// "Say that you are there, at a moment of your own."
    #[n(31)]
    RollCall(#[n(0)] RollCall),
    /// The answer.
    #[n(32)]
    RollAnswer(#[n(0)] RollAnswer),
    /// A part of a body that is too large for one packet.
    #[n(40)]
    Part(#[n(0)] Part),
    /// Several bodies to one process, each as it would stand alone.
    #[n(41)]
    Several(#[n(0)] Vec<Value>),
    /// An invitation to a new epoch of a pair, or its acceptance.
    #[n(50)]
    Pairing(#[n(0)] Pairing),
    /// "Go on without your peer", from an operator; spoken in the lobby.
    #[n(51)]
    TakeOver(#[n(0)] TakeOver),
    /// Counts the replicas, and asks them to back a leader.
    #[n(60)]
    BackingPoll(#[n(0)] BackingPoll),
    /// The answer.
    #[n(61)]
    BackingReply(#[n(0)] BackingReply),
    /// The sender no longer relies on the answers to the polls that it sent until this time.
    #[n(62)]
    BackingRelease(#[n(0)] raft::Time),
}

impl Body {
    /// The version of the frame that carries this body.
    pub fn version(&self) -> u8 {
        let entries = match self {
            // Every release must answer these, so that a node can tell that its peer is too old.
            Body::Handshake(_) | Body::StatusRequest => return OLDEST,
            Body::Consensus(message, _) => match &message.body {
                RaftBody::Append(append) => &append.entries,
                RaftBody::Fetched(Fetched::Entries(fetched)) => &fetched.entries,
                _ => return USUAL,
            },
            _ => return USUAL,
        };
        match command::has_lease_tag(entries) {
            true => VERSION,
            false => USUAL,
        }
    }
}

/// Challenges the receiver and answers its challenge, either or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Handshake {
    /// A number that the receiver is to send back.
    #[n(0)]
    pub challenge: Option<u64>,
    /// The number that the receiver sent.
    #[n(1)]
    pub echo: Option<u64>,
    /// The newest frame version that the sender reads. `None` means 1.
    #[n(2)]
    pub speaks: Option<u8>,
    /// The largest packet that reaches the sender, in bytes. Larger bodies are sent in parts.
    #[n(3)]
    pub takes: Option<u32>,
    /// The sender, a client, ends: it may be forgotten.
    #[cbor(n(4), with = "raft::codec::unless_default", has_nil)]
    pub leaving: bool,
    /// Always set in an echo. Without it, 0.6.0 sends each body in a frame of its own.
    #[cbor(n(5), with = "raft::codec::unless_default", has_nil)]
    pub several: bool,
    /// The lease that follows from the sender's failover time, if it has one.
    #[n(6)]
    pub lease_ms: Option<u32>,
    /// The number of the sender's tiebreaker, if it has one.
    #[n(7)]
    pub tiebreaker: Option<u8>,
    /// Where the sender listens for direct connections, each as `ADDRESS:PORT`; `None`: nowhere. The list is empty
    /// while its machine has no address.
    #[n(8)]
    pub addresses: Option<Vec<String>>,
    /// Nodes that the sender has direct paths to, while no broker lets the receiver hear them itself.
    #[n(9)]
    pub neighbours: Option<Vec<Neighbour>>,
    /// Always set in an echo. Without it, 0.6.0 does not use [`raft::Settings::LONG_LEASE`].
    #[cbor(n(10), with = "raft::codec::unless_default", has_nil)]
    pub knows_long_lease: bool,
}

/// Where another node listens for direct connections.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Neighbour {
    /// Its name.
    #[n(0)]
    pub node: String,
    /// Its node id.
    #[n(1)]
    pub key: NodeKey,
    /// Each as `ADDRESS:PORT`.
    #[n(2)]
    pub addresses: Vec<String>,
}

/// A part of a body; see `parts.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Part {
    /// Its place, from 0.
    #[n(0)]
    pub place: u32,
    /// How many there are.
    #[n(1)]
    pub count: u32,
    /// Its bytes.
    #[cbor(n(2), with = "raft::codec")]
    pub data: Bytes,
}

/// What decides which of two processes under one key goes on; see `replica/src/duplicates.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Duplicate {
    /// It has known a leader for long.
    #[n(0)]
    pub stood: bool,
    /// Decides if `stood` does not. Older releases omit it, and then both processes stop.
    #[n(1)]
    pub rank: Option<DuplicateRank>,
}

/// How far one of two processes with the same node id has come. The fields are compared in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct DuplicateRank {
    /// Whether it knows a leader.
    #[n(0)]
    pub is_led: bool,
    /// Whether another node votes in its cluster.
    #[n(1)]
    pub has_other_voters: bool,
    /// Its current term.
    #[n(2)]
    pub term: raft::Term,
    /// Where its log ends.
    #[n(3)]
    pub last_index: raft::Index,
}

/// Tells a starting node that its name is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Occupied {
    /// The process that this answers: of all with this name, only that one stops.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub incarnation: [u8; 16],
    /// Where the sender's log ends, if its process has never known a leader.
    #[n(1)]
    pub idle_at: Option<raft::Index>,
    /// How far the sender's log is committed, if it has found the receiver to be an old copy of its own directory.
    #[n(2)]
    pub outgrown_at: Option<raft::Index>,
}

/// The name in a wire field, where it is one.
pub fn name(text: &str) -> Option<Name> {
    Name::new(text).ok()
}
