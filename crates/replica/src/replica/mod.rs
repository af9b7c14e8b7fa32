//! The top-level state machine of a node.
//!
//! `Replica` routes inputs from the broker, the disk and local callers to its components, and
//! collects their effects. Start with `inputs.rs` for the routing, and `consensus.rs` for the
//! connection to Raft.
//!
//! ```text
//! topic, payload ─► endpoint ─► Body ─┬ Consensus ► raft ─┬ Persist ► Effect::Persist
//!                                     ├ Hello ► lobby     ├ Broadcast/Send ► endpoint ► Effect::Publish
//!                                     ├ Request ► serve   └ Apply ► store ► answers
//!                  presence ◄ status  └ Reply ► requests ► Effect::Done
//! ```
//!
//! A node starts in three phases. It *waits* for a broker, *probes* whether its name is free, and
//! then *runs*, which begins with forming or joining a cluster. It does not act under its name
//! before it runs. As an exception, a member of a pair that finds no broker runs without one, and
//! probes once it is connected.

mod backing;
mod consensus;
mod direct;
mod disk;
mod ephemeral;
mod exclusivity;
mod identity;
mod inputs;

mod leadership;
mod load;
mod members;
mod pair;
mod serve;
mod split_brain;
mod status;
mod survivors;
mod wall_clock;

use std::time::Duration;

use protocol::channel::endpoint::Endpoint;
use protocol::channel::keys::{Incarnation, Nonces};
use protocol::channel::link::Live;
use protocol::name::{Metric, Name};
use protocol::state::store::Store;
use protocol::topic::Topics;
use protocol::wire::{Body, Holds, from_slice, name};
use raft::{ClientId, Durable, Lease, NodeKey, Raft, Settings, Time};

use crate::backing::Promise;
use crate::client::requests::Requests;
use crate::failover::Failover;
use crate::formation::Lobby;
use crate::interface::{Backlog, Config, Effect, Environment, Event, Input, StartError, Storage};
use crate::mode::Mode;
use crate::pair::Pair;
use crate::presence::session_plan::SessionPlan;
use crate::presence::{Presence, PresenceEvent};
use crate::service_records::ServiceRecords;
use crate::split_brain::{SplitBrain, SummaryCache};
use crate::trouble::Trouble;
use backing::Backing;
use consensus::ConsensusState;
use direct::DirectPaths;
use disk::compaction::Compaction;
use disk::hung_disk::DiskProgress;
use identity::duplicates::Duplicates;
use identity::name_probe::NameProbe;
use leadership::availability::Preference;
use leadership::hand_over::HandOverState;
use leadership::pace::Pace;
use leadership::transfer::Transfers;
use members::Membership;
use members::autopilot::AutopilotState;
use members::growth::Growth;
use members::metric_votes::MetricVotes;
use members::quorum::Quorum;
use members::roll_call::RollCall;
use members::voters::VoterReports;
use serve::Serving;
use serve::lease_clock::LeaseClock;
use serve::room::Room;
use serve::tasks::Tasks;
use serve::tokens::Tokens;
use serve::watches::Watches;
use status::board::StatusBoard;
use status::paths::Site;
use status::poll::Poll;

pub use serve::tasks::RecordLease;
pub use status::consumers::KEEP_SESSIONS;
pub use status::sizes::Sizes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    Probing { since: Time, until: Time },
    Running,
    Stopped,
}

