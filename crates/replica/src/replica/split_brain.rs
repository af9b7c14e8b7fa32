//! Describes the node's situation to `split_brain`, and carries out its actions.

use bytes::Bytes;
use protocol::channel::keys::{Incarnation, Nonces};
use protocol::name::Name;
use protocol::topic::Topic;
use protocol::wire::Body;
use raft::message::Body as Consensus;
use raft::{Message, NodeKey};

use crate::context::Phase;
use crate::interface::Event;
use crate::pair::{Pair, PairEvent};
use crate::replica::Replica;
use crate::split_brain::{Action, Situation, SplitBrain};

/// A macro borrows single fields where a method would borrow the node, so `split_brain` can be changed meanwhile.
macro_rules! situation {
    ($node:ident) => {
        $crate::split_brain::Situation {
            now: $node.cx.now,
            clock: $node.cx.wall_clock(),
            name: &$node.cx.endpoint.name,
            key: $node.cx.endpoint.key,
            incarnation: $node.cx.endpoint.incarnation,
            mode: $node.cx.mode,
            census: $node.backing.census(),
            witness: $node.cx.witness,
            is_running: $node.cx.phase == Phase::Running,
            is_connected: $node.can_work(),
            is_silent: $node.duplicates.is_silent(),
            formation: $node.cx.lobby.formation(),
            cluster_id: $node.cx.endpoint.cluster_id(),
            evidence: &$node.cx.lobby.evidence,
            raft: $node.cx.raft.as_ref(),
            store: &$node.cx.store,
            services: &$node.services,
            summary: &$node.log_summary,
            presence: &$node.cx.presence,
            agreed: $node.roll_call.agreed(),
            is_led: $node.cx.is_led(),
            peer_patience: $node.lease_policy.peer_patience(),
            leaderless_since: $node.duplicates.leaderless_since(),
            leased_until: $node.cx.leased_until,
            applied_term: $node.cx.consensus.applied_term,
            queued_proposals: $node.cx.consensus.proposals.len() as u64,
            pair_skipped_tokens: $node.pair_skipped_tokens(),
            rejoins: $node.cx.mode.is_elect()
                || $node.pair.as_ref().is_some_and(Pair::takes_over_by_time),
            awaits_permit: $node.awaits_permit(),
            lacks_permit_for_lease: $node.lacks_permit_for_lease(),
            may_resume: $node
                .pair
                .as_ref()
                .is_some_and(|pair| pair.may_resume($node.cx.now)),
            election_timeout: $node.cx.options.election_timeout,
            first_link_time: $node.cx.first_link_time(),
        }
    };
}
pub(super) use situation;

