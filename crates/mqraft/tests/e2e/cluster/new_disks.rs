//! Real machines after a power cut, with a new disk or an old image: one program, rising tokens, no key lost.

#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use testkit::machines::{Life, now};
use testkit::{Bench, Broker, Process, wait_for};

/// Two claims have to run out, one after the other.
const TWO_CLAIMS: Duration = Duration::from_mins(1);

fn boot(bench: &Bench, id: &str) -> Process {
    bench.machine(id, &format!("--auto {}", bench.insecure()))
}

fn ask(bench: &Bench, words: &str) -> String {
    bench.ask(words).stdout
}

fn await_status(bench: &Bench, words: &str) {
    let says = || ask(bench, "status").contains(words);
    assert!(wait_for(TWO_CLAIMS, says), "{}", ask(bench, "status"));
}

fn put(bench: &Bench, key: &str) {
    bench.ask_ok(&format!("put {key} open"));
}

/// The machines die, and the broker forgets what it had retained.
fn cut_power(bench: &mut Bench, machines: impl IntoIterator<Item = Process>) {
    // The broker dies first, or the last machine could see its peer's will and continue alone.
    bench.broker = None;
    machines.into_iter().for_each(|mut machine| machine.kill());
    bench.broker = Some(Broker::start());
}

/// The program runs again, on one of these machines and with a token above all earlier ones.
fn await_program(bench: &Bench, since: Duration, machines: &[&Process]) -> Life {
    let is_on = |life: &Life| {
        machines
            .iter()
            .any(|machine| machine.is_called(&life.machine))
    };
    let runs = || bench.running_since(since).filter(is_on).is_some();
    let logs = || {
        machines
            .iter()
            .map(|machine| machine.log())
            .collect::<String>()
    };
    assert!(wait_for(TWO_CLAIMS, runs), "{}", logs());
    bench.lives().pop().unwrap()
}

fn assert_highest_token(bench: &Bench) {
    let lives = bench.lives();
    let (last, earlier) = lives.split_last().unwrap();
    assert!(
        earlier.iter().all(|life| life.token < last.token),
        "{lives:?}"
    );
}

#[test]
fn a_new_disk_that_boots_first_gives_way_and_keeps_its_keys() {
    let mut bench = Bench::start();
    let machines = ["a", "b", "c"].map(|id| boot(&bench, id));
    await_status(&bench, "3 of 3 voters online");
    put(&bench, "door");
    cut_power(&mut bench, machines);
    bench.replace_disk("a");
    let cut = now();
    let a = boot(&bench, "a");
    await_program(&bench, cut, &[&a]);
    put(&bench, "position");

    let (b, c) = (boot(&bench, "b"), boot(&bench, "c"));
    await_program(&bench, cut, &[&b, &c]);
    assert_highest_token(&bench);
    a.expect_log("takes precedence");
    for _ in 0..5 {
        assert_eq!(ask(&bench, "get door").trim(), "open");
    }
    drop((b, c));
    let has_kept = || ask(&bench, "get position").trim() == "open";
    assert!(wait_for(TWO_CLAIMS, has_kept), "{}", a.log());
}

#[test]
fn an_old_image_of_the_founder_joins_the_intact_machines_anew() {
    let mut bench = Bench::start();
    let a = boot(&bench, "a");
    await_program(&bench, Duration::ZERO, &[&a]);
    take_image(&bench, a, "a");
    let a = boot(&bench, "a");
    await_status(&bench, "a is leader");
    let machines = [a, boot(&bench, "b"), boot(&bench, "c")];
    await_status(&bench, "3 of 3 voters online");
    put(&bench, "door");
    cut_power(&mut bench, machines);
    put_image_back(&bench, "a");
    let cut = now();
    let a = boot(&bench, "a");
    await_program(&bench, cut, &[&a]);

    let b = boot(&bench, "b");
    b.expect_log("put back from an old copy");
    let (c, met) = (boot(&bench, "c"), now());
    await_program(&bench, met, &[&a, &b, &c]);
    assert_highest_token(&bench);
    await_status(&bench, "3 of 3 voters online");
    assert_eq!(ask(&bench, "get door").trim(), "open");
}

#[test]
fn a_pair_without_keys_runs_again_after_its_voter_got_a_new_disk() {
    let bench = Bench::start();
    let mut a = boot(&bench, "a");
    await_program(&bench, Duration::ZERO, &[&a]);
    let b = bench.machine("b", &format!("--join {}", bench.insecure()));
    // Only a disk that has the token can keep the next one above it.
    b.expect_log("is held by \"a\"");
    b.expect_soon(|| {
        let status: serde_json::Value =
            serde_json::from_str(&ask(&bench, "status -o json")).unwrap_or_default();
        let applied = |node: usize| status["nodes"][node]["applied_index"].as_u64();
        applied(0).is_some() && applied(0) == applied(1)
    });
    a.kill();
    bench.replace_disk("a");
    let (a, replaced) = (boot(&bench, "a"), now());
    await_program(&bench, replaced, &[&a, &b]);
    assert_highest_token(&bench);
}

