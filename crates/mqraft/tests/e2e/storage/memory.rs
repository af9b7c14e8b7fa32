//! What clients that are gone cost a node.

use testkit::{Bench, Usage, runtime};

/// Each client is a process of its own to the node, as a command is.
fn come_and_go(bench: &Bench, clients: usize) {
    let url = bench.url();
    runtime().block_on(async {
        for n in 0..clients {
            let client = testkit::client(&url).await;
            match n % 2 {
                0 => drop(client.kv().read("door").await.expect("an answer")),
                _ => drop(client.kv().put("door", "open").await.expect("an answer")),
            }
            client.close().await;
        }
    });
}

/// Each used to cost 6.5 KiB for good.
#[test]
fn clients_that_are_gone_cost_next_to_nothing() {
    let _turn = testkit::Turn::heavy();
    let bench = Bench::start();
    let node = bench.lone_leader();
    come_and_go(&bench, testkit::sized(50, 200));
    let resident_kib = || (Usage::of(node.child.id()).resident_mib * 1024.0) as u64;
    let before = resident_kib();
    come_and_go(&bench, testkit::sized(100, 1_000));
    let after = resident_kib();
    assert!(after < before + 4_096, "{before} KiB, then {after} KiB");
}
