//! The top-level state machine of a node.
//!
//! `Replica` routes inputs from the broker, the disk and local callers to its parts, and collects
//! their effects. Start with `inputs.rs` for the routing, `consensus.rs` for the connection to Raft,
//! and `exclusivity.rs` for the rule that at most one node leads. ARCHITECTURE.md draws the parts.
//!
//! ```text
//! topic, payload ─► endpoint ─► Body ─┬ Consensus ► raft ─┬ Persist ► Effect::Persist
//!                                     ├ Hello ► lobby     ├ Broadcast/Send ► endpoint ► Effect::Publish
//!                                     ├ Request ► server  └ Apply ► store ► answers
//!                  presence ◄ status  └ Reply ► requests ► Effect::Done
//! ```
//!
//! A node starts in three phases. It *waits* for a broker, *probes* whether its name is free, and
//! then *runs*, which begins with forming or joining a cluster. It does not act under its name
//! before it runs. As an exception, a member of a pair that finds no broker runs without one, and
//! probes once it is connected.

mod announce;
mod consensus;
mod exclusivity;
mod getters;
mod identity;
mod inputs;
mod lease_policy;
mod pair;
mod requests;
mod sizes;
mod split_brain;
mod status;
mod steer;
mod stop;
mod take_over;
mod troubles;

use protocol::wire::{Body, Problem, RollAnswer};
use raft::{Durable, Lease, LeaseEpoch, Raft, Time};

use crate::announcer::Announcer;
use crate::backing::{Backing, Promise};
use crate::context::{Context, Phase};
use crate::disk::Disk;
use crate::duplicates::Duplicates;
use crate::interface::{
    Backlog, Config, Effect, Environment, Event, Input, StartError, TransferReason,
};
use crate::lease_policy::LeasePolicy;
use crate::missing_writes::KeyGuard;
use crate::old_releases::OldReleases;
use crate::other_program::OtherProgram;
use crate::pair::Pair;
use crate::presence::PresenceEvent;
use crate::presence::session_plan::SessionPlan;
use crate::replica::split_brain::situation;
use crate::roll_call::RollCall;
use crate::server::Server;
use crate::service_records::ServiceRecords;
use crate::split_brain::{SplitBrain, SummaryCache};
use crate::steering::Steering;
use crate::survivors::Survivors;
use crate::trouble::Trouble;
use crate::voter_monitor::VoterMonitor;
use identity::name_probe::NameProbe;

pub use sizes::Sizes;

/// One node of a cluster, as a pure state machine.
pub struct Replica {
    cx: Context,

    // The parts.
    announcer: Announcer,
    backing: Backing,
    disk: Disk,
    duplicates: Duplicates,
    key_guard: KeyGuard,
    lease_policy: LeasePolicy,
    old_releases: OldReleases,
    other_program: OtherProgram,
    /// `None` without a tiebreaker.
    pair: Option<Pair>,
    roll_call: RollCall,
    server: Server,
    split_brain: SplitBrain,
    steering: Steering,
    survivors: Survivors,
    voter_monitor: VoterMonitor,

    // The state of the code in this folder.
    name_probe: NameProbe,
    services: ServiceRecords,
    log_summary: SummaryCache,
    /// The lease as it stood when a session last ended.
    lease_at_cut_off: Option<Lease>,
    /// The last epoch in which the previous process on this data directory was exclusive.
    ended_epoch: Option<LeaseEpoch>,
    /// The floor of tokens that a take-over in this process has set, or 0.
    skipped_tokens: u64,
    /// The newest file in which this node's state was kept after it lost to a take-over.
    set_aside: Option<String>,
    /// The runtime's last complaint about the configuration file.
    config_problem: Option<Problem>,
    /// The troubles at the end of the last step.
    reported_troubles: Vec<Trouble>,
}

