//! The doctor beside a running cluster.

use serde_json::Value;
use testkit::{Bench, Broker, Process, Text, eventually, require_mosquitto, sized};

use super::{enough_time, login, password_of, retained};

/// Keeps a busy machine from causing lines in the log.
const LONG_LEASE: &str = "--election-timeout 5s";

/// Nodes say nothing of it and go on as before: under a free name, and under that of a running node,
/// with a cluster key and without.
#[test]
fn a_running_cluster_does_not_notice() {
    let _turn = testkit::Turn::timed();
    let bench = Bench::start();
    does_not_notice(&bench, &bench.insecure());
    let bench = Bench::start();
    let key = bench.keygen("key");
    does_not_notice(
        &bench,
        &format!("--key-file {key} --broker {}", bench.url()),
    );
}

fn does_not_notice(bench: &Bench, connection: &str) {
    let flags = format!("{connection} --requests --mirror door/ {LONG_LEASE}");
    let nodes = bench.cluster(&flags);
    let leads = |node: &&Process| node.log().contains("is_leader is true");
    eventually!(|| nodes.iter().any(|node| leads(&node)));
    eventually!(|| nodes.iter().all(|node| leads(&node) || follows(node)));
    bench.run_ok(&format!("put door/1 open {connection}"));
    let settled = || retained(&bench.url(), None).len() == 5;
    eventually!(settled, "three births, a leader, a key");
    let (before, logs) = (lasting(bench), logs(&nodes));
    let leader = nodes.iter().find(leads).expect("a leader");
    let leader = ["gw-1", "gw-2", "gw-3"]
        .into_iter()
        .find(|id| leader.is_called(id));
    let ids = ["gw-9", leader.expect("its name"), "gw-2"];
    for id in ids.into_iter().take(sized(2, 3)) {
        let words = format!(
            "doctor --id {id} {flags} --voters gw-1,gw-2,gw-3 {}",
            enough_time()
        );
        let text = bench.run(&words).stdout;
        text.assert_lacks("FAULT");
        let taken = text.contains(&format!("a process called {id} is already running"));
        assert_eq!(taken, id != "gw-9", "{text}");
        for other in ["gw-1", "gw-2", "gw-3"] {
            assert!(other == id || text.contains(other), "{text}");
        }
    }
    assert_eq!(self::logs(&nodes), logs, "no node logs it");
    assert_eq!(lasting(bench), before);
}

/// What is retained; of statuses whose they are, since roles and terms are told a moment later.
fn lasting(bench: &Bench) -> Vec<(String, String)> {
    let whose = |(topic, payload): (String, String)| match topic.ends_with("/status") {
        true => {
            let status: Value = serde_json::from_str(&payload).expect("JSON");
            let words = ["state", "key", "incarnation", "session"].map(|field| &status[field]);
            (topic, format!("{words:?}"))
        }
        // The committed entry is announced a moment after a write.
        false if topic.ends_with("/leader") => {
            let mut record: Value = serde_json::from_str(&payload).expect("JSON");
            record["committed"] = Value::Null;
            (topic, record.to_string())
        }
        false => (topic, payload),
    };
    retained(&bench.url(), None)
        .into_iter()
        .map(whose)
        .collect()
}

fn follows(node: &Process) -> bool {
    node.log().contains("following gw-")
}

fn logs(nodes: &[Process]) -> Vec<String> {
    nodes.iter().map(Process::log).collect()
}

/// Where a user may have one session, a second one would end a running node's: the doctor finds that out
/// without logging in, and says how to go on. A user that no node has is examined, one session at a time.
#[test]
fn a_leaders_only_session_is_left_alone() {
    require_mosquitto!();
    let users = ["gw-1", "gw-2", "gw-3", "ops", "spare"];
    let broker = Broker::builder().nodelay(true);
    let broker = users
        .iter()
        .fold(broker, |broker, user| broker.user(user, &password_of(user)));
    let bench = Bench::of(broker.line("use_username_as_clientid true").start());
    for user in users {
        bench.write(&format!("{user}.password"), password_of(user));
    }
    let free = bench.path("free").display().to_string();
    let wait = "--election-timeout 60s --timeout 60s";
    let alone = format!(
        "doctor --id spare --data-dir {free} {wait} {}",
        login(&bench, "spare")
    );
    let alone = bench.run_ok(&alone).stdout;
    alone.assert_contains("allows each user one session");
    for works in ["a will came", "retained messages are kept, and removed"] {
        alone.assert_contains(works);
    }
    let nodes: Vec<Process> = ["gw-1", "gw-2", "gw-3"]
        .iter()
        .map(|id| {
            let dir = bench.path(id).display().to_string();
            bench.process(&format!(
                "node --id {id} --voters gw-1,gw-2,gw-3 --data-dir {dir} {LONG_LEASE} {}",
                login(&bench, id)
            ))
        })
        .collect();
    // The last thing that a node logs of an election.
    let leads = |node: &&Process| node.log().contains("is_leader is true");
    eventually!(|| nodes.iter().any(|node| leads(&node)));
    eventually!(|| nodes.iter().all(|node| leads(&node) || follows(node)));
    let ops = login(&bench, "ops");
    bench.run_ok(&format!("put door open {ops}"));
    let kept = || retained(&bench.url(), Some(("spare", &password_of("spare"))));
    eventually!(|| kept().len() == 4);
    let (before, logs) = (kept(), logs(&nodes));
    let leader = ["gw-1", "gw-2", "gw-3"]
        .into_iter()
        .find(|id| nodes.iter().any(|node| leads(&node) && node.is_called(id)))
        .expect("its name");
    let dir = bench.path(leader).display().to_string();
    for data_dir in [format!("--data-dir {dir}"), String::new()] {
        let words = format!("doctor --id {leader} {data_dir} {}", login(&bench, leader));
        let refused = bench.run(&words).expect_exit(4).stdout;
        refused.assert_contains("--force-login");
    }
    let words = format!(
        "doctor --id {leader} --force-login {wait} {}",
        login(&bench, "spare")
    );
    let examined = bench.run_ok(&words).stdout;
    examined.assert_contains("is already running");
    assert_eq!(self::logs(&nodes), logs, "no node has noticed");
    let whose = |kept: Vec<(String, String)>| -> Vec<String> {
        kept.into_iter().map(|(topic, _)| topic).collect()
    };
    let offline = kept().iter().any(|(_, status)| status.contains("offline"));
    assert!(!offline, "{:?}", kept());
    assert_eq!(whose(kept()), whose(before));
}
