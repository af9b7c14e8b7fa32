//! Two voters with a tiebreaker: their plans, the broker's answers to reads of flags, the power switch, and what is due
//! once all has healed.
//!
//! The faults and the judges are those of any other cluster, so two nodes that both went on would be noticed as two
//! leaders, two histories, or a lock that is held twice.

use std::collections::BTreeMap;
use std::time::Duration;

use replica::{Input, Name, Operation, Replica, Tiebreaker};

use crate::broker::Retained;
use crate::check::Checker;
use crate::direct::DirectPath;
use crate::event::{Event, MS, Micros, SECOND};
use crate::faults::Fault;
use crate::node::Death;
use crate::plan::{FOUNDING, Profile, Strike};
use crate::quiet::AGREEMENT_BOUND;
use crate::rng::Rng;
use crate::standby::Holder;
use crate::world::World;

/// Within this after one node of a pair has failed, the other goes on: two election timeouts, and the wait of a fence. A
/// slow link and the lease add to it.
const FAILOVER_BOUND: Micros = 4 * SECOND;

/// Within this after both nodes run again, each would go on without the other. Invitations may be 30 s apart.
const READY_BOUND: Micros = 45 * SECOND;

/// What a world knows of its pair.
#[derive(Debug, Default)]
pub(crate) struct Pair {
    pub(crate) holder: Holder,
    pub(crate) path: DirectPath,
    /// The number of the fence command that runs on each host.
    commands: BTreeMap<usize, u64>,
    last_command: u64,
    /// How much longer than usual the power switch takes.
    pub(crate) switch_lag: Micros,
}

/// One run of a fence command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Command {
    host: usize,
    life: u64,
    number: u64,
}

#[derive(Debug)]
pub(crate) enum PairEvent {
    /// A subscription reaches the broker.
    Subscribe { session: u64, topic: String },
    /// A fence command reaches the power switch.
    SwitchOff { command: Command, peer: usize },
    /// A fence command ends.
    Fenced { command: Command, is_off: bool },
}

/// Whether a tiebreaker's flag stands on this topic.
pub(crate) fn is_flag(topic: &str) -> bool {
    topic.contains("/pair/")
}

impl Profile {
    /// Two voters, and perhaps an observer that an operator may give a vote.
    pub(crate) fn of_pair(self, rng: &mut Rng) -> Profile {
        let (fences, auto) = (rng.chance(0.4), rng.chance(0.3));
        Profile {
            troubled: self.troubled.clamp(FOUNDING, 3 * FOUNDING),
            voters: 2,
            auto,
            observers: self.observers.min(u64::from(!auto)),
            tiebreaker: 1 + u64::from(fences),
            brokers: if fences { self.brokers } else { 1 },
            echoes: true,
            ..self
        }
    }

    /// Half of the pairs have a direct path. A third have usual settings, and run a service at the end. With dice of its own.
    pub(crate) fn with_path_and_service(self, seed: u64) -> Profile {
        let mut rng = Rng::new(seed ^ 0xcbbb_9d5d_c105_9ed8);
        let direct = rng.chance(0.5);
        let profile = match rng.below(3) {
            0 => Profile {
                has_programs: true,
                troubled: self.troubled,
                voters: 2,
                auto: self.auto,
                tiebreaker: self.tiebreaker,
                sealed: self.sealed,
                operation_every: self.operation_every.max(200 * MS),
                ..Profile::plain()
            },
            _ => self,
        };
        Profile { direct, ..profile }
    }

    pub(crate) fn fences(&self) -> bool {
        self.tiebreaker() == Some(Tiebreaker::Fence)
    }

    pub(crate) fn tiebreaker(&self) -> Option<Tiebreaker> {
        match self.tiebreaker {
            0 => None,
            1 => Some(Tiebreaker::Broker),
            _ => Some(Tiebreaker::Fence),
        }
    }
}

