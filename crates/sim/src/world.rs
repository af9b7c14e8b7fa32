//! The world: true time, one seed, and everything that happens, one event after the other.
//!
//! A run has two parts. First faults strike while callers call. Then all heals, and what was
//! promised for such times is due (`quiet.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raft::Role;
use replica::{KeyRing, Name, Replica, Token};

use crate::broker::{Brokers, Link};
use crate::check::Judge;
use crate::event::{Event, Micros, Queue, SECOND};
use crate::faults::Weather;
use crate::history::History;
use crate::node::{Death, Host, Kind};
use crate::operator::Operator;
use crate::outsiders::Outsiders;
use crate::pair::Pair;
use crate::plan::{FOUNDING, Plan, Profile};
use crate::plot::Plot;
use crate::rng::Rng;
use crate::seal::Unsealer;
use crate::sites::Sites;
use crate::state::State;
use crate::trace::Trace;

/// Everything there is.
pub(crate) struct World {
    pub(crate) now: Micros,
    pub(crate) rng: Rng,
    pub(crate) queue: Queue,
    pub(crate) plan: Plan,
    pub(crate) ring: KeyRing,
    pub(crate) weather: Weather,
    pub(crate) hosts: Vec<Host>,
    pub(crate) brokers: Brokers,
    /// One for each cluster. Only a world of sites has more than one.
    pub(crate) judges: Vec<Judge>,
    pub(crate) sites: Sites,
    pub(crate) pair: Pair,
    pub(crate) operator: Operator,
    pub(crate) unsealer: Unsealer,
    pub(crate) history: History,
    pub(crate) state: State,
    pub(crate) outsiders: Outsiders,
    pub(crate) trace: Trace,
    tracing: bool,
    pub(crate) tally: BTreeMap<&'static str, Tally>,
    pub(crate) plot: Option<Plot>,
    pub(crate) plots: u64,
    pub(crate) faults_end: bool,
    /// The host whose process stops in the quiet phase, and is not started again by itself.
    pub(crate) departs: Option<usize>,
    /// The host that took each request, since all healed.
    pub(crate) asked: BTreeMap<Token, usize>,
    pub(crate) last_value: u64,
    pub(crate) recent: VecDeque<Bytes>,
    pub(crate) steps: u64,
    /// Which host's process of which name ended when, but for those that stopped for their name.
    pub(crate) deaths: Vec<(usize, Name, Micros)>,
    /// The same of those.
    pub(crate) gave_way: Vec<(usize, Name, Micros)>,
    events: u64,
}

/// How often something went wrong, and how often that made a difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) fired: u64,
    pub(crate) mattered: u64,
}

/// What came of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) virtual_time: Duration,
    pub(crate) events: u64,
    pub(crate) steps: u64,
    pub(crate) elections: u64,
    pub(crate) commits: u64,
    pub(crate) snapshots: u64,
    pub(crate) requests: u64,
    pub(crate) answered: u64,
    /// For how long some node was the only leader for certain.
    pub(crate) exclusive: Duration,
    pub(crate) tally: BTreeMap<&'static str, Tally>,
    pub(crate) fingerprint: u64,
    /// Histories of single keys for which a search found an order, and those that were too hard.
    #[cfg(feature = "porcupine")]
    pub(crate) searched: crate::linearizability::Searched,
}

impl World {
    /// Lives through the plan.
    ///
    /// # Panics
    /// At the first broken promise.
    pub(crate) fn live(&mut self) {
        if self.plan.profile.has_sites() {
            return self.live_as_sites();
        }
        self.trouble();
        self.quiet();
        self.check_end();
        // The history does not know the service's requests.
        if self.plan.profile.has_programs && self.is_still_pair() {
            self.try_standby();
        }
    }

    /// The world of a kept plan at its end.
    #[cfg(test)]
    pub(crate) fn lived(plan: &str) -> World {
        let mut world = World::new(plan.parse().expect("a plan"), false);
        world.live();
        world
    }

