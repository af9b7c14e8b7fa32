//! Brokers that end the session of a node for a message that their access list forbids.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use doctor::Probe;
use integrations::NodeBuilderExt;
use integrations::WriteAccess;
use mqtt::{Event, Properties, Qos};
use raft_over_mqtt::RaftNode;
use testkit::{Broker, SlowPath, Text, require_mosquitto, sized, wait_for_async};

use crate::common::{NAMES, mqtt, start_all, subscribe, until, voter, within};

/// Long enough for several elections and the writes after them, on a busy machine.
const SOON: Duration = Duration::from_mins(1);

/// DISCONNECT with the reason "not authorized".
const NOT_AUTHORIZED: &[u8] = &[0xE0, 2, 0x87, 0];

fn is_publish_of(packet: &[u8], text: &str) -> bool {
    let mut windows = packet.windows(text.len());
    packet[0] >> 4 == 3 && windows.any(|bytes| bytes == text.as_bytes())
}

fn is_publish_of_leader(packet: &[u8]) -> bool {
    is_publish_of(packet, "raft/default/leader")
}

/// Each leader would lose its session, and the lead with it, as soon as it says that it leads.
#[tokio::test]
async fn a_cluster_keeps_its_leader_where_it_may_not_say_who_that_is() {
    for last_words in [NOT_AUTHORIZED, &[]] {
        let broker = Broker::builder().nodelay(true).start();
        let path = SlowPath::hanging_up_at(broker.port(), is_publish_of_leader, last_words);
        let dir = testkit::temp_dir();
        let nodes = start_all(NAMES, |name| voter(mqtt(&path.url()), name, &dir)).await;
        let writes = async {
            let (mut term, mut written) = (0, 0);
            while written < sized(20, 50) {
                let done = nodes[0].put("door", "open").await.is_ok();
                let now = nodes[0].status().term;
                written = if done && now == term { written + 1 } else { 0 };
                term = now;
            }
        };
        let written = tokio::time::timeout(SOON, writes).await;
        assert!(written.is_ok(), "no term lasts: {:?}", nodes[0].status());
        let has_leader = || nodes.iter().any(RaftNode::is_leader);
        until(SOON, "a leader", has_leader).await;
        let most = if last_words.is_empty() { 2 } else { 1 };
        assert!(path.hang_ups() <= most * NAMES.len(), "{}", path.hang_ups());
    }
}

fn is_publish_of_a_secret(packet: &[u8]) -> bool {
    is_publish_of(packet, "raft/default/kv/secret/1")
}

/// With one session the node would lose the lead again and again.
#[tokio::test]
async fn a_key_that_may_not_be_mirrored_ends_few_sessions() {
    for is_only_session in [true, false] {
        let broker = Broker::builder().nodelay(true).start();
        let path = SlowPath::hanging_up_at(broker.port(), is_publish_of_a_secret, &[]);
        let dir = testkit::temp_dir();
        let mut start = voter(mqtt(&path.url()), "gw-1", &dir)
            .voters(["gw-1"])
            .mirror(["secret/", "lamp/"]);
        if is_only_session {
            start = start.one_session();
        }
        let node = start.start().await.expect("the node starts");
        node.put("secret/1", "42").await.expect("a leader");
        let hung_up = || path.hang_ups() == 2;
        assert!(wait_for_async(SOON, hung_up).await, "{}", path.hang_ups());
        // From now on others are mirrored, also where that one changes.
        let topics = ["raft/default/kv/lamp/1".to_owned()];
        let mut panel = Probe::connect(mqtt(&broker.url()), &topics, SOON)
            .await
            .expect("a session");
        for value in ["on", "off"] {
            node.put("secret/1", value).await.expect("a leader");
            node.put("lamp/1", value).await.expect("a leader");
            let heard = within(SOON, panel.next()).await.expect("a session");
            assert_eq!(heard.payload, value);
        }
        assert_eq!(path.hang_ups(), 2);
    }
}

