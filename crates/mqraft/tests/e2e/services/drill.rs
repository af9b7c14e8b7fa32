//! `mqraft service drill`.

#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::Write;

use serde_json::Value;
use testkit::terminal::in_terminal;
use testkit::{Bench, Text, eventually, sized};

use super::maintenance::{CHECKED, pump, site, starts};

fn route(bench: &Bench) -> String {
    starts(bench).iter().map(|start| &start[..1]).collect()
}

#[test]
fn a_drill_visits_each_standby_and_returns_without_its_command() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let _sites = ["a", "b", "c"].map(|machine| site(&bench, machine, &CHECKED));
    bench
        .ask_ok("service list")
        .assert_stdout_has("b has not yet been seen running it");

    let mut drill = bench.launch("service drill pump");
    drill.expect_soon(|| drill.stdout().contains("worked on b after"));
    drill.kill();
    bench
        .ask("service pause pump")
        .expect_failure(1, "is in a drill");
    eventually!(
        || pump(&bench)["drill"]["state"] == "passed",
        "{}",
        pump(&bench)
    );
    assert_eq!(route(&bench), "abca");
    assert_eq!(pump(&bench)["target"], Value::Null);
    eventually!(|| bench.ask("status --check").code == Some(0));
    let status = bench.ask_ok("status").stdout;
    status.assert_contains("b last ran it");
    status.assert_contains("c last ran it");
}

#[test]
fn a_drill_asks_first_and_returns_at_the_first_failure() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    bench.write("broken-b", "");
    let _sites = ["a", "b", "c"].map(|machine| site(&bench, machine, &CHECKED));

    let (mut asks, terminal) =
        in_terminal(&bench, &format!("service drill pump {}", bench.insecure()));
    let mut terminal = File::from(terminal);
    terminal.write_all(b"no\n").expect("a terminal");
    asks.expect_exit(1);
    assert_eq!(pump(&bench)["drill"], Value::Null);

    let failed = bench.ask("service drill pump").expect_exit(1);
    failed.assert_stderr_has("has failed: the service did not work on b: exit code 3");
    failed.assert_stdout_has("worked on a after");
    assert!(
        route(&bench).starts_with("ab") && route(&bench).ends_with('a'),
        "{}",
        route(&bench)
    );
    bench.ask_ok("service list").assert_stdout_has("b (failed)");
}

#[test]
fn a_drill_tries_a_standby_that_has_lost_power_twice() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let boot = |machine| site(&bench, machine, &["--failover", sized("8s", "4s")]);
    let mut sites = [boot("a"), boot("b")];
    for (at, machine, successor) in [(0, "a", "b"), (1, "b", "a"), (0, "a", "b")] {
        // A frozen process announces no end.
        sites[at].signal(rustix::process::Signal::STOP);
        eventually!(|| pump(&bench)["machine"] == successor);
        sites[at].kill();
        sites[at] = boot(machine);
    }
    eventually!(
        || pump(&bench)["standbys"][0]["why"] == "its last 2 runs ended early",
        "{}",
        pump(&bench)
    );
    bench
        .ask_ok("service drill pump")
        .assert_stdout_has("worked on a");
}
