//! Tests that a cluster really survives the failures that its `survives` line lists.
//!
//! Sites vary in their size (two or three nodes), their recommended settings, the broker's
//! location, firewalls and access lists. Real nodes form a cluster and run one service. Some are
//! restarted, the site is degraded, and every node gives its verdict. For each machine whose loss is not named as
//! fatal, the seed is replayed and that machine is removed with all that it hosts. The service
//! must then work.
//!
//! `network.rs` simulates the nodes, the broker and the direct paths. `program.rs` simulates a
//! candidate of the service.

mod network;
mod program;

use std::collections::BTreeSet;
use std::time::Duration;

use replica::Tiebreaker;
use service::{ClusterVerdict, Level};

use crate::check::Checker::Convergence;
use crate::rng::Rng;
use network::Network;

const FAILOVER: Duration = Duration::from_secs(5);

/// The time in which a cluster forms and starts its service.
const START: Duration = Duration::from_secs(20);

/// The time from a fault until the status has to show it.
const NOTICED: Duration = Duration::from_secs(4);

/// The machine of a broker that shares none with a node.
const OWN_MACHINE: usize = 9;

#[derive(Clone, Debug)]
struct Layout {
    nodes: Vec<Settings>,
    /// The machine of the broker.
    broker: usize,
    faults: Vec<Fault>,
    /// Whether the nodes form their cluster without a list of voters.
    is_auto: bool,
    /// The nodes that are restarted before the faults.
    restarts: Vec<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    machine: usize,
    is_witness: bool,
    tiebreaker: Option<Tiebreaker>,
    has_direct: bool,
    takes_over: bool,
}

/// The numbers are those of nodes, except in a firewall.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// Nothing passes between two machines.
    Firewall(usize, usize),
    /// A firewall closes only the port of `--direct`.
    ClosedPort(usize, usize),
    MayNotWrite(usize),
    MayNotRead(usize),
    MayNotWriteTo(usize, usize),
    MayNotReadBroadcastsOf(usize, usize),
    MayNotWriteFlag(usize),
    MayNotReadFlagOf(usize, usize),
}

impl Layout {
    fn draw(seed: u64) -> Layout {
        let mut rng = Rng::new(seed);
        let count = rng.between(2, 3) as usize;
        let kinds = [Tiebreaker::Broker, Tiebreaker::Broker, Tiebreaker::Fence];
        let tiebreaker = rng.pick(&kinds).copied().filter(|_| rng.chance(0.8));
        let (has_direct, takes_over) = (rng.chance(0.6), rng.chance(0.5));
        let node = |place| {
            let is_witness = place == 2 && rng.chance(0.4);
            Settings {
                machine: if is_witness && rng.chance(0.3) {
                    0
                } else {
                    place
                },
                is_witness,
                tiebreaker: tiebreaker.filter(|_| rng.chance(0.95)),
                has_direct: has_direct && rng.chance(0.9),
                takes_over,
            }
        };
        let nodes: Vec<Settings> = (0..count).map(node).collect();
        let broker = match rng.chance(0.5) {
            true => OWN_MACHINE,
            false => rng.pick(&nodes).expect("some").machine,
        };
        let faults = *rng.pick(&[0, 0, 1, 1, 2]).expect("five");
        let fault = |_| {
            let a = rng.below(count as u64) as usize;
            let b = (a + rng.between(1, count as u64 - 1) as usize) % count;
            let faults = [
                Fault::Firewall(a, b),
                Fault::ClosedPort(a, b),
                Fault::MayNotWrite(a),
                Fault::MayNotRead(a),
                Fault::MayNotWriteTo(a, b),
                Fault::MayNotReadBroadcastsOf(a, b),
                Fault::MayNotWriteFlag(a),
                Fault::MayNotReadFlagOf(a, a),
                Fault::MayNotReadFlagOf(a, b),
            ];
            *rng.pick(&faults).expect("some")
        };
        let faults = (0..faults).map(fault).collect();
        Layout {
            nodes,
            broker,
            faults,
            is_auto: rng.chance(0.5),
            restarts: (0..rng.below(3))
                .map(|_| rng.below(count as u64) as usize)
                .collect(),
        }
    }

