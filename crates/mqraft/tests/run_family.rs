//! Processes beside the program's first one: orphans, daemons, and what a job leaves behind.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use testkit::{require_mosquitto, wait_for};

use crate::bench::{Bench, PATIENCE, Process};

/// Waits for line `number`, from 0, of a file of pids.
#[track_caller]
fn pid_in(bench: &Bench, file: &str, number: usize) -> Pid {
    let read = || {
        let text = fs::read_to_string(bench.path(file)).ok()?;
        Pid::from_raw(text.lines().nth(number)?.parse().ok()?)
    };
    assert!(wait_for(PATIENCE, || read().is_some()), "{file} {number}");
    read().expect("it was there")
}

/// Kills a process, and waits until not even a zombie is left.
#[track_caller]
fn expect_reaped(pid: Pid) {
    kill_process(pid, Signal::KILL).expect("it runs");
    assert!(wait_for(PATIENCE, || test_kill_process(pid).is_err()));
}

/// mqraft gets children that it has not started as process 1 of a container, and here from the shell that
/// it replaces. The long TTL shows that no renewal is needed to reap.
#[test]
fn orphans_are_reaped_while_mqraft_waits_and_while_the_program_runs() {
    require_mosquitto!();
    let bench = Bench::start();
    let program = "(sleep 600 & echo $! >> orphans); exec sleep 600";
    let script = "for _ in 1 2; do sleep 60 & echo $! >> orphans; done; exec \"$@\"";
    let mut shell = bench.command_of("sh".as_ref(), "-c");
    shell.args([
        script,
        "sh",
        env!("CARGO_BIN_EXE_mqraft"),
        "run",
        "--ttl",
        "10m",
    ]);
    shell
        .args(bench.insecure().split(' '))
        .args(["--", "sh", "-c", program]);
    let run = Process::start(shell, &bench);
    assert!(run.await_log("waiting for the cluster"), "{}", run.log());
    expect_reaped(pid_in(&bench, "orphans", 0));

    let _node = bench.process(&bench.lone_node("gw-1"));
    expect_reaped(pid_in(&bench, "orphans", 2));
    expect_reaped(pid_in(&bench, "orphans", 1));
    assert!(!run.log().contains("program ended"), "{}", run.log());
}
