//! Refuses a write that would not fit into the state, before it is logged.
//!
//! Every member applies an entry against the same limit, [`Bounds::state_bytes`](crate::Bounds::state_bytes), which
//! cannot change during a rolling upgrade. The leader alone decides what it proposes, so it applies stricter rules:
//!
//! - A write that does not fit is answered with `Full`, but only after a quorum has confirmed the leader. A replaced
//!   leader may not know that there is room again.
//! - Users' keys may take [`Bounds::user_bytes`](crate::Bounds::user_bytes). The rest is reserved for locks, elections,
//!   barriers, groups and records of requests, so that a full state stops no coordination. Records may take half of it.
//! - Proposed writes count as if they were applied. If only they leave no room, the answer is `Busy`, since they may fail.
//!
//! A retry of a finished or pending request is no new write, and gets the first attempt's result.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::state::Action;
use protocol::state::pair::PAIR_OVERHEAD;
use protocol::state::store::Store;
use protocol::state::store::draft::SizeChange;
use protocol::wire::Write;
use raft::{ClientId, RequestNumber};

use crate::trouble::Trouble;

/// The most characters of a counter, with its sign.
const NUMBER: usize = 20;

/// The fill levels that are reported, in percent of the room for users' keys.
const WARN_AT: [u8; 2] = [80, 95];

/// How many percent the state must fall below a level to end its report.
const SLACK: u8 = 5;

/// The room that proposed writes will take, and the fill level that the state has reached.
#[derive(Default)]
pub(super) struct Capacity {
    /// By how much a proposed write that is not applied yet may make the state larger.
    reserved: BTreeMap<(ClientId, RequestNumber), usize>,
    total: usize,
    level: Option<u8>,
}

/// Whether there is room for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fits {
    /// The write fits, and adds at most this many bytes.
    Yes(usize),
    /// The answer depends on writes that are under way.
    NotYet,
    /// The write would exceed this limit, in bytes.
    No(u64),
}

impl Capacity {
    pub(super) fn reserve(&mut self, write: (ClientId, RequestNumber), bytes: usize) {
        if bytes > 0 {
            let before = self.reserved.insert(write, bytes);
            self.total = self.total + bytes - before.unwrap_or(0);
        }
    }

    /// Frees the room of a write that is applied, or will not be.
    pub(super) fn release(&mut self, client: ClientId, request: RequestNumber) {
        let bytes = self.reserved.remove(&(client, request));
        self.total -= bytes.unwrap_or(0);
    }

    /// This node has lost the lead.
    pub(super) fn clear(&mut self) {
        self.reserved.clear();
        self.total = 0;
    }

    /// Whether a write fits. `number` identifies a request that may be a retry. [`Fits::No`] is reliable only if this
    /// node still leads.
    pub(super) fn fits(
        &self,
        store: &Store,
        is_current: bool,
        number: Option<(ClientId, RequestNumber)>,
        write: &Write,
    ) -> Fits {
        let bounds = store.bounds();
        let (bytes, reserved) = (store.bytes(), self.total);
        let most = max_growth(write);
        if bytes + reserved + most <= bounds.user_bytes() {
            return Fits::Yes(most);
        }
        // Entries of earlier leaders may still change the size.
        if !is_current {
            return Fits::NotYet;
        }
        if number.is_some_and(|(client, request)| store.remembers(client, request)) {
            return Fits::Yes(0);
        }
        let growth = store.growth(write);
        let limit = match growth {
            SizeChange { users: 1.., .. } => bounds.user_bytes(),
            SizeChange { .. } => bounds.state_bytes,
        };
        let more = usize::try_from(growth.total()).unwrap_or(0);
        match more {
            0 => Fits::Yes(0),
            _ if bytes + more > limit => Fits::No(limit as u64),
            _ if bytes + reserved + more > limit => Fits::NotYet,
            _ => Fits::Yes(more),
        }
    }

    /// Whether a request's record of this size fits.
    pub(super) fn fits_record(&self, store: &Store, bytes: usize) -> bool {
        let bounds = store.bounds();
        let most = bounds.user_bytes().midpoint(bounds.state_bytes);
        store.bytes() + self.total + bytes <= most
    }

    /// Records the fill level that the state has reached, or has not yet left.
    pub(super) fn update_level(&mut self, store: &Store) {
        let level = self.level;
        let (bytes, most) = (store.bytes(), store.bounds().user_bytes());
        let reached = |step: &u8| {
            let slack = if level >= Some(*step) { SLACK } else { 0 };
            100 * bytes >= usize::from(step - slack) * most && bytes > 0
        };
        self.level = WARN_AT.into_iter().rev().find(reached);
    }

    pub(super) fn filling(&self) -> Option<Trouble> {
        let percent = self.level?;
        Some(Trouble::Filling { percent })
    }
}

/// An upper bound on the bytes that a write adds to any state.
fn max_growth(write: &Write) -> usize {
    let pair = |key: &Bytes, value: usize| key.len() + value + PAIR_OVERHEAD;
    let action = |action: &Action| match action {
        Action::Put { key, value, .. } => pair(key, value.len()),
        Action::Add { key, .. } => pair(key, NUMBER),
        Action::Delete(_) | Action::Get { .. } => 0,
    };
    match write {
        Write::Put { key, value, .. } => pair(key, value.len()),
        Write::CompareAndSwap { key, value, .. } => {
            value.as_ref().map_or(0, |value| pair(key, value.0.len()))
        }
        Write::Transaction(transaction) => transaction.actions().map(action).sum(),
        Write::Delete { .. }
        | Write::Grant { .. }
        | Write::Revoke(_)
        | Write::Expire(_)
        | Write::Own(_) => 0,
    }
}
