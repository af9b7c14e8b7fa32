//! A cluster that holds no keys and has lost its majority is given up, and the nodes that are left found a new one.
//!
//! This is for programs that only want a leader, and that may lose a name or a disk at any start
//! ([`Config::refound`](crate::Config::refound)). A node leaves as in `retirement.rs`, and `formation/auto.rs` has it
//! found without waiting for the old cluster. If that comes back, the two meet as any two clusters do
//! (`precedence.rs`): one of them leads, and the other ends.
//!
//! A voter counts as lost only if the broker does not say that it is online. Behind a bridge that is cut, the broker
//! keeps the births of the other side and gets no wills: so the smaller side goes on without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{NodeKey, Time};

use crate::name::Name;
use crate::presence::{Claim, MAX_NODES};
use crate::replica::{Phase, Replica};

/// For how long the majority must be lost: longer than a restart of a program, and than the pause between two attempts
/// of a node to connect.
const LOST_FOR: Duration = Duration::from_secs(8);

/// The same on a slow link or disk, in commits.
const LOST_FOR_COMMITS: u32 = 10;

/// How often a node looks whether its claims have run out, once that time is over.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Refounding {
    is_on: bool,
    /// The births that the brokers have brought since this node was last without one, and that no will has ended.
    births: BTreeMap<Name, Claim>,
    /// When to give the cluster up if its majority stays lost.
    due: Option<Time>,
}

impl Refounding {
    pub(crate) fn new(is_on: bool) -> Refounding {
        Refounding {
            is_on,
            ..Refounding::default()
        }
    }

    /// Takes the status of another node, whose tag verified.
    pub(super) fn on_claim(&mut self, claim: &Claim) {
        let name = &claim.node.name;
        let known = self.births.get(name);
        if !claim.is_online() {
            if known.is_some_and(|birth| claim.ends(birth)) {
                self.births.remove(name);
            }
        } else if self.is_on && (known.is_some() || self.births.len() < MAX_NODES) {
            self.births.insert(name.clone(), claim.clone());
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }

    fn is_online(&self, key: NodeKey) -> bool {
        self.births.values().any(|birth| birth.node.key == key)
    }
}

impl Replica {
    /// Leaves a cluster that has been without its majority for long enough.
    pub(crate) fn consider_refounding(&mut self) {
        if self.live.is_empty() {
            self.refounding.births.clear();
        }
        if !self.may_refound() {
            self.refounding.due = None;
            return;
        }
        let wait = self.time_limit(LOST_FOR, LOST_FOR_COMMITS);
        if self.now < *self.refounding.due.get_or_insert(self.now + wait) {
            return;
        }
        self.refounding.due = Some(self.now + LOOK_AGAIN);
        if self.have_claims_run_out() {
            self.retire_now(self.endpoint.name.clone());
        }
    }

    fn may_refound(&self) -> bool {
        let listens = self.phase == Phase::Running && !self.live.is_empty();
        let is_auto = self.lobby.formation().is_some_and(|ours| ours.is_auto());
        self.refounding.is_on
            && listens
            && is_auto
            && !self.is_led()
            && !self.is_retiring()
            && !self.is_majority_online()
            && self.is_log_free_of_keys()
    }

    fn is_majority_online(&self) -> bool {
        let is_online = |key| key == self.endpoint.key || self.refounding.is_online(key);
        let configuration = self.raft.as_ref().map(|raft| raft.configuration());
        match configuration.filter(|known| known.all_voters().next().is_some()) {
            Some(configuration) => configuration.has_quorum(is_online),
            // Nothing of the log has come yet: the founder is all that is known.
            None => self.voters().into_keys().all(is_online),
        }
    }
}
