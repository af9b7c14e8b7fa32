//! Two voters with a tiebreaker: their plans, the broker's answers to reads of flags, the power switch, and what is due
//! once all has healed.
//!
//! The faults and the judges are those of any other cluster, so two nodes that both went on would be noticed as two
//! leaders, two histories, or a lock that is held twice.

use replica::{Input, Name, Operation, Replica, Tiebreaker};

use crate::broker::Retained;
use crate::check::Checker;
use crate::event::{Event, MS, Micros, SECOND};
use crate::faults::Fault;
use crate::node::Death;
use crate::plan::{FOUNDING, Profile, Strike};
use crate::quiet::AGREEMENT_BOUND;
use crate::rng::Rng;
use crate::world::World;

/// Within this after one node of a pair has failed, the other goes on: an election timeout, and the wait of a fence. A slow
/// link and the lease add to it.
const FAILOVER_BOUND: Micros = 4 * SECOND;

/// Within this after both nodes run again, each would go on without the other. Invitations may be 30 s apart.
const READY_BOUND: Micros = 45 * SECOND;

#[derive(Debug)]
pub(crate) enum PairEvent {
    /// A subscription reaches the broker.
    Subscribe { session: u64, topic: String },
    /// A fence command reaches the power switch.
    SwitchOff { host: usize, life: u64, peer: usize },
    /// A fence command ends.
    Fenced {
        host: usize,
        life: u64,
        is_off: bool,
    },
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
            PairEvent::SwitchOff { host, life, peer } => self.switch_off(host, life, peer),
            PairEvent::Fenced { host, life, is_off } if self.hosts[host].life == life => {
                self.arrive(host, Input::Fenced(is_off));
            }
            PairEvent::Fenced { .. } => {}
        }
    }

    pub(crate) fn fence(&mut self, host: usize, peer: &Name) {
        self.trace(host, || format!("fences {peer}"));
        let peer = self.hosts.iter().position(|h| h.name == *peer);
        let (peer, life) = (peer.expect("a host of that name"), self.hosts[host].life);
        let longest = if self.faults_end { 50 * MS } else { 500 * MS };
        let at = self.now + self.rng.spread(MS, longest);
        let switch = PairEvent::SwitchOff { host, life, peer };
        self.queue.push(at, Event::Pair(switch));
    }

    /// The switch may be out of reach, its answer may be lost, and the machine may boot before the answer comes.
    fn switch_off(&mut self, host: usize, life: u64, peer: usize) {
        let is_cut_off = self.hosts[host].links.iter().all(|link| link.is_cut());
        let is_reached = match self.faults_end {
            true => !is_cut_off && self.hosts[host].life == life,
            false => self.rng.chance(if is_cut_off { 0.3 } else { 0.9 }),
        };
        if is_reached && self.hosts[peer].process.is_some() {
            self.happened("a running machine is fenced");
            self.fall(peer, Death::Host);
        }
        let is_off = is_reached && (self.faults_end || self.rng.chance(0.9));
        let longest = if self.faults_end { 50 * MS } else { 5 * SECOND };
        let at = self.now + self.rng.spread(MS, longest);
        let ended = PairEvent::Fenced { host, life, is_off };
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

    /// The pair survives each single failure of either node, and is ready again after each fault.
    pub(crate) fn try_pair(&mut self) {
        let leader = self
            .live_leader()
            .and_then(|host| self.hosts[host].replica());
        let members = leader
            .and_then(Replica::raft)
            .map(|raft| raft.configuration());
        let voters = self.voters();
        let is_pair = members.is_some_and(|members| {
            let is_member = |host: &usize| members.is_member(self.hosts[*host].disk.key);
            members.member_count() == 2 && voters.iter().all(is_member)
        });
        if !is_pair {
            return; // An operator has changed the members.
        }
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
            _ => {
                for link in &mut self.hosts[failing].links {
                    link.cut(true, true, Fault::Cut.name());
                }
                self.expect_overdue(failing);
            }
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

    fn await_ready(&mut self) {
        let until = self.now + READY_BOUND;
        let is_ready = |world: &World| {
            let is_ready = |host: &usize| {
                let status = world.hosts[*host].replica().and_then(Replica::pair_status);
                status.is_some_and(|status| status.is_ready)
            };
            let works = world.all_follow_one().is_ok() && world.claimants().len() == 1;
            works && world.voters().iter().all(is_ready)
        };
        // What was under way when it first seemed so has ended a second later.
        let mut was_ready = false;
        while !(std::mem::replace(&mut was_ready, is_ready(self)) && was_ready) {
            assert!(
                self.now < until,
                "{}: {READY_BOUND} us after both nodes run again the tiebreaker is not ready",
                Checker::Convergence
            );
            self.run_until(self.now + SECOND);
        }
    }
}
