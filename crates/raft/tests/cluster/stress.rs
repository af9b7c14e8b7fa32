//! A seeded storm: loss, delay, doubles, partitions, crashes between any two writes, slow disks,
//! drifting clocks, wills true and false, other members, other settings, another leader; then quiet, in which the cluster must recover. What
//! each role heard in which term is counted ([`Table`]): with `--nocapture` the table is told.
//!
//! ```text
//! cargo test -p mqraft-raft --test cluster stress                     the usual seeds
//! STRESS_SEEDS=100000 cargo test --release -p mqraft-raft … stress    a campaign
//! STRESS_SEED=7 cargo test -p mqraft-raft … stress -- --nocapture     one seed, told step by step
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft::{
    Configuration, Effect, Index, Input, MemberChange, Members, Message, NodeKey, Options,
    PersistSeq, Raft, SessionId, Settings, Time,
};

use crate::script;
use crate::table::Table;
use crate::world::{Clock, World};

/// Seeds that every test run tries.
const USUAL_SEEDS: u64 = 200;

/// Events of the storm, after which it is quiet.
const EVENTS: u64 = 2_000;

/// How many election timeouts of quiet suffice to elect, commit and bring all nodes up to date.
const RECOVERY_TIMEOUTS: u32 = 10;

/// Messages per node and second of quiet that no correct cluster of this size exceeds.
const MESSAGES_PER_SECOND: u64 = 2_000;

pub(crate) struct Dice(pub(crate) raft::Rng);

impl Dice {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.number_below(bound)
    }

    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    fn micros(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_micros(self.between(low, high))
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }
}

enum Event {
    Arrive {
        from: NodeKey,
        to: NodeKey,
        message: Box<Message>,
    },
    /// A node's oldest write reaches its disk, if it is still that process.
    Written {
        key: NodeKey,
        starts: u64,
    },
    /// And it learns so.
    Confirmed {
        key: NodeKey,
        starts: u64,
        seq: PersistSeq,
    },
    /// A node receives a will.
    Will {
        to: NodeKey,
        session: SessionId,
    },
    Restart(NodeKey),
    Reconnect(NodeKey),
    Relinquish(NodeKey),
    Heal,
    Fault,
}

/// How bad the network is at present.
#[derive(Clone, Copy)]
struct Weather {
    loss: u64,
    double: u64,
    /// How many of a hundred messages come when all else has moved on.
    late: u64,
    delay: (u64, u64),
}

/// How late: until an election, or several, have passed.
const LATE: (u64, u64) = (100_000, 5_000_000);

const FAIR: Weather = Weather {
    loss: 0,
    double: 0,
    late: 0,
    delay: (100, 2_000),
};

struct Storm {
    world: World,
    dice: Dice,
    events: BTreeMap<u64, Event>,
    due: BinaryHeap<Reverse<(Time, u64)>>,
    next_event: u64,
    weather: Weather,
    cut: BTreeSet<(NodeKey, NodeKey)>,
    /// Nodes that are stopped until then: nothing reaches them, their clocks run on.
    paused: BTreeMap<NodeKey, Time>,
    /// How long one write takes on each disk.
    disks: BTreeMap<NodeKey, (u64, u64)>,
    /// When each disk is done with what it has.
    disk_free: BTreeMap<NodeKey, Time>,
    wiped: BTreeSet<NodeKey>,
    /// The witnesses that were told to fetch a snapshot.
    outgrown: BTreeSet<NodeKey>,
    /// How many of a hundred faults are compactions instead.
    compacting: u64,
    /// How many of a hundred faults change members, settings or leaders instead.
    churning: u64,
    told: bool,
    proposed: u64,
    sent: u64,
    heard: Table,
    worst_ticks: (Time, NodeKey, u32),
}

impl Storm {
    fn new(seed: u64, told: bool) -> Storm {
        Storm::with(seed, told, None)
    }

