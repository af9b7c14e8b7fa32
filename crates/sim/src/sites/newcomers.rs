//! Machines with new disks, names and cluster keys, among the remains of a cluster that has data.
//!
//! An acknowledged key is lost only with a disk that held it. A newcomer creates no cluster while the broker remembers
//! the old one, and a pair's program never runs beside that of a rebuilt machine.

use bytes::Bytes;
use replica::{ClusterKey, Input, KeyRing, Name, Replica, Trouble};

use super::plant::keys_on;
use super::take_over::AFTER;
use crate::broker::Retained;
use crate::check::Checker;
use crate::event::{MS, Micros, SECOND};
use crate::faults::Fault;
use crate::node::Death;
use crate::plan::{Profile, Strike};
use crate::rng::Rng;
use crate::world::World;

/// Long enough for clusters to be created, to meet and to merge.
const SETTLING: Micros = 60 * SECOND;

impl Profile {
    pub(crate) fn with_keys(self) -> Profile {
        Profile {
            stores_keys: true,
            failover: 0,
            troubled: self.troubled.min(2 * SETTLING),
            ..self
        }
    }
}

impl Strike {
    pub(crate) fn among_newcomers(rng: &mut Rng, until: Micros) -> Vec<Strike> {
        let every = *rng.pick(&[3, 10, 30]).expect("three") * SECOND;
        let mut strikes = Strike::series(rng, &Fault::OF_NEWCOMERS, every, until);
        strikes.extend(Strike::series(rng, &[Fault::UserWrites], 5 * SECOND, until));
        strikes.sort_by_key(|strike| strike.at);
        strikes
    }
}

impl World {
    pub(crate) fn rebuild(&mut self, host: usize) {
        self.replace_disk(host);
        if self.rng.chance(0.5) {
            let initial = self.rng.pick(&['a', 'z']).expect("two");
            self.hosts[host].name = Name::new(&format!("{initial}-{}", self.now)).expect("a name");
        }
        self.switch_on_at(host, self.now + SECOND);
    }

    pub(crate) fn rebuild_in_power_cut(&mut self, first: usize) {
        let kept = self.draw_retained();
        self.cut_all_power(kept);
        for host in self.voters() {
            let after = self.rng.between(10 * SECOND, 30 * SECOND);
            self.switch_on_at(host, self.now + after);
        }
        self.rebuild(first);
    }

    pub(super) fn replace_disk(&mut self, host: usize) {
        self.die(host, Death::Host);
        let disk = &self.hosts[host].disk;
        self.sites.wiped.insert(disk.key);
        self.sites.users.destroyed.extend(keys_on(disk, false));
        self.bury(host);
    }

    fn draw_retained(&mut self) -> Retained {
        *self
            .rng
            .pick(&[Retained::Kept, Retained::Lost])
            .expect("two")
    }

    fn give_other_key(&mut self, host: usize) {
        self.hosts[host].other_key = Some(KeyRing::of(ClusterKey::from_bytes(self.rng.bytes())));
        // The checkers of consensus could not read its frames.
        self.sites.take_overs.has_happened = true;
    }

    fn cut_all_power(&mut self, kept: Retained) {
        for host in self.voters() {
            self.die(host, Death::Host);
        }
        // A bridge would bring the retained messages back from any broker that kept running.
        for broker in 0..self.brokers.all.len() {
            self.kill_broker(broker, kept, SECOND);
        }
    }

    // After all has healed.

    pub(super) fn check_newcomers(&mut self) {
        self.run_until(self.now + 2 * SETTLING);
        if self.claimants().is_empty() {
            self.take_over_by_call();
        }
        self.accept_lost_writes();
        self.check_keys_are_kept();
        if self.voters().len() > 1 && self.all_follow_one().is_ok() {
            self.try_newcomer_after_power_cut();
        }
    }

