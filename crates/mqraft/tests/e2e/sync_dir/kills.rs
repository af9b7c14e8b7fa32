//! A program that writes without a break is killed with its mqraft, at random moments.
//!
//! Each journal mode gets the whole budget of kills, and lanes of its own.

use std::time::Duration;

use testkit::machines::now;
use testkit::{Bench, Budget, Process, Rng, python_or_skip, require};

/// The default of `--sync-age`.
const AGE: Duration = Duration::from_secs(5);

#[test]
fn each_successor_finds_a_sound_database_of_one_moment_within_the_age() {
    let _turn = testkit::Turn::timed_and_heavy();
    require!(python_or_skip());
    let budget = Budget::start(testkit::sized(1, 2));
    let (lanes, seed) = (testkit::lanes(1), testkit::seed());
    let start = |(seed, (mode, kills))| std::thread::spawn(move || lane(mode, kills, seed));
    let shares = (0..lanes).map(|lane| budget.share(lane, lanes));
    let modes = shares.flat_map(|kills| [("wal", kills), ("delete", kills)]);
    let running: Vec<_> = (seed..).zip(modes).map(start).collect();
    // All lanes end first, so that a failure leaves no process behind.
    let ended: Vec<_> = running.into_iter().map(|lane| lane.join()).collect();
    let mut ages: Vec<Duration> = ended.into_iter().flat_map(Result::unwrap).collect();
    ages.sort();
    println!(
        "{} kills; age of the successor's files: median {:.2?}, at most {:.2?}",
        ages.len(),
        ages[ages.len() / 2],
        ages[ages.len() - 1]
    );
}

/// Returns how much work each kill has cost.
fn lane(mode: &str, kills: Budget, seed: u64) -> Vec<Duration> {
    let (bench, mut rng) = (Bench::start(), Rng::with_seed(seed));
    let _node = bench.lone_leader();
    bench.write("ledger.py", include_str!("ledger.py"));
    // Files that never change are read outside the pause.
    std::fs::create_dir_all(bench.path("m0/old")).unwrap();
    (0..20).for_each(|number| drop(bench.write(&format!("m0/old/{number}"), "")));
    // A busy machine needs more than the default age for a copy.
    let age_flag = testkit::sized("--sync-age 15s", "");
    let pause = testkit::sized(0.01, 0.001);
    let start = |number: u64| {
        let (id, broker) = (number % 2, bench.insecure());
        let machine = bench.process(&format!(
            "run --id m{id} --sync-dir m{id} {age_flag} --log info,raft_over_mqtt::service::files=debug,mqraft::service::resources=debug {broker} -- python3 ledger.py m{id} {mode} {pause}"
        ));
        machine.expect_log(if number == 0 {
            "won election"
        } else {
            "is held by"
        });
        machine
    };
    let mut holder = start(0);
    found_by(&holder);
    let kill = |number| {
        let (started_at, standby) = (now(), start(number));
        if testkit::is_full() {
            // Longer than the age, so that a copy that stands still is noticed.
            let kill_at = started_at + AGE + Duration::from_millis(rng.u64(100..2_100));
            holder.expect_soon(|| now() >= kill_at);
        } else {
            // The first copy may have begun before the standby started.
            (0..2).for_each(|_| await_next_copy(&holder));
        }
        holder.assert_not_logged("program ended");
        let killed_at = now();
        holder.kill();
        let age = killed_at.saturating_sub(found_by(&standby));
        let limit = testkit::sized(killed_at - started_at, AGE);
        assert!(
            age <= limit,
            "{mode}, seed {seed}: {age:?}\n{}",
            holder.log()
        );
        if age > limit * 2 / 3 {
            println!("close to the limit, {age:?}:\n{}", holder.log());
        }
        // Each machine keeps the writes of its last moments, which the copy lacked.
        if number > 1 {
            let _ =
                std::fs::remove_dir_all(bench.path(&format!("m{}/.mqraft/set-aside", number % 2)));
        } else {
            standby.assert_not_logged("set aside");
        }
        holder = standby;
        age
    };
    kills.rounds().map(|done| done + 1).map(kill).collect()
}

fn await_next_copy(holder: &Process) {
    let copies = || holder.log().matches("stored a copy").count();
    let before = copies();
    holder.expect_soon(|| copies() > before);
}

/// When the last transaction was made that a machine's program has found.
fn found_by(machine: &Process) -> Duration {
    machine.expect_soon(|| machine.stdout().ends_with('\n'));
    let report = machine.stdout();
    let [_, at, "ok"] = report.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{report}\n{}", machine.log());
    };
    Duration::from_secs_f64(at.parse().unwrap())
}
