//! Exactly one active node, and one agreed state, over the MQTT broker you already have.
//!
//! Machines whose only common network is an MQTT broker elect a leader, see which nodes are there and
//! share a small replicated store. They need no open port and no address but the broker's, and
//! trust no broker with safety. Where they do reach each other, [`NodeBuilder::direct`] lets them outlast the broker.
//!
//! # First use
//!
//! The same program on three machines, each with its own name and data directory:
//!
//! ```no_run
//! use std::time::Duration;
//! use raft_over_mqtt::{Mqtt, RaftNode};
//!
//! # async fn example() -> raft_over_mqtt::Result<()> {
//! let node = RaftNode::initialize(Mqtt::new("mqtt://127.0.0.1:1883")?, "gw-1")
//!     .cluster("plant-a")
//!     .voters(["gw-1", "gw-2", "gw-3"]) // the same on each machine
//!     .data_dir("/var/lib/mqraft")
//!     .insecure() // a broker on another machine needs `cluster_key`
//!     .start()
//!     .await?;
//! node.wait_for_leader(Duration::from_secs(60)).await?; // the first start needs all three
//! node.put("door", "open").await?; // on the disks of a majority
//!
//! node.lead(async |leadership| {
//!     println!("the only one, with fencing token {}", leadership.token());
//! })
//! .await?;
//! # Ok(())
//! # }
//! ```
//!
//! The manual teaches the library step by step in docs/library.md.
//!
//! # What is here
//!
//! | | |
//! |---|---|
//! | [`RaftNode`] | a node: it votes, holds the state and may lead |
//! | [`Client`] | a connection of a process that is no node: the same state, members, snapshots |
//! | [`Cluster`] | either of the two, for code that works with both |
//! | [`Observer`] | a process that is seen among the nodes and does nothing else |
//! | [`Kv`] | the replicated state of either: keys, transactions, leases, watches |
//! | [`Session`] | locks, semaphores, elections, barriers and shared work |
//! | [`Contender`] | a wait for a lock or an election that outlasts outages |
//! | `SyncedDir` (feature `sync-dir`) | a directory that follows the holder of a claim |
//! | [`Leadership`] | the claim to be the only leader, with its fencing token |
//! | [`PresenceManager`], [`AgreedMembers`] | the nodes that are there |
//! | [`doctor`] | an examination of a broker |
//! | [`Error`] | every failure, with its [`ErrorKind`] |
//!
//! # How it works
//!
//! A node is a loop (`runtime/driver.rs`) around the pure state machine of the `replica` crate: this crate is the
//! one place in production where its effects are carried out.

#![warn(missing_debug_implementations, unnameable_types)]

mod boxed;
mod brokers;
mod client;
mod clock;
mod cluster;
mod direct;
pub mod doctor;
mod error;
mod files;
mod handle;
mod integrations;
mod json_api;
mod local_socket;
mod log;
mod metrics;
mod recipes;
mod runtime;
mod service;
mod settings;
mod state;
#[cfg(test)]
mod testing;
mod timeout;