    /// Nodes without a leader say why, and the call that they name ends the wait.
    fn take_over_by_call(&mut self) {
        let (nodes, checker) = (self.voters(), Checker::Convergence);
        let mut replicas = self.hosts.iter().filter_map(|h| h.replica());
        assert!(
            replicas.any(|it| it.status().trouble.is_some()),
            "{checker}: no node leads, and none says why"
        );
        let keys = |host: &usize| keys_on(&self.hosts[*host].disk, false).len();
        let log_end = |host: &usize| self.hosts[*host].replica().map(|it| it.status().last_index);
        let best = nodes
            .iter()
            .copied()
            .max_by_key(|host| (keys(host), log_end(host)))
            .expect("a node");
        let is_rival =
            |host: &usize| keys(host) > 0 && self.hosts[*host].cluster != self.hosts[best].cluster;
        if nodes.iter().any(is_rival) {
            return self.happened("two clusters with keys need an operator");
        }
        self.sites.take_overs.has_happened = true;
        // The call may clear the broker's record of tokens.
        self.sites.elections.has_forgotten = true;
        let until = self.now + SETTLING;
        while self.claimants().is_empty() {
            assert!(
                self.now < until,
                "{checker}: no node leads after a take-over by host {best}"
            );
            self.arrive(best, Input::TakeOver);
            self.run_until(self.now + SECOND);
        }
        self.run_until(self.now + SETTLING);
        self.happened("a program takes over");
    }

    /// A leader may refuse keys only after a disk was lost, and the call that it names ends that.
    pub(super) fn accept_lost_writes(&mut self) {
        let refuses = |host: &usize| {
            let troubles = self.hosts[*host].replica().map(Replica::troubles);
            let mut troubles = troubles.into_iter().flatten();
            troubles.any(|it| matches!(it, Trouble::MissingWrites { .. }))
        };
        let Some(leader) = self.voters().into_iter().find(refuses) else {
            return;
        };
        assert!(
            !self.sites.wiped.is_empty(),
            "{}: host {leader} refuses keys although all disks are intact",
            Checker::Convergence
        );
        self.arrive(leader, Input::TakeOver);
        self.run_until(self.now + SETTLING);
        self.happened("a program accepts missing writes");
    }

    fn check_keys_are_kept(&self) {
        let on_disks: Vec<Bytes> = self
            .hosts
            .iter()
            .flat_map(|h| keys_on(&h.disk, false))
            .collect();
        let places = [
            &on_disks,
            &self.sites.take_overs.set_aside,
            &self.sites.users.destroyed,
        ];
        for (_, key) in &self.sites.users.written {
            assert!(
                places.iter().any(|keys| keys.contains(key)),
                "{}: {key:?} is on no disk",
                Checker::AcknowledgedWrites
            );
        }
    }

    /// Power fails right after a write, and the broker keeps its retained messages.
    fn try_newcomer_after_power_cut(&mut self) {
        let host = *self.rng.pick(&self.voters()).expect("a node");
        let (written, until) = (self.sites.users.written.len(), self.now + SETTLING);
        self.user_writes(host);
        while self.sites.users.written.len() == written {
            assert!(self.now < until, "{}: a write fails", Checker::Convergence);
            self.run_until(self.now + MS);
        }
        self.cut_all_power(Retained::Kept);
        self.rebuild(host);
        if self.rng.chance(0.3) {
            self.give_other_key(host);
        }
        self.run_until(self.now + SETTLING);
        let newcomer = &self.hosts[host];
        assert!(
            newcomer.disk.formation.is_none(),
            "{}: {} replaces a cluster with keys",
            Checker::AcknowledgedWrites,
            newcomer.name
        );
        self.happened("a newcomer waits");
    }

    /// One machine of a pair is set up from scratch while the other is off. Both then come and go, until the operator
    /// lets it join instead.
    pub(super) fn try_rebuilt_machine(&mut self) {
        // Events of the last faults may still be due.
        self.run_until(self.now + 3 * AFTER);
        let name = self.hosts[0].name.clone();
        // The new node only waits if the broker remembers the pair.
        let kept = match self.rng.chance(0.2) {
            true => Retained::Kept,
            false => Retained::Lost,
        };
        self.cut_all_power(kept);
        self.rebuild(0);
        self.give_other_key(0);
        for _ in 0..4 {
            let time = self.rng.between(SECOND, 2 * AFTER);
            self.run_until(self.now + time);
            (0..2).for_each(|host| self.start(host));
            self.run_until(self.now + 2 * AFTER);
            let host = self.rng.below(2) as usize;
            self.die(host, Death::Host);
        }
        self.replace_disk(0);
        (self.hosts[0].name, self.hosts[0].other_key) = (name, None);
        self.start(1);
        self.run_until(self.now + 2 * AFTER);
        self.start(0);
        self.happened("a machine is set up again");
    }
}
