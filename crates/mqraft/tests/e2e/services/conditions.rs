//! An active machine that stalls, or that could not start its program again.

#![cfg(target_os = "linux")]

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::Signal;
use testkit::{Bench, Text, eventually, sized};

use super::maintenance::{pump, site, starts};

#[test]
fn a_machine_that_keeps_stalling_gives_way_and_each_restart_shows_in_the_status() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    let _node = bench.lone_leader();
    // The watchdog stops the program after 4 s without a renewal, and the claim lasts 8 s. In a sample: 6.5 s and 12 s.
    let (ttl, grace, stall_ms) = sized(("12s", "4500ms", 7_500), ("8s", "3s", 5_000));
    let flags = ["--ttl", ttl, "--grace", grace];
    let a = site(&bench, "a", &flags);
    for restarts in 1..=2 {
        let stalled_ms = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_millis();
        a.signal(Signal::STOP);
        // The length of the fault, not a wait for its effect.
        std::thread::sleep(std::time::Duration::from_millis(stall_ms));
        a.signal(Signal::CONT);
        a.expect_soon(|| starts(&bench).len() > restarts);
        let is_later = |ms: u64| u128::from(ms) > stalled_ms;
        a.expect_soon(|| pump(&bench)["since_ms"].as_u64().is_some_and(is_later));
    }
    bench
        .ask("status --check")
        .expect_exit(1)
        .assert_stdout_has("restarted 2 times because the machine keeps stalling");

    let _b = site(&bench, "b", &flags);
    a.expect_soon(|| pump(&bench)["machine"] == "b");
    eventually!(|| bench.ask("status --check").code == Some(0));
    bench
        .ask_ok("service list")
        .stdout
        .assert_contains("a became unfit: the program had to be restarted");
}

#[test]
fn a_service_leaves_a_machine_whose_hook_has_vanished() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let [a, _b] = ["a", "b"].map(|machine| {
        let hook = format!("./hook-{machine}");
        testkit::write_script(bench.path(&hook), "#!/bin/sh\n");
        site(&bench, machine, &["--on-promote", &hook])
    });
    std::fs::remove_file(bench.path("hook-a")).unwrap();
    a.expect_soon(|| pump(&bench)["machine"] == "b");
    bench
        .ask_ok("service list")
        .assert_stdout_has("a became unfit: `on-promote`");
}
