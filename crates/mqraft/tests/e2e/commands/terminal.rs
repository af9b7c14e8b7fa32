//! What was started in the foreground of a terminal ends with it: real processes with a terminal of their own.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::Signal;
use testkit::Bench;
use testkit::terminal::in_terminal;

/// SIGHUP from a user has the key read again. SIGHUP from a terminal that closes ends the node, and the program
/// of `mqraft run`.
#[test]
fn what_runs_in_the_foreground_ends_with_its_terminal() {
    let bench = Bench::start();
    let key = bench.path("key");
    bench.run_ok(&format!("keygen {}", key.display()));
    let flags = format!(
        "--cluster-key-file {} --broker {}",
        key.display(),
        bench.url()
    );
    let lone = bench.lone_node_without_flags("gw-1");
    let (mut node, terminal) = in_terminal(&bench, &format!("{lone} {flags}"));
    let program = "trap '' HUP; echo SIGHUP is ignored >&2; exec sleep 600";
    bench.write("program", program);
    let run = format!("run --once {flags} -- sh program");
    let (mut run, other) = in_terminal(&bench, &run);
    run.expect_log("SIGHUP is ignored");

    fs::write(&key, "no key").expect("written");
    for process in [&node, &run] {
        process.signal(Signal::HUP);
        process.expect_log("the old one stays in use");
    }
    drop(other);
    run.expect_exit(128 + 15);
    drop(terminal);
    node.expect_exit(0);
    node.assert_logged("the terminal has gone");
}
