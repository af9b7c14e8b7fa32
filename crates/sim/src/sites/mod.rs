//! Simulates clusters that are created separately and meet later.
//!
//! The nodes have no list of voters. Each connects to the broker of its *site*, and a bridge joins
//! the brokers later. Faults start at once and any disk may be lost, so any number of clusters can
//! form. Each has its own checker for the invariants of a single cluster. Cluster 0 means "no
//! cluster".
//!
//! - `bridge.rs` forwards messages between the brokers.
//! - `users.rs` checks that no keys or leases are lost when a cluster retires.
//! - `programs.rs` checks a program's claims across all clusters.
//! - `plant.rs` simulates a single site with power cuts, new disks and old images. `take_over.rs`
//!   and `lone.rs` do so for a pair with `--take-over-after`, and `elect.rs` for nodes that only
//!   elect a leader.
//! - `newcomers.rs` adds machines with new names, disks and cluster keys.
//! - `replicas.rs` replaces processes around a broker cluster that splits.
//! - `outcome.rs` checks the result after all faults have healed.

mod bridge;
mod elect;
mod lone;
mod newcomers;
mod outcome;
mod plant;
mod programs;
mod replicas;
mod take_over;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raft::{Entry, NodeKey, Payload};
use replica::{Name, Publish, Trouble};

use self::bridge::Bridge;
use self::users::Users;
use crate::check::Judge;
use crate::event::{Event, MS, Micros};
use crate::node::Death;
use crate::world::World;

/// The key whose write ends a cluster.
const RETIRED: &[u8] = b"_/retired";

/// How long after it has said so a cluster gives way (docs/operations.md).
const GIVES_WAY_AFTER: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(crate) struct Sites {
    pub(crate) bridge: Bridge,
    pub(crate) users: Users,
    pub(crate) plant: plant::Plant,
    pub(crate) take_overs: take_over::TakeOvers,
    pub(crate) elections: elect::Elections,
    programs: programs::Programs,
    /// The nodes that a fault has taken the disk from.
    pub(crate) wiped: BTreeSet<NodeKey>,
    /// The number of each cluster, by its formation record.
    clusters: BTreeMap<Bytes, usize>,
}

#[derive(Debug)]
pub(crate) enum SiteEvent {
    /// The bridge connects, if it is down and can.
    BridgeConnects,
    /// A publish reaches a broker over the bridge.
    Bridged { broker: usize, publish: Publish },
    /// A user writes a key at a node.
    Write { host: usize },
    /// A user asks for a lease, or for its renewal.
    Renew { holder: usize },
    /// A host's program asks for what it needs next.
    ProgramTurn { host: usize },
    /// A host tells its node how the leader's work is doing.
    WorkTurn { host: usize },
    /// A machine is shut down in good order, and its node may learn that from systemd.
    ShutDown { host: usize, is_told: bool },
    /// The program has to run, if only so many faults have struck.
    ProgramIsDue { faults: u64 },
    /// An operator runs `mqraft take-over` on a machine.
    TakeOverOrder { host: usize },
}

impl World {
    pub(crate) fn begin_sites(&mut self) {
        // Each host has its brokers in a random order.
        for host in &mut self.hosts {
            host.links.truncate(1);
        }
        self.expect(self.plan.profile.bridged_at, SiteEvent::BridgeConnects);
        self.begin_programs();
        self.begin_work();
    }

    pub(crate) fn live_as_sites(&mut self) {
        let profile = &self.plan.profile;
        self.run_until(profile.troubled.max(profile.bridged_at));
        self.calm();
        match self.plan.profile.is_plant() {
            true if self.plan.profile.stores_keys => self.check_newcomers(),
            true if self.plan.profile.has_replicas => self.check_replicas(),
            true if self.plan.profile.elects => self.check_elections(),
            true if self.plan.profile.take_over_after > 0 => self.check_take_overs(),
            true => self.check_plant(),
            false => self.check_outcome(),
        }
        for host in 0..self.hosts.len() {
            self.claim_ends(host);
        }
    }

    fn expect(&mut self, at: Micros, what: SiteEvent) {
        self.queue.push(at, Event::Site(what));
    }

    pub(crate) fn at_sites(&mut self, what: SiteEvent) {
        match what {
            SiteEvent::BridgeConnects => self.connect_bridge(),
            SiteEvent::Bridged { broker, publish } => self.take_bridged(broker, &publish),
            SiteEvent::Write { host } => self.user_writes(host),
            SiteEvent::Renew { holder } => self.renew(holder),
            SiteEvent::ProgramTurn { host } => self.program_turn(host),
            SiteEvent::WorkTurn { host } => self.work_turn(host),
            SiteEvent::ShutDown { host, is_told } => self.shut_down_machine(host, is_told),
            SiteEvent::ProgramIsDue { faults } => self.program_is_due(faults),
            SiteEvent::TakeOverOrder { host } => self.order_take_over(host),
        }
    }

    /// Gives a node that has founded or joined a cluster to that cluster's judge.
    pub(crate) fn note_cluster(&mut self, host: usize) {
        let h = &mut self.hosts[host];
        let is_new = self.plan.profile.has_sites() && h.cluster == 0;
        let Some(record) = h.disk.formation.as_ref().filter(|_| is_new) else {
            return;
        };
        let next = self.judges.len();
        let cluster = *self.sites.clusters.entry(record.clone()).or_insert(next);
        h.cluster = cluster;
        self.trace(host, || format!("is of cluster {cluster}"));
        if cluster == next {
            self.judges.push(Judge::default());
            self.happened("cluster founded");
        }
    }

    /// A node gives up its cluster, and starts again with an empty disk.
    pub(crate) fn retires(&mut self, host: usize, successor: &Name) {
        self.note_bequest(host, successor);
        self.trace(host, || "retires".to_owned());
        self.happened("node retires");
        self.check_retirement(host);
        self.set_state_aside(host);
        self.note_retired_tokens(host);
        self.die(host, Death::Process);
        self.bury(host);
        let wait = self.rng.between(MS, 100 * MS);
        self.queue.push(self.now + wait, Event::Start { host });
    }

    pub(crate) fn site_has_trouble(&mut self, host: usize, trouble: &Trouble) {
        self.trace(host, || format!("trouble: {trouble}"));
        if let Trouble::GivesWay { .. } = trouble {
            let clock = &self.hosts[host].clock;
            let due = clock.true_time(clock.read(self.now) + GIVES_WAY_AFTER);
            if self.rng.chance(0.5) {
                self.write_late(host, due);
            }
        }
    }

    /// A log takes entries. If one is to end the cluster, a write may follow it, and the node may die before it
    /// knows whether the entry is committed.
    pub(crate) fn strike_at_retirement(&mut self, host: usize, entries: &[Entry]) {
        let strikes = self.plan.profile.has_sites() && !self.faults_end;
        if !strikes || !entries.iter().any(|entry| names(entry, RETIRED)) {
            return;
        }
        self.write_late(host, self.now);
        if self.rng.chance(0.3) {
            self.happened("kill as a cluster retires");
            let (at, life) = (
                self.now + self.rng.spread(MS, 50 * MS),
                self.hosts[host].life,
            );
            self.queue.push(at, Event::Fall { host, life });
        }
    }
}

/// Whether an entry is a command about this key, or one that begins so.
fn names(entry: &Entry, key: &[u8]) -> bool {
    matches!(&entry.payload, Payload::Command(command) if contains(&command.data, key))
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
