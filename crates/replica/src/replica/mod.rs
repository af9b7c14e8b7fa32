//! One node: what arrives from broker, disk and callers goes in, what is to be done comes out.
//!
//! ```text
//! topic, payload ─► endpoint ─► Body ─┬ Consensus ► raft ─┬ Persist ► Effect::Persist
//!                                     ├ Hello ► lobby     ├ Broadcast/Send ► endpoint ► Effect::Publish
//!                                     ├ Request ► serve   └ Apply ► store ► answers
//!                  presence ◄ status  └ Reply ► requests ► Effect::Done
//! ```
//!
//! A node passes three phases. It *waits* for a broker, *probes* whether its name is free, and
//! then *runs*: forms or joins its cluster, and takes part. Nothing of it speaks for the node
//! before it runs.

mod autopilot;
mod compaction;
mod confirmed_reads;
mod conflicts;
mod consensus;
mod export;
mod forks;
mod founding;
mod growth;
mod hand_over;
mod hellos;
mod hung_disk;
mod interface;
mod lease_clock;
mod leaving;
mod limits;
mod members;
mod metric_updates;
mod name_probe;
mod pace;
mod precedence;
mod quorum;
mod retirement;
mod roll_call;
mod room;
mod serve;
mod sizes;
mod status;
mod tasks;
mod transfer;
mod unconfirmed_reads;
mod versions;
mod voters;
mod watches;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raft::{
    ClientId, Durable, HardState, Lease, NodeKey, Persist, PersistSeq, Raft, ReadId, Refusal,
    RequestNumber, Role, Settings, Term, Time,
};

use crate::channel::endpoint::{Endpoint, Incoming, Publish};
use crate::channel::frame::FrameError;
use crate::channel::keys::{ClusterKey, Incarnation, KeyRing, Nonces};
use crate::channel::link::{Link, Live, Session};
use crate::channel::refused::Refused;
use crate::client::requests::{Done, RequestError, Requests, Token, fits, older_leader};
use crate::formation::strangers::Strangers;
use crate::formation::{Lobby, Plan, Step};
use crate::name::{Metric, Name};
use crate::presence::session_plan::SessionPlan;
use crate::presence::{
    ActiveNode, Claim, Condition, Meaning, Presence, PresenceEvent, Read, Status,
};
use crate::state::store::Store;
use crate::state::{LeaseId, RangeRequest};
use crate::tags::Tags;
use crate::topic::{PrefixError, Topic, Topics};
use crate::trouble::Trouble;
use crate::wire::{
    Answer, Body, Change, Formation, Holds, MAX_VALUE, NodeStatus, Occupied, Operation, Reply,
    Request, Stale, StaleRead, command, from_slice, name, payload_version, snapshot_version,
    to_vec,
};
use autopilot::AutopilotState;
use conflicts::Conflicts;
use growth::Growth;
use hand_over::HandOverState;
use members::Membership;
use quorum::Quorum;
use retirement::Retirement;
use status::Hint;
use transfer::Transfers;
use voters::VoterReports;

pub use autopilot::Autopilot;
pub use hand_over::HandOver;
pub use interface::{Config, Effect, Event, Input, StartError, StopReason};
pub use pace::{Limit, TooShort};
pub use sizes::Sizes;

pub use tasks::{LeaderTask, Mark, RecordLease, TaskEnd, Work};
pub use transfer::TransferReason;
pub use voters::{Part, VoterState};

/// How long a starting node waits for an answer of another node of its name, at least.
const PROBE_TIME: Duration = Duration::from_millis(100);

/// How long it waits if not even its own probe comes back.
const PROBE_GIVEN_UP: Duration = Duration::from_secs(2);

/// How often a status is published at most.
const STATUS_GAP: Duration = Duration::from_millis(100);

/// How often a status is put back at most, where another MQTT client keeps replacing it.
const MAX_STATUS_GAP: Duration = Duration::from_secs(30);

/// How many requests a leader has under way for others.
const MAX_WAITING: usize = 65_536;

