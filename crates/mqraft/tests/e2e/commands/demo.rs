//! `mqraft demo` without a terminal. It needs neither root nor a broker.

#![cfg(all(feature = "demo", target_os = "linux"))]

use std::fs;

use rustix::process::Signal;
use serde_json::Value;
use testkit::{Bench, Process, Text, eventually};

/// Starts a demo that has the bench's directory as its working and its temporary directory.
fn start(flags: &str) -> (Process, Bench) {
    let bench = Bench::without_broker();
    let mut command = bench.command(&format!("demo {flags}"));
    command.env("TMPDIR", bench.dir.path());
    (Process::start(command, &bench), bench)
}

/// Waits for each text in turn, after the one before.
#[track_caller]
fn expect_in_order(demo: &Process, texts: &[&str]) {
    let mut from = 0;
    for text in texts {
        let place = || demo.stdout()[from..].find(text);
        eventually!(
            || place().is_some(),
            "no {text:?} in:\n{}{}",
            demo.stdout(),
            demo.log()
        );
        from += place().unwrap() + text.len();
    }
}

/// How many processes work in the bench's directory or below it, orphans included.
fn processes(bench: &Bench) -> usize {
    let dir = bench.dir.path().canonicalize().unwrap();
    let all = fs::read_dir("/proc").unwrap().flatten();
    all.filter_map(|process| fs::read_link(process.path().join("cwd")).ok())
        .filter(|cwd| cwd.starts_with(&dir))
        .count()
}

#[track_caller]
fn assert_nothing_is_left(bench: &Bench) {
    eventually!(|| processes(bench) == 0);
    assert_eq!(fs::read_dir(bench).unwrap().count(), 0);
}

#[test]
fn the_best_metric_leads_the_service_moves_and_ctrl_c_leaves_nothing() {
    let (mut demo, bench) = start("");
    let story = [
        "online: gw-1, gw-2, gw-3\n",
        "gw-1 was killed",
        "gw-1 starts again",
        "gw-1 is the only leader",
        "gw-3 counts 1\n",
        "gw-3 was killed",
        "in its copy of the file",
        "is cut off",
        "has stopped the service by itself",
        "in its copy of the file",
        "is connected again",
        "kill -9",
    ];
    expect_in_order(&demo, &story);
    expect_in_order(
        &demo,
        &[
            "a sensor publishes",
            "gw-1 was killed",
            "the kill lost none",
        ],
    );
    expect_in_order(&demo, &["first commit:", "exclusive leader:"]);
    expect_in_order(
        &demo,
        &[
            "gw-3 was killed",
            "online: gw-1, gw-2\n",
            "online: gw-1, gw-2, gw-3\n",
        ],
    );
    demo.expect_exit_on(Signal::INT, 0);
    // The path of the program is the user's.
    let shown = demo.stdout().replace(
        &testkit::todays_program().display().to_string(),
        "target/debug/mqraft",
    );
    assert!(shown.lines().all(|line| line.len() <= 80), "{shown}");
    assert_nothing_is_left(&bench);
}

#[test]
fn json_has_both_figures_and_a_count_that_goes_on_elsewhere() {
    let (mut demo, bench) = start("--nodes 3 --kill-leader-after 500ms --exit -o json");
    expect_in_order(
        &demo,
        &[
            "\"takeover\"",
            "\"count\"",
            "was killed",
            "is cut off",
            "is connected again",
        ],
    );
    demo.expect_exit(0);
    assert_nothing_is_left(&bench);

    let shown = demo.stdout();
    let events: Vec<Value> = shown.lines().map(|line| line.parse().unwrap()).collect();
    let of_kind = |kind: &'static str| events.iter().filter(move |event| event["event"] == kind);
    let takeover = of_kind("takeover").next().unwrap();
    for figure in ["first_commit_ms", "exclusive_leader_ms"] {
        assert!(takeover[figure].as_f64() > Some(0.0), "{takeover}");
    }
    let counts: Vec<_> = of_kind("count").collect();
    let moved = counts.iter().position(|count| count["node"] != "gw-3");
    let (before, after) = counts.split_at(moved.unwrap());
    let last = before.last().unwrap()["count"].as_u64().unwrap();
    let next = after[0]["count"].as_u64().unwrap();
    // The demo waits for a copy of the third count.
    assert!((4..=last + 1).contains(&next), "{shown}");
}

#[test]
fn no_process_outlives_a_demo_that_is_killed() {
    let (mut demo, bench) = start("--nodes 2");
    expect_in_order(&demo, &["counts 1", "kill -9"]);
    // The demo, two nodes, two `mqraft run`, a watchdog and the script.
    assert!(processes(&bench) >= 7);
    demo.kill();
    eventually!(|| processes(&bench) == 0);
}

#[test]
fn the_service_can_be_left_out() {
    let (mut demo, _bench) = start("--nodes 1 --no-service");
    expect_in_order(&demo, &["online: gw-1\n", "kill -9"]);
    demo.expect_exit_on(Signal::TERM, 0);
    demo.stdout().assert_lacks("counts");
}