impl Replica {
    pub(super) fn situation(&self) -> Situation<'_> {
        situation!(self)
    }

    /// Gives split-brain handling an input, and carries out the actions that follow.
    pub(super) fn with_split_brain<T>(
        &mut self,
        input: impl FnOnce(&mut SplitBrain, &Situation<'_>, &mut Nonces) -> T,
    ) -> T {
        let node = situation!(self);
        let result = input(&mut self.split_brain, &node, &mut self.cx.endpoint.nonces);
        for action in self.split_brain.take_actions() {
            self.carry_out_split_brain(action);
        }
        result
    }

    fn carry_out_split_brain(&mut self, action: Action) {
        match action {
            Action::Ask(name, key) => self.send_hello(&name, key, true),
            Action::Notify(name, key) => self.send_hello(&name, key, false),
            Action::AskStatus(key) => {
                if let Some(name) = self.cx.name_of(key) {
                    self.cx.endpoint.send(&name, &Body::StatusRequest);
                }
            }
            Action::Probe => self.probe(),
            Action::Notice => self.cx.endpoint.broadcast_as_stranger(),
            Action::Consensus(input) => self.consensus(input),
            Action::Propose(write) => {
                self.cx.propose_own(write);
            }
            Action::RetryRequests => self.cx.requests.on_new_leader(self.cx.now),
            Action::StatusChanged => self.cx.event(Event::StatusChanged),
            Action::KeepState(peer) => {
                let peer = peer.to_string();
                self.cx.event(Event::Pair(PairEvent::KeepsState { peer }));
            }
            Action::TakeOver(peer, loss) => self.outlast(&peer, loss),
            Action::Retire(other) => {
                self.cx.flush_publishes();
                self.shut_down();
                self.cx.event(Event::Retired(other));
            }
        }
    }

    pub(super) fn on_consensus(
        &mut self,
        from: &Name,
        process: (NodeKey, Incarnation),
        message: Message,
    ) {
        let is_of_leader = matches!(
            message.body,
            Consensus::Append(_) | Consensus::SnapshotChunk(_)
        );
        if let Consensus::TimeoutNow(request) = &message.body
            && request.released.is_some()
            && request.clock <= self.cx.now
            && self.cx.leader().as_ref() == Some(from)
        {
            self.split_brain
                .on_lease_released(request.clock, self.cx.now);
        }
        // An acknowledgement of this term answers a message that was sent after the election.
        if matches!(&message.body, Consensus::Acknowledge(it) if it.vouches)
            && self.cx.leads()
            && message.term == self.cx.term()
            && !self.split_brain.is_foreign(process.0)
        {
            let since = self.cx.consensus.leads_since;
            self.split_brain.on_vouched(since, self.cx.now);
        }
        self.with_split_brain(|split, node, _| split.on_consensus(node, from, process, message));
        // The question is about the log as consensus has left it.
        if is_of_leader {
            self.with_split_brain(|split, node, _| split.ask_about_history(node, from, process.0));
        }
    }

    /// Checks each broadcast of another cluster, since any of them may have renewed a lease.
    pub(super) fn note_foreign_broadcast(&mut self, topic: &Topic, payload: &Bytes) {
        if self.cx.mode.is_elect()
            && matches!(topic, Topic::Broadcast { .. })
            && let Some((_, sender)) = self.cx.endpoint.foreign_sender(topic, payload)
        {
            self.split_brain.on_foreign_broadcast(sender, self.cx.now);
        }
    }

    pub(super) fn on_foreign_frame(&mut self, topic: &Topic, payload: &Bytes) {
        if self.split_brain.may_open_frame(self.cx.now)
            && let Some((name, key)) = self.cx.endpoint.foreign_sender(topic, payload)
        {
            let is_broadcast = matches!(topic, Topic::Broadcast { .. });
            self.with_split_brain(|split, node, _| {
                split.on_foreign_frame(node, &name, key, is_broadcast)
            });
        }
    }

    pub(super) fn pair_skipped_tokens(&self) -> Option<u64> {
        // A node that is alone may be an image from before its peer joined.
        let is_alone = |raft: &raft::Raft| raft.configuration().member_count() == 1;
        // With `refound`, a program can take over from any number of voters.
        let is_ranked = || {
            self.cx.mode.is_elect()
                || self.is_in_pair()
                || self.cx.raft.as_ref().is_some_and(is_alone)
        };
        let pair = self.pair.as_ref().filter(|_| is_ranked());
        let without_pair = self.backing.census().map(|_| self.skipped_tokens);
        pair.map(Pair::skipped_tokens).or(without_pair)
    }

    /// Makes this node's next campaign take its term from the clock, if it may have missed a leader.
    pub(super) fn follow_clock(&mut self) {
        let term = self.with_split_brain(|split, node, _| split.follow_clock(node));
        if let Some(raft) = &mut self.cx.raft {
            raft.set_least_term(term);
        }
    }

    pub(super) fn yields(&self) -> bool {
        self.split_brain.yields(&self.situation())
    }

    pub(super) fn are_claims_frozen(&self) -> bool {
        self.split_brain.are_claims_frozen(&self.situation())
    }
}
