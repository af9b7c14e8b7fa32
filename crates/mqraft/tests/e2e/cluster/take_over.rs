//! `--take-over-after` on real processes: a machine that returns alone, and one that returns with writes of its own.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{Bench, PlainClient, Process, eventually};

/// A machine whose service appends its name to a file in its directory, and to one that all share.
fn machine(bench: &Bench, id: &str) -> Process {
    fs::create_dir_all(bench.path(&format!("{id}-files"))).expect("a directory");
    // The tests count the starts, so a pause of a busy machine must not end a claim.
    let (failover, take_over) = testkit::sized(("6s", "12s"), ("3s", "6s"));
    let line = format!(
        "run --id {id} --data-dir {id} --auto --tiebreaker broker --failover {failover} --take-over-after {take_over} --sync-dir {id}-files {}",
        bench.insecure()
    );
    let program = format!("echo {id} >> {id}-files/starts; echo {id} >> starts; exec sleep 600");
    let mut command = bench.command(&line);
    command.args(["--", "sh", "-c", &program]);
    Process::start(command, bench)
}

fn status(bench: &Bench) -> Value {
    serde_json::from_str(&bench.ask("status -o json").stdout).unwrap_or_default()
}

fn await_ready(bench: &Bench) {
    let is_ready = || status(bench)["survives"]["loss_of"] == json!(["a", "b"]);
    eventually!(is_ready, "{}", status(bench));
}

/// The copies that have not changed since the leader began to vote alone.
fn unchanged_copies(bench: &Bench) -> Value {
    let hint = PlainClient::connect(&bench.url()).retained_payload("raft/default/leader");
    serde_json::from_str::<Value>(&hint).expect("a leader")["unchanged"].take()
}

fn await_starts(bench: &Bench, file: &str, expected: &str) {
    let starts = || fs::read_to_string(bench.path(file)).unwrap_or_default();
    eventually!(|| starts() == expected, "{file}: {:?}", starts());
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let bench = Bench::without_broker();
    let node = "node --id a --auto --data-dir a --insecure --broker mqtt://127.0.0.1:1";
    let cases = [
        ("60s", "add --tiebreaker broker or --fence"),
        ("9s --tiebreaker broker --failover 5s", "here 10s"),
        ("0s --tiebreaker broker", "here 6s"),
        ("25h --tiebreaker broker", "at most 24h"),
        (
            "60s --fence true --broker mqtt://127.0.0.1:2",
            "2 are given",
        ),
    ];
    for (flags, words) in cases {
        bench
            .run(&format!("{node} --take-over-after {flags}"))
            .expect_failure(2, words);
    }
}

#[test]
fn a_machine_takes_over_by_itself_and_its_peer_keeps_the_newer_writes_and_files() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let mut a = machine(&bench, "a");
    await_starts(&bench, "starts", "a\n");
    let mut b = machine(&bench, "b");
    await_ready(&bench);
    a.kill();
    await_starts(&bench, "b-files/starts", "a\nb\n");
    bench.ask_ok("put only-on-b 1");
    eventually!(|| unchanged_copies(&bench).is_null());
    b.kill();

    let a = machine(&bench, "a");
    a.expect_log("taking over without b");
    let put = || bench.ask("put only-on-a 1 --timeout 2s");
    eventually!(
        || put().stderr.contains("has taken over without b"),
        "{:?}",
        put()
    );
    bench
        .ask_ok("take-over a --yes")
        .assert_stderr_has("only b had acknowledged");
    bench.ask_ok("put only-on-a 1");
    let page = || bench.ask("status").stdout;
    eventually!(|| page().contains("service accept-copy"), "{}", page());
    await_starts(&bench, "starts", "a\nb\n");

    let b = machine(&bench, "b");
    b.expect_log("is kept in b/set-aside-1.snapshot");
    await_starts(&bench, "b-files/starts", "a\nb\nb\n");
    await_ready(&bench);
    assert_eq!(bench.ask_ok("list only- --keys-only").stdout, "only-on-a\n");
    a.assert_not_logged("Stop ");
    b.assert_not_logged("Stop ");
    let kept = raft_over_mqtt::admin::read_snapshot(bench.path("b/set-aside-1.snapshot"));
    let kept = kept.expect("a whole snapshot");
    assert!(kept.store().get(b"only-on-b").value.is_some());
    eventually!(|| page().contains("b/set-aside-1.snapshot"), "{}", page());
    eventually!(|| bench.ask("status --check").code == Some(0));
}

#[test]
fn a_service_whose_files_had_not_changed_starts_after_both_machines_were_stopped() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let mut a = machine(&bench, "a");
    await_starts(&bench, "starts", "a\n");
    let mut b = machine(&bench, "b");
    await_ready(&bench);
    b.signal(Signal::TERM);
    b.exit_code();
    eventually!(|| unchanged_copies(&bench).is_array());
    a.signal(Signal::TERM);
    a.exit_code();
    let _b = machine(&bench, "b");
    await_starts(&bench, "b-files/starts", "a\nb\n");
}
