//! Room in the state: a write that does not fit is refused before it is logged.
//!
//! What an entry does is the same at every member, of whatever build: it counts all keys and values against
//! [`Bounds::state_bytes`](crate::Bounds::state_bytes), and that cannot change while one cluster runs two
//! builds. What is *proposed* is for the leader alone to decide. So the leader looks first:
//!
//! - a write that would not fit is answered `Full` and leaves nothing in the log, once a quorum has
//!   confirmed this leader: one that has been replaced may not know that there is room again;
//! - the users' keys may take [`Bounds::user_bytes`](crate::Bounds::user_bytes). The rest is kept for keys of
//!   the cluster (locks, elections, barriers, groups, records of requests), so that a full state stops no
//!   coordination. Records are kept for a minute each, and may take half of it;
//! - what is proposed and not yet applied counts as if it were there. Where that alone leaves no room the
//!   answer is `Busy`, for it may come to nothing.
//!
//! A copy of a request that was done, or is under way, is no new write: it is answered with what came of the
//! first.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::state::Action;
use protocol::state::pair::PAIR_OVERHEAD;
use protocol::state::store::Store;
use protocol::state::store::draft::SizeChange;
use protocol::wire::Write;
use raft::{ClientId, RequestNumber};

use crate::trouble::Trouble;

/// How many digits a counter has at most, with its sign.
const NUMBER: usize = 20;

/// From how full on an operator is told, in percent of what users' keys may take.
const TOLD_AT: [u8; 2] = [80, 95];

/// How far it must be below that before the trouble has ended, in percent.
const SLACK: u8 = 5;

/// The room that proposed writes will take, and the fill level that the state has reached.
#[derive(Default)]
pub(crate) struct Room {
    /// By how much a proposed write that is not applied yet may make the state larger.
    promised: BTreeMap<(ClientId, RequestNumber), usize>,
    total: usize,
    level: Option<u8>,
}

/// Whether there is room for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fits {
    /// The write makes the state larger by so many bytes at most.
    Yes(usize),
    /// The answer depends on writes that are under way.
    NotYet,
    /// The state holds so many bytes of its kind at most.
    No(u64),
}

impl Room {
    pub(super) fn promise(&mut self, write: (ClientId, RequestNumber), bytes: usize) {
        if bytes > 0 {
            let before = self.promised.insert(write, bytes);
            self.total = self.total + bytes - before.unwrap_or(0);
        }
    }

    /// Frees the room of a write that is applied, or will not be.
    pub(crate) fn release(&mut self, client: ClientId, request: RequestNumber) {
        let bytes = self.promised.remove(&(client, request));
        self.total -= bytes.unwrap_or(0);
    }

    /// Another leads.
    pub(crate) fn forget(&mut self) {
        self.promised.clear();
        self.total = 0;
    }

    /// Whether the state has room for a write, of which copies may have come before under the same number
    /// if it has one. What it says of no room is right if this node leads.
    pub(super) fn fits(
        &self,
        store: &Store,
        is_current: bool,
        number: Option<(ClientId, RequestNumber)>,
        write: &Write,
    ) -> Fits {
        let bounds = store.bounds();
        let (bytes, promised) = (store.bytes(), self.total);
        let most = most(write);
        if bytes + promised + most <= bounds.user_bytes() {
            return Fits::Yes(most);
        }
        // Else what earlier leaders committed may still be to come.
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
            _ if bytes + promised + more > limit => Fits::NotYet,
            _ => Fits::Yes(more),
        }
    }

    /// Whether there is room to remember one more request, of so many bytes.
    pub(super) fn fits_record(&self, store: &Store, bytes: usize) -> bool {
        let bounds = store.bounds();
        let most = bounds.user_bytes().midpoint(bounds.state_bytes);
        store.bytes() + self.total + bytes <= most
    }

    /// Records the fill level that the state has reached, or has not yet left.
    pub(crate) fn update_level(&mut self, store: &Store) {
        let level = self.level;
        let (bytes, most) = (store.bytes(), store.bounds().user_bytes());
        let reached = |step: &u8| {
            let slack = if level >= Some(*step) { SLACK } else { 0 };
            100 * bytes >= usize::from(step - slack) * most && bytes > 0
        };
        self.level = TOLD_AT.into_iter().rev().find(reached);
    }

    pub(crate) fn filling(&self) -> Option<Trouble> {
        let percent = self.level?;
        Some(Trouble::Filling { percent })
    }
}

/// By how many bytes a write makes a state larger at most, whatever stands there.
fn most(write: &Write) -> usize {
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