/// One node of a cluster, as a pure state machine.
pub struct Replica {
    mode: Mode,
    storage: Storage,
    endpoint: Endpoint,
    lobby: Lobby,
    presence: Presence,
    /// The requests of callers in this process.
    requests: Requests,
    store: Store,
    services: ServiceRecords,
    raft: Option<Raft>,
    consensus: ConsensusState,
    options: raft::Options,
    phase: Phase,
    /// The sessions that are up; none while no broker is reachable, and no node directly.
    live: Live,
    direct: DirectPaths,
    /// The metric that other nodes see. It follows from `preference`.
    metric: Metric,
    /// The node holds the log for others and applies nothing.
    witness: bool,
    outdated: Outdated,
    now: Time,
    /// The wall clock when `now` was zero, in microseconds since the Unix epoch.
    wall_clock_offset: Option<i128>,
    backlog: Backlog,
    effects: Vec<Effect>,
    // `identity`
    name_probe: NameProbe,
    duplicates: Duplicates,
    // `split_brain`
    split_brain: SplitBrain,
    log_summary: SummaryCache,
    // `members`
    membership: Membership,
    autopilot: AutopilotState,
    growth: Growth,
    metric_votes: MetricVotes,
    quorum: Quorum,
    roll_call: RollCall,
    voter_reports: VoterReports,
    // `pair`
    pair: Option<Pair>,
    /// The newest file in which this node's state was kept after it lost to a take-over.
    set_aside: Option<String>,
    // `leadership`
    preference: Preference,
    /// The lease as it stood when a session last ended.
    lease_at_cut_off: Option<Lease>,
    survivors: Option<survivors::Survivors>,
    holders: ephemeral::Holders,
    backing: Backing,
    /// The floor of tokens that a take-over in this process has set, or 0.
    skipped_tokens: u64,
    transfers: Transfers,
    hand_over: HandOverState,
    pace: Pace,
    /// The deadline of a node that is about to stop.
    leaving: Option<Time>,
    // `serve`
    serving: Serving,
    lease_clock: LeaseClock,
    room: Room,
    tasks: Tasks,
    tokens: Tokens,
    watches: Watches,
    // `disk`
    compaction: Compaction,
    disk: DiskProgress,
    // `status`
    board: StatusBoard,
    site: Site,
    poll: Poll,
    /// The troubles at the end of the last step.
    reported_troubles: Vec<Trouble>,
}

/// The derived values that have to be worked out again at the end of the step.
struct Outdated {
    /// This node's place among the candidates.
    rank: bool,
    /// The voters that an observer can fetch from.
    sources: bool,
    /// The frame version of broadcasts.
    versions: bool,
    /// The largest size of a message.
    limits: bool,
}

