//! All that split-brain handling may know of its node. It can read these things, and change none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::channel::keys::{ClusterId, Incarnation};
use protocol::name::Name;
use protocol::state::store::Store;
use protocol::state::token_clock::WallClock;
use protocol::wire::{Formation, name};
use raft::{Index, NodeKey, Raft, Term, Time};

use super::summary::{LogSummary, SummaryCache};
use crate::backing::Census;
use crate::formation::evidence::Evidence;
use crate::mode::Mode;
use crate::pair::peer::votes_alone;
use crate::presence::Presence;
use crate::presence::agreed::Agreed;
use crate::service_records::ServiceRecords;

/// The node at this moment.
pub(crate) struct Situation<'a> {
    pub(crate) now: Time,
    pub(crate) clock: Option<WallClock>,
    pub(crate) name: &'a Name,
    pub(crate) key: NodeKey,
    pub(crate) incarnation: Incarnation,
    pub(crate) mode: Mode,
    /// `None` without `replicas`.
    pub(crate) census: Option<&'a Census>,
    pub(crate) witness: bool,
    /// Its name was found free, and it has not stopped.
    pub(crate) is_running: bool,
    /// It has a session, or works without one.
    pub(crate) is_connected: bool,
    /// Another process has its node id, so it takes no part in consensus.
    pub(crate) is_silent: bool,
    pub(crate) formation: Option<&'a Formation>,
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) evidence: &'a Evidence,
    pub(crate) raft: Option<&'a Raft>,
    pub(crate) store: &'a Store,
    pub(crate) services: &'a ServiceRecords,
    pub(crate) summary: &'a SummaryCache,
    pub(crate) presence: &'a Presence,
    pub(crate) agreed: &'a Agreed,
    pub(crate) is_led: bool,
    /// See `LeasePolicy::peer_patience`.
    pub(crate) peer_patience: Option<Duration>,
    pub(crate) leaderless_since: Option<Time>,
    /// Until when a caller in this process may count on a lease, which this node's log may lack.
    pub(crate) leased_until: Time,
    /// The term of the last entry that was applied.
    pub(crate) applied_term: Term,
    /// How many commands are appended at the end of this step.
    pub(crate) queued_proposals: u64,
    /// For a node of a pair: the floor of tokens that an operator's take-over has set, or 0.
    pub(crate) pair_skipped_tokens: Option<u64>,
    /// The node has `--take-over-after` or `refound`, and joins its peer anew when that has taken over.
    pub(crate) rejoins: bool,
    /// The node votes alone, and its peer may have taken over.
    pub(crate) awaits_permit: bool,
    /// The same, where only the time of a leader's lease matters.
    pub(crate) lacks_permit_for_lease: bool,
    /// The disk may hold a permit, with which a restart would let this node work at once.
    pub(crate) may_resume: bool,
    /// As configured.
    pub(crate) election_timeout: Duration,
    /// The link time until consensus has started, and measures it.
    pub(crate) first_link_time: Duration,
}