impl Strike {
    /// A voter that loses its disk between two failures takes writes with it, and nodes that give votes by themselves
    /// would give one to a second process of a name.
    pub(crate) fn suits_pair(&self, profile: &Profile) -> bool {
        match profile.auto {
            true => self.at >= FOUNDING && self.fault.suits_auto(),
            false => !matches!(self.fault, Fault::Wipe | Fault::BitRot | Fault::Double),
        }
    }
}

impl World {
    pub(crate) fn in_pair(&mut self, event: PairEvent) {
        match event {
            PairEvent::Subscribe { session, topic } => self.take_subscription(session, topic),
            PairEvent::SwitchOff { command, peer } => self.switch_off(command, peer),
            PairEvent::Fenced { command, is_off } if self.runs(command) => {
                self.pair.commands.remove(&command.host);
                self.arrive(command.host, Input::Fenced(is_off));
            }
            PairEvent::Fenced { .. } => {}
        }
    }

    fn runs(&self, command: Command) -> bool {
        let Command { host, life, number } = command;
        self.hosts[host].life == life && self.pair.commands.get(&host) == Some(&number)
    }

    /// A number for the host's command, in place of any earlier one.
    fn next_command(&mut self, host: usize) -> Command {
        self.pair.last_command += 1;
        let (life, number) = (self.hosts[host].life, self.pair.last_command);
        self.pair.commands.insert(host, number);
        Command { host, life, number }
    }

    pub(crate) fn cancel_fence(&mut self, host: usize) {
        if self.pair.commands.contains_key(&host) {
            self.happened("a fence command is cancelled");
            let (command, is_off) = (self.next_command(host), false);
            let ended = PairEvent::Fenced { command, is_off };
            self.queue.push(self.now + MS, Event::Pair(ended));
        }
    }

    pub(crate) fn fence(&mut self, host: usize, peer: &Name, delay: Duration) {
        self.happened("a fence command begins");
        self.trace(host, || format!("fences {peer}"));
        let peer = self.hosts.iter().position(|h| h.name == *peer);
        let (peer, command) = (peer.expect("a host of that name"), self.next_command(host));
        // An operator's own command may ignore the delay.
        let waits = self.faults_end || self.rng.chance(0.5);
        let delay = u64::from(waits) * delay.as_micros() as Micros + self.pair.switch_lag;
        let longest = if self.faults_end { 50 * MS } else { 500 * MS };
        let at = self.now + delay + self.rng.spread(MS, longest);
        let switch = PairEvent::SwitchOff { command, peer };
        self.queue.push(at, Event::Pair(switch));
    }

    /// The switch may be out of reach, its answer may be lost, and the machine may boot before the answer comes. The
    /// request of a command that has ended may still arrive.
    fn switch_off(&mut self, command: Command, peer: usize) {
        let is_cut_off = self.hosts[command.host]
            .links
            .iter()
            .all(|link| link.is_cut());
        let is_reached = match self.faults_end {
            true => !is_cut_off && self.runs(command),
            false => self.rng.chance(if is_cut_off { 0.3 } else { 0.9 }),
        };
        if is_reached && self.hosts[peer].process.is_some() {
            self.happened("a running machine is fenced");
            self.fall(peer, Death::Host);
        }
        let is_off = is_reached && (self.faults_end || self.rng.chance(0.9));
        let longest = if self.faults_end { 50 * MS } else { 5 * SECOND };
        let at = self.now + self.rng.spread(MS, longest);
        let ended = PairEvent::Fenced { command, is_off };
        self.queue.push(at, Event::Pair(ended));
    }

    /// Whether this node of a pair is the only voter in its own log.
    pub(crate) fn has_gone_alone(&self, host: usize) -> bool {
        let (raft, key) = (
            self.hosts[host].replica().and_then(Replica::raft),
            self.hosts[host].disk.key,
        );
        self.plan.profile.tiebreaker().is_some()
            && raft.is_some_and(|raft| raft.configuration().all_voters().eq([key]))
    }

