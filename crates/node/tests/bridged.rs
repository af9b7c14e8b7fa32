//! JSON requests where the brokers of a cluster are bridged: one request comes by each of them.

use integrations::NodeBuilderExt;
use integrations::WriteAccess;
use mqtt::{Event, Events, Properties, Publisher, Qos};
use raft_over_mqtt::RaftNode;
use testkit::{Broker, wait_for_async};

use crate::common::{SOON, mqtt, subscribe, until, within};

const REQUESTS: &str = "raft/default/req/panel";

/// A client that knows nothing of the cluster but its topics.
struct Panel {
    publisher: Publisher,
    events: Events,
    asked: usize,
}

impl Panel {
    async fn connect(broker: &Broker) -> Panel {
        let answers = format!("{REQUESTS}/#");
        let (publisher, events) = subscribe(&broker.url(), "panel", Qos::AtLeastOnce, &[answers]);
        let mut panel = Panel {
            publisher,
            events,
            asked: 0,
        };
        while !matches!(panel.next().await, Event::Connected { .. }) {}
        panel
    }

    async fn next(&mut self) -> Event {
        let next = within(SOON, self.events.next()).await;
        next.expect("a session")
    }

    /// The revision that the answer to this request tells.
    async fn ask(&mut self, request: &str) -> usize {
        self.asked += 1;
        let number = self.asked;
        let topic = format!("{REQUESTS}/{number}");
        let properties = Properties {
            response_topic: Some(topic.clone()),
            correlation_data: Some(number.to_string().into()),
            ..Properties::default()
        };
        let (payload, qos) = (request.to_owned().into(), Qos::AtLeastOnce);
        let publisher = &self.publisher;
        let asked = publisher.publish_with(REQUESTS, payload, qos, false, properties);
        asked.expect("it is sent");
        loop {
            if let Event::Message(message) = self.next().await
                && message.topic == topic
            {
                let answer = String::from_utf8_lossy(&message.payload);
                let revision = answer.split_once(r#""revision":"#);
                let revision = revision.and_then(|(_, rest)| rest.strip_suffix('}')?.parse().ok());
                return revision.unwrap_or_else(|| panic!("{request}: {answer}"));
            }
        }
    }
}

/// A bridge of Mosquitto speaks MQTT 3.1.1 unless told otherwise, and so drops the response topic and the
/// correlation data of what it carries: a request and its copy differ then.
#[tokio::test]
async fn a_request_that_comes_by_two_bridged_brokers_is_done_once() {
    testkit::require_mosquitto!();
    // The test reads Mosquitto's log, so `MQRAFT_TEST_BROKER` must not choose another broker.
    let mosquitto = || Broker::builder().line("log_type all").start();
    let (here, there, dir) = (mosquitto(), mosquitto(), testkit::temp_dir());
    let _bridge = Broker::builder().bridge(&here).bridge(&there).start();
    let node = RaftNode::initialize(mqtt(&here.url()).and(mqtt(&there.url())), "gw-1")
        .voters(["gw-1"])
        .data_dir(dir.path())
        .requests(WriteAccess::below(["door/"]))
        .insecure()
        .start();
    let node = node.await.expect("the node starts");
    // The bridge carries all topics, and the leader takes requests on both brokers.
    let is_ready = |broker: &Broker| {
        let log = broker.log();
        log.contains("\t# (QoS") && log.contains("\traft/default/req/+ (QoS")
    };
    let ready = wait_for_async(SOON, || is_ready(&here) && is_ready(&there));
    assert!(ready.await, "{}{}", here.log(), there.log());

    // The cluster has written down its only node, and writes nothing more by itself.
    let is_written = || node.presence_manager().agreed().nodes.len() == 1;
    until(SOON, "its own entry", is_written).await;

    let mut panel = Panel::connect(&here).await;
    let before = panel.ask(r#"{"op":"put","key":"door/0","value":""}"#).await;
    for (number, request) in (1..).zip([
        r#"{"op":"put","key":"door/1","value":"open"}"#,
        r#"{"op":"put","key":"door/1","value":"shut","id":"a"}"#,
        r#"{"op":"put","key":"door/2","value":"open"}"#,
        r#"{"op":"put","key":"door/2","value":"shut","id":"b"}"#,
    ]) {
        // The other broker has had the copy of the last one, and passed it on to the leader.
        let copies = || there.log().matches(&format!("'{REQUESTS}', ")).count() >= 2 * number;
        assert!(wait_for_async(SOON, copies).await, "{}", there.log());
        assert_eq!(panel.ask(request).await, before + number, "{request}");
    }
}