impl Replica {
    /// A node with what its disk gave back. `seed` must be unpredictable: the incarnation and
    /// every challenge come from it.
    ///
    /// # Errors
    /// When the prefix cannot stand in a topic, or the formation record cannot be read.
    pub fn new(
        config: Config,
        formation: Option<&[u8]>,
        durable: Durable,
        seed: [u8; 32],
        now: Time,
    ) -> Result<Replica, StartError> {
        let topics = Topics::new(&config.prefix, &config.cluster)?;
        let holds = match formation {
            Some(record) => from_slice(record).map_err(|e| StartError::Formation(e.to_string()))?,
            None => Holds::Nothing,
        };
        if durable != Durable::default() && !matches!(holds, Holds::Formed(_)) {
            return Err(StartError::Unfinished);
        }
        // A tiebreaker would let both sides of a partitioned broker continue with the keys.
        let tiebreaker = config
            .tiebreaker
            .filter(|_| !config.witness && config.replicas.is_none());
        let pair = tiebreaker.map(|tiebreaker| {
            let options = crate::pair::Options {
                key: config.key,
                tiebreaker,
                take_over_after: config.take_over_after,
                boot: config.boot,
                notes: config.pair_notes.as_deref(),
                has_log: matches!(holds, Holds::Formed(_)),
            };
            Pair::new(&options, now)
        });
        let Config {
            name,
            key,
            plan,
            metric,
            tags,
            settings,
            fixes_lease,
            has_leader_work,
            raft: options,
            failover,
            services,
            ring,
            version,
            hand_over,
            follows_clear_changes,
            mode,
            autopilot,
            replicas,
            storage,
            scales_down,
            relinquish_timeout,
            frame_version,
            witness,
            brokers,
            has_broker,
            bounds,
            machine,
            has_local_clients,
            bequest,
            ..
        } = config;
        if let Holds::Accepted(record) = &holds
            && record.voters.contains_key(&key)
            && record.witnesses.contains(&key) != witness
        {
            return Err(StartError::Witness);
        }
        if Replica::beyond(&durable, frame_version) {
            return Err(StartError::FrameVersion(frame_version));
        }
        let mut nonces = Nonces::new(&seed);
        let mut incarnation = [0; 16];
        incarnation[..8].copy_from_slice(&nonces.draw().to_be_bytes());
        incarnation[8..].copy_from_slice(&nonces.draw().to_be_bytes());
        let client = ClientId(nonces.draw());
        let incarnation = Incarnation(incarnation);
        let mut endpoint = Endpoint::new(name.clone(), key, incarnation, topics, ring, nonces)
            .speaking(frame_version)
            .asking_for_lease(failover.map(Failover::lease));
        endpoint.tiebreaker = tiebreaker.map(|kind| kind as u8);
        endpoint.has_several = has_local_clients;
        // A pre-vote after a will delays writes by a round trip, which only a plain node with the default lease notices.
        let is_patient = options.election_timeout > raft::Options::default().election_timeout;
        let rides_out_outages = mode.is_elect() || failover.is_some() || is_patient;
        let set_lease = failover.map_or(settings.lease(), |it| it.long_lease(Duration::ZERO));
        let longest_lease = Settings::LONG_LEASE.max(set_lease);
        let promise = Promise::new(client.0, settings.with_lease(longest_lease), now);
        let mut replica = Replica {
            storage,
            mode,
            endpoint,
            lobby: Lobby::new(name, key, plan, settings, witness, holds)
                .refounding(mode.is_elect()),
            presence: Presence::default(),
            requests: Requests::new(client),
            store: Store::default().bounded(bounds),
            raft: None,
            consensus: ConsensusState::new(durable),
            // Programs for 1.2.1 may each set another timeout.
            options: raft::Options {
                covers_lease: mode.is_elect() || options.covers_lease,
                rides_out_outages,
                // Any other node would have to listen for the longest lease before it leads.
                reconnect_wait: u32::from(mode.is_elect()) * Settings::default().lease(),
                ..options
            },
            phase: Phase::Waiting,
            live: Live::default(),
            direct: DirectPaths::new(has_broker),
            metric,
            witness,
            outdated: Outdated {
                rank: true,
                sources: true,
                versions: true,
                limits: true,
            },
            now,
            wall_clock_offset: None,
            backlog: Backlog::default(),
            effects: Vec::new(),
            name_probe: NameProbe::new(now),
            duplicates: Duplicates::default(),
            split_brain: SplitBrain::new(mode, longest_lease),
            log_summary: SummaryCache::default(),
            membership: Membership::new(),
            autopilot: AutopilotState::new(autopilot),
            growth: Growth::new(scales_down),
            metric_votes: MetricVotes::new(hand_over.unwrap_or_default().hold),
            pair,
            services,
            set_aside: None,
            quorum: Quorum::default(),
            roll_call: RollCall::default(),
            voter_reports: VoterReports::default(),
            preference: Preference::new(metric),
            lease_at_cut_off: None,
            survivors: None,
            holders: ephemeral::Holders::default(),
            backing: Backing::new(promise, replicas),
            skipped_tokens: 0,
            transfers: Transfers::new(relinquish_timeout),
            hand_over: HandOverState::new(hand_over, follows_clear_changes),
            pace: Pace::new(failover, fixes_lease, has_leader_work),
            leaving: None,
            serving: Serving::default(),
            lease_clock: LeaseClock::default(),
            room: Room::default(),
            tasks: Tasks::default(),
            tokens: Tokens::default(),
            watches: Watches::default(),
            compaction: Compaction::new(bounds.log_bytes),
            disk: DiskProgress::default(),
            board: StatusBoard::new(tags, version, brokers),
            site: Site::new(machine),
            poll: Poll::default(),
            reported_troubles: Vec::new(),
        };
        replica.inherit(bequest);
        Ok(replica)
    }

    /// The client id, Last Will and subscriptions for each session with a broker.
    pub fn session_plan(&self) -> SessionPlan {
        SessionPlan::of(&self.endpoint).ephemeral(self.storage.is_ephemeral())
    }

