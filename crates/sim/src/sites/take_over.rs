//! A plant of two machines with `--take-over-after`. Machines, paths and the broker stay away for longer than that time.
//!
//! Each machine may be given a new broker long before the other, and an operator may declare one of them off.
//!
//! The program never runs twice. In the end the pair is whole without an operator, and each acknowledged key is in its
//! state or in one that was set aside.

use bytes::Bytes;
use replica::{Effect, Event as Told, Input, PairEvent, Replica};

use super::SiteEvent;
use super::plant::keys_on;
use super::programs::TTL;
use crate::broker::Retained;
use crate::check::Checker;
use crate::event::{Event, Micros, SECOND};
use crate::faults::Fault;
use crate::node::Death;
use crate::plan::{FOUNDING, Profile, Strike};
use crate::rng::Rng;
use crate::world::World;

/// The shortest time in which the program's claim is renewed in full.
pub(super) const AFTER: Micros = 2 * TTL;

/// Within this after all has healed the pair is whole: one side may have to end, and to join the other.
const WHOLE_BOUND: Micros = 150 * SECOND;

#[derive(Default)]
pub(crate) struct TakeOvers {
    /// A node has taken over, so the pair may have two histories.
    pub(crate) has_happened: bool,
    /// The host that an operator keeps off until all has healed.
    pub(super) declared_off: Option<usize>,
    /// The hosts that are about to keep their state.
    pub(super) keeping: Vec<usize>,
    /// The keys of the states that were set aside.
    pub(super) set_aside: Vec<Bytes>,
}

impl Profile {
    /// Two machines of a plant, with a tiebreaker.
    pub(crate) fn with_take_over(self, rng: &mut Rng) -> Profile {
        Profile {
            voters: 2,
            has_witness: false,
            tiebreaker: 1 + u64::from(rng.chance(0.3)),
            take_over_after: AFTER,
            troubled: 2 * self.troubled,
            direct: rng.chance(0.5),
            ..self
        }
    }
}

impl Strike {
    /// Long absences that overlap, among short faults and writes. They begin when the two are a pair.
    pub(crate) fn around_take_overs(rng: &mut Rng, until: Micros) -> Vec<Strike> {
        let every = *rng.pick(&[10, 20, 40]).expect("three") * SECOND;
        let mut strikes = Strike::series(rng, &Fault::OF_TAKE_OVERS, every, until);
        strikes.retain(|strike| strike.at >= FOUNDING);
        strikes
    }
}

impl World {
    pub(crate) fn strike_for_long(&mut self, fault: Fault, node: usize) -> Option<bool> {
        let time = self.rng.between(AFTER / 4, 3 * AFTER);
        let broker = self.hosts[node].links[0].broker;
        match fault {
            Fault::LongAbsence => {
                self.die(node, Death::Host);
                self.switch_on_at(node, self.now + time);
            }
            Fault::BlackoutOfOne => {
                self.blackout(None);
                self.switch_on_at(node, self.now + time);
            }
            Fault::LongPause if !self.hosts[node].paused => self.pause(node, time),
            Fault::LongCut => {
                let link = self.rng.below(self.hosts[node].links.len() as u64) as usize;
                let ways = [(true, false), (false, true), (true, true)];
                let (up, down) = *self.rng.pick(&ways).expect("three");
                self.hosts[node].links[link].cut(up, down, fault.name());
                self.expect_overdue(node);
                if self.rng.chance(0.5) {
                    self.cut_direct_path(node, up, down);
                }
                let (host, link) = (node, None);
                self.queue.push(self.now + time, Event::Heal { host, link });
            }
            Fault::LongBrokerOutage if !self.brokers.all[broker].is_down => {
                let kept = [Retained::Kept, Retained::Lost, Retained::AsSaved];
                let kept = *self.rng.pick(&kept).expect("three");
                self.kill_broker(broker, kept, time);
                self.brokers.all[broker].address += u64::from(self.rng.chance(0.3));
            }
            // It goes first, follows its peer, or goes back to it.
            Fault::BrokerMove if node < 2 => {
                let of_peer = self.hosts[1 - node].links[0].broker;
                let next = if of_peer == broker {
                    self.brokers.add()
                } else {
                    of_peer
                };
                self.move_to_broker(node, next);
            }
            Fault::DeclaredOff
                if node < 2
                    && self.sites.take_overs.declared_off.is_none()
                    && self.rng.chance(0.4) =>
            {
                self.declare_off(1 - node);
                self.kill_broker(broker, Retained::Lost, time);
                let at = self.now + self.rng.between(SECOND, AFTER);
                self.expect(at, SiteEvent::TakeOverOrder { host: node });
            }
            _ => return None,
        }
        Some(true)
    }

