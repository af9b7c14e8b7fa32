//! Ends the wait for keys that no longer exist.
//!
//! A node of `elect` waits for the nodes that store keys. If their directories were ephemeral and their processes have
//! ended, nothing is left to wait for, and the node with the newest copy takes over by itself (`survivors.rs`).
//!
//! A process has ended if it has said so, if another has its name, or if all replicas answer and it is not among them.
//! A Last Will proves nothing, since the process may only have lost its connection. Among ephemeral nodes, however,
//! one that is offline and has no vote is not waited for: the cluster has already continued without its copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::state::store::Store;
use raft::{NodeKey, Time};

use crate::context::Phase;
use crate::interface::{Event, Storage};
use crate::presence::{Claim, MAX_NODES};
use crate::replica::Replica;
use crate::trouble::Trouble;

/// How often a waiting node checks the holders.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a member waits anyway, because a directory in memory outlasts a restart of the process. An empty node has
/// already listened for longer.
const RESTART_TIME: Duration = Duration::from_secs(3);

/// How long declared ephemeral keys are waited for if nothing proves that their holders have ended, as after SIGKILL.
const OFFLINE_LIMIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Holders {
    statuses: BTreeMap<Name, LastStatus>,
    /// When to check again, while this node waits for keys.
    pub(super) check_at: Option<Time>,
    waits_since: Option<Time>,
}

struct LastStatus {
    process: (NodeKey, Incarnation),
    is_ephemeral: bool,
    has_stopped: bool,
    at: Time,
}

impl Holders {
    pub(super) fn on_status(&mut self, claim: &Claim, now: Time) {
        let (name, process) = (&claim.node.name, claim.process());
        let known = self.statuses.get(name);
        // A will may follow the farewell.
        if known.is_some_and(|it| it.has_stopped && it.process == process) {
            return;
        }
        if known.is_none() && self.statuses.len() >= MAX_NODES {
            let oldest = self.statuses.values().map(|it| it.at).min();
            self.statuses.retain(|_, it| Some(it.at) > oldest);
        }
        let status = LastStatus {
            process,
            is_ephemeral: claim.is_ephemeral,
            has_stopped: claim.is_farewell(),
            at: now,
        };
        self.statuses.insert(name.clone(), status);
    }
}

impl Replica {
    /// Whether a node's directory ends with it; `None` if that is unknown.
    fn is_ephemeral(&self, name: &str) -> Option<bool> {
        match self.cx.storage {
            Storage::Ephemeral => Some(true),
            own if name == self.cx.endpoint.name.as_str() => Some(own.is_ephemeral()),
            _ => self.holders.statuses.get(name).map(|it| it.is_ephemeral),
        }
    }

    /// Whether a learner no longer counts as storing keys. Otherwise one killed replica would be waited for forever.
    pub(super) fn has_lost_its_copy(&self, key: NodeKey, name: &str) -> bool {
        self.cx.storage.is_ephemeral()
            && self.is_ephemeral(name) != Some(false)
            && !self.cx.reaches(key, name)
    }

    /// Whether a node's keys have ended with its process.
    fn is_gone_for_good(&self, name: &Name) -> bool {
        let has_stopped = self
            .holders
            .statuses
            .get(name)
            .is_some_and(|it| it.has_stopped);
        let is_replaced = match self.backing.census() {
            Some(census) => census.is_complete(),
            None => {
                self.cx.storage == Storage::Ephemeral
                    && self
                        .holders
                        .waits_since
                        .is_some_and(|at| self.cx.now.since(at) >= OFFLINE_LIMIT)
            }
        };
        (has_stopped || is_replaced)
            && !self.is_online(name)
            && self.is_ephemeral(name.as_str()) == Some(true)
    }

    fn is_online(&self, name: &Name) -> bool {
        match self.backing.census() {
            Some(census) => census.hears(name),
            None => *name == self.cx.endpoint.name || self.cx.presence.get(name).is_some(),
        }
    }

    /// Whether a node is online, or was replaced by an empty one with its name.
    fn is_survivor(&self, name: &Name) -> bool {
        let key = match *name == self.cx.endpoint.name {
            true => Some(self.cx.endpoint.key),
            false => self.cx.presence.get(name).map(|it| it.key),
        };
        // A learner with a new disk may share its name with a voter whose disk still exists.
        let is_original = |key| {
            self.cx.is_member(key)
                && self
                    .cx
                    .voters()
                    .iter()
                    .all(|(voter, it)| *voter == key || it != name.as_str())
        };
        key.is_some_and(|key| {
            is_original(key)
                || self.cx.storage.is_ephemeral() && self.is_ephemeral(name.as_str()) == Some(true)
        }) && self.is_online(name)
    }

    pub(super) fn give_up_lost_keys(&mut self) {
        let awaited = match self.cx.lobby.standing_trouble() {
            Some(Trouble::KeysOffline { nodes }) => Some(nodes),
            _ => None,
        };
        let waits = awaited.is_some()
            || self.voter_monitor.has_lost_quorum() && self.situation().cluster_has_keys();
        if !(waits
            && self.cx.mode.is_elect()
            && self.cx.phase == Phase::Running
            && self.cx.reaches_broker()
            && self.leaving.is_none())
        {
            (self.holders.check_at, self.holders.waits_since) = (None, None);
            return;
        }
        self.holders.waits_since.get_or_insert(self.cx.now);
        let first_check = self.cx.now + awaited.map_or(RESTART_TIME, |_| CHECK_INTERVAL);
        if self.cx.now < *self.holders.check_at.get_or_insert(first_check) {
            return;
        }
        self.holders.check_at = Some(self.cx.now + CHECK_INTERVAL);
        let missing: BTreeSet<Name> = match awaited {
            Some(nodes) => {
                // The trouble leaves out the names that are back with empty disks, but may be older than the evidence.
                let is_missing =
                    |it: &&Name| nodes.contains(&it.to_string()) || !self.is_online(it);
                self.cx
                    .lobby
                    .evidence
                    .holders()
                    .filter(is_missing)
                    .cloned()
                    .collect()
            }
            // A node with the keys is online, and knows better who else has them.
            None if !self.awaits_keys() && self.log_end_as_survivor().is_none() => return,
            None => {
                let holders = self
                    .cx
                    .lobby
                    .evidence
                    .holders()
                    .cloned()
                    .chain(self.key_holders());
                holders.filter(|it| !self.is_survivor(it)).collect()
            }
        };
        let is_minority = self.backing.census().is_some_and(|it| !it.has_majority());
        if is_minority || awaited.is_some() && missing.is_empty() {
            return;
        }
        // Reviving this cluster beside another one with keys would leave a conflict for the operator.
        if !missing.iter().all(|it| self.is_gone_for_good(it))
            || self.split_brain.hears_other_keys()
        {
            return;
        }
        if awaited.is_none() && !self.is_best_survivor(false) {
            return;
        }
        if self.awaits_keys() {
            self.cx.event(Event::HoldersEnded { keeps_keys: false });
            return self.order_take_over();
        }
        // A term ahead of the clock would let fencing tokens fall when all nodes are replaced and the broker has forgotten it.
        let known = self.split_brain.highest_known(&self.situation()).term;
        let terms = Store::default().term_at(known, self.cx.wall_clock());
        self.take_over_above(terms, Event::HoldersEnded { keeps_keys: true });
    }
}
