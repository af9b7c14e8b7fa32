//! The complete protocol logic of a node, without I/O.
//!
//! [`Replica`] wraps [`raft::Raft`] and adds what a node needs to work over an MQTT broker. It is
//! driven in the same way: the caller passes in [`Input`]s and the [`Environment`], and carries out
//! the resulting [`Effect`]s. It never touches a clock, a random source, a socket or a file. The
//! `raft-over-mqtt` library provides those in production, and the simulator does in tests.
//!
//! - `replica` combines the parts of a node, which ARCHITECTURE.md draws. Start there.
//! - `interface` has the types through which a runtime drives a node, and `context` the state that all parts share.
//! - `formation` creates a new cluster.
//! - `split_brain` handles a second cluster, or a diverged log, under the same name.
//! - `presence` tracks which nodes are online.
//! - `pair` lets one of two voters continue when the other fails.
//! - `missing_writes` keeps a leader whose log may be outdated from serving user keys.
//! - `client` tracks pending requests and watches. [`Client`] uses a cluster without being a node.
//!
//! The messages, their encryption and the replicated state are in the [`protocol`] crate. Those of
//! its types that this crate's interface uses are exported here too.
//!
//! The `service` and `integrations` crates build on this one.

mod announcer;
mod backing;
#[cfg_attr(
    not(any(test, feature = "client")),
    allow(
        dead_code,
        unreachable_pub,
        reason = "a node uses only parts of this module"
    )
)]
mod client;
mod clock;
pub mod consumer;
mod context;
mod disk;
mod duplicates;
mod failover;
mod formation;
#[cfg(fuzzing)]
pub mod fuzzing;
mod interface;
mod lease_policy;
mod missing_writes;
mod mode;
mod old_releases;
mod other_program;
mod pair;
mod presence;
mod replica;
mod roll_call;
mod server;
mod service_records;
mod split_brain;
mod steering;
mod survivors;
#[cfg(test)]
mod tests;
mod trouble;
mod utc;
mod voter_monitor;
mod work;

pub use announcer::KEEP_SESSIONS;
pub use backing::MAX_REPLICAS;
pub use client::requests::Token;
#[cfg(any(test, feature = "client"))]
pub use client::{Client, ClientEffect, ClientEvent, ClientInput, ClientPlan};
pub use client::{is_for_client, is_from_client};
pub use clock::{SteadyClock, SystemClocks};
pub use failover::{Failover, FailoverError};
pub use formation::Plan;
pub use formation::evidence::KeysOnDisk;
pub use interface::{
    Autopilot, Backlog, Bequest, Config, Effect, Environment, Event, HandOver, Input, LeaderTask,
    LeaseReason, Limit, Part, Resumption, StartError, StopReason, Storage, TaskEnd, TooShort,
    TransferReason, VoterState, Work, WriteId,
};
pub use mode::{Mode, Preset};
pub use pair::{Loss, PairEvent};
pub use presence::agreed::{Agreed, AgreedNode, AgreedRole};
pub use presence::observer::{Observer, ObserverInput};
pub use presence::session_plan::SessionPlan;
#[cfg(any(test, feature = "client"))]
pub use presence::survey::Survey;
pub use presence::{ActiveNode, Interest, MAX_NODES, PresenceEvent, PresenceRole};
pub use protocol::channel::endpoint::{Announced, Publish};
pub use protocol::channel::frame::{FrameError, HEADER, MAX_FRAME, VERSION};
pub use protocol::channel::keys::{
    ClusterId, ClusterKey, Incarnation, KEY_BYTES, KeyError, KeyRing, hex,
};
pub use protocol::channel::link::{Link, LinkSession};
pub use protocol::channel::peers::MAX_PEERS;
pub use protocol::channel::refused::Refused;
pub use protocol::hash::{digest, sha256};
pub use protocol::leader_record::LeaderRecord;
pub use protocol::map_of;
pub use protocol::name::{MAX_NAME, Metric, MetricError, Name, NameError};
pub use protocol::state::bounds::{
    Bounds, KEPT_BYTES, MAX_HISTORY, MAX_HISTORY_BYTES, MAX_STATE_BYTES, SNAPSHOT_BYTES,
};
pub use protocol::state::leases::{MAX_LEASE_KEYS, MAX_LEASES};
pub use protocol::state::missing_writes::Cause;
pub use protocol::state::pair::PAIR_OVERHEAD;
pub use protocol::state::queue::{MAX_LOCK_NAME, Queue};
pub use protocol::state::reserved::{self, DRAINS, FILES, SERVICES};
pub use protocol::state::restore::{FoundError, Founder, Founding, Survivor};
pub use protocol::state::sessions::{MAX_SESSIONS, MAX_SESSIONS_BYTES};
pub use protocol::state::snapshot_file::{Download, SavedError, SavedSnapshot};
pub use protocol::state::store::Store;
pub use protocol::state::token_clock::WallClock;
pub use protocol::state::tokens::{INDEX_RAISE, TERM_RAISE};
pub use protocol::state::{
    Action, ActionResult, Comparison, Condition, Cursor, KeyEvent, KeyRange, KeyValue,
    LEASE_TTL_MS, LeaseGrant, LeaseId, LeaseStatus, MAX_ACTIONS, MAX_ANSWER_BYTES, MAX_DELETED,
    MAX_LOOKED_AT, MAX_TRANSACTION_READ, NODES, RESERVED, RangeReading, RangeRequest, Target,
    Transacted, Transaction, Watched,
};
pub use protocol::tags::{MAX_TAG_KEY, MAX_TAG_VALUE, MAX_TAGS, TagError, Tags};
pub use protocol::topic::{
    OtherPrefixError, PrefixError, Topic, TopicLengthError, Topics, check_other_prefix, name_in,
};
pub use protocol::wire::command::has_lease_tag;
pub use protocol::wire::local;
pub use protocol::wire::{
    Answer, AtStake, Change, ConsumerStatus, Excess, Export, Formation, GatherHint, Gatherings,
    Holds, LeaseChoice, MAX_KEY, MAX_TRANSACTION, MAX_VALUE, Member, MemberOperation, Members,
    NodeFacts, NodeReport, NodeStatus, Operation, Origin, PairStatus, Path, Paths, Problem,
    Prospects, Reading, Reply, Request, RequestError, Save, SavedMeta, Tiebreaker, Transfer, Value,
    Write, Written, full, key_fits, value_fits,
};
pub use replica::{Replica, Sizes};
pub use server::RecordLease;
pub use service_records::ServiceRecords;
pub use trouble::{Trouble, Undecided};
pub use utc::utc;
pub use work::{
    Availability, ConsumerProgress, HANG_GRACE, MAX_LAG, Overrun, OverrunTimer, Step, WorkEnd,
    WorkHistory, WorkRecord, WorkState, WorkSummary,
};

/// Another name for a successful [`Answer`].
pub type Done = Answer;