impl Replica {
    /// Creates a node from the contents of its disk. `seed` must be unpredictable: the incarnation and
    /// every challenge come from it.
    ///
    /// # Errors
    /// Fails if the prefix is not valid in a topic, if the formation record cannot be read, or if the disk does not
    /// match the configuration. See [`StartError`].
    pub fn new(
        config: Config,
        formation: Option<&[u8]>,
        durable: Durable,
        seed: [u8; 32],
        now: Time,
    ) -> Result<Replica, StartError> {
        let cx = Context::new(&config, formation, durable, seed, now)?;
        let pair = config.effective_tiebreaker().map(|tiebreaker| {
            let options = crate::pair::Options {
                key: config.key,
                tiebreaker,
                take_over_after: config.take_over_after,
                boot: config.boot,
                notes: config.pair_notes.as_deref(),
                has_log: cx.is_formed(),
            };
            Pair::new(&options, now)
        });
        let longest_lease = config.longest_lease();
        let promise = Promise::new(
            cx.requests.client().0,
            config.settings.with_lease(longest_lease),
            now,
        );
        let trusts_broker = !config.mode.is_elect() || config.has_single_broker;
        let mut replica = Replica {
            cx,
            announcer: Announcer::new(&config),
            backing: Backing::new(promise, config.replicas).trusting_broker(trusts_broker),
            disk: Disk::new(config.bounds.log_bytes),
            duplicates: Duplicates::default(),
            key_guard: KeyGuard::default(),
            lease_policy: LeasePolicy::new(&config),
            old_releases: OldReleases::default(),
            other_program: OtherProgram::new(config.program.clone()),
            pair,
            roll_call: RollCall::default(),
            server: Server::default(),
            split_brain: SplitBrain::new(config.mode, longest_lease),
            steering: Steering::new(&config),
            survivors: Survivors::default(),
            voter_monitor: VoterMonitor::default(),
            name_probe: NameProbe::new(now),
            services: config.services,
            log_summary: SummaryCache::default(),
            lease_at_cut_off: None,
            ended_epoch: None,
            skipped_tokens: 0,
            set_aside: None,
            config_problem: None,
            reported_troubles: Vec::new(),
        };
        replica.cx.endpoint.withhold_echoes();
        replica.cx.lobby.evidence.is_ephemeral = replica.cx.storage.is_ephemeral();
        replica.inherit(config.bequest);
        Ok(replica)
    }

    /// Lets a test imitate the handshake of another release.
    #[cfg(test)]
    pub(crate) fn endpoint_mut(&mut self) -> &mut protocol::channel::endpoint::Endpoint {
        &mut self.cx.endpoint
    }

    /// The client id, Last Will and subscriptions for each session with a broker.
    pub fn session_plan(&self) -> SessionPlan {
        SessionPlan::of(&self.cx.endpoint).ephemeral(self.cx.storage.is_ephemeral())
    }

    /// Takes a batch of inputs, and returns the effects to carry out, in order.
    ///
    /// The inputs of one batch share one append, one write to the disk and one publish.
    pub fn step(
        &mut self,
        inputs: impl IntoIterator<Item = Input>,
        environment: Environment,
    ) -> Vec<Effect> {
        let Environment {
            now,
            suspended,
            wall_clock,
            backlog,
        } = environment;
        if wall_clock.is_some_and(|shown| self.cx.follow_wall_clock(shown, now)) {
            self.server.on_clock_set();
            self.announcer.on_clock_set(&self.cx);
        }
        self.cx.now = self.cx.now.max(now);
        self.cx.follow_suspend(suspended);
        self.cx.consensus.ticked = false;
        for input in inputs {
            self.take(input);
        }
        self.settle(backlog);
        std::mem::take(&mut self.cx.effects)
    }

    /// When to step with [`Input::Tick`] if nothing happens before.
    pub fn next_deadline(&self) -> Option<Time> {
        let running = self.cx.phase == Phase::Running;
        let probing = match self.cx.phase {
            Phase::Probing { until, .. } => Some(until),
            Phase::Waiting => self.offline_start(),
            Phase::Running | Phase::Stopped => None,
        };
        let lobby = self
            .cx
            .lobby
            .deadline()
            .filter(|_| running && self.can_work());
        let deadlines = [
            probing,
            lobby,
            self.announcer.status_deadline(&self.cx, &self.condition()),
            self.cx.raft.as_ref().and_then(Raft::next_deadline),
            self.roll_call
                .challenge_deadline(&self.cx)
                .filter(|_| running && self.can_work()),
            self.duplicates
                .deadline()
                .filter(|_| running && self.can_work()),
            self.split_brain.deadline(&self.situation()),
            self.voter_monitor
                .deadline(&self.cx, self.is_fencing())
                .filter(|_| running && self.can_work()),
            match self.cx.is_led() {
                true => self.cx.requests.deadline(),
                false => self.cx.requests.expiry(),
            },
            self.probe_deadline(),
            self.announcer.poll_deadline(),
            self.steering.deadline(&self.cx),
            self.backing.deadline(),
            self.old_releases.deadline().filter(|_| running),
            self.survivors.deadline(),
            self.ask_pair(Pair::deadline),
            self.server.deadline(&self.cx),
            self.roll_call.write_deadline(self.can_work()),
            self.disk.deadline(&self.cx),
        ];
        deadlines.into_iter().flatten().min()
    }