    pub(crate) fn new(plan: Plan, tracing: bool) -> World {
        let mut world = World {
            now: 0,
            rng: Rng::new(plan.seed ^ 0x6a09_e667_f3bc_c908),
            queue: Queue::default(),
            unsealer: Unsealer::new(plan.profile.key(plan.seed).as_ref()),
            ring: plan.profile.ring(plan.seed),
            weather: plan.weather.clone(),
            state: State::new(plan.seed, &plan.profile),
            outsiders: Outsiders::new(plan.seed),
            brokers: Brokers::new(
                plan.profile.slow_brokers(plan.seed),
                plan.profile.packets(plan.seed),
            ),
            plan,
            hosts: Vec::new(),
            judges: vec![Judge::default()],
            sites: Sites::default(),
            pair: Pair::default(),
            operator: Operator::default(),
            history: History::default(),
            trace: Trace::new(tracing),
            tracing,
            tally: BTreeMap::new(),
            plot: None,
            plots: 0,
            faults_end: false,
            departs: None,
            asked: BTreeMap::new(),
            last_value: 0,
            recent: VecDeque::new(),
            steps: 0,
            deaths: Vec::new(),
            gave_way: Vec::new(),
            events: 0,
        };
        world.populate();
        world
    }

    fn populate(&mut self) {
        let Profile {
            voters,
            observers,
            clients,
            ..
        } = self.plan.profile;
        for n in 1..=voters {
            self.add(Kind::Voter, &format!("n{n}"));
        }
        for n in 1..=observers {
            self.add(Kind::Observer, &format!("o{n}"));
        }
        for n in 1..=clients {
            self.add(Kind::Client, &format!("c{n}"));
        }
        self.add(Kind::Double(0), "n1");
        let spare = self.spare();
        for host in 0..spare {
            let at = match self.rng.below(4) {
                0 => self.rng.below(10 * SECOND),
                _ => self.rng.below(SECOND),
            };
            self.queue.push(at, Event::Start { host });
        }
        match self.plan.profile.has_sites() {
            true => self.begin_sites(),
            false => self.queue.push(SECOND, Event::Operation),
        }
        self.queue.push(SECOND, Event::Save);
        self.begin_state();
        self.begin_outsiders();
        self.begin_direct_path();
        self.expect_strike(0);
    }

    fn expect_strike(&mut self, number: usize) {
        if let Some(strike) = self.plan.strikes.get(number) {
            self.queue.push(strike.at, Event::Fault { number });
        }
    }

    fn add(&mut self, kind: Kind, name: &str) {
        let (name, key) = (Name::new(name).expect("a name"), self.draw_key());
        let mut host = Host::new(kind, name, key, self.plan.profile.disk_latency);
        // Each in an order of its own.
        let mut brokers: Vec<usize> = (0..self.brokers.all.len()).collect();
        while !brokers.is_empty() {
            let next = self.rng.below(brokers.len() as u64) as usize;
            host.links.push(Link::to(brokers.remove(next)));
        }
        self.hosts.push(host);
    }

    // Time.

