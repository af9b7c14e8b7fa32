//! What is due in a world of sites once all has healed: one cluster, unless an operator is needed.

use std::collections::BTreeSet;

use raft::{Configuration, Durable, Entry, Index, NodeKey, Role};

use super::users::PREFIX;
use super::{RETIRED, contains, names};
use crate::check::{Checker, is_quorum};
use crate::disk::Disk;
use crate::event::{MS, Micros, SECOND};
use crate::node::Kind;
use crate::quiet::{NOTICE_BOUND, PRESENCE_BOUND, SERVICE_BOUND};
use crate::world::World;

/// Within this clusters have become one: several may retire one after the other, each when its leases have ended.
const MERGE_BOUND: Micros = 150 * SECOND;

impl World {
    pub(super) fn check_outcome(&mut self) {
        self.run_until(self.now + SERVICE_BOUND);
        let until = self.now + MERGE_BOUND;
        while self.now < until && self.is_one_cluster().is_err() {
            self.run_with_one_claim(SECOND);
        }
        match self.is_one_cluster() {
            Ok(()) => {
                self.happened("sites end as one cluster");
                self.run_with_one_claim(PRESENCE_BOUND);
                self.check_agreement();
                self.check_presence(&[]);
                self.try_copy();
            }
            Err(why) => self.check_operator_is_needed(&why),
        }
        self.check_written();
        let is_led = |host| self.role(host) == Some(Role::Leader);
        if self.plan.profile.has_programs && self.voters().into_iter().any(is_led) {
            self.check_program();
        }
    }

    /// All nodes hear each other, so at most one calls itself the only leader, of whichever cluster.
    fn run_with_one_claim(&mut self, time: Micros) {
        let until = self.now + time;
        while self.now < until {
            self.run_until(self.now + 10 * MS);
            if let [one, other, ..] = self.claimants()[..] {
                let what = format_args!("the only leader, as is host {other}");
                self.at(one).broken(Checker::ExclusiveLeadership, what);
            }
        }
    }

    /// All nodes follow one exclusive leader, and the right number of them votes; or why not.
    pub(super) fn is_one_cluster(&self) -> Result<(), String> {
        let clusters: Vec<usize> = self
            .voters()
            .iter()
            .map(|n| self.hosts[*n].cluster)
            .collect();
        if clusters.iter().any(|of| *of == 0 || *of != clusters[0]) {
            return Err(format!("the nodes are of the clusters {clusters:?}"));
        }
        self.all_follow_one()?;
        let leader = *self.claimants().first().ok_or("no leader is exclusive")?;
        let configuration = self.hosts[leader].disk.configuration().expect("it leads");
        let there = self
            .disks_of(clusters[0])
            .filter(|disk| configuration.is_voter(disk.key));
        let expected = self.plan.profile.votes_without_list();
        match there.count() == expected && configuration.all_voters().count() == expected {
            true => Ok(()),
            false => Err(format!("the members are {configuration:?}")),
        }
    }

    /// An operator is needed where several clusters hold keys of users, where wiped disks have taken a majority, or
    /// where a node is left with a write in doubt. The status of some node says so.
    fn check_operator_is_needed(&mut self, why: &str) {
        let of = |host: usize| self.hosts[host].cluster;
        let left: BTreeSet<usize> = self.voters().into_iter().map(of).collect();
        let leads = |host: &usize| self.role(*host) == Some(Role::Leader);
        let led: BTreeSet<usize> = self.voters().into_iter().filter(leads).map(of).collect();
        let may_stay = |cluster: &usize| match led.contains(cluster) {
            true => self.has_keys(*cluster) || led.len() == 1,
            false if self.is_wiped_out(*cluster) => self.has_keys(*cluster),
            false => self.has_write_in_doubt(*cluster),
        };
        let is_needed = match led.is_empty() {
            // Perhaps the one that the others gave way to.
            true => (1..self.judges.len()).any(|cluster| self.is_wiped_out(cluster)),
            false => left.len() > 1 && left.iter().all(may_stay),
        };
        assert!(
            is_needed,
            "{}: {why}; with a leader: {led:?}",
            Checker::Convergence
        );
        self.happened(match led == left {
            true => "sites end as clusters with keys",
            false => "sites end with a majority gone",
        });
        let mut replicas = self.hosts.iter().filter_map(|h| h.replica());
        let is_told = replicas.any(|replica| replica.status().trouble.is_some());
        assert!(
            is_told,
            "{}: no status says that {why}",
            Checker::Convergence
        );
    }

