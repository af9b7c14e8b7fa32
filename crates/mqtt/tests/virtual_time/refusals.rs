//! What a refusal costs, and retained messages that are sent again.

use std::assert_matches;

use mqtt::{Event, Publisher, Qos};

use crate::common::{Client, start};
use crate::played::Played;

const PUBLISH_QOS_1: u8 = 0x32;
const RETAINED: u8 = 0x33;

async fn connected() -> (Played, Client) {
    let (mut broker, mut options) = Played::start();
    // The played broker answers no ping.
    options.keep_alive = std::time::Duration::from_mins(10);
    let mut client = start(options, "client", &[]);
    broker.accept(&[]).await;
    client.connected().await;
    (broker, client)
}

fn retain(publisher: &Publisher, topic: &str, payload: &'static str) {
    let sent = publisher.publish(topic, payload.into(), Qos::AtLeastOnce, true);
    sent.expect("room in the queue");
}

impl Played {
    /// Takes a message on a topic of one letter, answers it with this code if there is one, and returns its payload.
    async fn answer(&mut self, kind: u8, code: Option<u8>) -> String {
        let packet = self.packet(kind).await;
        if let Some(code) = code {
            self.send(&[0x40, 3, packet[3], packet[4], code]).await;
        }
        String::from_utf8_lossy(&packet[6..]).into_owned()
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_message_costs_no_session_whatever_the_code() {
    let (mut broker, mut client) = connected().await;
    for code in 0x80..=u8::MAX {
        client.send("a", "x", Qos::AtLeastOnce);
        broker.answer(PUBLISH_QOS_1, Some(code)).await;
        let event = client.event().await;
        assert_matches!(event, Event::PublishRefused { answer, .. } if answer.code() == code);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_refused_connect_is_a_lasting_refusal() {
    let lasting = [
        0x81, 0x82, 0x84, 0x85, 0x86, 0x87, 0x8A, 0x8C, 0x90, 0x95, 0x99, 0x9D,
    ];
    let passing = [0x80, 0x83, 0x88, 0x89, 0x8B, 0x96, 0x97, 0x9C, 0x9F, 0xFE];
    for code in lasting.into_iter().chain(passing) {
        let suback = [0x90, 4, 0, 1, 0, code];
        let disconnect = [0x90, 4, 0, 1, 0, 1, 0xE0, 1, code];
        for later in [None, Some(&suback[..]), Some(&disconnect[..])] {
            let (mut broker, options) = Played::start();
            let mut client = start(options, "client", &["a"]);
            broker.answer_connect(later.map_or(code, |_| 0), &[]).await;
            if let Some(packets) = later {
                broker.packet(0x82).await;
                broker.send(packets).await;
            }
            let reason = client.disconnected().await;
            let lasts = later.is_none() && lasting.contains(&code);
            assert_eq!(reason.is_permanent(), lasts, "{code:#x}: {reason}");
            let said = reason.to_string();
            assert!(!said.contains("as it should"), "{said}");
            assert!(
                later.is_none() || !said.contains("refused the connection"),
                "{said}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_retained_message_is_sent_until_the_broker_takes_it() {
    let (mut broker, client) = connected().await;
    retain(&client.publisher.repeating_while(|| true), "a", "x");
    for code in [Some(0x97), None, Some(0)] {
        assert_eq!(broker.answer(RETAINED, code).await, "x");
    }
}

/// The copy of the last message is due after all others would be.
#[tokio::test(start_paused = true)]
async fn no_copy_follows_a_newer_message_or_its_session() {
    let (mut broker, mut client) = connected().await;
    let repeating = client.publisher.repeating_while(|| true);
    retain(&repeating, "a", "of the last session");
    broker.answer(RETAINED, Some(0x97)).await;
    broker.send(&[0xE0, 0]).await;
    broker.accept(&[]).await;
    client.connected().await;
    retain(&repeating, "b", "older");
    retain(&client.publisher, "b", "newer");
    retain(&client.publisher.repeating_while(|| false), "c", "deposed");
    retain(&repeating, "d", "too large");
    retain(&repeating, "e", "last");
    for (payload, code) in [
        ("older", 0x97),
        ("newer", 0),
        ("deposed", 0x97),
        ("too large", 0x95),
        ("last", 0x97),
        ("last", 0x97),
        ("last", 0),
    ] {
        assert_eq!(broker.answer(RETAINED, Some(code)).await, payload);
    }
}

#[tokio::test(start_paused = true)]
async fn a_throttled_last_message_is_tried_again_before_the_goodbye() {
    let (mut broker, client) = connected().await;
    retain(&client.publisher.repeating_while(|| true), "a", "offline");
    let played = async move {
        for code in [0x97, 0] {
            assert_eq!(broker.answer(RETAINED, Some(code)).await, "offline");
        }
        broker.packet(0xE0).await;
    };
    tokio::join!(client.publisher.disconnect(), played);
}
