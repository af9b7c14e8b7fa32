//! Noticing nodes of another cluster under our name and key, and reading how that cluster stands.
//!
//! Two clusters come to meet when brokers are bridged on which each was formed, or when a cluster
//! was formed anew and a node of the old one comes back. Each is sound by itself, but "the only
//! leader" of one means nothing to clients that use both. Which of them may make claims is settled in
//! `handshake.rs`.
//!
//! ```text
//! a (ours)                                     x (theirs)
//!   │ ◄──── frame of another cluster id ─────────│  a sign: shows which node wrote it, not when
//!   │ ───── Hello { question, our record } ─────►│  after a handshake x knows of us, and that we live
//!   │ ◄──── Hello { their record } ──────────────│  and a of x
//! ```
//!
//! Nothing is sent before there is a sign. All nodes hear a leader several times a lease, so all get the sign
//! of a cluster that has a leader, and one without makes no claims.

use protocol::channel::keys::{Incarnation, Nonces};
use protocol::name::Name;
use protocol::wire::{Formation, Hello, Holds};
use raft::{NodeKey, Raft, Term};

use super::others::{ANSWER_TIME, ForeignClusterState, Sign};
use super::rank::{Credentials, rank};
use super::situation::Situation;
use super::{Action, SplitBrain};
use crate::presence::Claim;

impl SplitBrain {
    /// A frame of another cluster id, on our topics.
    pub(crate) fn on_foreign_frame(
        &mut self,
        node: &Situation<'_>,
        name: &Name,
        key: NodeKey,
        is_broadcast: bool,
    ) {
        // A member's foreign frame is from before it joined.
        if node.is_member(key) {
            return;
        }
        if is_broadcast {
            self.suspect(node, name, key, Sign::Frame);
        }
        self.ask(node, name, key);
    }

    /// A status whose tag verified.
    pub(crate) fn on_status(&mut self, node: &Situation<'_>, claim: &Claim) {
        let (sender, now) = (&claim.node, node.now);
        if sender.name != *node.name {
            self.refounding.on_claim(claim);
        }
        if !claim.is_online() {
            let stopped = claim.is_farewell().then(|| claim.process().1);
            return self.others.on_end(sender.key, stopped, now);
        }
        let ours = sender.name == *node.name || sender.key == node.key;
        if ours {
            if claim.process() != (node.key, node.incarnation) {
                self.ask(node, &sender.name, sender.key);
            }
            return;
        }
        if sender.role == "leader" {
            self.suspect(node, &sender.name, sender.key, Sign::Status);
        }
        // Voters alone: each observer would ask every other. They get the sign of the leader.
        let asks = node.is_voter(node.key);
        let known = node
            .presence
            .get(&sender.name)
            .is_some_and(|known| known.key == sender.key);
        if asks && !known && !node.is_member(sender.key) {
            self.ask(node, &sender.name, sender.key);
        }
    }

    fn suspect(&mut self, node: &Situation<'_>, name: &Name, key: NodeKey, sign: Sign) {
        if self.others.state(key).is_none() {
            self.others.suspect(name, key, sign, node.now);
        }
    }

    fn ask(&mut self, node: &Situation<'_>, name: &Name, key: NodeKey) {
        let speaks = node.is_running && !self.is_retiring();
        if speaks && self.others.may_ask(key, node.now) {
            self.act(Action::Ask(name.clone(), key));
        }
    }

    pub(super) fn ask_suspects(&mut self, node: &Situation<'_>) {
        let answer_time = node.time_limit(ANSWER_TIME, 3);
        self.others.expire_suspicions(node.now);
        let Some(raft) = node.raft.filter(|raft| raft.leads()) else {
            return;
        };
        let is_member = |key| raft.configuration().is_member(key);
        for (name, key) in self.others.due_suspects(is_member, answer_time, node.now) {
            self.act(Action::Ask(name, key));
        }
    }

    /// A fresh hello: of a foreign node, of a leader that answers our question, or neither.
    pub(crate) fn on_hello(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        process: (NodeKey, Incarnation),
        hello: &Hello,
        nonces: &mut Nonces,
    ) {
        let key = process.0;
        let is_fork = self.is_fork(node, process, hello);
        if !is_fork && self.others.is_fork(key, process.1) && hello.report.is_some() {
            self.others.forget(key);
            self.act(Action::StatusChanged);
        }
        let is_formed = matches!(hello.holds, Holds::Formed(_));
        match is_formed && node.formation.is_none() {
            // If this node founds a cluster instead of joining that one, it has to know of it from the start.
            true => self.others.suspect(from, key, Sign::Status, node.now),
            false => self.others.clear_suspicion(key),
        }
        if is_fork || hello.is_foreign_to(node.formation) {
            self.fail_check(key);
            self.on_foreign_hello(node, from, process, hello, is_fork, nonces);
        } else if is_formed && !hello.question {
            self.close_check(node, from, process, hello);
        }
        self.judge_peer(node, from, key, hello);
    }

