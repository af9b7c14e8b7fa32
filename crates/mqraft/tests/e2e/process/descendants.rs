//! Processes beside the program's first one: orphans, daemons, and what a job leaves behind.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use testkit::{Bench, Process, eventually, is_dead};

/// Waits for line `number`, from 0, of a file of pids.
#[track_caller]
fn pid_in(bench: &Bench, file: &str, number: usize) -> Pid {
    let read = || {
        let text = fs::read_to_string(bench.path(file)).ok()?;
        Pid::from_raw(text.lines().nth(number)?.parse().ok()?)
    };
    eventually!(|| read().is_some(), "{file} {number}");
    read().expect("it was there")
}

/// Kills a process, and waits until not even a zombie is left.
#[track_caller]
fn expect_reaped(pid: Pid) {
    kill_process(pid, Signal::KILL).expect("it runs");
    eventually!(|| test_kill_process(pid).is_err());
}

/// mqraft gets children that it has not started as process 1 of a container, and here from the shell that
/// it replaces. The long TTL shows that no renewal is needed to reap.
#[test]
fn orphans_are_reaped_while_mqraft_waits_and_while_the_program_runs() {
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
    run.expect_log("waiting for the cluster");
    expect_reaped(pid_in(&bench, "orphans", 0));

    let _node = bench.lone_voter();
    expect_reaped(pid_in(&bench, "orphans", 2));
    expect_reaped(pid_in(&bench, "orphans", 1));
    run.assert_not_logged("program ended");
}

/// Writes the file `program`, which starts a daemon and ends. As with `daemon(3)`, the child calls `setsid`
/// when its parent has gone.
fn write_daemon(bench: &Bench) {
    let daemon = "trap 'echo reloaded >&2' USR1; trap 'exit 5' TERM; echo $$ >> daemons
                  while true; do sleep 0.02; done";
    bench.write("daemon", daemon);
    let program = "(until grep -q ') Z' /proc/$$/stat; do :; done; exec setsid sh daemon) &";
    bench.write("program", program);
}

#[test]
fn a_daemon_that_forks_is_the_program() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let _node = bench.lone_voter();
    write_daemon(&bench);
    let mut run = bench.launch("run --grace 1m -- sh program");
    let first = pid_in(&bench, "daemons", 0);
    run.expect_log("goes on as a daemon");
    let log = run.log();
    let named = format!("process {first} \"");
    let warns = |line: &str| line.contains("WARN") && line.contains(&named);
    assert!(log.lines().any(warns), "{log}");
    run.signal(Signal::USR1);
    run.expect_log("reloaded");

    kill_process(first, Signal::TERM).expect("it runs");
    run.expect_log("by itself with exit code 5");
    let second = pid_in(&bench, "daemons", 1);
    let is_followed = || run.log().matches("goes on as a daemon").count() == 2;
    run.expect_soon(is_followed);
    run.expect_exit_on(Signal::TERM, 5);
    assert!(is_dead(second));
}

#[test]
fn a_helper_that_is_left_behind_is_ended_with_a_warning() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let start = |words: &str, program: &str| {
        let mut command = bench.command(&format!("{words} {} -- sh -c", bench.insecure()));
        command.arg(program);
        Process::start(command, &bench)
    };
    let run = start("run", "sleep 600 & echo $! >> helpers");
    pid_in(&bench, "helpers", 1);
    assert!(is_dead(pid_in(&bench, "helpers", 0)), "before the next run");
    run.expect_log("in the foreground");

    let mut lock = start("lock job", "setsid sleep 600 & echo $! > agent");
    lock.expect_exit(0);
    assert!(is_dead(pid_in(&bench, "agent", 0)));
    lock.assert_logged("in the foreground");
}

/// Its parent waits for it, so it is no orphan, and it has left the program's group.
#[test]
fn a_worker_in_a_session_of_its_own_gets_sigterm_with_the_program() {
    let bench = Bench::start();
    let _node = bench.lone_voter();
    let worker = "trap 'touch told; exit' TERM; echo $$ > worker; while true; do sleep 0.05; done";
    bench.write("work", worker);
    let mut command = bench.command(&format!("run --grace 20s {} -- sh -c", bench.insecure()));
    command.arg("setsid sh work & trap '' TERM; wait");
    let mut run = Process::start(command, &bench);
    pid_in(&bench, "worker", 0);
    run.signal(Signal::TERM);
    run.exit_code();
    assert!(bench.path("told").exists(), "{}", run.log());
}
