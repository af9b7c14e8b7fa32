//! Sessions with the embedded broker.
#![cfg(feature = "broker")]

use std::process::Command;
use std::time::{Duration, Instant};

use crate::common::{options, start, start_with, will};
use mqtt::broker::EmbeddedBroker;
use mqtt::{Bytes, DisconnectReason, Properties, Qos, Version};
use testkit::{PlainClient, eventually, mosquitto_clients_or_skip, require};

#[tokio::test]
async fn messages_and_wills_pass_and_a_new_broker_on_the_port_is_found() {
    let broker = EmbeddedBroker::start().await.unwrap();
    assert_eq!(broker.url(), format!("mqtt://127.0.0.1:{}", broker.port()));
    for version in [Version::V5, Version::V311] {
        let mut options = options(&broker.url());
        options.version = version;
        let mut watcher = start(options.clone(), "watcher", &["echo/#", "wills/#"]);
        watcher.connected().await;
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
            watcher.send("echo/x", Bytes::from(vec![1; 50_000]), qos);
            assert_eq!(watcher.message().await.payload.len(), 50_000);
        }
        let mut mortal = start_with(options, "mortal", &[], Some(will("wills/x", "gone")));
        mortal.connected().await;
        drop(mortal);
        assert_eq!(watcher.message().await.payload, "gone");
    }
    let mut client = start(options(&broker.url()), "client", &["echo/#"]);
    let first = client.connected().await;
    let port = broker.port();
    broker.shutdown().await;
    client.disconnected().await;
    let _second_broker = start_on(port).await;
    assert!(client.connected().await > first);
}

/// Tries again for a while: a program that another test is starting holds a copy of each socket
/// of this process for a moment, and so the port.
async fn start_on(port: u16) -> EmbeddedBroker {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        match EmbeddedBroker::start_on(port).await {
            Ok(broker) => return broker,
            Err(error) => assert!(Instant::now() < deadline, "port {port}: {error}"),
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn several_brokers_live_in_one_process() {
    let brokers = [
        EmbeddedBroker::start().await.unwrap(),
        EmbeddedBroker::start().await.unwrap(),
    ];
    assert_ne!(brokers[0].port(), brokers[1].port());
    for broker in brokers {
        start(options(&broker.url()), "client", &[])
            .connected()
            .await;
        broker.shutdown().await;
    }
}

#[tokio::test]
async fn retained_messages_wait_for_who_subscribes_and_an_empty_one_clears_them() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let mut speaker = start(options(&broker.url()), "speaker", &["plant/#"]);
    speaker.connected().await;
    let publisher = speaker.publisher.clone();
    let retain = |payload: &'static str| {
        let payload = Bytes::from(payload);
        publisher
            .publish("plant/leader", payload, Qos::AtLeastOnce, true)
            .unwrap();
    };
    retain("gw-1");
    let message = speaker.message().await;
    assert_eq!(
        (&message.payload[..], message.retained),
        (&b"gw-1"[..], false)
    );
    for filter in ["plant/leader", "plant/+", "#"] {
        let mut late = start(options(&broker.url()), "late", &[filter]);
        let message = late.message().await;
        assert_eq!(
            (&message.payload[..], message.retained),
            (&b"gw-1"[..], true)
        );
    }
    retain("");
    assert_eq!(speaker.message().await.payload, "");
    let mut late = start(options(&broker.url()), "later", &["plant/#"]);
    late.connected().await;
    speaker.send("plant/news", "first", Qos::AtLeastOnce);
    assert_eq!(late.message().await.payload, "first");
}

#[test]
fn a_retained_message_counts_down_and_expires() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let broker = runtime.block_on(EmbeddedBroker::start()).unwrap();
    let _speaker = runtime.block_on(async {
        let mut speaker = start(options(&broker.url()), "speaker", &["#"]);
        speaker.connected().await;
        for (topic, secs) in [("brief", 1), ("lasting", 3_600)] {
            let properties = Properties {
                expiry_seconds: Some(secs),
                ..Properties::default()
            };
            let publisher = &speaker.publisher;
            publisher
                .publish_with(topic, "open".into(), Qos::AtLeastOnce, true, properties)
                .unwrap();
            speaker.message().await;
        }
        speaker
    });
    let retained = |topic| PlainClient::connect(&broker.url()).retained(topic).pop();
    eventually!(|| retained("brief").is_none());
    eventually!(|| retained("lasting").unwrap().expiry_secs.unwrap() < 3_600);
}

/// The second connection of a name ends the first, whose will is published.
#[tokio::test]
async fn a_name_has_one_connection() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let mut watcher = start(options(&broker.url()), "watcher", &["wills/#"]);
    watcher.connected().await;
    let gone = Some(will("wills/x", "gone"));
    let mut first = start_with(options(&broker.url()), "twin", &[], gone);
    first.connected().await;
    let mut second = start(options(&broker.url()), "twin", &[]);
    second.connected().await;
    let reason = first.disconnected().await;
    assert!(matches!(reason, DisconnectReason::TakenOver), "{reason:?}");
    assert_eq!(watcher.message().await.payload, "gone");
}

/// More than may be unacknowledged at once; an acknowledgement lets the next one go.
#[tokio::test]
async fn a_burst_arrives_whole_and_in_order() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let mut client = start(options(&broker.url()), "client", &["burst"]);
    client.connected().await;
    for n in 0..2_000_u32 {
        let payload = Bytes::copy_from_slice(&n.to_be_bytes());
        while client
            .publisher
            .publish("burst", payload.clone(), Qos::AtLeastOnce, false)
            .is_err()
        {
            tokio::task::yield_now().await;
        }
    }
    for n in 0..2_000_u32 {
        assert_eq!(client.message().await.payload, n.to_be_bytes()[..]);
    }
}

/// Programs of others, which may ask for QoS 2: messages come at QoS 1 then.
#[test]
fn the_clients_of_mosquitto_are_served() {
    require!(mosquitto_clients_or_skip());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let broker = runtime.block_on(EmbeddedBroker::start()).unwrap();
    let port = broker.port().to_string();
    for version in ["mqttv5", "mqttv311"] {
        let client = |program: &str| {
            let mut command = Command::new(program);
            command.args(["-h", "127.0.0.1", "-p", &port, "-V", version, "-q", "2"]);
            command.args(["-t", "shop/door"]);
            command
        };
        let publish = client("mosquitto_pub").args(["-r", "-m", "open"]).status();
        assert!(publish.unwrap().success());
        let heard = client("mosquitto_sub")
            .args(["-C", "1", "-W", "20"])
            .output();
        assert_eq!(heard.unwrap().stdout, b"open\n", "{version}");
    }
}
