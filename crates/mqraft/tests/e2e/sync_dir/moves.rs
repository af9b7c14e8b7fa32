//! Moves, limits and mistakes, as an operator meets them.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use testkit::{Bench, Process, SlowPath, python_or_skip, require};

/// Prints the notes that it finds, and adds one when it starts and when it is told to end.
fn program() -> String {
    let nap = crate::process::nap(0.05);
    format!(
        r#"cd $MQRAFT_NODE; trap 'echo ended >> notes; exit 0' TERM INT
    found=$(cat notes); echo $MQRAFT_NODE >> notes; echo found: $found; while :; do {nap}; done"#
    )
}

fn machine_at(bench: &Bench, url: &str, id: &str, flags: &str, program: &str) -> Process {
    let mut command = bench.command(&format!(
        "run --name door --id {id} --sync-dir {id} {flags} --insecure --broker {url}"
    ));
    command.args([
        "--on-demote",
        "echo demoted >> $MQRAFT_NODE/notes",
        "--",
        "sh",
        "-c",
        program,
    ]);
    Process::start(command, bench)
}

pub(super) fn machine(bench: &Bench, id: &str, flags: &str) -> Process {
    machine_at(bench, &bench.url(), id, flags, &program())
}

/// A cluster, and the directory of machine `a` with a first note.
pub(super) fn cluster() -> (Process, Bench) {
    let bench = Bench::start();
    fs::create_dir(bench.path("a")).unwrap();
    bench.write("a/notes", "first\n");
    (bench.lone_leader(), bench)
}

pub(super) fn service(bench: &Bench) -> serde_json::Value {
    bench.ask_ok("service list -o json").json()["services"][0].clone()
}

#[track_caller]
pub(super) fn expect_found(machine: &Process, notes: &str) {
    machine.expect_soon(|| machine.stdout().ends_with(&format!("found: {notes}\n")));
}

pub(super) fn await_standby(bench: &Bench, standby: &Process) {
    standby.expect_soon(|| {
        bench.ask_ok("service list -o json").json()["services"][0]["standbys"][0]["state"]
            == "ready"
    });
}

#[test]
fn a_move_and_a_shutdown_take_every_last_write_along_also_over_a_slow_link() {
    let (_node, bench) = cluster();
    let slow = SlowPath::to(bench.mosquitto().port(), Duration::from_millis(150));
    let mut b = machine_at(&bench, &slow.url(), "b", "--sync-age 1h", &program());
    b.expect_log("waiting a moment for a machine that has files");
    let mut a = machine(&bench, "a", "--sync-age 1h");
    expect_found(&a, "first");
    await_standby(&bench, &b);
    bench.ask_ok("service move door --no-wait");
    expect_found(&b, "first a ended demoted");
    b.expect_exit_on(Signal::TERM, 0);
    expect_found(&a, "first a ended demoted b ended demoted");
    a.expect_exit_on(Signal::INT, 0);

    bench
        .ask_ok("service files door")
        .assert_stdout_has("notes\n54 bytes, stored by a");
    assert_eq!(
        bench.ask_ok("service files door --to copy -o json").json()["files"][0]["path"],
        "notes"
    );
    assert_eq!(
        fs::read(bench.path("copy/notes")).unwrap(),
        fs::read(bench.path("a/notes")).unwrap()
    );
    bench
        .ask("service files door --to copy")
        .expect_failure(1, "is not empty");
    bench.ask_ok("service remove door");
    bench
        .ask("service files door")
        .expect_failure(1, "there is no service");
    let left = testkit::runtime().block_on(async {
        let files = raft_over_mqtt::kv::KeyRange::Prefix("_/files/".into());
        testkit::client(&bench.url())
            .await
            .kv()
            .list(files)
            .await
            .unwrap()
    });
    assert_eq!(left.pairs, []);
}

#[test]
fn above_the_limit_the_service_runs_on_with_its_own_files_and_status_says_so() {
    let (_node, bench) = cluster();
    let mut a = machine(&bench, "a", "--sync-age 2s");
    expect_found(&a, "first");
    a.expect_soon(|| bench.ask("service files door").stdout.contains("notes"));
    fs::File::create(bench.path("a/large"))
        .unwrap()
        .set_len(1 << 40)
        .unwrap();
    let fault = "are no longer copied: a has more than the limit of 32 MiB";
    a.expect_soon(|| {
        bench
            .ask("status")
            .stdout
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
            .contains(fault)
    });
    bench.ask("service move door").expect_failure(1, fault);
    a.assert_not_logged("program ended");
    a.expect_exit_on(Signal::TERM, 0);
    let a = machine(&bench, "a", "--sync-age 2s");
    expect_found(&a, "first a ended demoted");
    a.expect_log(fault);
    fs::remove_file(bench.path("a/large")).unwrap();
    a.expect_log("is current again");
    a.expect_soon(|| !bench.ask("service list").stdout.contains("no longer"));
}

