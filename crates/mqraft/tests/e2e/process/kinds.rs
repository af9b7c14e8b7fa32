//! `mqraft run` with `--on-promote`, `--container` and `--unit`. The engine and `systemctl` are scripts here;
//! packages/deb/test.sh runs a unit under the real systemd.

#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use testkit::{Answer, Bench, Process};

const PROMOTE: &str = "--on-promote=echo up $MQRAFT_NODE >> notes";
const DEMOTE: &str = "--on-demote=echo down $MQRAFT_NODE >> notes";

/// An engine whose container `door` runs as long as the file `running` is there: no signal to a client ends it.
const ENGINE: &str = r#"#!/bin/sh
for name; do :; done
[ "$name" = door ] || { echo "Error: No such container: $name" >&2; exit 1; }
case "$*" in
  *RestartPolicy*) echo always ;;
  container\ inspect*) if [ -e running ]; then echo true running; else echo false exited; fi ;;
  start*) touch running; echo start >> notes ;;
  wait*) while [ -e running ]; do sleep 0.02; done; echo 3 ;;
  stop* | kill*) echo "$1" >> notes; rm running ;;
esac
"#;

/// `mqraft run` that finds the scripts of the bench's `bin` before any real tool.
fn run(bench: &Bench, id: &str, flags: &[&str]) -> Command {
    let mut command = bench.command(&format!("run --id {id} --ttl 10m {}", bench.insecure()));
    let path = std::env::var("PATH").expect("a path");
    let path = format!("{}:{path}", bench.path("bin").display());
    command.args(flags).env("PATH", path);
    command
}

fn start(bench: &Bench, id: &str, flags: &[&str]) -> Process {
    Process::start(run(bench, id, flags), bench)
}

fn install(bench: &Bench, tool: &str, script: &str) {
    fs::create_dir_all(bench.path("bin")).expect("a directory");
    testkit::write_script(bench.path(&format!("bin/{tool}")), script);
}

/// The first notes must be these.
#[track_caller]
fn expect_notes(bench: &Bench, process: &Process, expected: &[&str]) {
    let notes = || fs::read_to_string(bench.path("notes")).unwrap_or_default();
    process.expect_soon(|| notes().lines().count() >= expected.len());
    let notes = notes();
    let first: Vec<&str> = notes.lines().take(expected.len()).collect();
    assert_eq!(first, expected, "{}", process.log());
}

#[test]
fn a_warm_standby_is_promoted_after_the_other_is_demoted() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let mut first = start(&bench, "one", &[PROMOTE, DEMOTE]);
    expect_notes(&bench, &first, &["up one"]);
    let mut second = start(&bench, "two", &[PROMOTE, DEMOTE]);
    second.expect_log("is held by \"one\"");
    first.signal(Signal::TERM);
    expect_notes(&bench, &second, &["up one", "down one", "up two"]);
    assert!(first.exit_code().is_some());
    second.kill();
    expect_notes(
        &bench,
        &second,
        &["up one", "down one", "up two", "down two"],
    );
}

#[test]
fn each_promotion_has_its_demotion_and_a_failed_one_starts_no_program() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let second_time = "--on-promote=echo up >> notes; [ -e tried ] || { touch tried; exit 4; }";
    let flags = [
        second_time,
        DEMOTE,
        "--",
        "sh",
        "-c",
        "echo program >> notes",
    ];
    let run = start(&bench, "one", &flags);
    let pairs = [
        "up", "down one", "up", "program", "down one", "up", "program",
    ];
    expect_notes(&bench, &run, &pairs);
    run.assert_logged("--on-promote ended with exit code 4");
}

#[test]
fn a_promotion_that_fails_or_hangs_gives_way() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let hangs = ["--on-promote=sleep 600", "--promote-timeout=100ms"];
    let first = start(&bench, "one", &hangs);
    first.expect_log("--on-promote has not ended within 100ms");
    let second = start(&bench, "two", &[PROMOTE, "--name=default"]);
    expect_notes(&bench, &second, &["up two"]);
}