    fn with(seed: u64, told: bool, patient: Option<(NodeKey, u32)>) -> Storm {
        let mut dice = Dice(raft::Rng::new(seed));
        let voters = dice.pick(&[1, 2, 3, 3, 3, 4, 5, 5, 5]);
        // A crowd asks for more than any node answers at a time.
        let observers = match dice.percent(2) {
            true => 36,
            false => dice.pick(&[0, 0, 1, 2, 3]),
        };
        let options = Options {
            max_append_bytes: dice.pick(&[40, 100, 300, 4_000]),
            max_in_flight: dice.between(1, 4) as usize,
            max_uncommitted_bytes: dice.pick(&[100, 1_000, 100_000]),
            max_unpersisted_bytes: dice.pick(&[100, 1_000, 100_000]),
            max_command_bytes: 60,
            trailing_entries: dice.pick(&[0, 0, 2, 10]),
            ..Options::default()
        };
        let drift = dice.pick(&[0, 1_000, 50_000]);
        let settings = Settings {
            lease_ms: dice.pick(&[300, 1_000, 2_000]),
            drift_ppm: drift as u32,
            lease_reads: dice.percent(30),
        };
        let mut world = World::new(voters, observers, options, settings, seed);
        world.patient = patient;
        if voters > 2 && dice.percent(20) {
            world.make_witness(NodeKey(voters));
        }
        let mut storm = Storm {
            world,
            dice,
            events: BTreeMap::new(),
            due: BinaryHeap::new(),
            next_event: 0,
            weather: FAIR,
            cut: BTreeSet::new(),
            paused: BTreeMap::new(),
            disks: BTreeMap::new(),
            disk_free: BTreeMap::new(),
            wiped: BTreeSet::new(),
            outgrown: BTreeSet::new(),
            compacting: 0,
            churning: 0,
            told,
            proposed: 0,
            sent: 0,
            heard: Table::new(),
            worst_ticks: (Time(0), NodeKey(0), 0),
        };
        for key in storm.keys() {
            let drift_ppm = storm.dice.between(0, 2 * drift) as i64 - drift as i64;
            let begins_at = storm.dice.below(1 << 40);
            storm.world.nodes.get_mut(&key).expect("known").clock = Clock {
                begins_at,
                drift_ppm,
            };
            storm.start(key);
        }
        storm.compacting = storm.dice.pick(&[0, 0, 20, 50]);
        storm.churning = storm.dice.pick(&[0, 0, 10, 40]);
        storm.after(Duration::from_millis(300), Event::Fault);
        storm
    }

    fn keys(&self) -> Vec<NodeKey> {
        let keys = self.world.nodes.keys().copied();
        keys.filter(|key| !self.wiped.contains(key)).collect()
    }

    fn live(&self) -> Vec<NodeKey> {
        self.world.live().map(|(key, _)| key).collect()
    }

    fn after(&mut self, wait: Duration, event: Event) {
        self.at(self.world.now + wait, event);
    }

    fn at(&mut self, at: Time, event: Event) {
        self.next_event += 1;
        self.events.insert(self.next_event, event);
        self.due.push(Reverse((at, self.next_event)));
    }

    fn tell(&self, what: impl FnOnce() -> String) {
        if self.told {
            println!("{:>9} {}", self.world.now.0, what());
        }
    }

    // One event after another.

    fn run(&mut self, seed: u64) {
        for _ in 0..EVENTS {
            self.next();
        }
        self.calm_down();
        self.recover(seed);
        HEARD.lock().expect("no one panics here").add(&self.heard);
    }

    /// Whatever comes first: an event or a node's deadline.
    fn next(&mut self) {
        let keys = self.live();
        let ticks = keys.into_iter().filter_map(|key| {
            let deadline = self.world.deadline(key)?;
            let paused_until = self.paused.get(&key).copied().unwrap_or_default();
            Some((deadline.max(paused_until).max(self.world.now), key))
        });
        let tick = ticks.min();
        let event = self.due.peek().map(|Reverse((at, id))| (*at, *id));
        match (event, tick) {
            (Some((at, id)), tick) if tick.is_none_or(|(tick, _)| at <= tick) => {
                self.due.pop();
                self.world.now = self.world.now.max(at);
                let event = self.events.remove(&id).expect("it is due");
                self.happen(event);
            }
            (_, Some((at, key))) => {
                self.world.now = at;
                self.tick(key);
            }
            (_, None) => panic!("nothing will ever happen again"),
        }
    }

