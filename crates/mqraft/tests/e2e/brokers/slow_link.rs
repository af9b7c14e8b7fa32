//! Commands and `mqraft run` far from their broker: limits that were not set follow the link, and the others are named.

#![cfg(target_os = "linux")]

use std::time::Duration;

use testkit::{Bench, PATIENCE, Process, SlowPath, Text, wait_for};

/// A node beside the broker, and a slow path to that broker.
struct Far {
    _node: Process,
    path: SlowPath,
    bench: Bench,
}

impl Far {
    fn with_round_trip(millis: u64) -> Far {
        let mut bench = Bench::start();
        let node = bench.lone_leader();
        let path = SlowPath::to(bench.broker().port(), Duration::from_millis(millis / 2));
        Far {
            _node: node,
            path,
            bench,
        }
    }

    fn flags(&self) -> String {
        format!("--insecure --broker {}", self.path.url())
    }
}

#[test]
fn run_starts_its_program_and_names_a_ttl_that_is_too_short() {
    let far = Far::with_round_trip(1_200);
    let flags = far.flags();
    let words = format!("run {flags} --id far --grace 1s --ttl 8s -- touch started");
    let run = far.bench.process(&words);
    let has_started = || far.bench.path("started").exists();
    assert!(wait_for(2 * PATIENCE, has_started), "{}", run.log());
    run.expect_log("--ttl 8s is too short");
}

#[test]
fn status_waits_for_a_handshake_that_takes_more_than_three_seconds() {
    let far = Far::with_round_trip(1_600);
    let answer = far.bench.run(&format!("status {}", far.flags()));
    assert!(answer.expect_exit(0).stdout.contains("gw-1"));
}

#[test]
fn status_waits_for_a_voter_that_is_much_farther_away_than_the_others() {
    let mut bench = Bench::start();
    let path = SlowPath::to(bench.broker().port(), Duration::from_millis(300));
    let near = bench.insecure();
    let far = format!("--insecure --broker {}", path.url());
    let _nodes = [
        bench.process(&bench.node("gw-1", &format!("{near} --metric 1"))),
        bench.process(&bench.node("gw-2", &format!("{near} --metric 2"))),
        bench.process(&bench.node("gw-3", &far)),
    ];
    let status = || bench.ask("status").stdout;
    // On a busy machine, the best metric may lose the election.
    let leader = testkit::sized("", "gw-1");
    let shows_all = || status().contains(&format!("{leader} is leader, 3 of 3 voters online"));
    assert!(wait_for(2 * PATIENCE, shows_all), "{}", status());
}

/// With a failover time the lease is not extended, so it says nothing of the link.
#[test]
fn status_waits_for_a_distant_leader_and_for_a_distant_voter_of_its_majority() {
    for (voters, verdict) in [
        ("far", "far is leader, 1 of 1 voters online"),
        ("near,far", "is leader, 2 of 2 voters online"),
    ] {
        let mut bench = Bench::start();
        let path = SlowPath::to(bench.broker().port(), Duration::from_millis(300));
        let near = format!("{} --metric 1", bench.insecure());
        let far = format!("--insecure --broker {}", path.url());
        let _nodes = [("near", near), ("far", far)].map(|(id, flags)| {
            bench.process(&format!(
                "node --id {id} --voters {voters} --data-dir {id} --failover 20s {flags}"
            ))
        });
        let status = || bench.ask("status").stdout;
        let shows_both = || {
            let page = status();
            page.contains(verdict) && page.contains("near")
        };
        assert!(wait_for(2 * PATIENCE, shows_both), "{}", status());
    }
}

#[test]
fn status_waits_for_a_node_without_a_vote_that_is_farther_away_than_the_voters() {
    let far = Far::with_round_trip(300);
    let _observer = far.bench.process(&format!(
        "node --id far --voters gw-1 --data-dir far {}",
        far.flags()
    ));
    let shows_it = || far.bench.ask("status -o json").stdout.contains("\"far\"");
    assert!(wait_for(2 * PATIENCE, shows_it));
}

#[test]
fn a_timeout_that_is_set_too_short_is_named_with_one_that_would_do() {
    let far = Far::with_round_trip(1_000);
    let words = format!("put door open --timeout 4s {}", far.flags());
    let said = far.bench.run(&words).stderr;
    said.assert_contains("--timeout 4s is too short");
    said.assert_contains("s would do");
}
