//! Ends the wait for keys that no longer exist.
//!
//! A node of `elect` waits for the nodes that store keys. If their directories were ephemeral and their processes have
//! ended, nothing is left to wait for, and the node with the newest copy takes over by itself.
//!
//! A process has ended if it has said so, if another has its name, or if all replicas answer and it is not among them.
//! A Last Will proves nothing, since the process may only have lost its connection. Among ephemeral nodes, however,
//! one that is offline and has no vote is not waited for: the cluster has already continued without its copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::leader_record::MAX_HOLDERS;
use protocol::name::Name;
use raft::{NodeKey, Raft, Time};

use crate::backing::Census;
use crate::context::Context;
use crate::interface::Storage;
use crate::presence::{Claim, MAX_NODES};
use crate::survivors::Survivors;
use crate::trouble::Trouble;

/// How often a waiting node checks the holders.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a member waits anyway, because a directory in memory outlasts a restart of the process. An empty node has
/// already listened for longer.
const RESTART_TIME: Duration = Duration::from_secs(3);

/// How long declared ephemeral keys are waited for if nothing proves that their holders have ended, as after SIGKILL.
const OFFLINE_LIMIT: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Holders {
    statuses: BTreeMap<Name, LastStatus>,
    /// When to check again, while this node waits for keys.
    check_at: Option<Time>,
    waits_since: Option<Time>,
}

struct LastStatus {
    process: (NodeKey, Incarnation),
    is_ephemeral: bool,
    has_stopped: bool,
    at: Time,
}

impl Survivors {
    pub(crate) fn on_status(&mut self, claim: &Claim, now: Time) {
        let (name, process) = (&claim.node.name, claim.process());
        let known = self.holders.statuses.get(name);
        // A will may follow the farewell.
        if known.is_some_and(|it| it.has_stopped && it.process == process) {
            return;
        }
        if known.is_none() && self.holders.statuses.len() >= MAX_NODES {
            let oldest = self.holders.statuses.values().map(|it| it.at).min();
            self.holders.statuses.retain(|_, it| Some(it.at) > oldest);
        }
        let status = LastStatus {
            process,
            is_ephemeral: claim.is_ephemeral,
            has_stopped: claim.is_farewell(),
            at: now,
        };
        self.holders.statuses.insert(name.clone(), status);
    }

    /// Whether a node's directory ends with it; `None` if that is unknown.
    pub(crate) fn is_ephemeral(&self, cx: &Context, name: &str) -> Option<bool> {
        match cx.storage {
            Storage::Ephemeral => Some(true),
            own if name == cx.endpoint.name.as_str() => Some(own.is_ephemeral()),
            _ => self.holders.statuses.get(name).map(|it| it.is_ephemeral),
        }
    }

    /// Whether a learner no longer counts as storing keys. Otherwise one killed replica would be waited for forever.
    fn has_lost_its_copy(&self, cx: &Context, key: NodeKey, name: &str) -> bool {
        cx.storage.is_ephemeral()
            && self.is_ephemeral(cx, name) != Some(false)
            && !cx.reaches(key, name)
    }

    /// Whether a node's keys have ended with its process.
    fn is_gone_for_good(&self, cx: &Context, census: Option<&Census>, name: &Name) -> bool {
        let has_stopped = self
            .holders
            .statuses
            .get(name)
            .is_some_and(|it| it.has_stopped);
        let is_replaced = match census {
            Some(census) => census.is_complete(),
            None => {
                cx.storage == Storage::Ephemeral
                    && self
                        .holders
                        .waits_since
                        .is_some_and(|at| cx.now.since(at) >= OFFLINE_LIMIT)
            }
        };
        (has_stopped || is_replaced)
            && !is_online(cx, census, name)
            && self.is_ephemeral(cx, name.as_str()) == Some(true)
    }

