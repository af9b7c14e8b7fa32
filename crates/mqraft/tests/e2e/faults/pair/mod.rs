//! Tests a pair with a tiebreaker and one service under random faults.
//!
//! The machines are network namespaces, and use `--failover 2s`.
//!
//! ```text
//!  gw-1 ──┐                                         gw-1 + broker ──┐
//!         ├── switch ── broker, writer                              ├── switch ── power switch, writer
//!  gw-2 ──┘                                         gw-2 + broker ──┘
//!       --tiebreaker broker                                      --fence
//! ```
//!
//! The service must never run twice, its fencing tokens must increase, and no acknowledged write
//! may be lost. After a single fault, the service must recover by itself.
//!
//! With `--direct` and `--take-over-after`, both layouts have one broker, on the writer's machine.
//! The faults then include a dead broker, a power cut after which only one machine returns, and
//! paths that fail singly or in one direction. A write may be missing after a take-over only if it
//! was kept for the operator.

#![cfg(target_os = "linux")]

mod lane;
mod site;
mod writer;
mod writes;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raft_over_mqtt::admin::Tiebreaker;
use testkit::{
    Budget, Lan, mosquitto_clients_or_skip, number_from_env, require, require_mosquitto, skip,
};

use lane::{Lane, Outcome};
use site::Layout;

/// The failover time, and 2 s.
const BOUND: Duration = Duration::from_secs(4);

#[test]
fn a_pair_never_runs_twice_and_works_again() {
    run_lanes(false);
}

#[test]
fn a_pair_with_a_direct_path_and_a_take_over_time_becomes_whole_by_itself() {
    run_lanes(true);
}

/// Each lane is a pair, and every third has a fence. With `MQRAFT_PAIR_TIMED=1`, for a quiet machine, each single fault
/// has to be over within [`BOUND`]. `MQRAFT_PAIR_LOGS` names a directory for the logs.
fn run_lanes(has_both_settings: bool) {
    let _turn = testkit::Turn::timed();
    require_mosquitto!();
    require!(mosquitto_clients_or_skip());
    if let Err(why) = Lan::create(0) {
        return skip(&why);
    }
    let budget = Budget::start(testkit::sized(1, if has_both_settings { 2 } else { 4 }));
    let (lanes, seed) = (testkit::lanes(testkit::sized(1, 2)), testkit::seed());
    let begun = Instant::now();
    let start = |lane: u64| {
        let share = budget.share(lane, lanes);
        let tiebreaker = if lane % 3 == 1 {
            Tiebreaker::Fence
        } else {
            Tiebreaker::Broker
        };
        let thread = std::thread::Builder::new().name(format!("seed {}", seed + lane));
        let layout = Layout {
            tiebreaker,
            has_both_settings,
        };
        let run = move || Lane::run(seed + lane, layout, share);
        thread.spawn(run).expect("a thread")
    };
    let threads: Vec<_> = (0..lanes).map(start).collect();
    let outcomes: Vec<Outcome> = threads.into_iter().flat_map(|lane| lane.join()).collect();
    let longest = report(&outcomes, begun.elapsed());
    assert_eq!(outcomes.len() as u64, lanes, "a lane has failed");
    if number_from_env("MQRAFT_PAIR_TIMED", 0) == 1 {
        assert!(
            longest <= BOUND,
            "a single fault took {longest:?}, beside any wait for a take-over"
        );
    }
}

/// Returns the longest time until the service worked again, without the wait for a take-over.
fn report(outcomes: &[Outcome], took: Duration) -> Duration {
    let mut by_fault: BTreeMap<&str, Vec<Duration>> = BTreeMap::new();
    let recoveries = outcomes.iter().flat_map(|outcome| &outcome.recoveries);
    for recovery in recoveries.clone() {
        by_fault
            .entry(&recovery.fault)
            .or_default()
            .push(recovery.took);
    }
    println!(
        "{:40} {:>5} {:>9} {:>9}",
        "until the service works, after", "times", "median", "longest"
    );
    for (fault, spans) in &mut by_fault {
        spans.sort();
        let [median, longest] =
            [spans.len() / 2, spans.len() - 1].map(|at| spans[at].as_secs_f64());
        println!(
            "{fault:40} {:>5} {median:>7.2} s {longest:>7.2} s",
            spans.len()
        );
    }
    let sum = |count: fn(&Outcome) -> usize| outcomes.iter().map(count).sum::<usize>();
    println!(
        "\n{} faults in {} s, {} of them single; {} starts of the program, none beside another; {} acknowledged writes, none lost",
        sum(|outcome| outcome.faults),
        took.as_secs(),
        sum(|outcome| outcome.recoveries.len()),
        sum(|outcome| outcome.starts),
        sum(|outcome| outcome.writes.acknowledged),
    );
    let take_overs = sum(|outcome| outcome.writes.take_overs);
    if take_overs > 0 {
        let set_aside = sum(|outcome| outcome.writes.set_aside.len());
        println!(
            "{take_overs} take-overs, after which {set_aside} of those writes were only in a snapshot for the operator"
        );
    }
    let spans = recoveries.map(|recovery| recovery.took.saturating_sub(recovery.wait));
    spans.max().unwrap_or_default()
}
