//! Nodes with the settings of `RaftNode::elect` on one broker. Any number of them fail, so clusters are founded anew.
//!
//! Links stall and differ in speed, so leases change. Whatever their clusters and leases, no two nodes are exclusive leaders at once, and tokens grow unless the broker has lost its
//! retained messages. After all has healed, the best node leads, gives way when its work fails, and rides out an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::Time;
use replica::{Bequest, Config, Failover, Input, Metric, Name, Replica, WorkEnd, WorkHistory};

use super::SiteEvent;
use crate::broker::Retained;
use crate::check::Checker;
use crate::clock::WallClocks;
use crate::event::{Event, MS, Micros, SECOND};
use crate::faults::Fault;
use crate::plan::{Profile, Strike};
use crate::rng::Rng;
use crate::world::World;

/// How often a host passes the state of its work on to its node.
const WORK_TURN: Micros = 250 * MS;

/// Within this after all has healed the best node leads: several clusters may have to end, one after the other.
const SETTLED_BOUND: Micros = 200 * SECOND;

/// How long it then has to lead before the trials begin: foreign nodes are remembered, and a long lease is kept, for 30 s.
const QUIET: Micros = 45 * SECOND;

const CONSUMER: &str = "archive";

#[derive(Default)]
pub(crate) struct Elections {
    /// The broker has lost retained messages, and with them perhaps the highest token.
    pub(crate) has_forgotten: bool,
    /// What each host claims now.
    open: BTreeMap<usize, Span>,
    /// All times in which a host was the exclusive leader.
    past: Vec<Span>,
    programs: BTreeMap<usize, Program>,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    host: usize,
    token: u64,
    from: Micros,
    until: Micros,
}

#[derive(Default)]
struct Program {
    work: WorkHistory,
    has_started: bool,
    /// When the program starts its work, or starts it again after a failure.
    resumes_at: Option<Micros>,
    bequest: Option<Bequest>,
    /// Whether the program has a consumer beside its other work.
    consumes: bool,
    /// The consumer fails whenever it runs, and is started again.
    is_consumer_broken: bool,
}

impl Program {
    fn run_consumer(&mut self, leads: bool, now: Time) {
        let (work, name) = (&mut self.work, Some(CONSUMER));
        let fails = self.is_consumer_broken && leads;
        if !work.runs(CONSUMER) && self.consumes {
            work.add_worker(name, &["in".to_owned()]);
        } else if work.runs(CONSUMER) && (fails || !self.consumes) {
            if fails {
                work.on_failure(name, now);
            }
            work.remove_worker(name, WorkEnd::GaveWay, now);
        }
    }
}

impl Profile {
    /// One to five such nodes, some of them with a long failover time.
    pub(crate) fn electing(self, rng: &mut Rng) -> Profile {
        Profile {
            elects: true,
            voters: rng.between(1, 5),
            tiebreaker: 1,
            failover: *rng.pick(&[0, 0, 30 * SECOND]).expect("three"),
            tenure: 0,
            keep_alive: 3 * SECOND,
            has_programs: false,
            has_witness: false,
            has_joiners: false,
            ..self
        }
    }

    fn failover(&self) -> Option<Failover> {
        Failover::new(Duration::from_micros(self.failover)).ok()
    }

    /// Adds the settings of `RaftNode::elect`, if this world has them.
    pub(crate) fn with_election(&self, config: Config) -> Config {
        if !self.elects {
            return config;
        }
        Config {
            replicas: self.has_replicas.then_some(self.voters as u8),
            failover: self.failover(),
            raft: self.failover().map_or(config.raft, Failover::options),
            ..config.electing()
        }
    }
}

impl Strike {
    pub(crate) fn among_electors(rng: &mut Rng, until: Micros) -> Vec<Strike> {
        let every = *rng.pick(&[1, 3, 10]).expect("three") * SECOND;
        let kinds = (0..rng.between(2, 8)).map(|_| *rng.pick(&Fault::OF_ELECTIONS).expect("some"));
        let kinds: Vec<Fault> = kinds.collect();
        Strike::series(rng, &kinds, every, until)
    }
}

