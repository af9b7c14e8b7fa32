//! Kills and pauses real nodes and their broker while clients write.
//!
//! At the end, every node must have every acknowledged write, and no term may have had two leaders.
//! Each round kills or pauses a random node or the broker, and ends when a write succeeds again.

mod cluster;
mod wipe;
mod writers;

use std::time::{Duration, Instant};

use cluster::{Cluster, Transport};
use testkit::{Budget, Rng, number_from_env};
use writers::Writers;

/// By then a write must have been acknowledged after a fault was healed.
const PROGRESS: Duration = Duration::from_mins(1);

#[test]
fn three_nodes_plain() {
    story(3, Transport::Plain, 1);
}

#[test]
#[ignore = "long: .ci/campaign tests"]
fn five_nodes_plain() {
    story(5, Transport::Plain, 2);
}

#[test]
fn three_nodes_on_two_brokers() {
    story(3, Transport::TwoBrokers, 4);
}

#[test]
fn three_nodes_with_client_certificates() {
    story(3, Transport::MutualTls, 3);
}

fn story(nodes: usize, transport: Transport, salt: u64) {
    let _turn = testkit::Turn::heavy();
    let budget = Budget::start(testkit::sized(2, 6));
    let seed = number_from_env("MQRAFT_SEED", 0x5eed) ^ (salt << 32);
    println!("{nodes} nodes, {transport:?}, seed {seed:#x}");
    let mut rng = Rng::with_seed(seed);
    let mut cluster = Cluster::start(nodes, transport);
    let writers = Writers::start(&cluster, testkit::sized(1, 4));
    cluster.check(writers.wait_for_progress(PROGRESS), "no first write");

    for round in budget.rounds().map(|done| done + 1) {
        let started = Instant::now();
        let fault = cluster.break_something(&mut rng);
        let progressed = writers.wait_for_progress(PROGRESS);
        let took = started.elapsed();
        println!("round {round}: {fault}; writing again after {took:?}");
        cluster.check(progressed, &format!("no write after {fault}"));
    }

    let written = writers.stop();
    let (acknowledged, unknown) = (written.acknowledged.len(), written.unknown);
    let unsent = written.unsent;
    println!("{acknowledged} acknowledged, {unknown} of unknown outcome, {unsent} found no leader");
    assert!(acknowledged > 0);
    cluster.expect_convergence();
    let lost = written.missing(&cluster);
    cluster.check(lost.is_empty(), &format!("acknowledged but lost: {lost:?}"));
    let leaders = cluster.leaders_by_term();
    println!("{} terms had a leader", leaders.len());
    for (term, ids) in leaders {
        cluster.check(ids.len() == 1, &format!("leaders of term {term}: {ids:?}"));
    }
}
