//! Tests three services on three machines under overlapping random faults and operator's commands.
//!
//! ```text
//!  gw-1: run collector, run bridge, run flows (with the voter) ── cable ──┐
//!  gw-2: the same ─────────────────────────────────────────────── cable ──┼── broker ── operator
//!  gw-3: the same ─────────────────────────────────────────────── cable ──┘
//! ```
//!
//! The machines use `--failover 2s`, or 12 s in a sample. No service may run twice, and each must recover whenever there
//! is a majority and a fit machine. The seed chooses the faults, but which machine they hit also
//! depends on where the services run.

#![cfg(target_os = "linux")]

mod fault;
mod lane;
mod plant;

use std::time::{Duration, Instant};

use testkit::Budget;

use fault::KINDS;
use lane::{Lane, Outcome};

/// `MQRAFT_SERVICE_LOGS` names a directory for the logs.
#[test]
fn services_never_run_twice_and_work_again() {
    let _turn = testkit::Turn::timed();
    let budget = Budget::start(testkit::sized(2, 5));
    let (lanes, seed) = (testkit::lanes(1), testkit::seed());
    let begun = Instant::now();
    let start = |lane: u64| {
        let share = budget.share(lane, lanes);
        let thread = std::thread::Builder::new().name(format!("seed {}", seed + lane));
        thread
            .spawn(move || Lane::run(seed + lane, share))
            .expect("a thread")
    };
    let threads: Vec<_> = (0..lanes).map(start).collect();
    let outcomes: Vec<Outcome> = threads.into_iter().flat_map(|lane| lane.join()).collect();
    report(&outcomes, begun.elapsed());
    assert_eq!(outcomes.len() as u64, lanes, "a lane has failed");
}

fn report(outcomes: &[Outcome], took: Duration) {
    println!(
        "{:32} {:>5} {:>7} {:>9} {:>9}",
        "until all work again, after", "times", "awaited", "median", "longest"
    );
    let struck = || outcomes.iter().flat_map(|outcome| &outcome.struck);
    let causes = KINDS.map(|(kind, name)| (Some(kind), name));
    for (cause, name) in causes.into_iter().chain([(None, "the end of a fault")]) {
        let all = outcomes.iter().flat_map(|outcome| &outcome.recoveries);
        let mut spans: Vec<Duration> = all.filter(|it| it.0 == cause).map(|it| it.1).collect();
        spans.sort();
        let Some(longest) = spans.last() else {
            continue;
        };
        let is_meant = |kind: &&fault::Kind| cause.map_or(kind.lasts(), |cause| cause == **kind);
        println!(
            "{name:32} {:>5} {:>7} {:>7.2} s {:>7.2} s",
            struck().filter(is_meant).count(),
            spans.len(),
            spans[spans.len() / 2].as_secs_f64(),
            longest.as_secs_f64()
        );
    }
    let sum = |count: fn(&Outcome) -> usize| outcomes.iter().map(count).sum::<usize>();
    println!(
        "\n{} faults and commands in {} s, {} of them on top of another; {} starts of a program, none beside another",
        struck().count(),
        took.as_secs(),
        sum(|outcome| outcome.overlapping),
        sum(|outcome| outcome.starts)
    );
}