    /// Whether a disk of this cluster holds a key of users, committed or not.
    fn has_keys(&self, cluster: usize) -> bool {
        self.disks_of(cluster).any(|disk| {
            let Durable {
                snapshot, entries, ..
            } = &disk.durable;
            let prefix = PREFIX.as_bytes();
            snapshot
                .iter()
                .any(|snapshot| contains(&snapshot.data, prefix))
                || entries.iter().any(|entry| names(entry, prefix))
        })
    }

    /// Whether the cluster has retired without a user's write that one of its disks holds ahead of any retirement.
    /// That node cannot know that the write was never acknowledged.
    fn has_write_in_doubt(&self, cluster: usize) -> bool {
        let committed = self.judges[cluster].committed(Index(1));
        let is_in_doubt =
            |entry: &Entry| names(entry, PREFIX.as_bytes()) && !committed.contains(entry);
        let holds_one = |disk: &Disk| {
            let entries = disk.durable.entries.iter();
            entries
                .take_while(|entry| !names(entry, RETIRED))
                .any(is_in_doubt)
        };
        committed.iter().any(|entry| names(entry, RETIRED)) && self.disks_of(cluster).any(holds_one)
    }

    /// Whether faults have taken a voter's disk, and too few are left to decide.
    fn is_wiped_out(&self, cluster: usize) -> bool {
        let left: BTreeSet<NodeKey> = self.disks_of(cluster).map(|disk| disk.key).collect();
        let is_lost = |configuration: &Configuration| {
            let mut voters = configuration.all_voters();
            voters.any(|key| self.sites.wiped.contains(&key)) && !is_quorum(configuration, &left)
        };
        let counting = self.judges[cluster].configurations_that_count();
        let on_disks = self
            .disks_of(cluster)
            .filter_map(|disk| disk.configuration());
        counting.iter().chain(on_disks).any(is_lost)
    }

    /// Every acknowledged key is in the state of all nodes of its cluster, and there are such nodes.
    pub(super) fn check_written(&mut self) {
        let written = self.sites.users.written.clone();
        self.run_until(self.now + SECOND);
        for (cluster, key) in written.iter().filter(|(of, _)| !self.is_wiped_out(*of)) {
            let hosts = self.hosts.iter().filter(|h| h.cluster == *cluster);
            let replicas = hosts
                .filter_map(|h| h.replica())
                .filter(|r| !r.is_witness());
            let held: Vec<bool> = replicas
                .map(|r| r.store().get(key).value.is_some())
                .collect();
            assert!(
                !held.is_empty() && !held.contains(&false),
                "{}: the nodes of cluster {cluster} hold {key:?}: {held:?}",
                Checker::AcknowledgedWrites
            );
        }
    }

    /// A node's directory is copied and started at any site: the copy stops, and the cluster goes on.
    fn try_copy(&mut self) {
        let (spare, nodes) = (self.spare(), self.voters());
        let of = *self.rng.pick(&nodes).expect("a node");
        let Some(disk) = self.hosts[of].disk.copy() else {
            return;
        };
        self.happened("copied directory");
        let (name, life) = (self.hosts[of].name.clone(), self.hosts[of].life);
        let copy = &mut self.hosts[spare];
        (copy.kind, copy.name, copy.disk) = (Kind::Double(of), name, disk);
        self.start(spare);
        self.run_with_one_claim(NOTICE_BOUND);
        assert!(
            self.hosts[spare].stopped.is_some(),
            "a copy runs beside its original"
        );
        self.bury(spare);
        self.run_with_one_claim(SERVICE_BOUND);
        assert_eq!(self.hosts[of].life, life, "the original goes on");
        assert_eq!(self.is_one_cluster(), Ok(()), "after a copy has stopped");
    }

    pub(crate) fn is_copy(&self, host: usize) -> bool {
        self.plan.profile.has_sites() && host == self.spare()
    }
}
