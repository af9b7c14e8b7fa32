//! What was started in the foreground of a terminal ends with it: real processes with a terminal of their own.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::Signal;
use testkit::terminal::in_terminal;
use testkit::{Bench, require_mosquitto};

/// SIGHUP from a user has the key read again. SIGHUP from a terminal that closes ends the node, and the program
/// of `mqraft run`.
#[test]
fn what_runs_in_the_foreground_ends_with_its_terminal() {
    require_mosquitto!();
    let bench = Bench::start();
    let key = bench.path("key");
    bench
        .run(&format!("keygen {}", key.display()))
        .expect_exit(0);
    let flags = format!(
        "--cluster-key-file {} --broker {}",
        key.display(),
        bench.url()
    );
    let lone = bench.lone_node_without_flags("gw-1");
    let (mut node, terminal) = in_terminal(&bench, &format!("{lone} {flags}"));
    let program = "trap '' HUP; echo SIGHUP is ignored >&2; exec sleep 600";
    fs::write(bench.path("program"), program).expect("a script");
    let run = format!("run --once {flags} -- sh program");
    let (mut run, other) = in_terminal(&bench, &run);
    assert!(run.await_log("SIGHUP is ignored"), "{}", run.log());

    fs::write(&key, "no key").expect("written");
    for process in [&node, &run] {
        process.signal(Signal::HUP);
        let stays = process.await_log("the old one stays in use");
        assert!(stays, "{}", process.log());
    }
    drop(other);
    assert_eq!(run.exit_code(), Some(128 + 15), "{}", run.log());
    drop(terminal);
    assert_eq!(node.exit_code(), Some(0), "{}", node.log());
    assert!(node.log().contains("the terminal has gone"));
}