    /// Whether the two voters are the only members. An operator may have changed that.
    pub(crate) fn is_still_pair(&self) -> bool {
        let leader = self
            .live_leader()
            .and_then(|host| self.hosts[host].replica());
        let members = leader
            .and_then(Replica::raft)
            .map(|raft| raft.configuration());
        let voters = self.voters();
        members.is_some_and(|members| {
            let is_member = |host: &usize| members.is_member(self.hosts[*host].disk.key);
            members.member_count() == 2 && voters.iter().all(is_member)
        })
    }

    /// The pair survives each single failure of either node, and is ready again after each fault.
    pub(crate) fn try_pair(&mut self) {
        if !self.is_still_pair() {
            return;
        }
        let voters = self.voters();
        for _ in 0..3 {
            self.await_ready();
            let failing = *self.rng.pick(&voters).expect("two");
            match self.rng.below(7) {
                0 => drop(self.kill_broker(0, Retained::AsSaved, SECOND)),
                1 => voters.iter().for_each(|host| self.fall(*host, Death::Host)),
                how => self.fail_one(failing, voters[0] + voters[1] - failing, how),
            }
            self.run_until(self.now + SECOND);
        }
        self.await_ready();
        let before = self.now - SECOND;
        let replicas = voters.iter().filter_map(|host| self.hosts[*host].replica());
        let stores: Vec<_> = replicas.map(|node| (node.name(), node.store())).collect();
        self.history.check_stores(&stores, before);
        // An observer's sources have just failed one after the other, so it has the usual time after a fault.
        if self.plan.profile.observers > 0 {
            self.run_until(before + AGREEMENT_BOUND);
        }
        self.check_acknowledged(before);
    }

    fn fail_one(&mut self, failing: usize, other: usize, how: u64) {
        let failed_at = self.now;
        self.trace(failing, || format!("fails in the way {how}"));
        self.departs = Some(failing);
        match how {
            2 => self.die(failing, Death::Host),
            3 => self.die(failing, Death::Process),
            4 => self.pause(failing, READY_BOUND),
            5 => {
                self.hosts[failing].leaves = true;
                self.arrive(failing, Input::Leave);
            }
            _ => self.cut_off(failing, true, true, Fault::Cut.name()),
        }
        let mut bound = FAILOVER_BOUND;
        while !self.has_gone_alone(other) || self.claimants() != [other] {
            if let Some(raft) = self.hosts[other].replica().and_then(Replica::raft) {
                let more = raft.configuration().settings.lease_wait() + 3 * raft.commit_time();
                bound = bound.max(FAILOVER_BOUND + more.as_micros() as Micros);
            }
            assert!(
                self.now <= failed_at + bound,
                "{}: {bound} us after {} failed the other node has not gone on",
                Checker::Convergence,
                self.hosts[failing].name
            );
            self.run_until(self.now + 10 * MS);
        }
        let read = self.request(other, Operation::Get("probe".into()));
        self.run_until(self.now + FAILOVER_BOUND);
        let is_answered = self.history.result(read).is_some();
        assert!(
            is_answered,
            "{}: the node that went on does not answer",
            Checker::Convergence
        );
        self.happened("a pair survives one failure in quiet");
        self.departs = None;
        self.heal(failing, None);
        self.resume(failing, self.hosts[failing].life);
        self.start(failing);
    }

    /// Whether one node leads, and each would go on without the other.
    pub(crate) fn is_pair_ready(&self) -> bool {
        let is_ready = |host: &usize| {
            let status = self.hosts[*host].replica().and_then(Replica::pair_status);
            status.is_some_and(|status| status.is_ready)
        };
        let works = self.all_follow_one().is_ok() && self.claimants().len() == 1;
        works && self.voters().iter().all(is_ready)
    }

    fn await_ready(&mut self) {
        let until = self.now + READY_BOUND;
        // What was under way when it first seemed so has ended a second later.
        let mut was_ready = false;
        while !(std::mem::replace(&mut was_ready, self.is_pair_ready()) && was_ready) {
            assert!(
                self.now < until,
                "{}: {READY_BOUND} us after both nodes run again the tiebreaker is not ready",
                Checker::Convergence
            );
            self.run_until(self.now + SECOND);
        }
    }
}