    fn is_sound(&self) -> bool {
        self.faults.is_empty() && self.is_well_built()
    }

    /// Whether the site is built as the manual recommends.
    fn is_well_built(&self) -> bool {
        let hosts_service = |it: &Settings| it.machine == self.broker && !it.is_witness;
        let is_broker_apart = !self.nodes.iter().any(hosts_service);
        let all = |has: fn(&Settings) -> bool| self.nodes.iter().all(has);
        match self.nodes[..] {
            [_, _, third] => third.machine == 2 && (is_broker_apart || all(|it| it.has_direct)),
            _ => is_broker_apart && all(|it| it.tiebreaker.is_some()),
        }
    }
}

/// What the seeds have shown.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) sound_sites: usize,
    pub(crate) losses: usize,
    /// A panic has said why.
    pub(crate) failed: Vec<u64>,
}

pub(crate) fn run(seeds: impl Iterator<Item = u64>) -> Outcome {
    let mut outcome = Outcome::default();
    for seed in seeds {
        outcome.sound_sites += usize::from(Layout::draw(seed).is_sound());
        match std::panic::catch_unwind(|| try_promises(seed)) {
            Ok(losses) => outcome.losses += losses,
            Err(_) => outcome.failed.push(seed),
        }
    }
    outcome
}

/// Returns the number of promised losses.
fn try_promises(seed: u64) -> usize {
    let layout = Layout::draw(seed);
    let story = format!("{Convergence}: seed {seed}, {layout:?}");
    let (network, verdicts) = spoiled(&layout, seed);
    let mut promised = BTreeSet::new();
    for (online, verdict) in &verdicts {
        let may_fail = verdict.survival.iter().flat_map(|it| &it.may_fail);
        let may_fail: Vec<usize> = may_fail.map(|name| network.place_of(name)).collect();
        let is_ok = verdict.level == Level::Ok;
        assert!(
            is_ok || !layout.is_sound(),
            "{story}: a sound site raises an alarm: {verdict:?}"
        );
        let is_covered = network.working().is_some_and(|it| may_fail.contains(&it));
        let is_weak = verdict.advice.is_some() && !layout.is_well_built();
        assert!(
            is_covered || !is_ok || is_weak && network.working().is_some(),
            "{story}: it is ok, and promises no failover: {verdict:?}"
        );
        promised.extend(may_fail);
        if let Some(survival) = &verdict.survival {
            let unnamed = online.iter().filter(|node| !survival.needed.contains(node));
            promised.extend(unnamed.map(|node| network.place_of(node)));
        }
    }
    for lost in &promised {
        let (mut network, _) = spoiled(&layout, seed);
        network.remove(layout.nodes[*lost].machine);
        network.run_for(4 * FAILOVER);
        assert!(
            network.working().is_some(),
            "{story}: the loss of node {lost} was not survived: {verdicts:?}"
        );
    }
    promised.len()
}

/// The site after its faults, and the verdict of each node.
fn spoiled(layout: &Layout, seed: u64) -> (Network, Vec<(Vec<String>, ClusterVerdict)>) {
    let mut network = Network::new(layout, seed);
    network.run_for(START);
    for place in &layout.restarts {
        network.restart(*place);
        network.run_for(START);
    }
    assert!(
        network.working().is_some(),
        "{Convergence}: {layout:?} does not start"
    );
    // What the nodes learn while all is well must not outlast the faults.
    network.verdicts();
    network.spoil(&layout.faults);
    network.run_for(NOTICED);
    let verdicts = network.verdicts();
    (network, verdicts)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_sole_voter_that_may_not_read_needs_its_peer() {
        assert_eq!(super::run(592_086_255..592_086_256).failed, [0; 0]);
    }

    #[test]
    fn each_promised_loss_is_survived_and_no_sound_site_raises_an_alarm() {
        let outcome = super::run(testsize::sized(5..6, 0..40));
        assert_eq!(outcome.failed, [0; 0]);
        assert!(
            outcome.sound_sites > 0 && outcome.losses > testsize::sized(0, 20),
            "{outcome:?}"
        );
    }
}