    fn tick(&mut self, key: NodeKey) {
        let (at, who, count) = self.worst_ticks;
        let count = if (at, who) == (self.world.now, key) {
            count + 1
        } else {
            1
        };
        self.worst_ticks = (self.world.now, key, count);
        assert!(count < 8, "{key} ticks {count} times without time passing");
        let effects = self.world.tick(key);
        self.perform(key, effects);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Arrive { from, to, message } => self.arrive(from, to, message),
            Event::Written { key, starts } => self.written(key, starts),
            Event::Confirmed { key, starts, seq } => {
                if self.is_same_process(key, starts) {
                    self.input(key, Input::Persisted(seq));
                }
            }
            Event::Will { to, session } => {
                if self.world.raft(to).is_some() && !self.world.node(to).connected.is_empty() {
                    self.tell(|| format!("{to} hears the will of {session}"));
                    self.input(to, Input::LeaderGone { session });
                }
            }
            Event::Restart(key) => {
                if self.world.raft(key).is_none() && !self.wiped.contains(&key) {
                    self.start(key);
                }
            }
            Event::Reconnect(key) => self.reconnect(key),
            Event::Relinquish(key) => {
                if self.world.raft(key).is_some() {
                    self.input(key, Input::Relinquished);
                }
            }
            Event::Heal => self.cut.clear(),
            Event::Fault => self.fault(),
        }
    }

    fn is_same_process(&self, key: NodeKey, starts: u64) -> bool {
        let node = self.world.node(key);
        node.raft.is_some() && node.starts == starts
    }

    fn arrive(&mut self, from: NodeKey, to: NodeKey, message: Box<Message>) {
        if self.cut.contains(&(from, to)) || self.world.raft(to).is_none() {
            return;
        }
        if self.world.node(to).connected.is_empty() {
            return;
        }
        if let Some(until) = self.paused.get(&to).copied() {
            if until > self.world.now {
                return self.at(until, Event::Arrive { from, to, message });
            }
            self.paused.remove(&to);
        }
        self.tell(|| format!("{from} -> {to} {message:?}"));
        if let Some(raft) = self.world.raft(to) {
            self.heard.count(raft, &message);
        }
        let message = *message;
        self.input(to, Input::Message { from, message });
    }

    fn written(&mut self, key: NodeKey, starts: u64) {
        if self.is_same_process(key, starts)
            && let Some(seq) = self.world.write(key)
        {
            let wait = self.dice.micros(0, 500);
            self.after(wait, Event::Confirmed { key, starts, seq });
        }
    }

    fn input(&mut self, key: NodeKey, input: Input) {
        let effects = self.world.step(key, input);
        self.perform(key, effects);
    }

    fn perform(&mut self, key: NodeKey, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Broadcast(message) => {
                    self.sent += 1;
                    self.tell(|| format!("{key} -> all {message:?}"));
                    for to in self.keys() {
                        if to != key {
                            self.post(key, to, &message);
                        }
                    }
                }
                Effect::Send { to, message } => {
                    self.sent += 1;
                    self.post(key, to, &message);
                }
                Effect::Persist(write) => {
                    self.tell(|| format!("{key} writes {write:?}"));
                    self.begin_write(key);
                }
                Effect::MeasureRoundTrip => {}
                Effect::StatusChanged => self.tell(|| {
                    let raft = self.world.raft(key).expect("it lives");
                    format!("{key} is {:?} in {}", raft.role(), raft.term())
                }),
                Effect::Rejected { from, reason } => {
                    panic!("{key} does not obey {from}, a correct node: {reason:?}")
                }
                Effect::Apply(_)
                | Effect::Restore(_)
                | Effect::ReadReady { .. }
                | Effect::ReadRefused { .. }
                | Effect::ProposalRefused { .. }
                | Effect::ChangeRefused { .. }
                | Effect::TransferRefused { .. } => {}
                Effect::ChangeDone { id } => {
                    self.tell(|| format!("change {id} done"));
                    CHANGES.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    fn post(&mut self, from: NodeKey, to: NodeKey, message: &Message) {
        if self.world.node(from).connected.is_empty() || self.cut.contains(&(from, to)) {
            return;
        }
        let Weather {
            loss,
            double,
            late,
            delay,
        } = self.weather;
        let copies = 1 + u64::from(self.dice.percent(double));
        for _ in 0..copies {
            if self.dice.percent(loss) {
                continue;
            }
            let (low, high) = match self.dice.percent(late) {
                true => LATE,
                false => delay,
            };
            let wait = self.dice.micros(low, high);
            let message = Box::new(message.clone());
            self.after(wait, Event::Arrive { from, to, message });
        }
    }

    fn begin_write(&mut self, key: NodeKey) {
        let (low, high) = self.disks.get(&key).copied().unwrap_or((50, 1_000));
        let free = self.disk_free.get(&key).copied().unwrap_or_default();
        let done = free.max(self.world.now) + self.dice.micros(low, high);
        self.disk_free.insert(key, done);
        let starts = self.world.node(key).starts;
        self.at(done, Event::Written { key, starts });
    }

    fn start(&mut self, key: NodeKey) {
        self.tell(|| format!("{key} starts"));
        self.disk_free.remove(&key);
        let effects = self.world.start(key);
        self.perform(key, effects);
        self.change_sources(key);
    }

    /// Which nodes a node takes to be there: mostly the voters, sometimes none, sometimes any.
    fn change_sources(&mut self, key: NodeKey) {
        let known = self.world.configurations();
        let sources: Vec<NodeKey> = match self.dice.below(10) {
            0..6 => known[0].all_voters().collect(),
            6..8 => Vec::new(),
            _ => {
                let keys = self.keys().into_iter();
                keys.filter(|_| self.dice.percent(50)).collect()
            }
        };
        self.input(key, Input::Sources(sources));
    }

    // Faults.

    fn fault(&mut self) {
        let wait = self.dice.micros(1_000, 150_000);
        self.after(wait, Event::Fault);
        if self.dice.percent(self.compacting) {
            return self.compact();
        }
        if self.dice.percent(self.churning) {
            return match self.dice.percent(40) {
                true => self.transfer(),
                false => self.reconfigure(),
            };
        }
        match self.dice.below(100) {
            0..40 => self.propose(),
            40..50 => self.read(),
            50..58 => self.compact(),
            58..66 => self.crash(),
            66..74 => self.partition(),
            74..80 => self.change_weather(),
            80..84 => self.disconnect(),
            84..89 => self.false_will(),
            89..92 => self.pause(),
            92..95 => self.change_disk(),
            95..98 => self.change_ranks(),
            98 => self.wipe(),
            _ => self.leap(),
        }
    }

    /// Mostly a leader, sometimes any live node.
    fn someone(&mut self) -> Option<NodeKey> {
        let leaders: Vec<NodeKey> = self.world.leaders().map(|(key, _)| key).collect();
        let live = self.live();
        match !leaders.is_empty() && self.dice.percent(60) {
            true => Some(self.dice.pick(&leaders)),
            false => (!live.is_empty()).then(|| self.dice.pick(&live)),
        }
    }

    fn propose(&mut self) {
        let Some(key) = self.someone() else {
            return;
        };
        let mut data = Vec::new();
        for _ in 0..self.dice.between(1, 6) {
            self.proposed += 1;
            let bulk = self.dice.between(0, 62) as usize;
            data.push(format!("{}{}", self.proposed, "z".repeat(bulk)));
        }
        let effects = self.world.propose(key, &data);
        self.perform(key, effects);
    }

    fn read(&mut self) {
        for _ in 0..self.dice.between(1, 3) {
            if let Some(key) = self.someone() {
                let (_, effects) = self.world.read(key);
                self.perform(key, effects);
            }
        }
    }

    fn compact(&mut self) {
        let live = self.live();
        if live.is_empty() {
            return;
        }
        let key = self.dice.pick(&live);
        let applied = self.world.node(key).applied;
        let saves = self.world.raft(key).is_some_and(|raft| !raft.is_witness());
        if !saves {
            self.outgrown.insert(key);
            return self.input(key, Input::FetchSnapshot);
        }
        if applied > Index(0) {
            let through = Index(applied.0 - self.dice.below(applied.0.min(4)));
            self.tell(|| format!("{key} compacts {through}"));
            let effects = self.world.compact(key, through);
            self.perform(key, effects);
        }
    }

    /// The process ends with any part of its writes on the disk; its will may be heard.
    fn crash(&mut self) {
        let Some(key) = self.someone() else {
            return;
        };
        let node = self.world.node(key);
        let (writes, connected) = (node.writes.len() as u64, node.connected);
        let written = self.dice.between(0, writes) as usize;
        self.tell(|| format!("{key} crashes, {written} of {writes} written"));
        self.world.crash(key, written);
        self.paused.remove(&key);
        let wait = self.dice.pick(&[(0, 50_000), (0, 3_000_000)]);
        let wait = self.dice.micros(wait.0, wait.1);
        self.after(wait, Event::Restart(key));
        for session in connected.iter() {
            self.spread_will(session);
        }
    }

    fn spread_will(&mut self, session: SessionId) {
        let chance = self.dice.pick(&[0, 50, 100, 100]);
        for to in self.keys() {
            if self.dice.percent(chance) {
                let wait = self.dice.micros(0, 30_000);
                self.after(wait, Event::Will { to, session });
            }
        }
    }

    /// The will of a session that lives, or of an older one.
    fn false_will(&mut self) {
        let Some(key) = self.someone() else {
            return;
        };
        let connected = self.world.node(key).connected;
        for session in connected.iter() {
            let older = self.dice.below(2);
            self.spread_will(SessionId(session.0 - older));
        }
    }

    fn partition(&mut self) {
        let keys = self.keys();
        let side: Vec<NodeKey> = match self.someone() {
            Some(key) if self.dice.percent(50) => vec![key],
            _ => keys
                .iter()
                .copied()
                .filter(|_| self.dice.percent(50))
                .collect(),
        };
        let (out, back) =
            self.dice
                .pick(&[(true, true), (true, true), (true, false), (false, true)]);
        self.tell(|| format!("{side:?} are cut off: {out} {back}"));
        for a in &side {
            for b in keys.iter().filter(|b| !side.contains(b)) {
                if out {
                    self.cut.insert((*a, *b));
                }
                if back {
                    self.cut.insert((*b, *a));
                }
            }
        }
        let wait = self.dice.micros(1_000, 4_000_000);
        self.after(wait, Event::Heal);
    }

    fn change_weather(&mut self) {
        self.weather = Weather {
            loss: self.dice.pick(&[0, 0, 2, 20, 50]),
            double: self.dice.pick(&[0, 0, 5, 50]),
            late: self.dice.pick(&[0, 0, 2, 20]),
            delay: self.dice.pick(&[
                (100, 2_000),
                (100, 2_000),
                (0, 50_000),
                (500, 600),
                (0, 700_000),
            ]),
        };
    }

    fn disconnect(&mut self) {
        let Some(key) = self.someone() else {
            return;
        };
        let connected = self.world.node(key).connected;
        if connected.is_empty() {
            return;
        }
        // One of its brokers or all; or it reaches one more.
        let (all, first) = (self.dice.percent(50), connected.iter().next());
        let effects = match first {
            _ if self.dice.percent(25) => {
                self.tell(|| format!("{key} connects to another broker"));
                self.world.connect_too(key)
            }
            Some(session) if !all => {
                self.tell(|| format!("{key} loses its session {session}"));
                self.spread_will(session);
                self.world.disconnect_from(key, session)
            }
            _ => {
                self.tell(|| format!("{key} loses its sessions {connected:?}"));
                connected
                    .iter()
                    .for_each(|session| self.spread_will(session));
                self.world.disconnect(key)
            }
        };
        self.perform(key, effects);
        let wait = self.dice.pick(&[(0, 10_000), (0, 3_000_000)]);
        let wait = self.dice.micros(wait.0, wait.1);
        self.after(wait, Event::Reconnect(key));
    }

    fn reconnect(&mut self, key: NodeKey) {
        if self.world.raft(key).is_some() && self.world.node(key).connected.is_empty() {
            self.tell(|| format!("{key} reconnects"));
            let effects = self.world.connect(key);
            self.perform(key, effects);
        }
    }

    fn pause(&mut self) {
        if let Some(key) = self.someone() {
            let until = self.world.now + self.dice.micros(1_000, 3_000_000);
            self.tell(|| format!("{key} stands still until {until:?}"));
            self.paused.insert(key, until);
        }
    }

    fn change_disk(&mut self) {
        for key in self.keys() {
            let speed = self.dice.pick(&[
                (0, 0),
                (50, 1_000),
                (50, 1_000),
                (5_000, 20_000),
                (0, 400_000),
            ]);
            self.disks.insert(key, speed);
        }
    }

    fn change_ranks(&mut self) {
        for key in self.live() {
            let rank = self.dice.below(4) as u32;
            self.world.nodes.get_mut(&key).expect("known").rank = rank;
            self.input(key, Input::Rank(rank));
            self.change_sources(key);
        }
    }

    /// Wipes any node, as long as every set of voters that may still count keeps its majority.
    fn wipe(&mut self) {
        let keys = self.keys();
        let key = self.dice.pick(&keys);
        let configurations = self.world.configurations();
        let mut configurations = configurations.iter();
        let all_survive = configurations.all(|of| self.survives(of, Some(key)));
        if !all_survive || self.wiped.len() >= 3 {
            return;
        }
        let new = self.world.wipe(key);
        self.tell(|| format!("{key} is wiped and comes back as {new}"));
        self.wiped.insert(key);
        self.start(new);
    }

    /// Whether each set of voters has its majority among those that are not wiped, nor `key`, and
    /// one of those that could lead: witnesses alone take no proposals.
    fn survives(&self, configuration: &Configuration, key: Option<NodeKey>) -> bool {
        let gone = |of: &NodeKey| Some(*of) == key || self.wiped.contains(of);
        let survives = |set: &Members| {
            let count = set.keys().filter(|of| gone(of)).count();
            let mut left = set.keys().filter(|of| !gone(of));
            let leads = left.any(|of| !configuration.witnesses.contains(of));
            set.is_empty() || (2 * count < set.len() && leads)
        };
        survives(&configuration.voters) && survives(&configuration.outgoing)
    }

    /// The lead goes to any node, whether or not what it protected ends in time.
    fn transfer(&mut self) {
        let leaders: Vec<NodeKey> = self.world.leaders().map(|(key, _)| key).collect();
        if leaders.is_empty() {
            return;
        }
        let key = self.dice.pick(&leaders);
        let to = self.dice.pick(&self.keys());
        let patience = self.dice.micros(0, 1_000_000);
        self.tell(|| format!("{key} is to hand over to {to} within {patience:?}"));
        self.input(key, Input::Transfer { to, patience });
        match self.dice.below(3) {
            0 => self.input(key, Input::Relinquished),
            1 => {
                let wait = self.dice.micros(0, 1_500_000);
                self.after(wait, Event::Relinquish(key));
            }
            _ => {}
        }
    }

    fn reconfigure(&mut self) {
        let Some(key) = self.someone() else {
            return;
        };
        let Some(raft) = self.world.raft(key) else {
            return;
        };
        let configuration: Configuration = raft.configuration().clone();
        let strangers: Vec<NodeKey> = self
            .keys()
            .into_iter()
            .filter(|key| !configuration.is_member(*key))
            .collect();
        let learners: Vec<NodeKey> = configuration.learners.keys().copied().collect();
        let voters: Vec<NodeKey> = configuration.voters.keys().copied().collect();
        let (mut members, mut settings) = (Vec::new(), None);
        if !strangers.is_empty() && self.dice.percent(50) {
            let key = self.dice.pick(&strangers);
            members.push(MemberChange::AddLearner {
                key,
                name: key.to_string(),
                witness: self.dice.percent(10),
            });
        }
        for learner in learners {
            match self.dice.below(10) {
                0..5 => members.push(MemberChange::Promote(learner)),
                5 => members.push(MemberChange::Remove(learner)),
                _ => {}
            }
        }
        for voter in voters {
            let fewer = self.dice.percent(15);
            match self.dice.below(10) {
                0 if fewer => members.push(MemberChange::Demote(voter)),
                1 if fewer => members.push(MemberChange::Remove(voter)),
                // A voter that is gone for good is removed.
                _ if self.wiped.contains(&voter) => members.push(MemberChange::Remove(voter)),
                _ => {}
            }
        }
        if self.dice.percent(20) {
            settings = Some(Settings {
                lease_ms: self.dice.pick(&[300, 1_000, 2_000]),
                lease_reads: self.dice.percent(50),
                ..configuration.settings
            });
        }
        // A node that was heard a moment ago may be gone for good now: no leader can know that.
        let next = configuration.change(&members);
        if next.is_ok_and(|next| !self.survives(&next, None)) {
            return;
        }
        self.tell(|| format!("{key} is to change {members:?} {settings:?}"));
        let effects = self.world.reconfigure(key, members, settings);
        self.perform(key, effects);
    }

    /// All machines sleep.
    fn leap(&mut self) {
        self.world.now = self.world.now + self.dice.micros(0, 5_000_000);
    }

    // Quiet.

    fn calm_down(&mut self) {
        self.tell(|| "quiet".to_owned());
        self.weather = FAIR;
        self.cut.clear();
        self.paused.clear();
        self.disks.clear();
        self.events
            .retain(|_, event| !matches!(event, Event::Fault));
        let events = &self.events;
        self.due.retain(|Reverse((_, id))| events.contains_key(id));
        for key in self.keys() {
            if self.world.raft(key).is_none() {
                self.start(key);
            }
            self.reconnect(key);
        }
        // What was under way arrives first: a message may be as late as it likes, but quiet
        // begins when it has come.
        let last = self.due.iter().map(|Reverse((at, _))| *at).max();
        let last = last.unwrap_or_default();
        while self.world.now < last {
            self.next();
            for key in self.keys() {
                self.reconnect(key);
            }
        }
        self.cut.clear();
    }

    /// A leader is elected, takes a proposal, and all hold and have applied it.
    fn recover(&mut self, seed: u64) {
        let begin = self.world.now;
        let end = begin + self.world.options.election_timeout * RECOVERY_TIMEOUTS;
        self.sent = 0;
        let (mut target, mut propose_at) = (None, begin);
        while self.world.now < end {
            self.next();
            if self.world.now >= propose_at {
                propose_at = self.world.now + Duration::from_millis(100);
                // A leader of older days may have taken it to the grave: then ask the next one.
                target = target.filter(|target| self.leader_holds(*target));
                target = target.or_else(|| self.propose_last());
            }
            if let Some(target) = target
                && self.has_applied(target)
            {
                SLOWEST.fetch_max(
                    self.world.now.since(begin).as_micros() as u64,
                    Ordering::Relaxed,
                );
                LEASES.fetch_add(self.world.facts.leases_claimed() as u64, Ordering::Relaxed);
                ELECTIONS.fetch_add(self.world.facts.leaders.len() as u64, Ordering::Relaxed);
                COMMITS.fetch_add(self.world.facts.committed().0, Ordering::Relaxed);
                return self.check_quiet(begin);
            }
        }
        let states: Vec<String> = self
            .world
            .live()
            .map(|(key, raft)| state_of(key, raft))
            .collect();
        panic!(
            "seed {seed}: no recovery within {RECOVERY_TIMEOUTS} election timeouts, target {target:?}:\n{}",
            states.join("\n")
        );
    }

    /// The index below which all was there when quiet began, and something new with it.
    fn propose_last(&mut self) -> Option<Index> {
        let leaders = self.world.leaders();
        let (leader, _) = leaders.max_by_key(|(_, raft)| raft.term())?;
        let mark = format!("last {}", self.world.now.0);
        let before = self.world.raft(leader).map(Raft::last_index)?;
        let effects = self.world.propose(leader, &[mark]);
        let refused = effects
            .iter()
            .any(|e| matches!(e, Effect::ProposalRefused { .. }));
        self.perform(leader, effects);
        (!refused).then(|| before + 1)
    }

    fn leader_holds(&self, target: Index) -> bool {
        let newest = self.world.leaders().max_by_key(|(_, raft)| raft.term());
        newest.is_some_and(|(_, raft)| raft.last_index() >= target)
    }

    fn has_applied(&self, target: Index) -> bool {
        self.keys()
            .iter()
            .all(|key| self.world.node(*key).applied >= target)
    }

    /// With all nodes up to date, nothing is left to say but heartbeats.
    fn check_quiet(&mut self, begin: Time) {
        let took = self.world.now.since(begin);
        let nodes = self.keys().len() as u64;
        let limit = MESSAGES_PER_SECOND * nodes * (1 + took.as_secs());
        assert!(self.sent < limit, "{} messages in {took:?}", self.sent);
        let settle = self.world.now + Duration::from_secs(1);
        while self.world.now < settle {
            self.next();
        }
        self.sent = 0;
        let leaders: Vec<NodeKey> = self.world.leaders().map(|(key, _)| key).collect();
        assert_eq!(leaders.len(), 1, "one leader in the end");
        let end = self.world.now + Duration::from_secs(2);
        while self.world.now < end {
            self.next();
        }
        let now: Vec<NodeKey> = self.world.leaders().map(|(key, _)| key).collect();
        assert_eq!(leaders, now, "a quiet cluster keeps its leader");
        // The leader's clock may be fast.
        let seen_ms = 2_000 + 2_000 * u64::from(self.world.drift_ppm()) / 1_000_000;
        let heartbeats = seen_ms / self.world.heartbeat_ms() + 1;
        // A witness that waits for a snapshot that no node has asks once in an election timeout. And a
        // leader that lets older leases end may have one commit to tell of only now.
        let limit = heartbeats * nodes + 6 * self.outgrown.len() as u64 + 1;
        assert!(
            self.sent <= limit,
            "{} messages where {limit} suffice",
            self.sent
        );
    }
}

fn state_of(key: NodeKey, raft: &Raft) -> String {
    format!(
        "{key} {:?} term {} leader {:?} commit {} last {} base {} deadline {:?}",
        raft.role(),
        raft.term(),
        raft.leader(),
        raft.commit_index(),
        raft.last_index(),
        raft.first_index(),
        raft.next_deadline(),
    )
}

static SLOWEST: AtomicU64 = AtomicU64::new(0);
static LEASES: AtomicU64 = AtomicU64::new(0);
static ELECTIONS: AtomicU64 = AtomicU64::new(0);
static COMMITS: AtomicU64 = AtomicU64::new(0);
static CHANGES: AtomicU64 = AtomicU64::new(0);
static HEARD: Mutex<Table> = Mutex::new(Table::new());

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Whatever the storm, no promise breaks, and in the quiet after it the cluster recovers.
#[test]
fn stress() {
    if let Some(seed) = number("STRESS_SEED") {
        return Storm::new(seed, true).run(seed);
    }
    let first = number("STRESS_FIRST").unwrap_or(0);
    let last = first + number("STRESS_SEEDS").unwrap_or(testsize::sized(5, USUAL_SEEDS));
    let next = AtomicU64::new(first);
    let failed = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= last || failed.lock().expect("no one panics here").len() >= 5 {
                        return;
                    }
                    let run = || Storm::new(seed, false).run(seed);
                    if std::panic::catch_unwind(run).is_err() {
                        eprintln!("replay with STRESS_SEED={seed}");
                        failed.lock().expect("no one panics here").push(seed);
                    }
                }
            });
        }
    });
    println!(
        "{} seeds: {} elections, {} commits, {} changes, {} leases claimed, slowest recovery {} ms",
        last - first,
        ELECTIONS.load(Ordering::Relaxed),
        COMMITS.load(Ordering::Relaxed),
        CHANGES.load(Ordering::Relaxed),
        LEASES.load(Ordering::Relaxed),
        SLOWEST.load(Ordering::Relaxed) / 1_000,
    );
    let failed = failed.into_inner().expect("no one panics here");
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
    let mut heard = HEARD.lock().expect("no one panics here");
    println!("{heard}");
    // What is too rare for so few seeds is told by a script.
    if number("STRESS_SEEDS").is_none() && testsize::is_full() {
        heard.add(&script::heard());
        heard.check();
    }
}

/// Where one voter alone has the long election timeout of a cluster with rare heartbeats, elections may take
/// longer, and no promise breaks: at most one leader in a term, and no two leases at once.
#[test]
fn a_voter_with_another_election_timeout_breaks_no_promise() {
    let (mut elections, mut leases) = (0, 0);
    let seeds = testsize::sized(5, 100);
    for seed in 0..seeds as u64 {
        let mut storm = Storm::with(seed, false, Some((NodeKey(1), 40)));
        for _ in 0..EVENTS {
            storm.next();
        }
        elections += storm.world.facts.leaders.len();
        leases += storm.world.facts.leases_claimed();
    }
    assert!(elections > seeds && leases > seeds, "{elections}, {leases}");
}