impl World {
    // Programs.

    pub(super) fn begin_work(&mut self) {
        for host in self.voters() {
            if self.plan.profile.elects {
                self.expect(WORK_TURN, SiteEvent::WorkTurn { host });
            }
        }
    }

    fn program(&mut self, host: usize) -> &mut Program {
        self.sites.elections.programs.entry(host).or_default()
    }

    /// A node is about to retire. Its successor in the same process inherits from it.
    pub(super) fn note_bequest(&mut self, host: usize, successor: &Name) {
        let replica = self.hosts[host].replica();
        let replica = replica.filter(|_| self.plan.profile.elects);
        self.program(host).bequest = replica.map(|replica| replica.bequest(successor));
    }

    pub(crate) fn work_fails(&mut self, host: usize, resumes_after: Option<Micros>) {
        let (now, local) = (self.now, self.hosts[host].clock.read(self.now));
        let program = self.program(host);
        program.work.on_failure(None, local);
        program.work.remove_worker(None, WorkEnd::GaveWay, local);
        program.resumes_at = resumes_after.map(|time| now + time);
    }

    pub(crate) fn steps_down(&mut self, host: usize, time: Micros) {
        let local = self.hosts[host].clock.read(self.now);
        // Some programs come back with other work.
        self.program(host).consumes = time.is_multiple_of(2);
        let work = &mut self.program(host).work;
        work.step_down(Duration::from_micros(time), local);
    }

    pub(super) fn work_turn(&mut self, host: usize) {
        self.expect(self.now + WORK_TURN, SiteEvent::WorkTurn { host });
        let (now, local) = (self.now, self.hosts[host].clock.read(self.now));
        let leads = self.claimants().contains(&host);
        let program = self.program(host);
        if !std::mem::replace(&mut program.has_started, true) {
            program
                .resumes_at
                .get_or_insert(now + host as Micros * SECOND);
        }
        if program.resumes_at.take_if(|at| *at <= now).is_some() {
            program.work.add_worker(None, &[]);
        }
        program.run_consumer(leads, local);
        let work = program.work.summary(None, local);
        let (availability, interest) = (
            program.work.availability(local),
            program.work.interest(local),
        );
        let replica = self.hosts[host].replica();
        if replica.is_some_and(|it| {
            (it.availability(), it.interest(), it.work()) != (availability, interest, &work)
        }) {
            self.arrive(host, Input::SetWork(work));
            self.arrive(host, Input::SetAvailability(availability));
            self.arrive(host, Input::SetInterest(interest));
        }
    }

    // Faults.

    pub(crate) fn stall_links(&mut self) {
        let leader = self.live_leader().filter(|_| self.rng.chance(0.5));
        let hosts = leader.map_or_else(|| self.voters(), |leader| vec![leader]);
        let time = self.rng.between(SECOND, 2 * SECOND);
        self.cut_off_for(&hosts, time, Fault::Stall);
    }

    /// The new node has no way to learn of the leader or of its lease.
    pub(crate) fn start_new_node_alone(&mut self, host: usize) -> Option<bool> {
        let leader = self.live_leader()?;
        if leader == host || self.brokers.all[0].is_down {
            return None;
        }
        self.cut_off_for(&self.voters(), 10 * SECOND, Fault::NewNodeAlone);
        self.kill_broker(0, Retained::Lost, 10 * MS);
        self.rebuild(host);
        self.heal(host, None);
        self.hosts[host].links[0].slow = 0;
        Some(true)
    }

    fn cut_off_for(&mut self, hosts: &[usize], time: Micros, fault: Fault) {
        for &host in hosts {
            self.cut_off(host, true, true, fault.name());
            self.queue
                .push(self.now + time, Event::Heal { host, link: None });
        }
    }

    // The judge.

