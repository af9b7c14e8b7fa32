//! The retained topic of each service, and its entities in Home Assistant.

use rustix::process::Signal;
use serde_json::Value;
use testkit::{
    Bench, Broker, Message, PlainClient, SlowPath, eventually, require_mosquitto, take_node,
};

const PUMP: &str = "raft/default/services/pump";

fn retained_message(bench: &Bench, topic: &str) -> Option<Message> {
    PlainClient::connect(&bench.url()).retained(topic).pop()
}

fn retained(bench: &Bench, topic: &str) -> Value {
    let json = retained_message(bench, topic).and_then(|message| message.payload.parse().ok());
    json.unwrap_or_default()
}

fn await_state(bench: &Bench, state: &str) {
    eventually!(
        || retained(bench, PUMP)["state"] == state,
        "{}",
        retained(bench, PUMP)
    );
}

#[test]
fn the_topic_and_the_entities_follow_a_service_until_it_is_removed() {
    let bench = Bench::start();
    let _node = bench.process(&format!(
        "{} --homeassistant-prefix ha",
        bench.lone_node("gw-1")
    ));
    let mut site = bench.launch("run --name pump --id site-a -- sleep 600");
    await_state(&bench, "running");
    assert_eq!(retained(&bench, PUMP)["machine"], "site-a");
    let message = retained_message(&bench, PUMP).expect("a message");
    assert!(message.expiry_secs > Some(0), "{message:?}");
    let entities = || {
        retained(&bench, "ha/device/+/config")
            .to_string()
            .contains("pump machine")
    };
    eventually!(entities);
    let health = || retained(&bench, "raft/default/health")["services"].to_string();
    eventually!(
        || health().contains(r#""machine":"site-a""#),
        "{}",
        health()
    );

    site.signal(Signal::TERM);
    site.exit_code();
    await_state(&bench, "down");
    bench.ask_ok("service remove pump");
    eventually!(|| retained_message(&bench, PUMP).is_none() && !entities());
}

#[test]
fn the_topic_says_unknown_without_a_majority() {
    let bench = Bench::start();
    let mut nodes = bench.cluster_with_leader();
    let _site = bench.launch("run --name pump --id site-a -- sleep 600");
    await_state(&bench, "running");
    take_node(&mut nodes, &bench.await_leader()).kill();
    nodes[0].kill();
    await_state(&bench, "unknown");
    assert_eq!(retained(&bench, PUMP)["machine"], Value::Null);
}

#[test]
fn the_last_node_says_unknown_when_it_stops() {
    let bench = Bench::start();
    let mut node = bench.lone_leader();
    let _site = bench.launch("run --name pump --id site-a -- sleep 600");
    await_state(&bench, "running");
    node.expect_exit_on(Signal::TERM, 0);
    await_state(&bench, "unknown");
}

/// An access list from before these topics: Mosquitto refuses the message, other brokers end the session.
#[test]
fn a_broker_that_forbids_the_topics_does_no_lasting_harm() {
    require_mosquitto!();
    let allowed = ["rpc/#", "roll/#", "nodes/#", "leader"];
    let acl = allowed.map(|filter| format!("topic readwrite raft/default/{filter}\n"));
    let refusing = Broker::builder().nodelay(true).acl(&acl.concat()).start();
    let open = Broker::builder().nodelay(true).start();
    let is_forbidden = |packet: &[u8]| {
        let branch = b"raft/default/services/";
        packet[0] >> 4 == 3 && packet.windows(branch.len()).any(|bytes| bytes == branch)
    };
    let path = SlowPath::hanging_up_at(open.port(), is_forbidden, &[]);
    for url in [refusing.url(), path.url()] {
        let bench = Bench::at(url);
        let node = bench.lone_leader();
        let _site = bench.launch("run --name pump --id site-a -- sleep 600");
        node.expect_log("a message on raft/default/services/");
        for order in ["stop", "start"] {
            bench.ask_ok(&format!("service {order} pump"));
        }
    }
    assert_eq!(path.hang_ups(), 1);
}
