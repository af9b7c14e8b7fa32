//! A plant: machines around one broker, which always hear each other while they are on. What goes wrong there is
//! power cuts, shutdowns in a row, new disks and old images of disks.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::{Index, NodeKey, Role};
use replica::{Input, Survivor};

use super::SiteEvent;
use super::programs::TTL;
use crate::broker::Retained;
use crate::check::Checker;
use crate::disk::Disk;
use crate::event::{Event, MS, Micros, SECOND};
use crate::faults::Fault;
use crate::node::Death;
use crate::quiet::SERVICE_BOUND;
use crate::world::World;

/// For how long a machine that fails to boot stays off.
const BROKEN_FOR: Micros = 3 * TTL;

#[derive(Default)]
pub(crate) struct Plant {
    off_until: BTreeMap<usize, Micros>,
    /// A copy of a host's disk, and the cluster on it.
    image: Option<(usize, Disk, usize)>,
    /// A disk has gone back, which Raft's own invariants do not allow for.
    pub(crate) is_image_restored: bool,
    /// The nodes whose disks have.
    pub(super) restored: Vec<NodeKey>,
    /// The keys that the other disks knew to be committed at that moment.
    intact: Vec<(NodeKey, Bytes)>,
    /// How many faults have struck, those that keep a machine from starting included.
    faults: u64,
    /// For each host whose node was a member after its last step: its process, and its commit index then.
    committed: BTreeMap<usize, (u64, Index)>,
}

/// Returns the users' keys on a disk, after all entries or only those up to its stored commit index. The cluster's own
/// keys, such as those of an election, are left out.
pub(super) fn keys_on(disk: &Disk, only_committed: bool) -> Vec<Bytes> {
    let mut durable = disk.durable.clone();
    let committed = durable.hard_state.committed;
    durable
        .entries
        .retain(|entry| !only_committed || entry.index <= committed);
    let state = Survivor::read(disk.formation.as_deref(), &durable);
    state.map_or(Vec::new(), |state| {
        state.store.iter().map(|(key, _)| key.clone()).collect()
    })
}

fn has_user_keys(disk: &Disk) -> bool {
    !keys_on(disk, false).is_empty()
}

impl World {
    pub(crate) fn is_witness(&self, host: usize) -> bool {
        self.plan.profile.has_witness && host + 1 == self.spare()
    }

    pub(crate) fn is_switched_off(&self, host: usize) -> bool {
        let until = self.sites.plant.off_until.get(&host);
        let is_declared_off = self.sites.take_overs.declared_off == Some(host);
        is_declared_off || !self.faults_end && until.is_some_and(|until| self.now < *until)
    }

    pub(super) fn switch_on_at(&mut self, host: usize, at: Micros) {
        self.sites.plant.off_until.insert(host, at);
        self.queue.push(at, Event::Start { host });
    }

    pub(crate) fn strike_plant(&mut self, fault: Fault, node: usize) -> Option<bool> {
        match fault {
            Fault::TakeImage => {
                let host = self.live_leader()?;
                let h = &self.hosts[host];
                self.sites.plant.image = Some((host, h.disk.copy()?, h.cluster));
            }
            Fault::PowerDown => self.power_down(node),
            Fault::Blackout => self.blackout(None),
            Fault::BlackoutAndNewDisk => {
                self.blackout(Some(node));
                self.sites.wiped.insert(self.hosts[node].disk.key);
                self.bury(node);
                if self.sites.plant.is_image_restored {
                    self.forget_lost_tokens();
                }
            }
            Fault::BlackoutAndOldImage => self.restore_image()?,
            _ => unreachable!("{fault:?} is no fault of a plant"),
        }
        Some(true)
    }

    pub(crate) fn count_fault(&mut self) {
        self.sites.plant.faults += 1;
    }

    /// All machines and the broker lose their power, and boot in any order; `first` most often before the others.
    pub(super) fn blackout(&mut self, first: Option<usize>) {
        let kept = *self
            .rng
            .pick(&[Retained::Lost, Retained::Lost, Retained::Kept])
            .expect("three");
        let spread = *self.rng.pick(&[1, 3, 10, 40]).expect("four") * SECOND;
        for host in self.voters() {
            self.die(host, Death::Host);
        }
        for broker in 0..self.brokers.all.len() {
            self.kill_broker(broker, kept, SECOND);
        }
        for host in self.voters() {
            let after = match first == Some(host) {
                true => self.rng.below(spread / 4),
                false => self.rng.below(spread),
            };
            self.switch_on_at(host, self.now + SECOND + after);
        }
    }