    pub(crate) fn run_until(&mut self, end: Micros) {
        while let Some((at, event)) = self.queue.pop(end) {
            assert!(at >= self.now, "time never goes back");
            self.now = at;
            self.events += 1;
            self.happen(event);
        }
        self.now = self.now.max(end);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Upward { session, publish } => self.take_publish(session, publish),
            Event::Downward {
                host,
                session,
                delivery,
            } => self.take_delivery(host, session, delivery),
            Event::Connect { host, life, link } => self.connect(host, life, link),
            Event::HostNotices { host, session } => self.host_notices(host, session),
            Event::BrokerNotices { session } => self.broker_notices(session),
            Event::Overdue { host, session } => self.overdue(host, session),
            Event::Will { broker, will } => self.will_comes_late(broker, &will),
            Event::Heal { host, link } => self.heal(host, link),
            Event::BrokerStarts { broker } => self.brokers.all[broker].is_down = false,
            Event::BrokerFlaps { broker, times } => self.flap(broker, times),
            Event::Wake { host, life } => self.wake(host, life),
            Event::Timer { host, life } => self.timer(host, life),
            Event::Written { host, life } => self.written(host, life),
            Event::Resume { host, life } => self.resume(host, life),
            // A second process of a name is not started again.
            Event::Start { host } if self.faults_end && host == self.spare() => {}
            // The boot after an earlier fault must not bring back a node that is to stay away.
            Event::Start { host } if self.departs == Some(host) => {}
            Event::Start { host } => self.start(host),
            Event::Fault { number } => {
                self.expect_strike(number + 1);
                self.fault(number);
            }
            Event::Rival { host, times } => {
                if !self.faults_end {
                    self.take_over(host, times);
                }
            }
            // A plot that waits for a slow disk may have planned a crash for after the last fault.
            Event::Fall { host, life } if self.hosts[host].life == life && !self.faults_end => {
                self.fall(host, Death::Process);
            }
            Event::Fall { .. } => {}
            Event::Ask {
                host,
                reads,
                times,
                every,
            } => self.ask_again(host, reads, times, every),
            Event::LetsGo { host, life } => self.lets_go(host, life),
            Event::Swing { times, every } => self.swing(times, every),
            Event::BrokerDrops { session } => self.broker_drops(session),
            Event::PlotEnds { number } => self.plot_ends(number),
            Event::Save => self.broker_saves(),
            Event::Operation => self.operation(),
            Event::State => self.state_turn(),
            Event::Outside(what) => self.outside(what),
            Event::Site(what) => self.at_sites(what),
            Event::Pair(what) => self.in_pair(what),
            Event::Direct(what) => self.on_direct_path(what),
        }
    }

    fn trouble(&mut self) {
        if self.plan.profile.auto {
            let weather = std::mem::replace(&mut self.weather, Weather::calm());
            self.run_until(FOUNDING);
            self.check_founded();
            self.weather = weather;
        }
        self.run_until(self.plan.profile.troubled);
    }

    // Hosts and nodes.

    pub(crate) fn spare(&self) -> usize {
        self.hosts.len() - 1
    }

    pub(crate) fn voters(&self) -> Vec<usize> {
        let hosts = 0..self.hosts.len();
        hosts
            .filter(|h| self.hosts[*h].kind == Kind::Voter)
            .collect()
    }

    pub(crate) fn voter_names(&self) -> Vec<Name> {
        let voters = self.voters().into_iter();
        voters.map(|host| self.hosts[host].name.clone()).collect()
    }

    pub(crate) fn live_hosts(&self) -> Vec<usize> {
        let hosts = 0..self.hosts.len();
        hosts.filter(|h| self.hosts[*h].process.is_some()).collect()
    }

    pub(crate) fn live_nodes(&self) -> Vec<usize> {
        let live = self.live_hosts().into_iter();
        live.filter(|h| self.hosts[*h].is_node()).collect()
    }

    pub(crate) fn role(&self, host: usize) -> Option<Role> {
        self.hosts[host].replica().and_then(Replica::role)
    }

    // What is told.

    pub(crate) fn fired(&mut self, what: &'static str) {
        self.tally.entry(what).or_default().fired += 1;
    }

    /// Something that went wrong has made a difference.
    pub(crate) fn mattered(&mut self, what: &'static str) {
        self.tally.entry(what).or_default().mattered += 1;
    }

    pub(crate) fn mattered_once(&mut self, what: Option<&'static str>) {
        if let Some(what) = what {
            self.mattered(what);
        }
    }

    /// Something went wrong that makes a difference wherever it happens.
    pub(crate) fn happened(&mut self, what: &'static str) {
        self.fired(what);
        self.mattered(what);
    }

    pub(crate) fn traces(&self) -> bool {
        self.tracing
    }

    pub(crate) fn trace(&self, host: usize, what: impl FnOnce() -> String) {
        let h = &self.hosts[host];
        let second = matches!(h.kind, Kind::Double(_));
        let name = h.name.as_str();
        match second {
            true => self.trace.line(self.now, &format!("{name}'"), what),
            false => self.trace.line(self.now, name, what),
        }
    }

    pub(crate) fn summary(mut self) -> Summary {
        for value in [
            self.now,
            self.events,
            self.steps,
            self.rng.next(),
            self.newest_term().0,
        ] {
            self.trace.mix(value);
        }
        for (what, times) in self.judges.iter().flat_map(Judge::coverage) {
            let tally = self.tally.entry(what).or_default();
            tally.fired += times;
            tally.mattered += times;
        }
        let sum = |of: fn(&Judge) -> u64| self.judges.iter().map(of).sum();
        Summary {
            virtual_time: Duration::from_micros(self.now),
            events: self.events,
            steps: self.steps,
            elections: sum(|judge| judge.elections),
            commits: sum(Judge::commits),
            snapshots: sum(|judge| judge.snapshots),
            requests: self.history.len() as u64,
            answered: self.history.completed() as u64,
            exclusive: Duration::from_micros(sum(Judge::exclusive)),
            #[cfg(feature = "porcupine")]
            searched: self.judge().searched,
            tally: self.tally,
            fingerprint: self.trace.fingerprint(),
        }
    }
}
