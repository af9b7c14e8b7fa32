//! Machines with default settings, each behind a slow link with jitter: the program runs all the time, and once.
//!
//! `MQRAFT_MOBILE_SECONDS=600` runs it for ten minutes, at four round trips.

#![cfg(target_os = "linux")]

use std::thread;
use std::time::Duration;

use testkit::machines::now;
use testkit::{Bench, SlowPath, logs_of, wait_for};

/// How long a first start may take, until three have a vote.
const FIRST_START: Duration = Duration::from_mins(3);

/// A line for the table, and whether the program ran for 99 % of `time` after its first start.
///
/// A sample only requires that one of its starts lasts for `time`.
fn run_plant(round_trip: Duration, has_witness: bool, time: Duration) -> (String, bool) {
    let mut bench = Bench::start();
    let port = bench.broker().port();
    let flags = || {
        let path = SlowPath::with_jitter(port, round_trip / 2);
        format!("--auto --insecure --broker {}", path.url())
    };
    let begun = now();
    let third = match has_witness {
        true => {
            let dir = bench.path("w");
            bench.process(&format!(
                "witness --id w --data-dir {} {}",
                dir.display(),
                flags()
            ))
        }
        false => bench.machine("c", &flags()),
    };
    let machines = [
        bench.machine("a", &flags()),
        bench.machine("b", &flags()),
        third,
    ];
    let logs = || logs_of(&machines);
    let has_started = || !bench.lives().is_empty();
    assert!(wait_for(FIRST_START, has_started), "{}", logs());
    let from = bench.lives()[0].from;
    let end = from + time;
    // The time that is measured, and a moment for the program's next line.
    thread::sleep((end + Duration::from_secs(1)).saturating_sub(now()));
    if !testkit::is_full() {
        let has_lasted = || {
            bench
                .lives()
                .iter()
                .any(|life| life.until >= life.from + time)
        };
        assert!(wait_for(FIRST_START, has_lasted), "{}", logs());
    }
    let lives = bench.lives();
    let ran: Duration = lives
        .iter()
        .map(|life| life.until.min(end).saturating_sub(life.from))
        .sum();
    let has_three_votes = || {
        let status = bench.ask("status");
        status.stdout.contains("3 of 3 voters online")
    };
    assert!(wait_for(FIRST_START, has_three_votes), "{}", logs());
    let share = 100.0 * ran.as_secs_f64() / time.as_secs_f64();
    let kind = if has_witness {
        "pair and witness"
    } else {
        "three machines"
    };
    let line = format!(
        "{kind:16}  round trip {:4} ms  first start after {:4.1} s  starts {}  ran {share:6.2} % of {time:?}",
        round_trip.as_millis(),
        (from - begun).as_secs_f64(),
        lives.len(),
    );
    match share >= 99.0 || !testkit::is_full() {
        true => (line, true),
        false => (format!("{line}\n{}", logs()), false),
    }
}

#[test]
fn the_program_keeps_running_on_slow_links() {
    let (seconds, round_trips): (u64, &[u64]) = match std::env::var("MQRAFT_MOBILE_SECONDS") {
        Ok(seconds) => (seconds.parse().unwrap(), &[100, 300, 600, 1_500]),
        Err(_) => (testkit::sized(10, 30), &[600]),
    };
    let time = Duration::from_secs(seconds);
    let plants = round_trips
        .iter()
        .flat_map(|ms| [(*ms, true), (*ms, false)]);
    let start = |(ms, has_witness)| {
        thread::spawn(move || run_plant(Duration::from_millis(ms), has_witness, time))
    };
    let plants: Vec<_> = testkit::sample(1, plants).into_iter().map(start).collect();
    let results: Vec<_> = plants
        .into_iter()
        .map(|plant| plant.join().unwrap())
        .collect();
    for (line, _) in &results {
        println!("{line}");
    }
    assert!(results.iter().all(|(_, has_run)| *has_run));
}