async fn await_mirrored(broker: &Broker, key: &str) {
    let topics = [format!("raft/default/kv/{key}")];
    let panel = Probe::connect(mqtt(&broker.url()), &topics, SOON).await;
    let mut panel = panel.expect("a session");
    within(SOON, panel.next()).await.expect("a session");
}

/// The broker keeps nothing, so each session begins with all keys: thousands are taken before the forbidden one.
#[tokio::test]
async fn a_forbidden_key_is_found_behind_many_others() {
    require_mosquitto!();
    let broker = Broker::builder().line("retain_available false").start();
    let path = SlowPath::hanging_up_at(broker.port(), is_publish_of_a_secret, &[]);
    let dir = testkit::temp_dir();
    let start = || voter(mqtt(&path.url()), "gw-1", &dir).voters(["gw-1"]);
    let node = start().start().await.expect("the node starts");
    let lamps = (0..1_100).map(|n| format!("lamp/{n:04}"));
    let mut puts = tokio::task::JoinSet::new();
    for key in lamps.chain(["secret/1", "window/1"].map(String::from)) {
        let kv = node.kv();
        puts.spawn(async move { kv.put(key, "on").await.expect("a leader") });
    }
    puts.join_all().await;
    node.shutdown().await.expect("it stops");

    let last = ["raft/default/kv/window/1".to_owned()];
    let panel = Probe::connect(mqtt(&broker.url()), &last, SOON).await;
    let mut panel = panel.expect("a session");
    let node = start().mirror(["lamp/", "secret/", "window/"]).start();
    let _node = node.await.expect("the node starts");
    within(SOON, panel.next()).await.expect("a session");
    assert!(path.hang_ups() <= 3, "{}", path.hang_ups());
}

/// PUBACK and DISCONNECT, both with the reason "quota exceeded".
const QUOTA_EXCEEDED: &[u8] = &[0x40, 3, 0, 2, 0x97, 0xE0, 2, 0x97, 0];

#[tokio::test]
async fn a_quota_that_passes_forbids_no_key() {
    static IS_EXCEEDED: AtomicBool = AtomicBool::new(true);
    let once =
        |packet: &[u8]| is_publish_of_a_secret(packet) && IS_EXCEEDED.swap(false, Ordering::SeqCst);
    let broker = Broker::builder().nodelay(true).start();
    let path = SlowPath::hanging_up_at(broker.port(), once, QUOTA_EXCEEDED);
    let dir = testkit::temp_dir();
    let node = voter(mqtt(&path.url()), "gw-1", &dir).voters(["gw-1"]);
    let node = node.mirror(["secret/"]).start().await;
    let node = node.expect("the node starts");
    node.put("secret/1", "42").await.expect("a leader");
    await_mirrored(&broker, "secret/1").await;
    assert_eq!(path.hang_ups(), 1);
}

/// A lone node that reaches its broker by `path` and answers requests.
async fn answering(path: &SlowPath, dir: &testkit::TempDir) -> RaftNode {
    let node = voter(mqtt(&path.url()), "gw-1", dir).voters(["gw-1"]);
    let node = node.requests(WriteAccess::below(["door/"])).start().await;
    node.expect("the node starts")
}

/// Asks until an answer comes, each time with the response topic that `topic` gives for the attempt.
async fn ask(broker: &Broker, name: &str, json: &str, topic: fn(usize) -> String) -> String {
    let requests = format!("raft/default/req/{name}");
    let answers = [format!("{requests}/+")];
    let (publisher, mut events) = subscribe(&broker.url(), "panel", Qos::AtMostOnce, &answers);
    let mut again = tokio::time::interval(Duration::from_millis(200));
    let mut attempt = 0;
    loop {
        tokio::select! {
            Some(Event::Message(answer)) = events.next() => {
                return String::from_utf8_lossy(&answer.payload).into_owned();
            }
            _ = again.tick() => {}
        }
        attempt += 1;
        let properties = Properties {
            response_topic: Some(format!("{requests}/{}", topic(attempt))),
            ..Properties::default()
        };
        let (json, qos) = (json.to_owned().into(), Qos::AtMostOnce);
        // Not while it connects.
        let _ = publisher.publish_with(requests.as_str(), json, qos, false, properties);
    }
}