    fn move_to_broker(&mut self, host: usize, broker: usize) {
        self.die(host, Death::Process);
        self.hosts[host].links[0].broker = broker;
        self.queue.push(self.now + SECOND, Event::Start { host });
    }

    pub(super) fn declare_off(&mut self, host: usize) {
        self.die(host, Death::Host);
        self.sites.take_overs.declared_off = Some(host);
    }

    /// The operator runs `mqraft take-over` on this machine, if the other one is still kept off.
    pub(super) fn order_take_over(&mut self, host: usize) {
        let h = &self.hosts[host];
        let is_true = self.sites.take_overs.declared_off == Some(1 - host);
        if is_true && h.process.is_some() && !h.paused {
            self.sites.take_overs.has_happened = true;
            self.step(host, vec![Input::TakeOver]);
        }
    }

    /// The operator gives both machines one broker, and switches the other one on once that works.
    pub(super) fn reunite_pair(&mut self) {
        let broker = self.hosts[0].links[0].broker;
        if self.hosts[1].links[0].broker != broker {
            self.move_to_broker(1, broker);
        }
        self.run_until(self.now + 5 * SECOND);
        if let Some(host) = self.sites.take_overs.declared_off {
            // An order that a crash has interrupted has not reported success, and is given again.
            let status = self.hosts[1 - host]
                .replica()
                .and_then(Replica::pair_status);
            if status.is_some_and(|it| it.awaits_operator) {
                self.order_take_over(1 - host);
                self.run_until(self.now + TTL);
            }
            self.sites.take_overs.declared_off = None;
            self.start(host);
        }
    }

    /// A take-over's entries come before its event, and may be in a term that the other history has used too.
    pub(crate) fn foresee_take_over(&mut self, effects: &[Effect]) {
        let takes_over = |effect: &Effect| match effect {
            Effect::Event(Told::Pair(PairEvent::TakesOver { .. })) => true,
            Effect::Event(Told::Pair(PairEvent::Outlasts { .. })) => self.plan.profile.elects,
            _ => false,
        };
        self.sites.take_overs.has_happened |= effects.iter().any(takes_over);
    }

    pub(crate) fn note_take_over(&mut self, host: usize, event: &PairEvent) {
        match event {
            PairEvent::TakesOver { .. } => self.happened("a node takes over by time"),
            PairEvent::KeepsState { .. } => self.sites.take_overs.keeping.push(host),
            _ => {}
        }
    }

    /// A node retires. Its keys are kept if it has asked for that.
    pub(super) fn set_state_aside(&mut self, host: usize) {
        let take_overs = &mut self.sites.take_overs;
        if take_overs.keeping.contains(&host) {
            take_overs.keeping.retain(|other| *other != host);
            let keys = keys_on(&self.hosts[host].disk, false);
            take_overs.set_aside.extend(keys);
            self.happened("a state is set aside");
        }
    }

    pub(super) fn check_take_overs(&mut self) {
        self.reunite_pair();
        self.check_whole_pair();
        if self.rng.chance(0.3) {
            self.try_lone_machine();
            self.check_whole_pair();
        } else if self.rng.chance(0.4) {
            self.try_rebuilt_machine();
            self.run_until(self.now + 2 * AFTER);
            self.accept_lost_writes();
            self.check_whole_pair();
        }
    }

    fn check_whole_pair(&mut self) {
        let until = self.now + WHOLE_BOUND;
        while let Err(why) = self.is_whole_pair() {
            let checker = Checker::Convergence;
            assert!(self.now < until, "{checker}: the pair is not whole: {why}");
            self.run_until(self.now + SECOND);
        }
        self.check_program();
        self.check_followers_agree();
        let held = keys_on(&self.hosts[0].disk, false);
        for (_, key) in &self.sites.users.written {
            assert!(
                held.contains(key) || self.sites.take_overs.set_aside.contains(key),
                "{}: {key:?} is neither in the state nor set aside",
                Checker::AcknowledgedWrites
            );
        }
    }

    fn is_whole_pair(&self) -> Result<(), String> {
        self.is_one_cluster()?;
        let replicas = self.voters().into_iter();
        let mut replicas = replicas.filter_map(|host| self.hosts[host].replica());
        let is_ready = |node: &Replica| node.pair_status().is_some_and(|pair| pair.is_ready);
        match replicas.find(|node| !is_ready(node) || node.status().trouble.is_some()) {
            Some(node) => Err(format!("{} has {:?}", node.name(), node.status().trouble)),
            None => Ok(()),
        }
    }
}