    // The end of a step.

    /// Ends a step. Each phase works on the results of the earlier ones, so their order matters.
    fn settle(&mut self, backlog: Backlog) {
        self.pass_time();
        self.update_permissions();
        self.propose();
        self.serve_applied_state(backlog);
        self.steer();
        self.follow_presence();
        self.announce();
        // This comes last, so that a node which stops here has already sent its pending messages.
        if let Some(reason) = self.steering.check_membership(&mut self.cx) {
            self.stop(reason);
        }
        self.with_split_brain(|split, node, _| split.retire(node));
    }

    /// Decides what old releases, other clusters and the pair's peer allow, before any request is served.
    fn update_permissions(&mut self) {
        let reason = self.other_program.reason_to_stop(&self.cx, self.interest());
        if let Some(reason) = reason.filter(|_| self.cx.phase == Phase::Running) {
            self.stop(reason);
        }
        for (name, key) in self.key_guard.voters_to_ask(&situation!(self)) {
            self.send_hello(&name, key, true);
        }
        let defers = !self.cx.is_led() && self.key_guard.defers_to_newer_log(&self.cx);
        if let Some(input) = self.old_releases.update(&mut self.cx, defers) {
            self.consensus(input);
        }
        if self.cx.is_led() {
            if (self.cx.raft.as_ref()).is_some_and(Raft::has_committed_entries) {
                self.cx.lobby.evidence.on_leaders_log();
            }
            self.key_guard.on_leader(&self.cx);
            if self.cx.reaches_broker() {
                self.key_guard.on_process_seen(self.cx.endpoint.incarnation);
            }
        }
        self.follow_clock();
        self.with_split_brain(|split, node, nonces| {
            split.take_stance(node, nonces);
            split.rise_above_others(node);
        });
        self.keep_timed_take_over();
        self.keep_lone();
    }

    /// Collects this step's proposals, and passes them to consensus as one batch.
    fn propose(&mut self) {
        let facts = self.steering_facts();
        self.steering
            .ask_to_join(&mut self.cx, facts, &self.roll_call);
        self.send_requests();
        self.advance_reads_and_leases();
        self.maintain_node_list();
        self.key_guard
            .delete_if_settled(&mut self.cx, |key| self.split_brain.has_given_way(key));
        self.with_split_brain(|split, node, _| {
            split.propose_retirement(node);
            split.consider_rejoining(node);
            split.consider_refounding(node);
        });
        self.advance_tasks();
        let proposals = std::mem::take(&mut self.cx.consensus.proposals);
        match proposals.is_empty() {
            false => self.consensus(raft::Input::Propose(proposals)),
            true if self.cx.consensus.ticked => {}
            true => self.consensus(raft::Input::Tick),
        }
    }

    fn maintain_node_list(&mut self) {
        let has_lost_quorum = self.voter_monitor.has_lost_quorum();
        let hears_other_cluster = self.split_brain.has_foreign_nodes();
        let can_work = self.can_work();
        self.roll_call
            .update_watching(&mut self.cx, has_lost_quorum, hears_other_cluster);
        self.roll_call.write_list(&mut self.cx, can_work);
    }

    /// Answers reads and watches, which must see all that this step has applied.
    fn serve_applied_state(&mut self, backlog: Backlog) {
        if let Some(input) = self.disk.compact(&mut self.cx) {
            self.consensus(input);
        }
        self.server.serve_applied_state(&mut self.cx, backlog);
        self.disk.forget_export(&self.cx);
    }

    /// Moves the lead and the votes. It reads the presence events before the next phase takes them.
    fn steer(&mut self) {
        if self.disk.check_progress(&mut self.cx)
            && let Some(to) = self.steering.best_successor(&self.cx)
        {
            self.disk.on_hand_over(self.cx.now);
            self.hand_over(to, TransferReason::HungDisk);
        }
        self.with_split_brain(|split, node, _| split.keep_contact(node));
        self.steering.update_workers(&mut self.cx);
        self.with_steering(|steering, cx, facts, _| steering.consider_hand_over(cx, facts));
        self.move_votes();
        self.adapt_lease();
        self.give_up_lost_keys();
        self.check_leaving();
    }

