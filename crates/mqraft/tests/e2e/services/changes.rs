//! A change of the configuration file is checked, is answered, and interrupts no more than it must.

#![cfg(target_os = "linux")]

use serde_json::Value;
use testkit::{Bench, Process, Text};

use super::node_services::{configure, expect_notes, node, notes, section};

fn reload(bench: &Bench, id: &str, rest: &str) -> testkit::Answer {
    bench.run(&format!("config reload {}", configure(bench, id, rest)))
}

#[track_caller]
fn expect_status(bench: &Bench, node: &Process, holds: impl Fn(&Value) -> bool) {
    node.expect_soon(|| {
        let answer = bench.ask("status -o json");
        serde_json::from_str(&answer.stdout).is_ok_and(|status| holds(&status))
    });
}

#[test]
fn a_change_leaves_the_service_on_its_machine() {
    let bench = Bench::start();
    let _voter = bench.lone_voter();
    let first = node(&bench, "gw-2", &section("door", "1"));
    expect_notes(&bench, &first, "door", &["start 1 on gw-2"]);
    let standby = section("door", "1") + "priority = 200\n";
    let second = node(&bench, "gw-3", &standby);
    second.expect_log("is held by \"gw-2\"");

    let checked = section("door", "1") + "priority = 150\ncheck = 'test -e program'\n";
    let said = reload(&bench, "gw-2", &checked).expect_exit(0);
    said.assert_stdout_has("service door: changed in the configuration, without a restart");
    expect_status(&bench, &first, |it| it["services"][0]["state"] == "healthy");
    for (keys, state) in [("requires = 'false'", "unfit"), ("", "ready")] {
        reload(&bench, "gw-3", &format!("{standby}{keys}")).expect_exit(0);
        expect_status(&bench, &second, |it| {
            it["services"][0]["standbys"][0]["state"] == state
        });
    }
    assert_eq!(notes(&bench, "door"), ["start 1 on gw-2"]);

    let said = reload(&bench, "gw-2", &section("door", "2")).expect_exit(0);
    said.assert_stdout_has("restarting it");
    let mut expected = vec!["start 1 on gw-2", "end 1", "start 2 on gw-2"];
    expect_notes(&bench, &first, "door", &expected);

    reload(&bench, "gw-3", &format!("{standby}failback = '1s'")).expect_exit(0);
    expected.extend(["end 2", "start 1 on gw-3"]);
    expect_notes(&bench, &second, "door", &expected);
}

#[test]
fn a_service_is_not_ok_until_its_changed_check_has_passed() {
    let bench = Bench::start();
    let checked = |file| section("door", "1") + &format!("check = 'test -e {file}'\n");
    let node = node(&bench, "gw-1", &checked("program"));
    expect_status(&bench, &node, |it| {
        it["verdict"] == "ok" && it["services"][0]["state"] == "healthy"
    });

    reload(&bench, "gw-1", &checked("later")).expect_exit(0);
    expect_status(&bench, &node, |it| {
        let problem = it["services"][0]["problems"][0].as_str();
        it["verdict"] == "degraded" && problem.is_some_and(|it| it.contains("changed check"))
    });
    bench.write("later", "");
    expect_status(&bench, &node, |it| it["verdict"] == "ok");
    assert_eq!(notes(&bench, "door"), ["start 1 on gw-1"]);
}

#[test]
fn a_refused_file_is_named_at_the_prompt_and_in_the_status_until_it_is_mended() {
    let bench = Bench::start();
    let door = section("door", "1");
    reload(&bench, "gw-1", &door).expect_failure(1, "no node runs with");
    let said = bench.run_ok("config check gw-1.toml");
    said.assert_stdout_has("service door: ok");
    assert!(!bench.path("gw-1").exists() && notes(&bench, "door").is_empty());

    let node = node(&bench, "gw-1", &door);
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
    for (faulty, why) in [
        (
            format!("{door}priorty = 1"),
            "line 10: [service.door]: unknown field `priorty`",
        ),
        (
            format!("{door}check = './none'"),
            "line 10: [service.door]: `check`: ./none",
        ),
        (format!("{door}check = 'true"), "line 10: [service.door]: "),
        (
            "[service.door]\ncommand = '/bin/slepe 9'".to_owned(),
            "line 8: [service.door]: `command`: /bin/slepe",
        ),
        (format!("autopilot = 4\n{door}"), "3, 5 or 7 voters"),
    ] {
        reload(&bench, "gw-1", &faulty).expect_failure(2, why);
        bench.run("config check gw-1.toml").expect_failure(2, why);
        expect_status(&bench, &node, |it| {
            let trouble = it["nodes"][0]["trouble"].as_str();
            it["verdict"] == "degraded" && trouble.is_some_and(|it| it.contains(why))
        });
    }
    reload(&bench, "gw-1", &door).expect_exit(0);
    expect_status(&bench, &node, |it| it["verdict"] == "ok");
    assert_eq!(notes(&bench, "door"), ["start 1 on gw-1"]);
}

#[test]
fn at_a_start_a_mistake_stops_only_its_own_service() {
    let bench = Bench::start();
    let faulty = "[service.key]\ncomand = 'true'\n[service.quote]\ncommand = 'true\n";
    let node = node(&bench, "gw-1", &format!("{faulty}{}", section("door", "1")));
    expect_notes(&bench, &node, "door", &["start 1 on gw-1"]);
    expect_status(&bench, &node, |it| {
        [1, 2].map(|at| it["services"][at]["standbys"][0]["state"] == "unfit") == [true; 2]
    });
    let status = bench
        .run("status --check --config gw-1.toml")
        .expect_exit(1)
        .stdout;
    status.assert_contains("line 8: [service.key]: unknown field `comand`");
    status.assert_contains("line 10: [service.quote]");

    let mended = ["key", "quote", "door"].map(|name| section(name, "1"));
    reload(&bench, "gw-1", &mended.concat()).expect_exit(0);
    for name in ["key", "quote", "door"] {
        expect_notes(&bench, &node, name, &["start 1 on gw-1"]);
    }
    expect_status(&bench, &node, |it| it["verdict"] == "ok");
}