    /// Takes what has happened, all at once, and returns what is to be done, in order.
    /// Inputs that come together are answered together: one append, one write, one publish.
    pub fn step(
        &mut self,
        inputs: impl IntoIterator<Item = Input>,
        environment: Environment,
    ) -> Vec<Effect> {
        let Environment {
            now,
            wall_clock,
            backlog,
        } = environment;
        if let Some(shown) = wall_clock {
            self.follow_wall_clock(shown, now);
        }
        self.now = self.now.max(now);
        self.backlog = backlog;
        self.consensus.ticked = false;
        for input in inputs {
            self.take(input);
        }
        self.settle();
        std::mem::take(&mut self.effects)
    }

    /// When to step with [`Input::Tick`] if nothing happens before.
    pub fn next_deadline(&self) -> Option<Time> {
        let running = self.phase == Phase::Running;
        let probing = match self.phase {
            Phase::Probing { until, .. } => Some(until),
            Phase::Waiting => self.offline_start(),
            Phase::Running | Phase::Stopped => None,
        };
        let lobby = self.lobby.deadline().filter(|_| running && self.can_work());
        let status = self.status_is_due().then_some(self.board.next_at);
        let deadlines = [
            probing,
            lobby,
            status,
            self.board.role_at.filter(|at| running && *at > self.now),
            self.raft.as_ref().and_then(Raft::next_deadline),
            self.roll_call_deadline()
                .filter(|_| running && self.can_work()),
            self.duplicates_deadline()
                .filter(|_| running && self.can_work()),
            self.split_brain.deadline(&self.situation()),
            self.quorum_deadline()
                .filter(|_| running && self.can_work()),
            match self.is_led() {
                true => self.requests.deadline(),
                false => self.requests.expiry(),
            },
            self.probe_deadline(),
            self.poll_deadline(),
            self.hand_over_deadline(),
            self.autopilot_deadline(),
            self.leaving_deadline(),
            self.growth_deadline(),
            self.backing.deadline(),
            self.holders.check_at,
            self.ask_pair(Pair::deadline),
            self.lease_clock.deadline(),
            self.held_reads_deadline(),
            self.confirmed_reads_deadline(),
            self.watches
                .deadline(&self.store, self.now)
                .filter(|_| self.has_state()),
            self.ledger_deadline(),
            self.tasks_deadline(),
            self.compaction_deadline(),
            self.disk
                .deadline()
                .filter(|_| self.phase != Phase::Stopped),
        ];
        deadlines.into_iter().flatten().min()
    }

    // The end of a step.

    /// Ends a step. Each phase works on the results of the earlier ones, so their order matters.
    fn settle(&mut self) {
        self.pass_time();
        self.update_permissions();
        self.propose();
        self.serve_applied_state();
        self.steer();
        self.follow_presence();
        self.announce();
        // Last, so that a node which stops here has sent all that it owes.
        self.check_membership();
        self.with_split_brain(|split, node, _| split.retire(node));
    }

    /// Decides what other clusters and the pair's peer allow, before any request is served.
    fn update_permissions(&mut self) {
        if self.is_led() {
            self.lobby.evidence.on_leader();
        }
        self.with_split_brain(|split, node, nonces| {
            split.take_stance(node, nonces);
            split.rise_above_others(node);
        });
        self.keep_timed_take_over();
        self.keep_lone();
    }

    /// Collects this step's proposals, and passes them to consensus as one batch.
    fn propose(&mut self) {
        self.ask_to_join();
        self.send_requests();
        self.confirm_reads();
        self.end_leases();
        self.keep_ledger();
        self.with_split_brain(|split, node, _| {
            split.propose_retirement(node);
            split.consider_rejoining(node);
            split.consider_refounding(node);
        });
        self.see_to_tasks();
        let proposals = std::mem::take(&mut self.consensus.proposals);
        match proposals.is_empty() {
            false => self.consensus(raft::Input::Propose(proposals)),
            true if self.consensus.ticked => {}
            true => self.consensus(raft::Input::Tick),
        }
    }

    /// Answers reads and watches, which must see all that this step has applied.
    fn serve_applied_state(&mut self) {
        self.compact();
        self.room.update_level(&self.store);
        self.answer_confirmed_reads();
        self.watch_server().serve();
        self.forget_export();
    }