    /// The machines are shut down one after the other, as by a UPS, and `broken` does not boot with the others.
    fn power_down(&mut self, broken: usize) {
        let nodes = self.voters();
        // A machine that is off with an old image may have lost its vote with its data. That is a second failure.
        let has_second_failure = nodes.iter().filter(|host| **host != broken).any(|host| {
            let h = &self.hosts[*host];
            h.process.is_none() && self.sites.plant.restored.contains(&h.disk.key)
        });
        let is_sound = nodes.len() >= 3 && self.is_one_cluster().is_ok() && !has_second_failure;
        let (gap, first) = (
            self.rng.spread(MS, 2 * SECOND),
            self.rng.below(nodes.len() as u64) as usize,
        );
        // With a machine off already, only systemd can tell a node that the last one stops too.
        let is_told = nodes.iter().any(|host| self.hosts[*host].process.is_none());
        let back_at = self.now + 40 * SECOND;
        // A commit crosses the link four times. Catching up and ending the old locks take several of them.
        let broken_for = BROKEN_FOR + 3 * 4 * self.weather.delay_max;
        for (n, host) in nodes
            .iter()
            .cycle()
            .skip(first)
            .take(nodes.len())
            .enumerate()
        {
            let host = *host;
            self.expect(
                self.now + n as u64 * gap,
                SiteEvent::ShutDown { host, is_told },
            );
            self.switch_on_at(host, back_at + if host == broken { broken_for } else { 0 });
        }
        if is_sound {
            let faults = self.sites.plant.faults;
            self.expect(
                back_at + broken_for - SECOND,
                SiteEvent::ProgramIsDue { faults },
            );
        }
    }

    pub(super) fn shut_down_machine(&mut self, host: usize, is_told: bool) {
        if self.faults_end || self.hosts[host].process.is_none() {
            return;
        }
        self.stop_program(host);
        let h = &mut self.hosts[host];
        if is_told
            && h.replica()
                .is_some_and(replica::Replica::heeds_system_state)
        {
            h.inbox.push(Input::SystemStopping);
        }
        self.hosts[host].leaves = true;
        self.arrive(host, Input::Leave);
    }

    /// Unless something else has gone wrong since, all machines but one are enough.
    pub(super) fn program_is_due(&mut self, faults: u64) {
        if self.sites.plant.faults == faults && !self.faults_end {
            let runs = !self.running_programs().is_empty();
            assert!(
                runs,
                "{}: all but one machine are back from a power-down, and nothing runs",
                Checker::Convergence
            );
            self.happened("the program runs after a power-down");
        }
    }

    fn restore_image(&mut self) -> Option<()> {
        let (host, disk, cluster) = self.sites.plant.image.take()?;
        self.blackout(Some(host));
        let h = &mut self.hosts[host];
        let replaced = std::mem::replace(&mut h.disk, disk);
        h.cluster = cluster;
        let plant = &mut self.sites.plant;
        plant.is_image_restored = true;
        plant.restored.push(self.hosts[host].disk.key);
        plant.intact.retain(|(key, _)| *key != replaced.key);
        for other in self
            .hosts
            .iter()
            .filter(|h| h.disk.key != self.hosts[host].disk.key)
        {
            let keys = keys_on(&other.disk, true).into_iter();
            plant.intact.extend(keys.map(|key| (other.disk.key, key)));
        }
        self.forget_lost_tokens();
        self.trace(host, || "gets an old image of its disk".to_owned());
        Some(())
    }

    pub(super) fn check_plant(&mut self) {
        self.run_until(self.now + SERVICE_BOUND + 3 * TTL);
        let is_led = self
            .voters()
            .into_iter()
            .any(|host| self.role(host) == Some(Role::Leader));
        match is_led {
            true => self.check_program(),
            false => self.check_plant_needs_operator(),
        }
        for (node, key) in &self.sites.plant.intact {
            let disk = self
                .hosts
                .iter()
                .map(|h| &h.disk)
                .find(|disk| disk.key == *node);
            let is_kept = disk.map_or(self.sites.wiped.contains(node), |disk| {
                keys_on(disk, false).contains(key)
            });
            assert!(
                is_kept,
                "{}: {node} has given up {key:?}",
                Checker::AcknowledgedWrites
            );
        }
        if !self.sites.plant.is_image_restored {
            self.check_written();
        }
        self.check_followers_agree();
    }

