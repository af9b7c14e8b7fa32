//! Collects what `announcer` publishes, and passes the leader's hint on to the parts that read it.

use protocol::leader_record::{LeaderRecord, Signed};
use raft::{Role, Term};

use crate::announcer::Leadership;
use crate::context::Phase;
use crate::pair::Pair;
use crate::replica::Replica;

impl Replica {
    pub(super) fn publish_leader(&mut self) {
        if self.cx.mode.is_elect()
            && !self.cx.storage.is_ephemeral()
            && self.cx.phase == Phase::Running
            && self.cx.reaches_broker()
            && !self.cx.is_led()
            && self.voter_monitor.has_lost_quorum()
            && !self.situation().is_free_of_keys()
        {
            (self.announcer).restore_key_holders(&mut self.cx, &self.survivors);
        }
        let cx = &self.cx;
        if cx.role() != Some(Role::Leader)
            || cx.phase != Phase::Running
            || cx.live.is_empty()
            || self.yields()
        {
            return;
        }
        // The peer's hint may be the only evidence that it has taken over.
        if self.awaits_permit() {
            return;
        }
        // This leader is about to skip terms. Until then, the hint may be the only record of the highest one.
        if cx.mode.is_elect() && self.split_brain.told_term() >= cx.term() {
            return;
        }
        let lease = self.lease();
        if !self.announcer.is_lead_confirmed(lease) {
            return;
        }
        self.split_brain.on_told(cx.store.token_floor(), Term(0));
        if let Some(revision) = self.server.revision_to_announce(cx) {
            self.split_brain.on_told(revision, Term(0));
        }
        let node = self.situation();
        let has_peer = node
            .raft
            .is_some_and(|raft| raft.configuration().member_count() > 1);
        let leadership = Leadership {
            token: lease.map(|lease| lease.epoch.token()),
            revision: self.split_brain.told_revision(),
            has_keys: !node.is_free_of_keys(),
            committed: self.key_guard.commit_to_announce(cx),
            key_proposed_at: self.server.key_proposed_at(),
            is_unheard: cx.mode.is_elect() && self.split_brain.passed_heartbeat().is_none(),
            longest_lease: self.split_brain.awaited_lease(),
            is_alone: has_peer && cx.has_tiebreaker() && node.votes_alone(),
            unchanged_copies: self.pair.as_ref().map_or(&[], Pair::unchanged_copies),
        };
        self.announcer
            .publish_leader(&mut self.cx, &leadership, &self.survivors);
    }

    /// Passes a message on the topic `leader` to the parts that use it.
    pub(crate) fn on_leader_record(&mut self, topic: &str, payload: &[u8], retained: bool) {
        self.announcer.on_leader_record();
        let record = LeaderRecord::parse(payload);
        let signed = record
            .as_ref()
            .and_then(|it| it.verify(&self.cx.endpoint.ring, topic));
        let is_own =
            record.as_ref().and_then(|it| it.leader.as_ref()) == Some(&self.cx.endpoint.name);
        let has_commit = |it: &&LeaderRecord| it.has_signed_commit(&self.cx.endpoint.ring, topic);
        self.key_guard
            .on_hint(record.as_ref().filter(has_commit).cloned());
        if let Some(pair) = &mut self.pair {
            pair.on_leader_hint(record.as_ref(), signed.is_some());
        }
        if let Some(record) = &record
            && let Some(lease) = record.verified_lease(&self.cx.endpoint.ring, topic)
        {
            match retained {
                true => self.await_longer_lease(lease),
                // The handshake with that leader warns of its own lease, and it has warned of one that it passes on.
                false => drop(self.split_brain.on_longer_lease(lease)),
            }
            // A retained or replayed record may be older than what a peer or the disk has shown.
            if record.token.is_some() && !retained && record.term >= Some(self.cx.term()) {
                self.split_brain.on_exclusive_lease(lease);
            }
        }
        if record.is_none() {
            // The operator has given up the nodes that are offline.
            self.cx
                .lobby
                .evidence
                .retain_peers(|peer| self.cx.presence.get(peer).is_some());
        }
        self.cx.lobby.evidence.on_hint(topic, record);
        if let Some(Signed { term, revision }) = signed {
            // Once a node has known a leader, the term is usually that of its own cluster. But where clusters replace
            // each other, another node's hint may be of a cluster that came and went while this node was cut off.
            let may_be_foreign = self.cx.mode.is_elect() && (term > self.cx.term() || !is_own);
            let is_from_before =
                retained && (!self.duplicates.has_known_leader() || may_be_foreign);
            let term = if is_from_before { term } else { Term(0) };
            self.split_brain.on_told(revision, term);
        }
    }

    /// Tests the paths to the other members, and whether a pair's flags pass the broker.
    pub(super) fn test_paths(&mut self) {
        if !self.announcer.test_paths(&mut self.cx) {
            return;
        }
        let mut shows_flag = false;
        self.with_pair(|pair, node, _| shows_flag = pair.show_flag(node));
        if !shows_flag {
            self.announcer.skip_flag_test(self.cx.now);
        }
    }
}
