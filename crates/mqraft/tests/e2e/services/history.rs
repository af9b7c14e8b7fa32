//! `mqraft service history`, and the services in `mqraft events`.

#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::Signal;
use serde_json::Value;
use testkit::{Bench, Text, eventually, sized};

use super::maintenance::{CHECKED, pump, site};

fn history(bench: &Bench) -> Vec<Value> {
    let answer = bench.ask_ok("service history pump -o json").json();
    answer["history"].as_array().expect("events").clone()
}

/// Waits for an event whose text has these words, and for its downtime if `is_over`.
#[track_caller]
fn await_event(bench: &Bench, words: &str, is_over: bool) -> Value {
    let fits =
        |it: &Value| it["text"].to_string().contains(words) && (!is_over || it["down_ms"].is_u64());
    let mut found = None;
    let is_there = || {
        found = history(bench).into_iter().find(fits);
        found.is_some()
    };
    eventually!(is_there, "{words}: {:#?}", history(bench));
    found.expect("it was seen")
}

#[test]
fn each_move_keeps_its_cause_through_restarts_of_all() {
    let bench = Bench::start();
    let mut node = bench.lone_leader();
    let events = bench.launch("events");
    events.expect_soon(|| events.stdout().contains("leader"));
    let requires = r"! test -e unplugged || { printf '<b>no\033[2J adapter'; false; }";
    let flags = [
        "--priority",
        "150",
        "--failback",
        "100ms",
        "--check-interval",
        "100ms",
        "--requires",
        requires,
    ];
    let mut a = site(&bench, "a", &flags);
    let mut b = site(&bench, "b", &[]);

    bench.write("unplugged", "");
    let unfit = await_event(&bench, "moved from a to b: a became unfit", true);
    assert!(
        unfit["text"].to_string().ends_with("<b>no adapter\""),
        "{unfit}"
    );
    assert_eq!(unfit["down_is_bound"], Value::Null);
    fs::remove_file(bench.path("unplugged")).expect("a file");
    await_event(
        &bench,
        "moved from b to a: b gave way to a higher priority",
        true,
    );
    events.expect_soon(|| events.stdout().contains("service\tpump\tmoved from b to a"));
    bench
        .ask_ok("service list")
        .assert_stdout_has("b last ran it");

    a.kill();
    assert_eq!(
        await_event(&bench, "a vanished", true)["down_is_bound"],
        true
    );
    b.expect_exit_on(Signal::TERM, 143);
    node.kill();
    let _node = bench.lone_leader();
    let _a = site(&bench, "a", &[]);
    await_event(&bench, "moved from b to a: it was shut down on b", false);
    let table = bench.ask_ok("service history pump").stdout;
    table.assert_contains("<b>no adapter");
    table.assert_contains("up to ");
}

#[test]
fn a_program_that_flaps_is_one_event() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let a = site(&bench, "a", &CHECKED);
    bench.write("broken-a", "");
    a.expect_soon(|| a.log().matches("ended by itself").count() >= 4);
    // The repetitions are stored with the next event.
    bench.ask_ok("service stop pump");
    await_event(&bench, "stopped on a: an operator stopped it", false);
    let history = history(&bench);
    let kinds: Vec<_> = history.iter().map(|it| &it["kind"]).collect();
    assert_eq!(kinds, ["started", "failed", "stopped"]);
    assert!(history[1]["count"].as_u64() >= Some(4), "{history:?}");
    assert_eq!(pump(&bench)["standbys"][0]["machine"], "a");
}

#[test]
fn a_broker_that_was_away_is_named() {
    let mut bench = Bench::start();
    let _node = bench.lone_leader();
    let a = site(&bench, "a", &["--failover", sized("8s", "3s")]);
    bench.broker().kill();
    a.expect_log("lost election");
    bench.broker().restart();
    a.expect_soon(|| a.log().matches("won election").count() == 2);
    await_event(
        &bench,
        "started on a: the claim of a expired: the broker was away",
        true,
    );
}

#[test]
fn a_command_is_told_of_moves_and_standbys_and_may_hang() {
    let bench = Bench::start();
    let _node = bench.lone_leader();
    let tells =
        r#"printf '%s|%s|%s\n' "$MQRAFT_NODE" "$MQRAFT_EVENT" "$MQRAFT_EVENT_TEXT" >> told; false"#;
    let told = || fs::read_to_string(bench.path("told")).unwrap_or_default();
    let mut a = site(
        &bench,
        "a",
        &[&CHECKED[..], &["--on-event", "sleep 600"]].concat(),
    );
    let b = site(&bench, "b", &["--on-event", tells]);

    bench.write("sick", "$(touch run) `touch run`");
    eventually!(|| told().contains("b|moved|service pump moved from a to b: it kept failing on a"));
    told().assert_contains("$(touch run) `touch run`");
    assert!(!bench.path("run").exists());
    b.expect_log("--on-event failed for the event moved: exit code 1");

    let mut c = site(&bench, "c", &[]);
    c.expect_exit_on(Signal::TERM, 0);
    eventually!(|| told().contains("b|standby-lost|service pump lost a standby: c is offline"));
    let _c = site(&bench, "c", &[]);
    eventually!(|| told().contains("b|standby-back|service pump has its standby c back"));
    a.expect_exit_on(Signal::TERM, 0);
    assert_eq!(b.log().matches("program started").count(), 1);
}
