//! Failover by priority and health, as `mqraft run` does it.
//!
//! A *service* is a named election whose candidates have priorities, report their health, and follow an operator's
//! orders. Use it when the choice of machine matters, or when operators should see and move your work with `mqraft`.
//! For plain leader election, [`RaftNode::try_lead`](crate::RaftNode::try_lead) is simpler.
//!
//! A program takes part with a [`Candidate`]. The operator's calls are methods of [`Kv`], such as [`Kv::services`]
//! and [`Kv::order`].
//!
//! ```no_run
//! use raft_over_mqtt::service::{Candidacy, Candidate};
//!
//! # async fn collect() {}
//! # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
//! let mut candidacy = Candidacy::new(node.name());
//! candidacy.priority = 150; // the highest priority runs the service
//! let candidate = Candidate::new(candidacy);
//!
//! let kv = node.kv();
//! kv.while_elected_as("collector", &candidate, kv.election_ttl(), |_| collect()).await
//! # }
//! ```

// The rules are in the crate `service`. This module carries them out:
//
// - `feed`: a copy of the keys that concern services, kept current;
// - `candidate`: the handle by which a program takes part, and tells how it is;
// - `contender`: waiting for a service, and holding it;
// - `candidate_task`: the task that carries out a candidate's decisions under one session;
// - `reserver`: the keys by which it reserves its address, unit, container or directory;
// - `resources`: reading the addresses and the age of the files;
// - `files`: the directory that follows a service;
// - `operator`: reading, moving, stopping and draining;
// - `departure`: taking a machine out of services;
// - `order`: waiting until such an order has been carried out;
// - `maintenance`: restarting, pausing and resuming;
// - `drill`: trying each standby;
// - `history`: storing and reading the events of a service.

// These come first in the API reference: see `lib.rs`.
pub(crate) mod operator;
pub(crate) mod order;

pub(crate) mod candidate;
mod candidate_task;
mod contender;
pub(crate) mod departure;
pub(crate) mod drill;
mod feed;
#[cfg(all(unix, feature = "sync-dir"))]
pub(crate) mod files;
pub(crate) mod history;
pub(crate) mod maintenance;
mod reserver;
pub(crate) mod resources;

#[doc(inline)]
pub use ::service::files::{FilesBehind, FilesSetAside};
#[doc(inline)]
pub use ::service::{
    Candidacy, DEFAULT_PRIORITY, DrillLeg, DrillState, DrillStatus, EventKind, Maintenance, Move,
    MoveReason, Order, OrderReport, Outcome, ServiceEvent, ServiceState, ServiceStatus, Standby,
    StandbyState,
};
use bytes::Bytes;
use replica::{Action, Condition, Target};

pub use self::candidate::Candidate;
pub use self::contender::{ServiceClaim, ServiceContender};
pub use self::departure::Departure;
pub use self::drill::GivenDrill;
#[cfg(all(unix, feature = "sync-dir"))]
pub use self::files::{
    ExcludePattern, StoredFile, StoredFileKind, StoredFiles, SyncSettings, SyncedDir,
};
pub use self::history::HistoryWatch;
pub use self::maintenance::GivenMaintenance;
pub use self::operator::Services;
pub use self::order::GivenOrder;
use crate::error::Result;
use crate::kv::Kv;

/// Writes a record unless its key has changed since this revision, and returns whether it did.
async fn replace_record(
    kv: &Kv,
    key: Bytes,
    revision: u64,
    record: &impl serde::Serialize,
) -> Result<bool> {
    let unchanged = Condition::equal(key.clone(), Target::Modified(revision));
    Ok(kv
        .act([unchanged], [Action::put(key, to_json(record))])
        .await?
        .succeeded)
}

fn to_json(record: &impl serde::Serialize) -> Bytes {
    let json = serde_json::to_vec(record);
    json.expect("records hold only text and numbers").into()
}

/// Milliseconds since 1970.
fn wall_ms() -> u64 {
    let wall = crate::clock::since_epoch();
    u64::try_from(wall.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
