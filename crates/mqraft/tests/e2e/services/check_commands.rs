//! The command of a check behaves as it does at a prompt.

#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Bench, Process, Text, is_dead, program_or_skip, require, sized};

const QUICK: &str = "--check-interval 100ms";

fn run(bench: &Bench, arguments: &[&str]) -> Process {
    let mut command = bench.command(&format!("run {} {QUICK}", bench.insecure()));
    command.args(arguments);
    Process::start(command, bench)
}

/// The processes that a check has noted in a file.
fn noted(bench: &Bench, file: &str) -> Vec<Pid> {
    let text = fs::read_to_string(bench.path(file)).unwrap_or_default();
    text.lines()
        .filter_map(|line| Pid::from_raw(line.parse().ok()?))
        .collect()
}

/// The service has the name of a daemon in all its settings, and must notice the daemon's end.
fn notices_the_end(bench: &Bench, name: &str, service: &Process) {
    service.expect_log("this machine is unfit");
    std::os::unix::fs::symlink("/bin/sleep", bench.path(name)).expect("a link");
    let mut daemon = Command::new(bench.path(name));
    daemon.arg("600");
    let mut daemon = Process::start(daemon, bench);
    service.expect_log("program is healthy");
    daemon.kill();
    service.expect_log("running the --on-demote command");
    let variables = fs::read_to_string(bench.path("variables")).expect("the check has run");
    variables.assert_lacks("_MQRAFT_ARG");
}

#[test]
fn pgrep_finds_no_process_of_mqraft_run() {
    require!(program_or_skip("pgrep"));
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let name = format!("by-flags-{}", std::process::id());
    let (hook, requires) = (format!(": {name}"), format!("pgrep -f {name} && true"));
    let check = format!("env >> variables # {name}");
    let service = run(
        &bench,
        &[
            "--name",
            &name,
            "--on-promote",
            &hook,
            "--on-demote",
            &hook,
            "--requires",
            &requires,
            "--check",
            &check,
        ],
    );
    notices_the_end(&bench, &name, &service);
    let shown = fs::read_to_string(format!("/proc/{}/comm", service.child.id()));
    assert_eq!(shown.expect("it runs"), "mqraft\n");
    service.assert_not_logged("may always find");
}

#[test]
fn pgrep_finds_no_process_of_a_section() {
    require!(program_or_skip("pgrep"));
    let bench = Bench::start();
    let name = format!("in-section-{}", std::process::id());
    let section = format!(
        "[service.{name}]\ncommand = 'env > variables; exec sleep 600 # {name}'\non-demote = ': {name}'\n\
         requires = 'pgrep -f {name}'\ncheck = 'test -s variables'\ncheck-interval = '100ms'\n"
    );
    bench.write("node.toml", section);
    let node = bench.process(&format!("{} --config node.toml", bench.lone_node("gw-1")));
    notices_the_end(&bench, &name, &node);
}

#[test]
fn a_parent_that_pgrep_would_find_is_named() {
    let bench = Bench::start();
    let mut command = bench.command_of("timeout".as_ref(), "60");
    command
        .arg(testkit::todays_program())
        .arg("run")
        .args(bench.insecure().split_whitespace());
    command.args(["--requires", "pgrep -f proxy", "--", "true"]);
    let mut parent = Process::start(command, &bench);
    let is_named = parent.await_log(&format!("may always find process {}", parent.child.id()));
    // Before the assertion: mqraft would outlive a parent that is killed.
    parent.signal(Signal::TERM);
    parent.exit_code();
    assert!(is_named, "{}", parent.log());
}

#[test]
fn a_daemon_that_a_requirement_starts_stays_as_long_as_mqraft() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let requires = "echo $$ >> attempts; rm hang && sleep 600
        kill -0 $(tail -n 1 daemons) && exit
        while echo output; do sleep 0.05; done & echo $! >> daemons";
    let mut service = run(
        &bench,
        &[
            "--requires",
            requires,
            "--check-timeout",
            sized("3s", "1s"),
            "--",
            "sleep",
            "600",
        ],
    );
    service.expect_log("has started sh (process");
    kill_process(noted(&bench, "daemons")[0], Signal::KILL).expect("it runs");
    service.expect_soon(|| noted(&bench, "daemons").len() == 2);

    bench.write("hang", "");
    service.expect_log("took too long, killed sh (process");
    let before = noted(&bench, "attempts").len();
    service.expect_soon(|| noted(&bench, "attempts").len() > before + 2);
    let daemon = noted(&bench, "daemons")[1];
    assert!(!is_dead(daemon));

    service.kill();
    service.expect_log(&format!("what it has started: sh (process {daemon})"));
    service.expect_soon(|| is_dead(daemon));
}

#[test]
fn processes_that_must_not_stay_are_killed_and_named() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let leave = |file: &str| format!("setsid sleep 600 & echo $! >> {file}");
    let many = format!("for _ in $(seq 20); do {}; done", leave("many"));
    let service = run(
        &bench,
        &[
            "--check",
            &leave("one"),
            "--requires",
            &many,
            "--",
            "sleep",
            "600",
        ],
    );
    service.expect_log("could outlast the claim, killed");
    service.expect_log("more than 32 processes, killed");
    let (one, many) = (noted(&bench, "one")[0], noted(&bench, "many"));
    service.assert_logged(&format!("(process {one})"));
    service.expect_soon(|| is_dead(one) && is_dead(many[20]));
    assert!(!is_dead(many[0]));
}
