//! What `mqraft status` says of a cluster, to people and to scripts.

use serde_json::Value;
use testkit::{Bench, Process, Text, eventually};

fn node(bench: &Bench, id: &str, flags: &str) -> Process {
    let (dir, insecure) = (bench.path(id), bench.insecure());
    let dir = dir.display();
    bench.process(&format!(
        "node --id {id} --data-dir {dir} {flags} {insecure}"
    ))
}

/// The page as a script reads it: without a line break in the verdict.
fn page(bench: &Bench) -> String {
    let page = bench.ask("status");
    page.expect_exit(0).stdout
}

/// One voter and two observers: a cluster that is well, and that one failure stops.
#[test]
fn the_verdict_is_told_to_people_and_scripts() {
    let bench = Bench::start();
    let insecure = bench.insecure();
    let mut voter = node(&bench, "a", "--voters a --metric 0");
    bench.await_leader();
    let _observers = [node(&bench, "b", ""), node(&bench, "c", "--metric 7")];
    let stops = "\nnote: if a fails, writes stop: two more nodes need a vote";
    // An observer that answers long after the voters is left out, so the whole answer is kept.
    let mut shown = String::new();
    let told = || {
        shown = page(&bench);
        shown
            .ends_with("\ndoes not survive: the loss of a\nok: a is leader, 1 of 1 voters online\n")
            && shown.contains(stops)
            && shown.lines().count() == 7
    };
    eventually!(told, "{shown}");

    // No metric is not the best metric.
    let metrics = shown.lines().skip(1).take(3);
    let metrics: Vec<_> = metrics.map(|row| row.split_whitespace().nth(3)).collect();
    assert_eq!(metrics, [Some("0"), Some("-"), Some("7")], "{shown}");
    // The cluster agrees on an observer some time after it first answers.
    let listed = || bench.ask("nodes").stdout;
    eventually!(|| listed().contains("b     observer  -"), "{}", listed());

    let check = format!("status --check -o json {insecure}");
    let mut well = Value::Null;
    let has_all = || {
        well = bench.run_ok(&check).json();
        well["nodes"][2].is_object()
    };
    eventually!(has_all, "{well}");
    assert_eq!(well["verdict"], "ok");
    assert_eq!(well["nodes"][0]["has_metric"], true);
    assert_eq!(well["nodes"][1]["has_metric"], false);
    assert_eq!(well["nodes"][1]["metric"], 0.0);

    voter.kill();
    let down = || page(&bench).contains("down: no quorum, 0 of 1 voters online");
    eventually!(down, "{}", page(&bench));
    let lost = bench.run(&check).expect_exit(1);
    assert_eq!(lost.json()["verdict"], "down");
    assert_eq!(lost.json().get("services"), Some(&Value::Null));
    page(&bench).assert_contains("services: unknown");
    assert!(lost.stderr.is_empty(), "{lost:?}");
    let advice = "Start or reconnect a, with its own data directory.";
    eventually!(|| page(&bench).contains(advice), "{}", page(&bench));
}

#[test]
fn a_first_start_names_the_missing_voters() {
    let bench = Bench::start();
    let _node = node(&bench, "gw-1", "--voters gw-1,gw-2,gw-3");
    let waits = "down: the cluster is not formed yet: gw-1 waits for gw-2, gw-3; its first start";
    let status = || bench.ask("status").stdout;
    let told = || status().contains(waits);
    eventually!(told, "{}", status());
    let json = bench.ask("status --check -o json").expect_exit(1).json();
    assert!(
        json["reason"]
            .as_str()
            .is_some_and(|why| why.contains("gw-3"))
    );
}