/// The limit is learned from two answers on one topic, at which two sessions end.
#[tokio::test]
async fn an_answer_that_is_too_large_forbids_no_topic() {
    let broker = Broker::builder().nodelay(true).start();
    let (path, dir) = (
        SlowPath::hanging_up_above(broker.port(), 10_000),
        testkit::temp_dir(),
    );
    let node = answering(&path, &dir).await;
    for n in 0..70 {
        let put = node.put(format!("door/{n}"), vec![b'x'; 1_000]);
        put.await.expect("a leader");
    }
    let list = r#"{"op":"list","prefix":"door/"}"#;
    let answer = within(SOON, ask(&broker, "panel", list, |_| "answer".into())).await;
    answer.assert_contains(r#""more":true"#);
    assert!(path.hang_ups() >= 2, "{}", path.hang_ups());
}

/// A client that may get no answers has a new response topic for each request.
#[tokio::test]
async fn a_forbidden_branch_ends_few_sessions() {
    let broker = Broker::builder().nodelay(true).start();
    let is_forbidden = |packet: &[u8]| is_publish_of(packet, "raft/default/req/stranger/");
    let path = SlowPath::hanging_up_at(broker.port(), is_forbidden, &[]);
    let dir = testkit::temp_dir();
    let _node = answering(&path, &dir).await;
    let leader = r#"{"op":"leader"}"#;
    let goes_on_asking = async {
        let taken = || broker.log().matches("'raft/default/req/stranger'").count();
        let (mut ends, mut before) = (0, 0);
        let costs_no_session = || {
            if ends != path.hang_ups() {
                (ends, before) = (path.hang_ups(), taken());
            }
            ends >= 5 && taken() >= before + 20
        };
        until(SOON, "requests that end no session", costs_no_session).await;
    };
    tokio::select! {
        answer = ask(&broker, "stranger", leader, |n| n.to_string()) => panic!("{answer}"),
        () = goes_on_asking => {}
    }
    within(SOON, ask(&broker, "panel", leader, |n| n.to_string())).await;
    // One more where several answers were under way at the first end.
    assert!(path.hang_ups() <= 6, "{}", path.hang_ups());
}

/// Mosquitto refuses a message and keeps the session. That it is restarted later is not that message's doing.
#[tokio::test]
async fn a_refused_key_is_not_blamed_for_later_ends() {
    require_mosquitto!();
    let acl = "topic deny raft/default/kv/secret/1\ntopic readwrite #\n";
    let broker = Broker::builder().acl(acl).start();
    let (path, dir) = (
        SlowPath::to(broker.port(), Duration::ZERO),
        testkit::temp_dir(),
    );
    let node = voter(mqtt(&path.url()), "gw-1", &dir).voters(["gw-1"]);
    let node = node.mirror(["secret/"]).start().await;
    let node = node.expect("the node starts");
    node.put("secret/1", "42").await.expect("a leader");
    let refusals = || broker.log().matches("Denied PUBLISH").count();
    for _ in 0..4 {
        let before = refusals();
        until(SOON, "another attempt", || refusals() > before).await;
        // The refusal has had a round trip to arrive.
        let session = Probe::connect(mqtt(&path.url()), &[], SOON).await;
        drop(session.expect("a session"));
        path.cut();
    }
}

/// With MQTT 3.1.1, a broker cannot say that it drops a message.
#[tokio::test]
async fn a_prefix_with_a_dollar_that_the_broker_drops_is_named() {
    require_mosquitto!();
    let dir = testkit::temp_dir();
    let broker = Broker::builder().acl("topic readwrite #\n").start();
    let mqtt = mqtt(&broker.url()).version(raft_over_mqtt::config::Version::V311);
    let node = RaftNode::elect(mqtt, "gw-1")
        .expect("a name")
        .prefix("$raft");
    let node = node.data_dir(dir.path()).start().await.expect("it starts");
    until(SOON, "the warning", || {
        let lines = node.log_lines(0);
        (lines.iter()).any(|it| it.message.contains("does not deliver $raft/default/#"))
    })
    .await;
}