    /// Moves the lead and the votes. It reads the presence events before the next phase takes them.
    fn steer(&mut self) {
        self.check_disk_progress();
        self.with_split_brain(|split, node, _| split.keep_contact(node));
        self.look_for_workers();
        self.consider_hand_over();
        self.consult_autopilot();
        self.watch_for_stalls();
        self.follow_pace();
        self.give_up_lost_keys();
        self.check_leaving();
    }

    /// Passes arrivals and departures on to the program and the pair.
    fn follow_presence(&mut self) {
        self.follow_agreed();
        // The agreed list may have added presence events.
        self.look_for_workers();
        for event in self.presence.take_events() {
            self.track_stops(&event);
            if let (Some(pair), PresenceEvent::Departed(node)) = (&mut self.pair, &event) {
                pair.on_departed(node.key);
            }
            let of_voter = self.is_voter(event.node().key);
            self.outdated.rank |= of_voter;
            self.voter_reports.is_stale |= of_voter;
            // Observers come and go by the thousand, and each look goes through all of them.
            self.outdated.sources |= self.says_that_it_votes(event.node());
            if self.watching().watches(event.node()) {
                self.event(Event::Presence(event));
            }
        }
        self.keep_pair();
        // Again, because the tiebreaker may just have made this node the only voter.
        self.keep_lone();
    }

    /// Updates what is derived from the node's state, and publishes it once for the whole step.
    fn announce(&mut self) {
        self.with_split_brain(|split, node, nonces| split.announce_stance(node, nonces));
        self.keep_backing();
        self.update_rank();
        self.update_limits();
        self.update_broadcast_version();
        self.update_sources();
        self.keep_polling();
        self.report_troubles();
        self.publish_status();
        self.publish_leader();
        self.flush_publishes();
    }

    fn pass_time(&mut self) {
        if let Phase::Probing { until, .. } = self.phase
            && self.now >= until
        {
            self.run();
        }
        if self.offline_start().is_some_and(|at| self.now >= at) {
            self.run();
        }
        self.name_probe.on_time(self.now);
        self.outdated.versions |= self.endpoint.peers.on_time(self.now);
        if self.phase != Phase::Running || !self.can_work() {
            return;
        }
        self.measure();
        if !self.is_formed() {
            let is_admitting = self.endpoint.peers.is_admitting(self.now);
            let link_time = self.link_time().max(2 * self.unanswered_probe());
            self.lobby.set_pace(link_time, is_admitting);
        }
        let step = self.lobby.on_time(self.now);
        self.form(step);
        if self.lobby.formation().is_none() {
            let step = self.lobby.alone(self.now);
            self.form(step);
        }
        self.split_brain
            .set_standing_by(self.lobby.stands_by(self.now), self.now);
        match self.lobby.due(self.now) {
            Some((Some(to), hello)) => self.endpoint.send_in_lobby(&to, &Body::Hello(hello)),
            Some((None, hello)) => self.endpoint.broadcast_in_lobby(&Body::Hello(hello)),
            None => {}
        }
        self.watch_quorum();
        self.report_missing_voters();
        self.report_voters();
        self.with_split_brain(|split, node, _| {
            split.poll_others(node);
            split.ask_for_peer(node);
        });
        self.check_duplicates();
        self.call_the_roll();
    }

    fn is_member(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.configuration().is_member(key))
    }

    fn is_voter(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.configuration().is_voter(key))
    }

    // Out.

    fn flush_publishes(&mut self) {
        for publish in self.endpoint.take_out() {
            self.effects.push(Effect::Publish(publish));
        }
    }

    fn event(&mut self, event: Event) {
        self.effects.push(Effect::Event(event));
    }

    /// Whether [`Replica::name_of`] knows a name.
    fn has_name(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        key == self.endpoint.key
            || raft.is_some_and(|raft| raft.configuration().name(key).is_some())
            || self.endpoint.peers.name(key).is_some()
    }

    fn name_of(&self, key: NodeKey) -> Option<Name> {
        if key == self.endpoint.key {
            return Some(self.endpoint.name.clone());
        }
        let configured = self
            .raft
            .as_ref()
            .and_then(|raft| raft.configuration().name(key));
        configured
            .and_then(name)
            .or_else(|| self.endpoint.peers.name(key).cloned())
    }
}