#[test]
fn a_machine_that_cannot_restore_the_files_starts_nothing_and_is_unfit_until_it_can() {
    let (_node, bench) = cluster();
    let a = machine(&bench, "a", "");
    expect_found(&a, "first");
    let b = machine(&bench, "b", "");
    await_standby(&bench, &b);
    bench.write("b/.mqraft/new", "a file where a folder is needed");
    // The standby may notice the file before the order comes. Only a move to a named machine gives the cause then, too.
    bench
        .ask("service move door --to b")
        .expect_failure(1, "cannot write b/.mqraft/new");
    b.expect_soon(|| {
        service(&bench)["standbys"][0]["state"] == "unfit" && service(&bench)["machine"] == "a"
    });
    b.assert_not_logged("program started");
    fs::remove_file(bench.path("b/.mqraft/new")).unwrap();
    await_standby(&bench, &b);
}

#[test]
fn writes_through_a_mapping_are_copied_although_they_change_no_time() {
    require!(python_or_skip());
    let (_node, bench) = cluster();
    let program = r#"exec python3 -c '
import mmap, time
file = open("a/notes", "r+b"); notes = mmap.mmap(file.fileno(), 0)
notes[:5] = b"early"; time.sleep(3); notes[:5] = b"later"; print(flush=True); time.sleep(600)'"#;
    let a = machine_at(&bench, &bench.url(), "a", "--sync-age 1s", program);
    a.expect_soon(|| !a.stdout().is_empty());
    a.expect_soon(|| {
        let _ = fs::remove_dir_all(bench.path("copy"));
        bench.ask("service files door --to copy");
        fs::read(bench.path("copy/notes")).is_ok_and(|notes| notes == b"later\n")
    });
}

#[test]
fn a_program_that_outlasts_an_outage_keeps_its_files_and_is_copied_again() {
    let (_node, mut bench) = cluster();
    let a = machine(&bench, "a", "--on-outage keep --failover 4s");
    expect_found(&a, "first");
    bench.broker().kill();
    a.expect_log("left the program running");
    bench.write("a/buffered", "in the outage");
    bench.broker().restart();
    a.expect_log("the program runs on");
    a.expect_soon(|| bench.ask("service files door").stdout.contains("buffered"));
    a.assert_not_logged("program ended");
}

#[test]
fn mistakes_are_named_at_the_start() {
    let (_node, bench) = cluster();
    let a = machine(&bench, "a", "");
    a.expect_log("waiting for election");
    for (flags, words) in [
        ("--sync-dir a", "another process copies a"),
        ("--sync-dir a/notes", "it must be a directory"),
        (
            "--sync-dir b --auto --data-dir b/node",
            "holds the node's data directory",
        ),
        ("--sync-exclude x", "--sync-dir"),
        ("--sync-dir b --sync-exclude [", "write a pattern"),
        ("--sync-dir b --sync-age 1ms", "from 500ms"),
        (
            "--address 192.0.2.7/24@nowhere0",
            "there is no interface nowhere0",
        ),
    ] {
        bench
            .run(&format!("run {flags} {} -- true", bench.insecure()))
            .expect_failure(2, words);
    }
}

#[test]
fn a_standby_is_unfit_while_a_file_that_it_would_replace_is_a_mount_point() {
    let mut command = std::process::Command::new("unshare");
    if !command
        .args(["--mount", "true"])
        .status()
        .is_ok_and(|it| it.success())
    {
        return testkit::skip("a mount needs root");
    }
    let (_node, bench) = cluster();
    let a = machine(&bench, "a", "");
    expect_found(&a, "first");
    fs::create_dir(bench.path("b")).unwrap();
    bench.write("b/notes", "own");
    let run = bench.command(&format!(
        "run --name door --id b --sync-dir b {} -- true",
        bench.insecure()
    ));
    let mut command = std::process::Command::new("unshare");
    command.args([
        "--mount",
        "sh",
        "-c",
        r#"mount --bind b/notes b/notes && exec "$0" "$@""#,
    ]);
    command
        .arg(run.get_program())
        .args(run.get_args())
        .current_dir(bench.path(""));
    let b = Process::start(command, &bench);
    b.expect_soon(|| {
        bench
            .ask("service list")
            .stdout
            .contains("b is unfit (cannot restore b/notes, since it is on a mount")
    });
}