/// How many voters are known to an observer: as many as there can be while they change.
const MAX_SOURCES: usize = 2 * raft::Configuration::MAX_VOTERS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    Probing { since: Time, until: Time },
    Running,
    Stopped,
}

/// One node. Its module draws how it works.
pub struct Replica {
    endpoint: Endpoint,
    lobby: Lobby,
    presence: Presence,
    roll_call: roll_call::RollCall,
    conflicts: Conflicts,
    precedence: precedence::Precedence,
    forks: forks::Forks,
    quorum: Quorum,
    voter_reports: VoterReports,
    requests: Requests,
    store: Store,
    raft: Option<Raft>,
    phase: Phase,
    /// The present sessions; none while no broker is reachable.
    live: Live,
    /// Those that a birth of this node was published in.
    born: Live,
    /// How many births it has published, each with something new.
    statuses: u64,
    /// It has had sessions with several brokers: each frame comes that often.
    has_several: bool,
    /// The probes that are under way, oldest first, and when each was sent.
    probes: VecDeque<(Bytes, Time)>,
    pace: pace::Pace,
    /// When to measure the round trip again.
    probe_at: Time,
    /// Measured, and consensus has yet to be told.
    round_trip: Option<Duration>,
    /// A session came up lately: another process of our name may still answer.
    reprobing: Option<Time>,
    /// It was out of reach of every broker until a moment ago: until then a process that asks for its name
    /// may have been there first.
    yields_until: Option<Time>,
    metric: Metric,
    tags: Tags,
    options: raft::Options,
    version: String,
    /// What the disk gave back, until consensus starts.
    durable: Option<Durable>,
    saving: Option<Holds>,
    /// The writes and reads that are under way, and where their answers go.
    waiting: BTreeMap<(ClientId, RequestNumber), Origin>,
    reads: unconfirmed_reads::UnconfirmedReads,
    confirmed_reads: confirmed_reads::ConfirmedReads,
    /// What it is to do as the leader, or not at all.
    tasks: tasks::Tasks,
    /// A copy of the state that a client fetches.
    exported: Option<export::Exported>,
    last_read: ReadId,
    /// The number of the newest command of our own as leader.
    last_own: RequestNumber,
    lease_clock: lease_clock::LeaseClock,
    watches: watches::Watches,
    proposals: Vec<raft::Command>,
    room: room::Room,
    /// What an operator was told of the disk.
    disk_trouble: Option<Trouble>,
    disk: hung_disk::DiskProgress,
    membership: Membership,
    transfers: Transfers,
    /// The node is about to stop, at the latest then.
    leaving: Option<Time>,
    hand_over: HandOverState,
    autopilot: AutopilotState,
    growth: Growth,
    retirement: Retirement,
    relinquish_timeout: Duration,
    /// By how much the log has outgrown the newest snapshot, and from where on it takes another.
    bytes_since_snapshot: usize,
    snapshot_bytes: usize,
    published: Option<Condition>,
    /// What stands in the topic `leader`, while it is ours.
    hint: Option<Hint>,
    /// This node led when it was cut off: another may lead by now. It says nothing until its lease reaches beyond
    /// this, which takes a quorum that has confirmed it since.
    doubtful_until: Option<Time>,
    /// The last term that this node led, and when that began in unix seconds.
    led_since: (Term, Option<u64>),
    /// What the wall clock shows when `now` is zero, in microseconds; `None`: there is none.
    wall_clock: Option<i128>,
    status_at: Time,
    status_gap: Duration,
    status_wrong: bool,
    rank_is_stale: bool,
    versions_are_stale: bool,
    /// The same of how large messages may be.
    limits_are_stale: bool,
    /// A member that is online may run an older build.
    mixed: bool,
    sources_are_stale: bool,
    last_leader: Option<NodeKey>,
    /// It holds the log for others and applies nothing.
    witness: bool,
    /// The brokers that it uses, by the place of their links.
    brokers: Vec<String>,
    now: Time,
    /// Whether consensus has seen this step's time.
    ticked: bool,
    effects: Vec<Effect>,
}

/// Where an answer goes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    Local,
    Remote(Name),
}

