//! Nodes of `elect` with `replicas`, on a cluster of two brokers that splits.
//!
//! Replicas are replaced under new names and with empty disks, and any connection may land on either broker. The judge of
//! `elect.rs` checks that no two lead. After the faults, the lead must follow a majority that changes sides.

use replica::{Name, Trouble};

use crate::check::Checker;
use crate::event::{MS, Micros, SECOND};
use crate::faults::Fault;
use crate::plan::{Profile, Strike};
use crate::rng::Rng;
use crate::world::World;

/// How long a majority may take to get a leader, in addition to its failover time.
const LEADER_BOUND: Micros = 30 * SECOND;

/// How long a node of another cluster still counts after a reconnect, if only its will has told of its end.
const FOREIGN_SILENCE: Micros = 30 * SECOND;

impl Profile {
    pub(crate) fn with_replicas(self, rng: &mut Rng) -> Profile {
        Profile {
            has_replicas: true,
            voters: *rng.pick(&[2, 3, 3, 3, 3, 4, 5]).expect("seven"),
            brokers: 2,
            troubled: self.troubled.min(120 * SECOND),
            ..self
        }
    }
}

impl Strike {
    pub(crate) fn among_replicas(rng: &mut Rng, until: Micros) -> Vec<Strike> {
        let mut strikes = Strike::among_electors(rng, until);
        let every = *rng.pick(&[2, 5, 10]).expect("three") * SECOND;
        strikes.extend(Strike::series(rng, &Fault::OF_REPLICAS, every, until));
        strikes.sort_by_key(|strike| strike.at);
        strikes
    }
}

impl World {
    /// Replaces a process at once, as an orchestrator does.
    pub(crate) fn replace_replica(&mut self, host: usize, broker: usize) {
        self.replace_disk(host);
        self.hosts[host].name = Name::new(&format!("pod-{:x}", self.rng.next())).expect("a name");
        self.hosts[host].links[0].broker = broker;
        self.switch_on_at(host, self.now + MS);
    }

    /// The load balancer ends a connection, and sends the next one to this broker.
    pub(crate) fn rebalance(&mut self, host: usize, broker: usize) {
        for session in self.hosts[host].sessions() {
            self.broker_notices(session);
        }
        self.hosts[host].links[0].broker = broker;
    }

    pub(super) fn check_replicas(&mut self) {
        self.await_one_cluster();
        let nodes = self.voters();
        let first = self.rng.below(nodes.len() as u64) as usize;
        let majority: Vec<usize> = nodes
            .iter()
            .copied()
            .cycle()
            .skip(first)
            .take(nodes.len() / 2 + 1)
            .collect();
        let replicas = nodes.iter().filter_map(|host| self.hosts[*host].replica());
        let has_just_merged = replicas
            .flat_map(|replica| replica.troubles())
            .any(|trouble| matches!(trouble, Trouble::TakesIn { .. }));
        self.sites.bridge.cut_until(self.now);
        self.sites.bridge.stays_down = true;
        for host in nodes {
            let side = usize::from(majority.contains(&host));
            if self.rng.chance(0.4) {
                self.replace_replica(host, side);
            } else if self.hosts[host].links[0].broker != side {
                self.rebalance(host, side);
            }
        }
        // The lease from before the partition must not count.
        self.run_until(self.now + self.plan.profile.failover.max(6 * SECOND));
        if has_just_merged {
            self.run_until(self.now + FOREIGN_SILENCE);
        }
        self.await_leader_on(1);
        for side in [0, 1, 0] {
            self.move_majority_to(side);
            self.await_leader_on(side);
        }
        self.happened("a majority leads during a partition");
        self.sites.bridge.stays_down = false;
        self.await_one_cluster();
    }

    fn hosts_on(&self, side: usize) -> Vec<usize> {
        let mut hosts = self.voters();
        hosts.retain(|host| self.hosts[*host].links[0].broker == side);
        hosts
    }

    /// Replaces the leader's backers with processes on the other side, where an earlier leader may be waiting for them.
    fn move_majority_to(&mut self, side: usize) {
        let (mut others, leaders) = (self.hosts_on(1 - side), self.claimants());
        others.sort_by_key(|host| leaders.contains(host));
        let needed = self.voters().len() / 2 + 1 - self.hosts_on(side).len();
        for host in others.into_iter().take(needed) {
            self.replace_replica(host, side);
        }
    }

    fn await_leader_on(&mut self, side: usize) {
        let (hosts, bound) = (
            self.hosts_on(side),
            LEADER_BOUND + self.plan.profile.failover,
        );
        self.await_leader(bound, "a node of the majority", |host| {
            hosts.contains(&host)
        });
    }

    fn await_one_cluster(&mut self) {
        let until = self.now + 200 * SECOND;
        while self.claimants().is_empty() || self.all_follow_one().is_err() {
            assert!(
                self.now < until,
                "{}: the replicas have no common leader",
                Checker::Convergence
            );
            self.run_until(self.now + SECOND);
        }
    }
}