    /// Whether a node is online, or was replaced by an empty one with its name.
    fn is_survivor(&self, cx: &Context, census: Option<&Census>, name: &Name) -> bool {
        let key = match *name == cx.endpoint.name {
            true => Some(cx.endpoint.key),
            false => cx.presence.get(name).map(|it| it.key),
        };
        // A learner with a new disk may share its name with a voter whose disk still exists.
        let is_original = |key| {
            cx.is_member(key)
                && cx
                    .voters()
                    .iter()
                    .all(|(voter, it)| *voter == key || it != name.as_str())
        };
        key.is_some_and(|key| {
            is_original(key)
                || cx.storage.is_ephemeral() && self.is_ephemeral(cx, name.as_str()) == Some(true)
        }) && is_online(cx, census, name)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.holders.check_at
    }

    /// Returns whether to check the holders now. `waits` says whether this node is waiting for any.
    pub(crate) fn is_check_due(&mut self, cx: &Context, waits: bool) -> bool {
        if !waits {
            (self.holders.check_at, self.holders.waits_since) = (None, None);
            return false;
        }
        self.holders.waits_since.get_or_insert(cx.now);
        let first_check = cx.now + awaited_by_newcomer(cx).map_or(RESTART_TIME, |_| CHECK_INTERVAL);
        if cx.now < *self.holders.check_at.get_or_insert(first_check) {
            return false;
        }
        self.holders.check_at = Some(cx.now + CHECK_INTERVAL);
        true
    }

    /// Whether all copies that this node waits for have ended with their processes.
    pub(crate) fn have_holders_ended(&self, cx: &Context, census: Option<&Census>) -> bool {
        let awaited = awaited_by_newcomer(cx);
        let known = cx.lobby.evidence.holders().cloned();
        let missing: BTreeSet<Name> = match awaited {
            // The trouble leaves out the names that are back with empty disks, but may be older than the evidence.
            Some(nodes) => known
                .filter(|it| nodes.contains(&it.to_string()) || !is_online(cx, census, it))
                .collect(),
            None => known
                .chain(self.key_holders(cx))
                .filter(|it| !self.is_survivor(cx, census, it))
                .collect(),
        };
        let is_minority = census.is_some_and(|it| !it.has_majority());
        if is_minority || awaited.is_some() && missing.is_empty() {
            return false;
        }
        missing
            .iter()
            .all(|it| self.is_gone_for_good(cx, census, it))
    }

    /// Whether the keys of another cluster, which had this leader, have ended with the processes of all its nodes.
    pub(crate) fn has_cluster_ended(
        &self,
        cx: &Context,
        census: Option<&Census>,
        leader: &Name,
    ) -> bool {
        let is_replaced = |name: &Name| {
            let is_ours = |key| cx.is_member(key);
            (*name == cx.endpoint.name || cx.presence.get(name).is_some_and(|it| is_ours(it.key)))
                && cx.storage == Storage::Ephemeral
        };
        let mut holders = cx.lobby.evidence.holders().chain([leader]);
        holders.all(|it| is_replaced(it) || self.is_gone_for_good(cx, census, it))
    }

    /// The names of the members that store the state, sorted. If there are too many, voters are preferred.
    pub(crate) fn key_holders(&self, cx: &Context) -> Vec<Name> {
        let Some(configuration) = cx.raft.as_ref().map(Raft::configuration) else {
            return Vec::new();
        };
        let learners = configuration
            .learners
            .iter()
            .filter(|(key, name)| !self.has_lost_its_copy(cx, **key, name));
        let members = configuration
            .all_voters()
            .chain(learners.map(|(key, _)| *key));
        let names = members
            .filter(|key| !configuration.is_witness(*key))
            .filter_map(|key| Name::new(configuration.name(key)?).ok());
        let mut names: Vec<Name> = names.take(MAX_HOLDERS).collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

/// The offline holders that keep this node from creating a cluster, if it belongs to none yet.
pub(crate) fn awaited_by_newcomer(cx: &Context) -> Option<&[String]> {
    match cx.lobby.standing_trouble() {
        Some(Trouble::KeysOffline { nodes }) => Some(nodes),
        _ => None,
    }
}

fn is_online(cx: &Context, census: Option<&Census>, name: &Name) -> bool {
    match census {
        Some(census) => census.hears(name),
        None => *name == cx.endpoint.name || cx.presence.get(name).is_some(),
    }
}
