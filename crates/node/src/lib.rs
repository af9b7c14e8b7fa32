//! Exactly one active node, and one agreed state, over the MQTT broker you already have.
//!
//! Machines whose only common network is an MQTT broker elect a leader, see which nodes are there and
//! share a small replicated store. They open no port, know no address but the broker's, and
//! trust no broker with safety.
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
//! # What is here
//!
//! | | |
//! |---|---|
//! | [`RaftNode`] | a node: it votes, holds the state and may lead |
//! | [`Client`] | a connection of a process that is no node: the same state, members, snapshots |
//! | [`Observer`] | a process that is seen among the nodes and does nothing else |
//! | [`Kv`] | the replicated state of either: keys, transactions, leases, watches |
//! | [`Session`] | locks, semaphores, elections, barriers and shared work |
//! | [`Leadership`] | the claim to be the only leader, with its fencing token |
//! | [`PresenceManager`], [`AgreedMembers`] | the nodes that are there |
//! | [`doctor`] | an examination of a broker |
//! | [`Error`] | what went wrong, by what the caller can do about it |
//!
//! # How it works
//!
//! A node is a loop (`driver.rs`) around the pure state machine of the `replica` crate: this crate is the
//! one place in production where its effects are carried out.

#![warn(missing_debug_implementations, unnameable_types)]

mod agreed;
mod archive;
mod barrier;
mod boxed;
mod builder;
mod client;
mod client_id;
mod clock;
mod command;
mod commit_time;
mod connection;
mod disk_watch;
pub mod doctor;
mod driver;
mod elected;
mod error;
mod forbidden_topics;
mod from_clients;
mod history;
mod integrations;
mod json_api;
mod key_file;
mod kv;
mod leader_topic;
mod leadership;
mod links;
mod lock;
mod log;
mod members;
mod metrics;
mod mqtt_api;
mod node;
mod observer;
mod outage;
mod presence;
mod probe;
mod remote;
mod session;
mod setup;
mod shared;
mod start;
mod status;
mod system_state;
#[cfg(test)]
mod testing;
mod timeout;
mod told;
mod volatile_dir;
mod watchers;
mod withdraw;
mod work;
mod writer;

pub use agreed::{AgreedChange, AgreedChanges, AgreedMembers};
pub use archive::{
    NewCluster, Recovery, is_unused_data_dir, read_snapshot, recover, replace_file,
    restore_snapshot, write_snapshot,
};
pub use builder::{DEFAULT_CLUSTER, DEFAULT_PREFIX, NodeBuilder, REQUEST_TIMEOUT};
pub use bytes::Bytes;
pub use client::Client;
pub use clock::{nap, now, sleep_until};
pub use connection::Mqtt;
pub use error::{Error, KeyFileError, Result};
pub use getrandom::Error as RandomError;
pub use history::LogLine;
pub use json_api::{JsonApi, JsonChanges, JsonReply};
pub use key_file::KeyFile;
pub use kv::{Granted, Kv, Watch};
pub use leadership::Leadership;
pub use lock::{Held, LockToken, MAX_LOCK_NAME};
pub use metrics::{BrokerMetrics, Durations, Metrics};
pub use mqtt::{
    Answer, DisconnectReason, OptionsError, TlsError, TlsFault, UrlError, Version, VersionError,
    input,
};
pub use node::RaftNode;
pub use observer::Observer;
pub use outage::Outage;
pub use presence::{PresenceChange, PresenceChanges, PresenceManager};
pub use probe::{Probe, Probed};
pub use raft::{Configuration, Index, LeadershipToken, NodeKey, Role, Settings, Term, Time};
pub use remote::Remote;
pub use replica::{
    Action, ActionResult, ActiveNode, AgreedNode, AgreedRole, Autopilot, Change, ClusterId,
    ClusterKey, Comparison, Condition, Formation, FoundError, HandOver, Incarnation, KeyError,
    KeyEvent, KeyRange, KeyRing, KeyValue, LEGACY_ROLE, LeaseGrant, LeaseId, LeaseStatus, Member,
    MemberOperation, Members, Metric, MetricError, Name, NameError, NodeStatus, OtherPrefixError,
    PrefixError, PresenceEvent, RangeReading, RangeRequest, Reading, RequestError, SavedError,
    SavedMeta, SavedSnapshot, Sizes, StopReason, TagError, Tags, Target, TopicLengthError,
    Transacted, Transaction, Value, Write, WriteAccess, Written,
};
pub use session::Session;
pub use status::{Broker, LegacyLed, LegacyStatus, Status};
pub use store::{OpenError, WriteError, leave_to_owner};
pub use timeout::Timeout;
pub use tokio::sync::watch;
pub use withdraw::remove_from_home_assistant;
pub use work::{Assignment, Work};

/// An MQTT broker inside the process, loopback only.
#[cfg(feature = "broker")]
pub use mqtt::broker;

/// A new cluster key from the system's random source.
///
/// # Errors
/// When the system gives no random bytes.
pub fn generate_cluster_key() -> Result<ClusterKey> {
    Ok(ClusterKey::from_bytes(setup::random()?))
}
