//! Brokers that know their clients by user or client id, and allow one session for each.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

#[cfg(feature = "http")]
use testkit::http::port_of;
use testkit::{
    Answer, Bench, Broker, Builder, PATIENCE, PlainClient, Process, SlowPath, Text, VOTERS,
    eventually, program_or_skip, require, require_mosquitto,
};

const PASSWORD: &str = "secret";

/// What a node says once, when it has found out.
const FOUND_OUT: &str = "the broker allows one session for each user or client id";

/// A user for each node, and one for an operator.
fn users() -> Builder {
    let users = ["gw-1", "gw-2", "gw-3", "ops"];
    let broker = Broker::builder();
    users
        .iter()
        .fold(broker, |broker, name| broker.user(name, PASSWORD))
}

/// The user's name is its client id, whatever it says: its second session ends the first.
fn users_as_client_ids() -> Bench {
    Bench::of(users().line("use_username_as_clientid true").start())
}

fn as_user(bench: &Bench, user: &str, words: &str) -> Command {
    let mut command = bench.command(&format!("{words} --username {user} {}", bench.insecure()));
    command.env("MQRAFT_PASSWORD", PASSWORD);
    command
}

fn cluster(bench: &Bench, flags: &str) -> Vec<Process> {
    let node = |(metric, id): (usize, &str)| {
        let words = bench.node(id, &format!("--metric {metric} {flags}"));
        Process::start(as_user(bench, id, &words), bench)
    };
    VOTERS.split(',').enumerate().map(node).collect()
}

fn put(bench: &Bench, key: &str) -> Answer {
    let words = format!("put {key} open");
    Answer::of(as_user(bench, "ops", &words), bench).expect_exit(0)
}

/// Asks as any MQTT client would, until there is an answer.
fn ask(bench: &Bench, question: &str) -> String {
    let mut said = String::new();
    let answered = || {
        let client = PlainClient::log_in(&bench.url(), "ops", PASSWORD);
        said = client.request("raft/default/req/ops", question, Duration::from_secs(2));
        !said.is_empty()
    };
    eventually!(answered, "no answer to {question}");
    said
}

/// What the broker retains below a key's topic.
fn mirrored(bench: &Bench, key: &str) -> String {
    let mut client = PlainClient::log_in(&bench.url(), "ops", PASSWORD);
    client.subscribe(&format!("raft/default/kv/{key}"));
    client.receive(PATIENCE).expect("a message").payload
}

