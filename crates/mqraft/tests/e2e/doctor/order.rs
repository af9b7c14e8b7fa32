//! The order that a tiebreaker assumes, on paths that make a Mosquitto break it or only take its time.

use std::time::Duration;

use testkit::{
    Answer, Bench, Broker, PlainClient, SlowPath, Text, eventually, require_mosquitto, sized,
};

use super::retained;

fn examine_tiebreaker(path: &SlowPath) -> Answer {
    Bench::without_broker().run(&format!(
        "doctor --id a --tiebreaker broker --insecure --mqtt-version 3.1.1 --timeout 60s --broker {} {}",
        path.url(), sized("--election-timeout 60s", "")
    ))
}

fn is_on(packet: &[u8], topic: &str) -> bool {
    let mut parts = packet.windows(topic.len());
    packet[0] >> 4 == 3 && parts.any(|part| part == topic.as_bytes())
}

#[test]
fn a_broker_that_stores_late_is_fit() {
    let _turn = testkit::Turn::timed();
    let broker = Broker::start();
    let path = SlowPath::storing_after(broker.port(), |_| Duration::from_millis(150));
    let report = examine_tiebreaker(&path).expect_exit(0);
    report.assert_stdout_has("each subscription gets the flag");
    report.assert_stdout_has("stored and read in order");
    report.stdout.assert_lacks("wildcard");
    eventually!(|| retained(&broker.url(), None).is_empty());
}

#[test]
fn a_broker_that_stores_out_of_order_is_no_tiebreaker() {
    let _turn = testkit::Turn::timed();
    let broker = Broker::start();
    // Three is prime to the length of a burst, so the last but one of some burst is held. Subscribers get
    // the stored copies too, so all are delayed: none may overtake the delivery of an earlier message.
    let delay = |number| Duration::from_millis(if number % 3 == 0 { 160 } else { 100 });
    let report = examine_tiebreaker(&SlowPath::storing_after(broker.port(), delay));
    let report = report.expect_exit(1);
    report.assert_stdout_has("stores one client's retained messages out of order");
    report.assert_stdout_has("use a witness or --fence");
}

#[test]
fn a_broker_that_answers_out_of_order_is_no_tiebreaker() {
    let broker = Broker::start();
    let is_held = |packet: &[u8]| packet[0] & 1 == 1 && is_on(packet, "/pair/");
    let report = examine_tiebreaker(&SlowPath::holding_back(broker.port(), is_held));
    let report = report.expect_exit(1);
    report.assert_stdout_has("answers one client's subscriptions out of order");
    assert_eq!(retained(&broker.url(), None), []);
}

#[test]
fn a_broker_that_delivers_out_of_order_is_no_tiebreaker() {
    let broker = Broker::start();
    // The smallest frames end with their number.
    let is_held = |packet: &[u8]| {
        let is_picked = packet.len() < 80 && packet[packet.len() - 1].is_multiple_of(3);
        is_picked && packet[0] == 0x30 && is_on(packet, "/rpc/a/a")
    };
    let report = examine_tiebreaker(&SlowPath::holding_back(broker.port(), is_held));
    let report = report.expect_exit(1);
    report.assert_stdout_has("delivers one client's messages out of order");
}

#[test]
fn emqx_is_recognised_although_its_list_of_nodes_arrives_late() {
    require_mosquitto!();
    let _turn = testkit::Turn::timed();
    // Mosquitto lets no client write to `$SYS`, but a bridge can bring a message there.
    let source = Broker::start();
    let broker = Broker::builder()
        .line("sys_interval 0")
        .line("connection emqx")
        .line(&format!("address 127.0.0.1:{}", source.port()))
        .line("notifications false")
        .line("topic brokers in 1 $SYS/ emqx/")
        .start();
    let listed = || PlainClient::connect(&broker.url()).retained_payload("$SYS/brokers");
    let path = SlowPath::holding_back(broker.port(), |packet| is_on(packet, "$SYS/brokers"));
    // Under Kubernetes, one name can be longer than the part of the list that the report shows.
    let node = format!("emqx@{}.svc.cluster.local", "a".repeat(63));
    let cases = [
        (format!("{node},emqx@b"), 1, "is a cluster: when it splits"),
        (node, 0, "EMQX has one running node"),
    ];
    for (nodes, code, words) in cases {
        PlainClient::connect(&source.url()).retain("emqx/brokers", &nodes);
        eventually!(|| listed() == nodes);
        let report = examine_tiebreaker(&path).expect_exit(code);
        report.assert_stdout_has(words);
    }
}