impl Situation<'_> {
    pub(crate) fn leads(&self) -> bool {
        self.raft.is_some_and(Raft::leads)
    }

    pub(crate) fn term(&self) -> Term {
        self.raft.map(Raft::term).unwrap_or_default()
    }

    pub(crate) fn is_member(&self, key: NodeKey) -> bool {
        self.raft
            .is_some_and(|raft| raft.configuration().is_member(key))
    }

    pub(crate) fn is_voter(&self, key: NodeKey) -> bool {
        self.raft
            .is_some_and(|raft| raft.configuration().is_voter(key))
    }

    /// Whether this node is the only voter.
    pub(crate) fn votes_alone(&self) -> bool {
        let raft = self.raft;
        raft.is_some_and(|raft| votes_alone(raft.configuration(), self.key))
    }

    pub(crate) fn voters(&self) -> BTreeMap<NodeKey, String> {
        crate::formation::voters(self.raft, self.formation)
    }

    /// Whether this member is online, or is this node.
    pub(crate) fn reaches(&self, key: NodeKey, member: &str) -> bool {
        let other = name(member).and_then(|member| self.presence.get(&member));
        key == self.key || other.is_some_and(|other| other.key == key)
    }

    pub(super) fn campaign_timeout(&self) -> Duration {
        self.raft
            .map_or(self.election_timeout, Raft::campaign_timeout)
    }

    /// `least`, or the time of so many commits if that is longer.
    pub(crate) fn time_limit(&self, least: Duration, commits: u32) -> Duration {
        least.max(commits * self.raft.map_or(self.first_link_time, Raft::commit_time))
    }

    /// Whether a cluster that is meant to last is still led in the term of its first election.
    pub(super) fn has_first_leader(&self) -> bool {
        let first = self.raft.and_then(|raft| raft.position_at(Index(2)));
        !self.mode.is_elect() && self.is_led && first.is_some_and(|it| it.term == self.term())
    }

    pub(super) fn member_count(&self) -> u32 {
        let raft = self.raft;
        raft.map_or(0, |raft| raft.configuration().all_members().count() as u32)
    }

    /// Whether the voters that have not begun anew under their names are no quorum.
    fn has_lost_majority(&self) -> bool {
        let voters = self.voters();
        let is_intact = |key: NodeKey| {
            let voter = voters.get(&key).and_then(|voter| name(voter));
            // Presence does not list this node, whose former self may still be a voter.
            if voter.as_ref() == Some(self.name) {
                return key == self.key;
            }
            let other = voter.and_then(|voter| self.presence.get(&voter));
            other.is_none_or(|other| other.key == key)
        };
        let configuration = self.raft.map(Raft::configuration);
        match configuration.filter(|known| known.is_joint()) {
            Some(joint) => !joint.has_quorum(is_intact),
            None => 2 * voters.keys().filter(|key| is_intact(**key)).count() <= voters.len(),
        }
    }

    /// Whether this node's cluster has no leader, and does not need the node: it has no vote, or too many
    /// voters have begun anew under their names for the others ever to decide again.
    pub(super) fn is_stranded(&self) -> bool {
        let is_needed = self.voters().contains_key(&self.key) && !self.has_lost_majority();
        !self.is_led && !is_needed
    }

    /// The voters of a cluster that has no leader and nothing to lose; otherwise none. An empty node does not join such
    /// a cluster: if it has the name of a voter, the cluster may never have a leader again.
    pub(crate) fn awaited_voters(
        &self,
        asker: &Name,
        key: NodeKey,
        leader_name: Option<&Name>,
    ) -> BTreeMap<NodeKey, String> {
        let leader = self.raft.and_then(Raft::leader);
        let was_leader = leader_name == Some(asker) && leader != Some(key);
        let is_led = self.leads() || (self.is_led && !was_leader);
        let is_auto = self.formation.is_some_and(Formation::is_auto);
        let mut voters = self.voters();
        // The asker may not hear every voter that has begun anew, and cannot tell a joint configuration. It needs to
        // wait for no other voter than its former self.
        if self.has_lost_majority() && voters.values().any(|voter| voter == asker.as_str()) {
            voters.retain(|_, voter| voter == asker.as_str());
        }
        // The node of a pair takes over once the asker has joined, and a new cluster would start a stopped service.
        let may_end = || self.needed_peer().is_none() && !self.log_summary().has_stopped_service;
        match !is_led && is_auto && may_end() && self.is_log_free_of_keys() {
            true => voters,
            false => BTreeMap::new(),
        }
    }

    /// Whether users have written nothing that is still there. Locks and elections end with their leases.
    pub(crate) fn is_free_of_keys(&self) -> bool {
        // A node that has just restarted may know its leader before it has applied its log.
        match self.is_led && self.applied_term == self.term() {
            true => self.store.is_free_of_user_keys(),
            false => self.is_log_free_of_keys(),
        }
    }

    /// Whether the cluster stores keys, on this node or according to the evidence.
    pub(crate) fn cluster_has_keys(&self) -> bool {
        !self.is_log_free_of_keys()
            || self
                .cluster_id
                .is_some_and(|id| self.evidence.shows_keys_in(id))
    }

    /// Whether state and log, with its entries that are not applied, are free of users' keys.
    pub(super) fn is_log_free_of_keys(&self) -> bool {
        self.store.is_free_of_user_keys() && self.log_summary().is_free_of_keys
    }

    /// No fencing token that this node knows of is higher.
    pub(super) fn highest_token(&self) -> u64 {
        match self.is_led {
            true => self.store.highest_token(),
            false => self.log_summary().highest_token,
        }
    }

    /// The floor of tokens, also while a node that was restarted has not applied its log.
    fn token_floor(&self) -> u64 {
        match self.applied_term == self.term() {
            true => self.store.token_floor(),
            false => self.log_summary().token_floor,
        }
    }

    pub(super) fn pair_token_floor(&self) -> Option<u64> {
        Some(self.pair_skipped_tokens?.max(self.token_floor()))
    }

    /// How often the second node of a pair has got its vote, also by entries that are not applied.
    pub(super) fn pairings(&self) -> u64 {
        match self.applied_term == self.term() {
            true => self.store.pairings(),
            false => self.log_summary().pairings,
        }
    }

    /// A copy of the state after all entries of the log.
    pub(crate) fn logged_state(&self) -> Store {
        let mut store = self.saved_state().unwrap_or_default();
        for entry in self
            .raft
            .map_or(Vec::new(), |raft| raft.entries(store.applied() + 1))
        {
            store.apply(&entry);
        }
        store
    }

    /// A copy of the state that the log goes on from; `None` if a witness cannot read its snapshot.
    pub(super) fn saved_state(&self) -> Option<Store> {
        match self.raft.and_then(Raft::snapshot) {
            Some(kept) if self.witness => Store::restore(&kept.data).ok(),
            _ => Some(self.store.clone()),
        }
    }

    /// Summarises the state after all entries of the log: without a leader a node that was restarted has
    /// applied nothing of it, and a witness never does.
    pub(super) fn log_summary(&self) -> LogSummary {
        let Some(raft) = self.raft else {
            return LogSummary::of(self.store, self.services);
        };
        self.summary
            .of_log(raft, self.services, || self.saved_state())
    }
}