/// A leader that answered requests in a second session lost its first, and the lead with it, for ever:
/// 80 terms in 20 s, and no log said why.
#[test]
fn a_broker_that_allows_one_session_for_each_user_loses_no_leader() {
    require_mosquitto!();
    let bench = users_as_client_ids();
    let mut nodes = cluster(&bench, "--requests --mirror door");
    put(&bench, "door");
    for node in &nodes {
        node.expect_log(FOUND_OUT);
    }
    let answer = ask(&bench, r#"{"op":"get","key":"door"}"#);
    answer.assert_contains(r#""value":"open""#);
    assert_eq!(mirrored(&bench, "door"), "open");

    let sessions = || {
        let log = bench.mosquitto().log();
        let of = |id| log.matches(&format!(" as {id} (")).count();
        VOTERS.split(',').map(of).collect::<Vec<_>>()
    };
    let settled = sessions();

    let leads = |node: &Process| node.log().contains("became leader");
    eventually!(|| nodes.iter().any(leads));
    let leader = nodes.iter_mut().find(|node| leads(node)).expect("a leader");
    leader.kill();
    put(&bench, "door/2");
    let answer = ask(&bench, r#"{"op":"get","key":"door/2"}"#);
    assert!(
        answer.contains(r#""value":"open""#),
        "by the next leader: {answer}"
    );
    assert_eq!(mirrored(&bench, "door/2"), "open");
    for node in &nodes {
        let log = node.log();
        assert_eq!(log.matches(FOUND_OUT).count(), 1, "{log}");
    }
    assert_eq!(sessions(), settled, "no session ends once a node knows");
}

/// DISCONNECT with the reason "message rate too high".
const TOO_OFTEN: &[u8] = &[0xE0, 2, 0x96, 0];

/// A service accepts each session and ends it as soon as the node speaks, because of a quota.
#[test]
fn sessions_that_the_broker_ends_at_once_fill_no_log() {
    let broker = Broker::start();
    let is_publish = |packet: &[u8]| packet[0] >> 4 == 3;
    let path = SlowPath::hanging_up_at(broker.port(), is_publish, TOO_OFTEN);
    let bench = Bench::at(path.url());
    let node = bench.lone_voter();
    node.expect_soon(|| path.hang_ups() >= 6);
    let of_sessions = |line: &&str| line.contains("connected to") || line.contains("(0x96)");
    let lines = || node.log().lines().filter(of_sessions).count();
    node.expect_soon(|| lines() >= 2);
    assert!(lines() <= 3, "{}", node.log());
}

/// A page asks other nodes in a session of its own, where the broker allows that.
#[cfg(feature = "http")]
#[test]
fn a_dashboard_ends_no_session_of_its_node() {
    require_mosquitto!();
    require!(program_or_skip("curl"));
    let mut bench = users_as_client_ids();
    let nodes = cluster(&bench, "--http 127.0.0.1:0");
    put(&bench, "door");
    for node in &nodes {
        node.expect_log(FOUND_OUT);
    }
    let evicted = |bench: &mut Bench| bench.broker().log().matches("already connected").count();
    let before = evicted(&mut bench);
    // Nothing but time tells that no session ends.
    let look = |node: &Process| {
        let url = format!("http://127.0.0.1:{}/api/view", port_of(node));
        let mut page = Command::new("curl");
        page.args(["-sN", "--max-time", "5", &url]);
        page.stdout(Stdio::piped()).spawn().expect("curl starts")
    };
    let pages: Vec<Child> = nodes.iter().map(look).collect();
    for page in pages {
        let shown = page.wait_with_output().expect("curl ends").stdout;
        assert!(String::from_utf8_lossy(&shown).contains("gw-1"));
    }
    let log = bench.broker().log();
    assert_eq!(evicted(&mut bench), before, "{log}");
}

#[test]
fn with_one_session_from_the_start_nothing_is_interrupted() {
    require_mosquitto!();
    let mut bench = users_as_client_ids();
    let nodes = cluster(&bench, "--requests --mirror door --one-session");
    put(&bench, "door");
    ask(&bench, r#"{"op":"get","key":"door"}"#);
    assert_eq!(mirrored(&bench, "door"), "open");
    // The operator's connections follow each other closely, so the broker may not have seen the end of the one before.
    let log = bench.broker().log();
    let is_eviction = |line: &str| line.contains("already connected") && line.contains("gw-");
    assert!(!log.lines().any(is_eviction), "{log}");
    for node in &nodes {
        node.assert_not_logged(FOUND_OUT);
    }
}

/// Where each session may have its own id, as usual, a leader keeps its second session.
#[test]
fn a_broker_that_allows_several_sessions_is_not_taken_for_one_that_does_not() {
    let mut bench = Bench::of(users().start());
    let nodes = cluster(&bench, "--requests");
    put(&bench, "door");
    ask(&bench, r#"{"op":"get","key":"door"}"#);
    // A broker's outage is no takeover either. One that ends before the first reconnect can look like one.
    bench.broker().kill();
    for node in &nodes {
        node.expect_log("cannot reach the broker");
    }
    bench.broker().restart();
    put(&bench, "door");
    ask(&bench, r#"{"op":"get","key":"door"}"#);
    for node in &nodes {
        node.assert_not_logged(FOUND_OUT);
    }
    let log = bench.broker().log();
    assert!(log.contains("-out-"), "no second session: {log}");
}

/// Two nodes of one user end each other's sessions, and a command of theirs both.
#[test]
fn a_user_that_two_processes_share_is_named_once() {
    require_mosquitto!();
    let bench = users_as_client_ids();
    let node = |id: &str| {
        let words = bench.node(id, "--requests");
        Process::start(as_user(&bench, "gw-1", &words), &bench)
    };
    let nodes = [node("gw-1"), node("gw-2")];
    // It "connected", or "connects" again and again.
    let told = "another client connect";
    for node in &nodes {
        node.expect_log(told);
    }
    let enough = || bench.mosquitto().log().matches("already connected").count() > 12;
    eventually!(enough);
    for node in &nodes {
        let log = node.log();
        assert_eq!(log.matches(told).count(), 1, "{log}");
    }
    // It takes three hang-ups to tell, and by now each node pauses for up to 5 s between its attempts.
    let put = Answer::of(
        as_user(&bench, "gw-1", "put door open --timeout 15s"),
        &bench,
    );
    put.expect_failure(4, told);
}
