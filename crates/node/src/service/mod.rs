//! Services: named elections with a health and a place. The rules are the pure ones of the crate `service`.
//!
//! - `feed`: a copy of the keys that concern services, kept current;
//! - `candidate`: the handle by which a program takes part, and tells how it is;
//! - `candidate_task`: the task that carries out a candidate's decisions under one session;
//! - `reserver`: the keys by which it reserves its address, unit, container or directory;
//! - `files`: the directory that follows a service;
//! - `operator`: reading, moving, stopping and draining;
//! - `order`: waiting until such an order has been carried out;
//! - `maintenance`: restarting, pausing and resuming;
//! - `drill`: trying each standby;
//! - `history`: storing and reading the events of a service.

pub(crate) mod candidate;
mod candidate_task;
pub(crate) mod drill;
mod feed;
#[cfg(all(unix, feature = "sync-dir"))]
pub(crate) mod files;
pub(crate) mod history;
pub(crate) mod maintenance;
pub(crate) mod operator;
pub(crate) mod order;
mod reserver;

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use replica::{Action, Condition, Target};

use crate::error::Result;
use crate::state::kv::Kv;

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
    let wall = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(wall.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