    /// Ends the claim that a host had so far, and records the one that it has now.
    pub(crate) fn judge_election(&mut self, host: usize) {
        if !self.plan.profile.elects {
            return;
        }
        if let Some(span) = self.sites.elections.open.remove(&host) {
            let until = span.until.min(self.now);
            if span.from < until {
                self.judge_span(Span { until, ..span });
            }
        }
        let h = &self.hosts[host];
        if let Some(lease) = h.replica().and_then(Replica::lease) {
            let span = Span {
                host,
                token: lease.epoch.token().0,
                from: h.clock.true_time(lease.from).max(self.now),
                until: h.clock.true_time(lease.until),
            };
            self.sites.elections.open.insert(host, span);
        }
    }

    fn judge_span(&mut self, span: Span) {
        let elections = &self.sites.elections;
        for other in &elections.past {
            let overlaps = other.from < span.until && span.from < other.until;
            if overlaps && other.host != span.host {
                let what = format_args!("{span:?} overlaps {other:?}");
                self.at(span.host)
                    .broken(Checker::ExclusiveLeadership, what);
            }
            let is_repeated = other.token == span.token && other.host != span.host;
            let is_lower = other.token > span.token && other.until <= span.from;
            if (is_repeated || is_lower) && !elections.has_forgotten {
                let what = format_args!("{span:?} follows {other:?}");
                self.at(span.host).broken(Checker::FencingTokens, what);
            }
        }
        let past = &mut self.sites.elections.past;
        match past.last_mut() {
            Some(last) if last.token == span.token && last.until == span.from => {
                last.until = span.until;
            }
            _ => past.push(span),
        }
    }

    // After all has healed.

    pub(super) fn check_elections(&mut self) {
        let nodes = self.voters();
        let best = *self.rng.pick(&nodes).expect("a node");
        self.sites.elections.programs.clear();
        self.let_limits_shrink();
        self.settle_on(best);
        let failover = self.plan.profile.failover().map(Failover::time);
        if nodes.len() > 1 {
            self.try_failed_work(best);
            self.try_slow_start(best);
        }
        if failover.is_some() {
            self.try_outage(best);
        }
        self.kill_broker(0, Retained::Kept, 20 * SECOND);
        self.run_until(self.now + 20 * SECOND);
        // Nodes take up to 5 s to reconnect, and then listen for the longest lease.
        let bound = 2 * failover.map_or(7 * SECOND, |time| time.as_micros() as Micros);
        self.await_leader(bound, "the best node, after a long outage", |host| {
            host == best
        });
        if let Some(other) = nodes.into_iter().rfind(|host| *host != best) {
            self.try_named_work(best, other);
        }
    }

    fn try_named_work(&mut self, best: usize, other: usize) {
        self.program(other).consumes = true;
        self.await_leader(QUIET, "the only node with the consumer", |host| {
            host == other
        });
        for host in [best, other] {
            let program = self.program(host);
            (program.consumes, program.is_consumer_broken) = (true, true);
        }
        let mut leaders = vec![other];
        for _ in 0..120 {
            self.run_until(self.now + WORK_TURN);
            leaders.extend(self.claimants());
        }
        leaders.dedup();
        let checker = Checker::HandOverPace;
        assert!(
            leaders.len() <= 5,
            "{checker}: a consumer that fails everywhere moved the lead: {leaders:?}"
        );
        self.happened("the lead follows a consumer");
    }

    /// Gives one node the best metric, and waits until it leads a single cluster.
    fn settle_on(&mut self, best: usize) {
        let until = self.now + SETTLED_BOUND;
        let mut settled_since = self.now;
        while self.now < settled_since + QUIET {
            // A node that joins another cluster starts with the default metric.
            let metric = Metric::new(-1.0).expect("finite");
            self.arrive(best, Input::SetMetric(metric));
            self.run_until(self.now + SECOND);
            if self.claimants() != [best] || self.all_follow_one().is_err() {
                let checker = Checker::Convergence;
                assert!(
                    self.now < until,
                    "{checker}: the best node, host {best}, does not lead"
                );
                settled_since = self.now;
            }
        }
    }