pub use crate::integrations::withdraw::remove_from_home_assistant;
pub use crate::service::candidate::Candidate;
pub use crate::service::drill::GivenDrill;
#[cfg(all(unix, feature = "sync-dir"))]
pub use crate::service::files::{
    ExcludePattern, Pause, Program, StoredFile, StoredFileKind, StoredFiles, SyncSettings,
    SyncedDir,
};
pub use crate::service::history::HistoryWatch;
pub use crate::service::maintenance::GivenMaintenance;
pub use crate::service::operator::Services;
pub use crate::service::order::GivenOrder;
pub use ::integrations::{Data, MAX_REQUEST as MAX_JSON_REQUEST, TransactionDocument};
pub use ::integrations::{KeyLine, LineError};
pub use ::integrations::{LEGACY_ROLE, WriteAccess};
pub use ::service::files::{FilesBehind, FilesSetAside};
pub use ::service::{
    Candidacy, DEFAULT_PRIORITY, Move, MoveReason, SERVICES, ServiceState, ServiceStatus, Standby,
    StandbyState,
};
pub use ::service::{CheckRules, Finding, Pulse, Tally, short_line};
pub use ::service::{DrillLeg, DrillState, DrillStatus, EventKind, ServiceEvent};
pub use ::service::{Maintenance, Order, OrderReport, Outcome};
pub use brokers::connection::Mqtt;
pub use brokers::topic_watch::{Heard, TopicWatch};
pub use bytes::Bytes;
pub use client::Client;
pub use client::remote::Remote;
pub use clock::{nap, now, sleep_until};
pub use cluster::{Cluster, Leader};
pub use doctor::probe::{Probe, Probed};
pub use error::{Error, ErrorKind, KeyFileError, Result};
pub use files::archive::{
    NewCluster, Recovery, check_snapshot_path, is_unused_data_dir, read_snapshot, recover,
    replace_file, restore_snapshot, write_snapshot,
};
pub use files::key_file::KeyFile;
pub use getrandom::Error as RandomError;
pub use handle::builder::{DEFAULT_CLUSTER, DEFAULT_PREFIX, NodeBuilder, REQUEST_TIMEOUT};
pub use handle::leadership::Leadership;
pub use handle::node::RaftNode;
pub use handle::observer::Observer;
pub use handle::presence::{PresenceChange, PresenceChanges, PresenceManager};
pub use handle::status::{Broker, LegacyLed, LegacyStatus, Status};
pub use json_api::{JsonApi, JsonChanges, JsonReply};
pub use log::LogFunction;
pub use log::history::LogLine;
pub use log::outage::Outage;
pub use metrics::{BrokerMetrics, Durations, Metrics};
pub use mqtt::{
    Answer, DisconnectReason, OptionsError, ProxyError, TlsError, TlsFault, UrlError, Version,
    VersionError, input,
};
pub use raft::{
    AgreedSettings, Configuration, Index, LeadershipToken, LeaseSource, NodeKey, Role, Settings,
    Term, Time,
};
pub use recipes::contender::{Claim, Contender, Progress};
pub use recipes::lock::{Fence, Held, LockToken, MAX_LOCK_NAME};
pub use recipes::session::Session;
pub use recipes::work::{Assignment, Work};
pub use replica::Queue;
pub use replica::reserved;
#[doc(hidden)]
pub use replica::utc;
pub use replica::{
    Action, ActionResult, ActiveNode, AgreedNode, AgreedRole, Autopilot, Change, ClusterId,
    ClusterKey, Comparison, Condition, Failover, FailoverError, Formation, FoundError, HandOver,
    Incarnation, KeyError, KeyEvent, KeyRange, KeyRing, KeyValue, LeaseGrant, LeaseId, LeaseStatus,
    Member, MemberOperation, Members, Metric, MetricError, Name, NameError, NodeStatus,
    OtherPrefixError, PrefixError, PresenceEvent, RangeReading, RangeRequest, Reading,
    RequestError, SavedError, SavedMeta, SavedSnapshot, Sizes, StopReason, TagError, Tags, Target,
    TopicLengthError, Transacted, Transaction, Value, Write, Written,
};
pub use replica::{Excess, LEASE_TTL_MS, LeaseChoice, MAX_VALUE, Survey};
pub use replica::{PairStatus, Tiebreaker};
pub use runtime::fence::fence_process_group;
pub use state::agreed::{AgreedChange, AgreedChanges, AgreedMembers};
pub use state::import::Imported;
pub use state::kv::{Granted, Kv, Watch};
pub use store::{OpenError, WriteError, leave_to_owner};
pub use timeout::Timeout;
pub use tokio::sync::watch;

/// An MQTT broker inside the process, loopback only.
#[cfg(feature = "broker")]
pub use mqtt::broker;

/// The code of the manual's page, as tests.
#[cfg(all(doctest, feature = "broker"))]
#[doc = include_str!("../../../docs/library.md")]
struct LibraryPage;

/// Another name for [`reserved::LOCK_HOLDERS`].
pub const LOCK_HOLDERS: &str = reserved::LOCK_HOLDERS;

/// A new cluster key from the system's random source.
///
/// # Errors
/// When the system gives no random bytes.
pub fn generate_cluster_key() -> Result<ClusterKey> {
    Ok(ClusterKey::from_bytes(brokers::setup::random()?))
}