    /// A hello of a node of another formed cluster, or of another history of ours.
    fn on_foreign_hello(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        process: (NodeKey, Incarnation),
        hello: &Hello,
        is_fork: bool,
        nonces: &mut Nonces,
    ) {
        let Some(state) = self.read_foreign_state(node, process, hello, is_fork) else {
            return;
        };
        let (cluster, rank) = (state.cluster, state.report.is_led.then_some(state.rank));
        let first = self.others.first().cloned();
        let before = first.clone().map(|other| self.other_cluster(node, other));

        self.remember_rank(node, from, &state);
        self.others.meet(from, process.0, state, node.now);
        // A cluster's leader speaks for it.
        let leader = self.others.leader_of(cluster);
        if leader.is_none_or(|(leader, _)| leader == process.0) {
            self.compare_clusters(node, from, hello, rank);
        }
        self.take_stance(node, nonces);
        let trouble = self.other_cluster(node, first.unwrap_or_else(|| from.clone()));
        if before.as_ref() != Some(&trouble) {
            self.act(Action::StatusChanged);
        }
    }

    /// Reads the state of another cluster from the hello of one of its nodes.
    fn read_foreign_state(
        &mut self,
        node: &Situation<'_>,
        process: (NodeKey, Incarnation),
        hello: &Hello,
        is_fork: bool,
    ) -> Option<ForeignClusterState> {
        let Holds::Formed(theirs) = &hello.holds else {
            return None;
        };
        let report = hello.report.as_deref().cloned().unwrap_or_default();
        self.handshake
            .floors
            .note(report.highest_token, report.highest_term);
        self.handshake.floors.is_of_fork |= is_fork;
        let ours = node.formation?;
        let supersedes = ours.is_recovered_from(theirs);
        let has_keys = hello.standing.is_some_and(|it| !it.is_free_of_keys);
        let mut our_side = self.credentials(node, ours, theirs, process.0, is_fork);
        our_side.knows_founder &= self.may_displace(node, has_keys);
        // A follower does not give way to a leader that has to wait.
        if node.is_led && !node.leads() && report.may_work == Some(false) {
            our_side.may_work = Some(true);
        }
        let their_side = Credentials::of_hello(ours, theirs, process.0, hello, &report);
        Some(ForeignClusterState {
            cluster: theirs.digest(),
            newcomer: newcomer(theirs, is_fork),
            incarnation: process.1,
            is_fork,
            is_deliberate: !is_fork && (supersedes || !theirs.is_auto()),
            rank: rank(&our_side, &their_side, is_fork),
            has_keys,
            report,
        })
    }

    /// Our side of a comparison with the cluster of the node `speaker`.
    fn credentials(
        &self,
        node: &Situation<'_>,
        ours: &Formation,
        theirs: &Formation,
        speaker: NodeKey,
        is_fork: bool,
    ) -> Credentials {
        Credentials {
            is_led: node.is_led,
            keys: is_fork.then(|| node.keys_report(speaker, None)).flatten(),
            pair_token_floor: node.pair_token_floor(),
            pairings: is_fork.then(|| node.pairings()),
            is_recovered_from_other: ours.is_recovered_from(theirs),
            knows_founder: self.knows_founder(node, newcomer(theirs, is_fork), speaker),
            must_stay: !(ours.is_auto() && node.is_free_of_keys()),
            may_work: self.may_work(node),
            members: node.member_count(),
            active_members: self.active_members(node),
            // Without a leader it is about to have its next one.
            term: Term(node.term().0 + u64::from(!node.is_led)),
            has_first_leader: node.has_first_leader(),
            founder: ours.founder(),
            leader: node.raft.and_then(Raft::leader),
        }
    }

    /// A cluster that may be replaced at any time, and has no keys, never claims precedence over one that has some.
    pub(super) fn may_displace(&self, node: &Situation<'_>, other_has_keys: bool) -> bool {
        !(other_has_keys && self.refounding.is_on && node.is_free_of_keys())
    }

    /// Whether the founder of another cluster is there, and has the name of one of our members. `speaker` is there.
    pub(super) fn knows_founder(
        &self,
        node: &Situation<'_>,
        founder: Option<(String, NodeKey)>,
        speaker: NodeKey,
    ) -> bool {
        let (Some(raft), Some((founder, key))) = (node.raft, founder) else {
            return false;
        };
        let configuration = raft.configuration();
        let mut members = configuration.all_members();
        let is_there = key == speaker || self.others.state(key).is_some();
        is_there && members.any(|member| configuration.name(member) == Some(&founder))
    }

    /// How many members, this node included, are online and of its history.
    pub(super) fn active_members(&self, node: &Situation<'_>) -> u32 {
        let Some(raft) = node.raft else { return 0 };
        let configuration = raft.configuration();
        let is_active = |key: &NodeKey| match raft.follower(*key) {
            Some(follower) => *key == raft.me() || follower.is_heard,
            None => {
                let is_online = configuration
                    .name(*key)
                    .is_some_and(|name| node.reaches(*key, name));
                is_online && self.others.state(*key).is_none()
            }
        };
        configuration.all_members().filter(is_active).count() as u32
    }

    /// Forgets foreign nodes that are gone, and asks the others whether they are still there.
    pub(crate) fn poll_others(&mut self, node: &Situation<'_>) {
        let had_others = self.others.first().is_some();
        if self.others.expire(node.now) && had_others {
            self.act(Action::StatusChanged);
        }
        for (name, key) in self.others.due(node.now) {
            self.act(Action::Ask(name, key));
        }
    }
}

/// The founder of another cluster, if that may be a member of ours with a new disk.
fn newcomer(theirs: &Formation, is_fork: bool) -> Option<(String, NodeKey)> {
    theirs.founder().filter(|_| theirs.is_auto() && !is_fork)
}