    /// A plant may stay without a leader only if users' keys are or were at stake, or if no empty machine could found a
    /// cluster.
    fn check_plant_needs_operator(&mut self) {
        // No node can know that a user's write on a wiped disk was never acknowledged.
        let wiped = self.judges.iter().flat_map(|judge| &judge.graveyard);
        let mut disks = self.hosts.iter().map(|h| &h.disk).chain(wiped);
        let has_keys = disks.any(has_user_keys) || !self.sites.users.written.is_empty();
        let is_empty =
            |host: &usize| self.hosts[*host].disk.formation.is_none() && !self.is_witness(*host);
        let empty = self.voters().iter().filter(|host| is_empty(host)).count();
        let none_founds = empty == 0 || self.hosts.iter().all(|h| h.disk.formation.is_none());
        let mut replicas = self.hosts.iter().filter_map(|h| h.replica());
        let is_told = replicas.any(|replica| replica.status().trouble.is_some());
        assert!(
            (has_keys || none_founds) && is_told,
            "{}: no node leads",
            Checker::Convergence
        );
        self.happened("a plant needs an operator");
    }

    /// Even after a disk has gone back, a member commits only entries that its leader holds too.
    pub(crate) fn check_commits_are_the_leaders(&mut self, host: usize) {
        let h = &self.hosts[host];
        let before = self.sites.plant.committed.remove(&host);
        let raft = h.replica().and_then(replica::Replica::raft);
        let Some(raft) = raft.filter(|raft| raft.configuration().is_member(raft.me())) else {
            return;
        };
        self.sites
            .plant
            .committed
            .insert(host, (h.life, raft.commit_index()));
        let mut others = self.hosts.iter().filter_map(|h| h.replica()?.raft());
        let leader =
            others.find(|other| Some(other.me()) == raft.leader() && other.term() == raft.term());
        let Some((leader, (_, known))) = leader.zip(before.filter(|(life, _)| *life == h.life))
        else {
            return;
        };
        for entry in raft.entries_through(known.max(raft.first_index()) + 1, raft.commit_index()) {
            if leader
                .entry(entry.index)
                .is_some_and(|theirs| *theirs != entry)
            {
                let what = format_args!("commits another entry {} than its leader", entry.index);
                self.at(host).broken(Checker::StateMachineSafety, what);
            }
        }
    }

    /// No node has mixed two histories: those that follow one leader have applied the same.
    pub(super) fn check_followers_agree(&self) {
        let replicas = || self.hosts.iter().filter_map(|h| h.replica());
        for (one, other) in replicas().flat_map(|one| replicas().map(move |other| (one, other))) {
            let leader = |of: &replica::Replica| of.raft().and_then(raft::Raft::leader);
            let (ours, theirs) = (one.store(), other.store());
            let are_alike = leader(one).is_some()
                && leader(one) == leader(other)
                && ours.applied() == theirs.applied();
            assert!(
                !are_alike || ours.digest() == theirs.digest(),
                "{}: {} and {} differ",
                Checker::StateMachineSafety,
                one.name(),
                other.name()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::tests::objects;

    /// Runs a plant that rightly ends without a leader, and then removes the only disk with a user's key.
    fn leaderless_plant_without_user_keys() -> World {
        let plan = include_str!("../../plans/a_key_is_only_on_a_wiped_disk.txt");
        let mut world = World::lived(plan);
        assert!(world.tally.contains_key("a plant needs an operator"));
        assert!(
            !world.hosts.iter().any(|host| has_user_keys(&host.disk)),
            "the plan must wipe the disk before another node has the key"
        );
        for judge in &mut world.judges {
            judge.graveyard.retain(|disk| !has_user_keys(disk));
        }
        world
    }

    /// Returns a disk of another plant, in which a program runs and no user writes.
    fn disk_with_election_keys() -> Disk {
        let plan = "auto true\nbridged_at 0.000001\nhas_programs true\nclients 0";
        let mut world = World::new(plan.parse().expect("a plan"), false);
        world.run_until(20 * SECOND);
        let disk = world.hosts.swap_remove(0).disk;
        let state = Survivor::read(disk.formation.as_deref(), &disk.durable).expect("readable");
        assert!(
            state
                .store
                .keys()
                .any(|key| key.starts_with(b"_/election/"))
        );
        disk
    }

    #[test]
    fn election_keys_on_a_wiped_disk_do_not_excuse_a_plant_without_a_leader() {
        let mut world = leaderless_plant_without_user_keys();
        world.judges[1].graveyard.push(disk_with_election_keys());
        objects(Checker::Convergence, || world.check_plant_needs_operator());
    }

    #[test]
    fn election_keys_on_a_remaining_disk_do_not_excuse_a_plant_without_a_leader() {
        let mut world = leaderless_plant_without_user_keys();
        let mut hosts = world.hosts.iter_mut();
        let member = hosts.find(|host| host.disk.formation.is_some());
        member.expect("a member remains").disk = disk_with_election_keys();
        objects(Checker::Convergence, || world.check_plant_needs_operator());
    }
}