enum Wanted {
    Key(Bytes),
    Members,
    Range(RangeRequest),
    KeepAlive(LeaseId),
    Lease(LeaseId),
    Leases(LeaseId),
    /// To be told, if we lead, that the state has no room: it holds so many bytes.
    Full(u64),
}

/// A request whose answer takes its time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Asked {
    origin: Origin,
    client: ClientId,
    number: RequestNumber,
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
        let Config {
            name,
            key,
            plan,
            metric,
            tags,
            settings,
            raft: options,
            ring,
            version,
            hand_over,
            autopilot,
            relinquish_timeout,
            frame_version,
            witness,
            brokers,
            bounds,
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
        let endpoint = Endpoint::new(name.clone(), key, incarnation, topics, ring, nonces)
            .speaking(frame_version);
        Ok(Replica {
            endpoint,
            lobby: Lobby::new(name, key, plan, settings, witness, holds),
            presence: Presence::default(),
            roll_call: roll_call::RollCall::default(),
            conflicts: Conflicts::default(),
            precedence: precedence::Precedence::default(),
            forks: forks::Forks::default(),
            quorum: Quorum::default(),
            voter_reports: VoterReports::default(),
            requests: Requests::new(client),
            store: Store::default().bounded(bounds),
            raft: None,
            phase: Phase::Waiting,
            live: Live::default(),
            born: Live::default(),
            statuses: 0,
            has_several: false,
            probes: VecDeque::new(),
            pace: pace::Pace::default(),
            probe_at: now,
            round_trip: None,
            reprobing: None,
            yields_until: None,
            metric,
            tags,
            options,
            version,
            durable: Some(durable),
            saving: None,
            waiting: BTreeMap::new(),
            reads: unconfirmed_reads::UnconfirmedReads::default(),
            confirmed_reads: confirmed_reads::ConfirmedReads::default(),
            tasks: tasks::Tasks::default(),
            exported: None,
            last_read: ReadId(0),
            last_own: RequestNumber(0),
            lease_clock: lease_clock::LeaseClock::default(),
            watches: watches::Watches::default(),
            proposals: Vec::new(),
            room: room::Room::default(),
            disk_trouble: None,
            disk: hung_disk::DiskProgress::default(),
            membership: Membership::default(),
            transfers: Transfers::default(),
            leaving: None,
            hand_over: HandOverState::new(hand_over),
            autopilot: AutopilotState::new(autopilot),
            growth: Growth::default(),
            retirement: Retirement::default(),
            relinquish_timeout,
            bytes_since_snapshot: 0,
            snapshot_bytes: bounds.log_bytes,
            published: None,
            hint: None,
            doubtful_until: None,
            led_since: (Term(0), None),
            wall_clock: None,
            status_at: Time(0),
            status_gap: STATUS_GAP,
            status_wrong: false,
            rank_is_stale: true,
            versions_are_stale: true,
            limits_are_stale: true,
            mixed: true,
            sources_are_stale: true,
            last_leader: None,
            witness,
            brokers,
            now,
            ticked: false,
            effects: Vec::new(),
        })
    }

    /// What each session with the broker needs.
    pub fn session_plan(&self) -> SessionPlan {
        SessionPlan::of(&self.endpoint)
    }

    /// Takes what has happened by `now`, all at once, and returns what is to be done, in order.
    /// Inputs that come together are answered together: one append, one write, one publish.
    pub fn step(&mut self, inputs: impl IntoIterator<Item = Input>, now: Time) -> Vec<Effect> {
        self.now = self.now.max(now);
        self.ticked = false;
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
            Phase::Waiting | Phase::Running | Phase::Stopped => None,
        };
        let lobby = self
            .lobby
            .deadline()
            .filter(|_| running && !self.live.is_empty());
        let status = self.status_is_due().then_some(self.status_at);
        let deadlines = [
            probing,
            lobby,
            status,
            self.raft.as_ref().and_then(Raft::next_deadline),
            self.roll_call_deadline()
                .filter(|_| running && !self.live.is_empty()),
            self.conflicts_deadline()
                .filter(|_| running && !self.live.is_empty()),
            self.precedence_deadline().filter(|_| running),
            self.quorum_deadline()
                .filter(|_| running && !self.live.is_empty()),
            match self.is_led() {
                true => self.requests.deadline(),
                false => self.requests.expiry(),
            },
            self.probe_deadline(),
            self.hand_over_deadline(),
            self.autopilot_deadline(),
            self.leaving_deadline(),
            self.growth_deadline(),
            self.retirement_deadline(),
            self.leases_deadline(),
            self.confirmed_reads_deadline(),
            self.watches_deadline(),
            self.ledger_deadline(),
            self.tasks_deadline(),
            self.compaction_deadline(),
            self.disk
                .deadline()
                .filter(|_| self.phase != Phase::Stopped),
        ];
        deadlines.into_iter().flatten().min()
    }

    // In.

    fn take(&mut self, input: Input) {
        if self.phase == Phase::Stopped {
            return self.refuse_when_stopped(input);
        }
        match input {
            Input::Connected(session) => self.on_connected(session),
            Input::Disconnected(link) => self.on_disconnected(link),
            Input::PacketLimit(bytes) => {
                self.endpoint.set_takes(bytes);
                self.limits_are_stale = true;
            }
            Input::Forbidden(link, topic) => self.on_forbidden(link, topic),
            Input::Received {
                over,
                topic,
                payload,
                retained,
            } => {
                if let Err(reason) = self.on_received(over, &topic, &payload, retained) {
                    self.event(Event::Refused { topic, reason });
                }
            }
            Input::Persisted(seq) => self.on_persisted(seq),
            Input::FormationSaved => self.on_formation_saved(),
            Input::Disk(trouble) => self.on_disk(trouble.map(Trouble::Disk)),
            Input::Request {
                token,
                operation,
                timeout,
            } => {
                let submitted = self.requests.submit(token, operation, timeout, self.now);
                if let Err(error) = submitted {
                    self.effects.push(Effect::Done {
                        token,
                        result: Err(error),
                    });
                }
            }
            Input::Task(task) => self.begin_task(task),
            Input::Watch { token, range, from } => self.watch(token, range, from),
            Input::Unwatch(token) => self.unwatch(token),
            Input::SetMetric(metric) => {
                self.metric = metric;
                self.rank_is_stale = true;
            }
            Input::Relinquished => self.consensus(raft::Input::Relinquished),
            Input::Leave => self.leave(),
            Input::SetKeys(ring) => {
                self.endpoint.set_ring(ring);
                // The birth that stands on the broker is to be read under the new key.
                self.published = None;
            }
            Input::Shutdown => self.shut_down(),
            Input::Tick => {}
        }
    }

    fn refuse_when_stopped(&mut self, input: Input) {
        match input {
            Input::Request { token, .. } => self.effects.push(Effect::Done {
                token,
                result: Err(RequestError::TimedOut),
            }),
            Input::Task(LeaderTask { token, .. }) => self.effects.push(Effect::TaskDone {
                token,
                end: TaskEnd::NotLeader,
            }),
            Input::Watch { token, .. } => self.effects.push(Effect::Watched {
                token,
                watched: crate::state::Watched::Unavailable,
            }),
            _ => {}
        }
    }

    fn on_connected(&mut self, session: Session) {
        let was_cut_off = self.live.is_empty();
        self.live.open(session);
        if was_cut_off {
            self.expect_kept_births();
            self.lobby.listen_anew();
            if let Some(raft) = self.raft.as_ref().filter(|raft| raft.leads()) {
                self.doubtful_until = Some(self.now + raft.configuration().settings.lease());
            }
        }
        self.has_several |= session.link != Link::FIRST;
        self.hint = None;
        self.status_at = self.now;
        self.probe();
        if self.phase == Phase::Running {
            self.reprobing = Some(self.now + PROBE_GIVEN_UP.max(3 * self.link_time()));
            if was_cut_off {
                self.yields_until = self.reprobing;
            }
            if was_cut_off {
                self.expect_voters_anew();
                self.count_quorum_anew();
                self.doubt_everyone();
                self.conflicts.strangers.on_reconnected(self.now);
            }
            self.announce_sessions();
        } else if was_cut_off {
            let until = self.now + PROBE_GIVEN_UP;
            self.phase = Phase::Probing {
                since: self.now,
                until,
            };
        }
    }

    fn on_disconnected(&mut self, link: Link) {
        self.born.close(link);
        self.lobby.on_cut_off(link);
        if !self.live.close(link) {
            return;
        }
        if !self.live.is_empty() {
            self.doubt_link(link);
            self.measure_anew();
        } else if self.phase != Phase::Running {
            self.phase = Phase::Waiting;
        }
        self.announce_sessions();
    }

    fn announce_sessions(&mut self) {
        let sessions = self.live.ids(self.endpoint.incarnation);
        self.consensus(raft::Input::Sessions(sessions));
    }

    fn on_received(
        &mut self,
        over: Link,
        topic: &str,
        payload: &Bytes,
        retained: bool,
    ) -> Result<(), Refused> {
        if self.is_leader_hint(topic, payload) {
            return Ok(());
        }
        let topic = self.endpoint.parse(topic).ok_or(Refused::Topic)?;
        if let Topic::Status { node } = &topic {
            return self.on_status(over, node, payload, retained);
        }
        if let Topic::Roll { .. } = &topic {
            return self.on_roll(&topic, payload);
        }
        if payload.is_empty() && matches!(&topic, Topic::Unicast { to, from } if to == from) {
            return Ok(()); // A node that starts under our name tests whether the broker carries it.
        }
        self.time_probe(payload);
        let received = self.endpoint.receive(&topic, payload, self.now);
        self.note_signs(&topic, payload, received.as_ref().err());
        if let Err(Refused::Frame(FrameError::ForeignCluster)) = &received {
            // Before it has joined, a node cannot tell its own cluster from another.
            if !self.endpoint.has_joined() {
                return Ok(self.endpoint.check_key(&topic, payload)?);
            }
            self.on_foreign_frame(&topic, payload);
        }
        if let Err(Refused::Replayed) = &received
            && self.has_several
        {
            return Ok(()); // It came by another broker before.
        }
        for incoming in received? {
            self.on_incoming(incoming)?;
        }
        for (name, key, incarnation) in self.endpoint.take_admitted() {
            if key == self.endpoint.key {
                self.on_twin_lives(&name, incarnation);
            }
            // The leader had to admit us first, and has not kept our requests.
            if self.leader().as_ref() == Some(&name) {
                self.requests.on_new_leader(self.now);
            }
            self.presence.on_admitted(&name, key, incarnation);
            let node = self.presence.get(&name);
            self.sources_are_stale |= node.is_some_and(|node| self.says_that_it_votes(node));
            self.rank_is_stale |= self.is_voter(key);
            self.versions_are_stale = true;
        }
        Ok(())
    }

    fn on_status(
        &mut self,
        over: Link,
        node: &Name,
        payload: &[u8],
        retained: bool,
    ) -> Result<(), Refused> {
        let ours = *node == self.endpoint.name;
        if payload.is_empty() {
            // An MQTT client removed a retained status: if it was ours, it is put back.
            if ours {
                self.put_status_back();
            }
            return Ok(());
        }
        let Endpoint { topics, ring, .. } = &self.endpoint;
        let claim = match Status::parse(ring, topics.root(), node, payload) {
            Ok(claim) => claim,
            Err(refused) => {
                // Whatever stands in our status's place hides us from nodes that come later.
                if ours {
                    self.put_status_back();
                } else if self.was_tagged_before(node, payload) {
                    self.presence.suspect(node, self.now);
                }
                return Err(refused);
            }
        };
        self.on_sign(&claim);
        self.note_company(&claim, retained);
        if retained {
            self.on_kept_birth();
        }
        let of_voter = self.is_voter(claim.node.key);
        let (key, incarnation) = claim.process();
        if ours {
            // What the broker kept from before is replaced by our birth anyway. Brokers may pass on to
            // each other what we said to one of them.
            let is_live =
                self.endpoint.incarnation == incarnation && self.live.contains(claim.session());
            if !(claim.is_online() && (is_live || retained)) {
                self.put_status_back();
            } else if is_live {
                self.lobby.on_allowed(claim.session().link);
            }
            self.rank_is_stale |= of_voter;
            return Ok(());
        }
        let read = Read {
            over,
            retained,
            proved: self.endpoint.peers.is_admitted(key, incarnation),
            watched: self.watching().watches(&claim.node),
        };
        let meaning = self.presence.on_claim(claim, read, self.now);
        self.rank_is_stale |= of_voter;
        match meaning {
            Meaning::SessionEnded(session) if !retained => {
                // A node that is gone no longer stands before us in the succession.
                self.update_rank();
                self.consensus(raft::Input::LeaderGone { session });
            }
            Meaning::Noted | Meaning::SessionEnded(_) => {}
        }
        Ok(())
    }

    /// Whether it is under the key that was replaced: a will that was left before. It is not believed,
    /// since others may have that key by now, but its node can be asked.
    fn was_tagged_before(&self, node: &Name, payload: &[u8]) -> bool {
        let Endpoint {
            topics, retired, ..
        } = &self.endpoint;
        !retired.is_insecure() && Status::parse(retired, topics.root(), node, payload).is_ok()
    }

    fn on_incoming(&mut self, incoming: Incoming) -> Result<(), Refused> {
        let Incoming {
            from,
            key,
            incarnation,
            lobby,
            body,
        } = incoming;
        if self.endpoint.peers.is_admitted(key, incarnation) {
            self.presence.on_heard(&from, key, incarnation);
            self.on_same(&from, key, incarnation);
        }
        match (body, lobby) {
            (Body::Probe, true) => self.on_probe(&from, incarnation),
            (Body::Occupied(occupied), true) => self.on_occupied(&from, occupied),
            (Body::StatusRequest, _) => self.answer_status_request(&from, lobby),
            (Body::StaleRead(read), _) => self.answer_stale_read(&from, read, lobby),
            (Body::Status(_) | Body::Stale(_), _) => {}
            _ if self.phase != Phase::Running => {}
            (Body::Twin(twin), true) if key == self.endpoint.key => {
                self.on_twin(&from, incarnation, twin);
            }
            (Body::Hello(hello), true) => self.on_hello(&from, (key, incarnation), hello),
            (Body::Consensus(_, Some(to)), false) if to != self.endpoint.key => {}
            (Body::Consensus(..), false) if self.is_silent() => {}
            (Body::Consensus(message, _), false) => {
                if let raft::message::Body::TimeoutNow(_) = message.body {
                    self.hand_over.offered(key);
                }
                self.on_consensus(&from, (key, incarnation), message);
            }
            (Body::Request(request), false) => self.serve(request, Origin::Remote(from)),
            (Body::Reply(reply), false) => {
                let has_twin = self.endpoint.peers.has_twin(&reply.answer, &from, key);
                self.requests
                    .answered_by(reply.number, &from, key, has_twin);
                self.on_reply(reply);
            }
            (Body::Watch(request), false) => self.on_watch(&from, request),
            (Body::SaveRequest(request), false) => self.on_save_request(&from, request),
            (Body::ChunkRequest(request), false) => self.on_chunk_request(&from, request),
            _ => return Err(Refused::Misplaced),
        }
        Ok(())
    }

    fn answer_status_request(&mut self, from: &Name, lobby: bool) {
        let mut status = self.status();
        // Clients go to whichever leader is named, and are to find that of the cluster that goes on.
        status.leader.take_if(|_| self.senior().is_some());
        self.answer_where_asked(from, lobby, &Body::Status(status));
    }

    /// Tells what our own copy says; before anything is applied, it would deny what is there.
    fn answer_stale_read(&mut self, from: &Name, read: StaleRead, lobby: bool) {
        if self.raft.is_none() || self.store.applied() == raft::Index(0) {
            return;
        }
        let reading = self.store.get(&read.key);
        let key = read.key;
        self.answer_where_asked(from, lobby, &Body::Stale(Stale { key, reading }));
    }

    fn answer_where_asked(&mut self, from: &Name, lobby: bool, answer: &Body) {
        match lobby {
            true => self.endpoint.send_in_lobby(from, answer),
            false => self.endpoint.send(from, answer),
        }
    }

    // What follows from everything that came in.

    fn settle(&mut self) {
        self.pass_time();
        self.take_stance();
        self.rise_above_others();
        self.ask_to_join();
        self.send_requests();
        self.confirm_reads();
        self.end_leases();
        self.keep_ledger();
        self.propose_retirement();
        self.see_to_tasks();
        let proposals = std::mem::take(&mut self.proposals);
        match proposals.is_empty() {
            false => self.consensus(raft::Input::Propose(proposals)),
            true if self.ticked => {}
            true => self.consensus(raft::Input::Tick),
        }
        self.compact();
        self.watch_room();
        self.answer_confirmed_reads();
        self.serve_watches();
        self.forget_export();
        self.check_disk_progress();
        self.consider_hand_over();
        self.consult_autopilot();
        self.follow_pace();
        self.check_leaving();
        self.follow_agreed();
        for event in self.presence.take_events() {
            self.note_stopped_voter(&event);
            let of_voter = self.is_voter(event.node().key);
            self.rank_is_stale |= of_voter;
            self.voter_reports.is_stale |= of_voter;
            // Observers come and go by the thousand, and each look goes through all of them.
            self.sources_are_stale |= self.says_that_it_votes(event.node());
            if self.watching().watches(event.node()) {
                self.event(Event::Presence(event));
            }
        }
        self.announce_stance();
        self.update_rank();
        self.update_limits();
        self.update_broadcast_version();
        self.update_sources();
        self.publish_status();
        self.publish_leader();
        self.flush_publishes();
        self.check_membership();
        self.retire();
    }

    fn pass_time(&mut self) {
        if let Phase::Probing { until, .. } = self.phase
            && self.now >= until
        {
            self.run();
        }
        self.reprobing = self.reprobing.filter(|until| self.now < *until);
        self.versions_are_stale |= self.endpoint.peers.on_time(self.now);
        if self.phase != Phase::Running || self.live.is_empty() {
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
        if let Some(hello) = self.lobby.due(self.now) {
            self.endpoint.broadcast_in_lobby(&Body::Hello(hello));
        }
        self.watch_quorum();
        self.report_missing_voters();
        self.report_voters();
        self.check_conflicts();
        self.call_the_roll();
    }

    fn is_voter(&self, key: NodeKey) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.configuration().is_voter(key))
    }

    /// Our place among the live voters, best metric first.
    fn update_rank(&mut self) {
        if !std::mem::take(&mut self.rank_is_stale) {
            return;
        }
        let Some(raft) = &self.raft else { return };
        let own = (self.metric, &self.endpoint.name);
        let configuration = raft.configuration();
        let is_voter = |node: &&ActiveNode| {
            configuration.is_voter(node.key) && !configuration.is_witness(node.key)
        };
        let others = self.presence.active().filter(is_voter);
        let better = others
            .filter(|node| (node.metric, &node.name) < own)
            .count();
        // Statuses in which many names share a voter's key do not make us wait for ever.
        let rank = better.min(raft.configuration().all_voters().count());
        self.consensus(raft::Input::Rank(rank as u32));
    }

    /// The voters that are online: by the configuration, and by what nodes say of themselves. An observer
    /// that has no log yet knows only the latter.
    fn update_sources(&mut self) {
        if !self.sources_are_stale {
            return;
        }
        if self.raft.is_none() {
            return;
        }
        self.sources_are_stale = false;
        let votes = |node: &&ActiveNode| {
            let reads = self
                .endpoint
                .peers
                .speaks(node.key)
                .is_none_or(|speaks| speaks > 1);
            reads && self.says_that_it_votes(node)
        };
        let mut sources: Vec<NodeKey> = self
            .presence
            .active()
            .filter(votes)
            .map(|n| n.key)
            .collect();
        sources.truncate(MAX_SOURCES);
        self.consensus(raft::Input::Sources(sources));
    }

    fn says_that_it_votes(&self, node: &ActiveNode) -> bool {
        self.is_voter(node.key) || status::SOURCES.contains(&node.role.as_str())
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