    fn try_failed_work(&mut self, best: usize) {
        self.work_fails(best, Some(SECOND));
        self.await_leader(SECOND, "another node, after failed work", |host| {
            host != best
        });
        let successor = self.claimants();
        self.run_until(self.now + 8 * SECOND);
        let checker = Checker::HandOverPace;
        assert_eq!(
            self.claimants(),
            successor,
            "{checker}: the lead came straight back"
        );
        self.await_leader(4 * SECOND, "the best node, after its back-off", |host| {
            host == best
        });
        self.happened("failed work gives up the lead");
    }

    fn try_slow_start(&mut self, best: usize) {
        let resumes_at = Some(self.now + 10 * SECOND);
        *self.program(best) = Program {
            resumes_at,
            ..Program::default()
        };
        self.await_leader(SECOND, "a node that has work", |host| host != best);
        self.run_until(self.now + 8 * SECOND);
        let checker = Checker::HandOverPace;
        assert_ne!(
            self.claimants(),
            [best],
            "{checker}: a node without work leads"
        );
        self.await_leader(7 * SECOND, "the best node, once it has work", |host| {
            host == best
        });
    }

    /// The leader's claim has no gap while the broker restarts.
    fn try_outage(&mut self, leader: usize) {
        let before = self.now + self.rng.between(SECOND, 10 * SECOND);
        self.run_until(before);
        let kept = *self
            .rng
            .pick(&[Retained::Kept, Retained::Lost])
            .expect("two");
        let down_for = self.rng.between(100 * MS, 5 * SECOND);
        self.kill_broker(0, kept, down_for);
        self.run_until(self.now + 40 * SECOND);
        self.judge_election(leader);
        let last = self.sites.elections.past.last().copied();
        let has_no_gap =
            |span: Span| span.host == leader && span.from <= before && span.until == self.now;
        assert!(
            last.is_some_and(has_no_gap),
            "{}: after an outage of {down_for} us at {before} us the last claim is {last:?}",
            Checker::Undisturbed
        );
        self.happened("a leader rides out an outage");
    }

    pub(super) fn await_leader(
        &mut self,
        bound: Micros,
        who: &str,
        is_wanted: impl Fn(usize) -> bool,
    ) {
        let until = self.now + bound;
        while !self.claimants().into_iter().any(&is_wanted) {
            let checker = Checker::Convergence;
            assert!(
                self.now < until,
                "{checker}: not led within {bound} us by {who}"
            );
            self.run_until(self.now + 50 * MS);
        }
    }
}

impl Elections {
    /// A process starts on a host. Unless it continues a retired one, its program starts afresh.
    pub(crate) fn on_start(&mut self, host: usize, life: u64, profile: &Profile) -> Bequest {
        // The simulator gives each process a new clock, so the times of the work's history would be meaningless.
        let program = self.programs.remove(&host);
        let bequest = program.and_then(|it| it.bequest);
        // Across a partition, only the backers' memory and right clocks carry the highest token. A process may have backed
        // a leader that makes its first claim only after that process has ended.
        let may_have_backed = match profile.wall_clocks() {
            WallClocks::Right => !(self.past.is_empty() && self.open.is_empty()),
            _ => life > 1,
        };
        self.has_forgotten |= profile.has_replicas && bequest.is_none() && may_have_backed;
        bequest.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::tests::objects;

    #[test]
    fn a_falling_token_is_rejected_while_all_backers_remember() {
        let plan = "auto true\nbridged_at 0.000001\nelects true\nhas_replicas true\nwall_clocks 2\nclients 0";
        let mut world = World::new(plan.parse().expect("a plan"), false);
        world.run_until(20 * SECOND);
        let last = *world.sites.elections.past.last().expect("a leader");
        let lower = Span {
            token: last.token - 1,
            from: last.until,
            until: last.until + SECOND,
            ..last
        };
        objects(Checker::FencingTokens, || world.judge_span(lower));
    }
}