fn boot_in_pair(bench: &Bench, id: &str, plan: &str) -> Process {
    let flags = format!("{plan} --tiebreaker broker {}", bench.insecure());
    bench.machine(id, &flags)
}

/// Stops the machine, and makes the directory `image` of its disk.
fn take_image(bench: &Bench, mut machine: Process, id: &str) {
    machine.signal(Signal::TERM);
    machine.exit_code();
    let copy = Command::new("cp")
        .arg("-a")
        .args([bench.path(id), bench.path("image")])
        .status();
    assert!(copy.unwrap().success());
}

fn put_image_back(bench: &Bench, id: &str) {
    bench.replace_disk(id);
    fs::rename(bench.path("image"), bench.path(id)).unwrap();
}

#[test]
fn the_intact_machine_of_a_pair_wins_over_an_image_that_boots_first() {
    let mut bench = Bench::start();
    let a = boot_in_pair(&bench, "a", "--auto");
    await_program(&bench, Duration::ZERO, &[&a]);
    put(&bench, "old");
    take_image(&bench, a, "a");
    let machines =
        [("a", "--auto"), ("b", "--join")].map(|(id, plan)| boot_in_pair(&bench, id, plan));
    await_status(&bench, "survives: the loss of a or b");
    put(&bench, "door");
    put(&bench, "gate");
    cut_power(&mut bench, machines);
    put_image_back(&bench, "a");
    let cut = now();
    let a = boot_in_pair(&bench, "a", "--auto");
    await_program(&bench, cut, &[&a]);
    // The broker has forgotten, so only the clock can tell.
    assert_highest_token(&bench);

    let b = boot_in_pair(&bench, "b", "--join");
    b.expect_log("taking over without a: it is back with an old copy");
    await_program(&bench, now(), &[&a, &b]);
    assert_highest_token(&bench);
    // The broker no longer shows whether a had written alone before its disk went back.
    await_status(&bench, "mqraft take-over b");
    bench.ask_ok("take-over b --yes");
    assert_eq!(ask(&bench, "get gate").trim(), "open");
}

#[test]
fn a_stopped_service_stays_stopped_beside_a_new_disk() {
    let mut bench = Bench::start();
    let machines =
        [("a", "--auto"), ("b", "--join")].map(|(id, plan)| boot_in_pair(&bench, id, plan));
    await_status(&bench, "survives: the loss of a or b");
    bench.ask_ok("service stop default");
    cut_power(&mut bench, machines);
    bench.replace_disk("a");
    let lives = bench.lives().len();
    let [_a, b] = ["a", "b"].map(|id| boot_in_pair(&bench, id, "--join"));
    b.expect_log("taking over without a: it is back with an empty data directory");
    await_status(&bench, "2 of 2 voters online");
    await_status(&bench, "stopped");
    assert_eq!(bench.lives().len(), lives);
}

/// A node with `--voters` reads the broker's record too.
#[test]
fn the_broker_tells_a_cluster_on_a_new_disk_of_earlier_terms() {
    let bench = Bench::start();
    let start = || bench.launch("node --id a --data-dir a --voters a");
    let term = || {
        let status: serde_json::Value =
            serde_json::from_str(&ask(&bench, "status -o json")).unwrap_or_default();
        let node = &status["nodes"][0];
        node["term"].as_u64().filter(|_| node["is_leader"] == true)
    };
    let mut a = start();
    a.expect_soon(|| term().is_some());
    let before = term();
    a.kill();
    bench.replace_disk("a");
    start().expect_soon(|| term() > before);
}

/// The second of three machines stops long after the first.
#[test]
fn a_system_shutdown_leaves_the_votes_where_a_stop_passes_them_on() {
    for (state, voters) in [("stopping", "1 of 3"), ("running", "1 of 1")] {
        let bench = Bench::start();
        testkit::write_script(
            bench.path("systemctl"),
            format!("#!/bin/sh\necho {state}\n"),
        );
        let path = format!(
            "{}:{}",
            bench.path("").display(),
            std::env::var("PATH").unwrap()
        );
        let mut b = bench.machine_command("b", &format!("--auto {}", bench.insecure()));
        b.env("PATH", path);
        let (_a, mut c) = (boot(&bench, "a"), boot(&bench, "c"));
        let mut b = Process::start(b, &bench);
        await_status(&bench, "3 of 3 voters online");
        c.kill();
        b.expect_log("c is offline");
        bench.write_until_a_stop_is_no_power_down();
        b.signal(Signal::TERM);
        b.exit_code();
        await_status(&bench, &format!("{voters} voters"));
    }
}