    /// Passes arrivals and departures on to the program and the pair.
    fn follow_presence(&mut self) {
        self.roll_call.follow_agreed(&mut self.cx);
        // The agreed list may have added presence events.
        self.steering.update_workers(&mut self.cx);
        for event in self.cx.presence.take_events() {
            self.steering.track_stops(&self.cx, &event);
            if let (Some(pair), PresenceEvent::Departed(node)) = (&mut self.pair, &event) {
                pair.on_departed(node.key);
            }
            let of_voter = self.cx.is_voter(event.node().key);
            self.cx.outdated.rank |= of_voter;
            if of_voter {
                self.voter_monitor.on_voters_changed();
            }
            // Recomputing the sources scans all nodes, so skip it for observers, of which there may be thousands.
            self.cx.outdated.sources |= self.cx.is_or_claims_to_be_voter(event.node());
            if self.roll_call.watches(&self.cx, event.node()) {
                self.cx.event(Event::Presence(event));
            }
        }
        self.keep_pair();
        // This runs a second time because the tiebreaker may just have made this node the only voter.
        self.keep_lone();
    }

    /// Updates what is derived from the node's state, and publishes it once for the whole step.
    fn announce(&mut self) {
        self.with_split_brain(|split, node, nonces| split.announce_stance(node, nonces));
        self.keep_backing();
        self.update_rank();
        self.cx.update_limits();
        if let Some(input) = self.cx.sources_input() {
            self.consensus(input);
        }
        if self.announcer.keep_polling(&mut self.cx, &self.roll_call) {
            self.test_paths();
        }
        self.report_troubles();
        let condition = self.condition();
        self.announcer.publish_status(&mut self.cx, &condition);
        self.publish_leader();
        self.cx.flush_publishes();
    }

    fn pass_time(&mut self) {
        if let Phase::Probing { until, .. } = self.cx.phase
            && self.cx.now >= until
        {
            self.run();
        }
        if self.offline_start().is_some_and(|at| self.cx.now >= at) {
            self.run();
        }
        self.name_probe.on_time(self.cx.now);
        self.cx.outdated.limits |= self.cx.endpoint.peers.on_time(self.cx.now);
        if self.cx.phase != Phase::Running || !self.can_work() {
            return;
        }
        self.measure();
        if !self.cx.is_formed() {
            let is_admitting = self.cx.endpoint.peers.is_admitting(self.cx.now);
            let link_time = self.cx.link_time().max(2 * self.unanswered_probe());
            self.cx.lobby.set_pace(link_time, is_admitting);
        }
        self.cx.lobby.set_has_listened(self.split_brain.has_right());
        let step = self.cx.lobby.on_time(self.cx.now);
        self.form(step);
        if self.cx.lobby.formation().is_none() {
            let step = self.cx.lobby.alone(self.cx.now);
            self.form(step);
        }
        self.split_brain
            .set_standing_by(self.cx.lobby.stands_by(self.cx.now), self.cx.now);
        match self.cx.lobby.due(self.cx.now) {
            Some((Some(to), hello)) => self.cx.endpoint.send_in_lobby(&to, &Body::Hello(hello)),
            Some((None, hello)) => self.cx.endpoint.broadcast_in_lobby(&Body::Hello(hello)),
            None => {}
        }
        self.watch_quorum();
        self.voter_monitor.report_missing_voters(&mut self.cx);
        self.voter_monitor.report_voters(&mut self.cx);
        self.with_split_brain(|split, node, _| {
            split.poll_others(node);
            split.ask_for_peer(node);
        });
        self.duplicates
            .check(&mut self.cx, self.set_aside.is_some());
        self.roll_call.send_challenges(&mut self.cx);
        for (to, echo) in self.roll_call.take_due_answers(self.cx.now) {
            let (condition, session) = (self.condition(), self.cx.live.any());
            let birth = self.announcer.signed_status(&self.cx, &condition, session);
            let answer = Body::RollAnswer(RollAnswer { echo, birth });
            self.cx.endpoint.call(Some(&to), &answer);
        }
    }
}