#[test]
fn a_second_program_without_a_name_is_refused() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let first = start(&bench, "one", &[PROMOTE]);
    expect_notes(&bench, &first, &["up one"]);
    let mut second = start(&bench, "two", &["--", "sleep", "600"]);
    second.expect_exit(2);
    second.assert_logged("give each its own --name");
    let named = start(&bench, "two", &[PROMOTE, "--name=other"]);
    expect_notes(&bench, &named, &["up one", "up two"]);
}

#[test]
fn a_container_is_stopped_at_the_start_restarted_and_ended_with_or_without_mqraft() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    install(&bench, "docker", ENGINE);
    bench.write("running", "");
    let flags = ["--container=docker:door", DEMOTE];
    let mut run = start(&bench, "one", &flags);
    let mut notes = vec!["stop", "start"];
    expect_notes(&bench, &run, &notes);
    run.expect_log("runs without a claim");
    run.assert_logged("has the restart policy \"always\"");

    fs::remove_file(bench.path("running")).expect("it runs");
    notes.extend(["down one", "start"]);
    expect_notes(&bench, &run, &notes);
    run.expect_log("exit code 3");

    run.expect_exit_on(Signal::TERM, 0);
    notes.extend(["stop", "down one", "start"]);
    let mut run = start(&bench, "one", &flags);
    expect_notes(&bench, &run, &notes);

    run.kill();
    notes.extend(["kill", "down one"]);
    expect_notes(&bench, &run, &notes);
}

/// As with Podman, the container is the child of a monitor, and only that records its end.
#[test]
fn a_kill_lets_podmans_monitor_record_the_end_of_its_container() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let monitor = "#!/bin/sh\nsleep 600 &\necho start >> notes\nwait\necho recorded >> notes\n";
    install(&bench, "conmon", monitor);
    let detached = "setsid -f conmon --exit-dir . >/dev/null 2>&1";
    let engine = ENGINE.replace("echo start >> notes", detached);
    install(&bench, "podman", &engine);
    let mut run = start(&bench, "one", &["--container=podman:door"]);
    expect_notes(&bench, &run, &["start"]);
    run.kill();
    expect_notes(&bench, &run, &["start", "recorded"]);
}

/// The container may go on, so no other machine may start its own.
#[test]
fn an_engine_that_does_not_answer_blocks_the_move() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    install(
        &bench,
        "docker",
        &ENGINE.replace("for name", "[ -e deaf ] && exit 1\nfor name"),
    );
    let run = start(&bench, "one", &["--container=docker:door"]);
    expect_notes(&bench, &run, &["start"]);
    bench.write("deaf", "");
    run.signal(Signal::TERM);
    run.expect_log("is blocked: the stop of docker:door ended with exit code 1");
    run.assert_logged("it may still run on this machine");
}

#[test]
fn what_is_missing_is_named_at_the_start_with_its_remedy() {
    let bench = Bench::start();
    let refused = |flags: &[&str], why| {
        Answer::of(run(&bench, "one", flags), &bench).expect_failure(2, why);
    };
    install(&bench, "docker", ENGINE);
    install(
        &bench,
        "podman",
        "#!/bin/sh\necho permission denied >&2; exit 125",
    );
    install(&bench, "systemctl", "#!/bin/sh\necho LoadState=not-found");
    refused(&["--container=gate"], "`docker create --name gate IMAGE`");
    refused(
        &["--container=podman:gate"],
        "permission denied: start the engine",
    );
    refused(
        &["--unit=gate"],
        "--unit gate.service: no such unit: install it",
    );
    refused(&["--unit=gate.timer"], "name a .service");
    refused(&["--unit=gate", "--", "true"], "cannot be used with");
    refused(&[DEMOTE], "<CMD>");
}
