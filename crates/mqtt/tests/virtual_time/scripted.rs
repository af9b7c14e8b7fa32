//! Sessions with a scripted broker: what Mosquitto never does, or does only on a bad day.

use std::assert_matches;
use std::time::Duration;

use crate::common::{DEADLINE, options, start, start_with, will};
use crate::played::Played;
use mqtt::{DisconnectReason, Event, Options, Persistence, SessionEpoch, SessionSetup, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const CONNACK_V5: &[u8] = &[0x20, 3, 0, 0, 0];
/// Long enough to be a whole packet if its first bytes were a fixed header.
const HTTP_ANSWER: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Connection: close\r\n\r\n400 Bad Request";
const CONNACK_V311: &[u8] = &[0x20, 2, 0, 0];

/// A broker of which each connection plays the next script: what it answers to each packet.
/// After its last answer it closes the connection if `closes`.
fn scripted(scripts: &'static [&'static [&'static [u8]]], closes: bool) -> String {
    let mut broker = Played::listen();
    let url = broker.url.clone();
    tokio::spawn(async move {
        let mut open = Vec::new();
        for script in scripts {
            let mut socket = broker.connection().await;
            for answer in *script {
                read_packet(&mut socket).await;
                socket.write_all(answer).await.expect("a living client");
            }
            if script.is_empty() {
                read_packet(&mut socket).await;
            }
            if !closes {
                open.push(socket);
            }
        }
        std::future::pending::<()>().await;
    });
    url
}

/// Good for packets below 128 bytes, as all are here.
async fn read_packet(socket: &mut DuplexStream) {
    let mut head = [0; 2];
    socket.read_exact(&mut head).await.expect("a packet");
    let mut body = vec![0; usize::from(head[1])];
    socket.read_exact(&mut body).await.expect("a whole packet");
}

fn version_5(url: &str) -> Options {
    let mut options = options(url);
    options.version = Version::V5;
    options
}

#[tokio::test(start_paused = true)]
async fn a_refused_subscription_ends_the_session_and_names_the_filter() {
    let url = scripted(&[&[CONNACK_V5, &[0x90, 5, 0, 1, 0, 1, 0x87]]], false);
    let mut client = start(version_5(&url), "client", &["mine/#", "theirs/#"]);
    let Event::Disconnected { epoch, reason, .. } = client.event().await else {
        panic!("it should not be connected");
    };
    assert_eq!(epoch, None);
    assert!(!reason.is_permanent(), "only a refused CONNECT is");
    assert_matches!(&reason, DisconnectReason::SubscribeRefused { filter, .. } if filter == "theirs/#");
}

#[tokio::test(start_paused = true)]
async fn a_hang_up_on_a_subscription_points_to_the_access_list() {
    let url = scripted(&[&[CONNACK_V5, &[]]], true);
    let mut client = start(version_5(&url), "client", &["theirs/#"]);
    let reason = client.disconnected().await;
    assert!(reason.to_string().contains("access list"), "{reason}");
}

/// The broker hangs up after it has granted the subscription.
const ENDS_LATE: &[&[u8]] = &[CONNACK_V5, &[0x90, 4, 0, 1, 0, 1]];
/// It hangs up in place of an answer to SUBSCRIBE.
const ENDS_EARLY: &[&[u8]] = &[CONNACK_V5, &[]];

/// The reason that is given for the end of each of these connections.
async fn reasons_for(scripts: &'static [&'static [&'static [u8]]]) -> Vec<DisconnectReason> {
    let url = scripted(scripts, true);
    let mut client = start(version_5(&url), "client", &["a"]);
    let mut reasons = Vec::new();
    for _ in scripts {
        reasons.push(client.disconnected().await);
    }
    reasons
}

/// Another client with our id connects when it likes, also between CONNACK and SUBACK.
#[tokio::test(start_paused = true)]
async fn hang_ups_in_a_row_are_named_wherever_one_of_them_falls() {
    const ROWS: [&[&[&[u8]]]; 4] = [
        &[ENDS_EARLY, ENDS_LATE, ENDS_LATE, ENDS_LATE],
        &[ENDS_LATE, ENDS_EARLY, ENDS_LATE, ENDS_LATE],
        &[ENDS_LATE, ENDS_LATE, ENDS_EARLY, ENDS_LATE],
        &[ENDS_LATE, ENDS_LATE, ENDS_LATE, ENDS_EARLY],
    ];
    for row in ROWS {
        let reasons = reasons_for(row).await;
        let named: Vec<bool> = reasons.iter().map(DisconnectReason::is_contest).collect();
        assert_eq!(named, [false, false, true, true], "{reasons:?}");
    }
}

/// An access list is changed while the client runs, and then put right.
#[tokio::test(start_paused = true)]
async fn a_subscription_that_was_granted_is_blamed_at_the_second_hang_up() {
    const ROW: &[&[&[u8]]] = &[ENDS_LATE, ENDS_EARLY, ENDS_EARLY, ENDS_EARLY, ENDS_LATE];
    let reasons = reasons_for(ROW).await;
    let blames = |reason: &DisconnectReason| reason.to_string().contains("subscriptions");
    let blamed: Vec<bool> = reasons.iter().map(blames).collect();
    assert_eq!(blamed, [false, false, true, true, false], "{reasons:?}");
    assert!(!reasons.iter().any(DisconnectReason::is_contest));
}

/// RabbitMQ carries no dots, and an access list for the encoded topic forbids the plain one.
#[tokio::test(start_paused = true)]
async fn a_hang_up_on_a_topic_with_a_dot_is_a_refusal() {
    const GRANTED: &[u8] = &[0x90, 4, 0, 1, 0, 0];
    const ECHO: &[u8] = b"\x30\x08\0\x05a%2Eb\0";
    const SCRIPTS: &[&[&[u8]]] = &[
        &[CONNACK_V5, &[]],
        &[CONNACK_V5, GRANTED, ECHO],
        &[CONNACK_V5, GRANTED],
    ];
    let url = scripted(SCRIPTS, true);
    let mut options = version_5(&url);
    options.test_topic = Some("a.b".to_owned());
    let mut client = start(options, "client", &["a.b"]);
    let event = client.event().await;
    assert_matches!(event, Event::Connected { .. });
    assert!(client.publisher.encodes_in_topics('.'));
}

/// Rights come first, the option second: a broker that refuses both ways has refused the filter.
#[tokio::test(start_paused = true)]
async fn a_subscription_refused_for_its_option_is_asked_for_without_it() {
    const REFUSED: &[u8] = &[0x90, 4, 0, 1, 0, 0x87];
    const GRANTED: &[u8] = &[0x90, 4, 0, 1, 0, 1];
    for (second, is_granted) in [(GRANTED, true), (REFUSED, false)] {
        let scripts: Vec<&'static [&'static [u8]]> =
            vec![&[CONNACK_V5, REFUSED], Vec::leak(vec![CONNACK_V5, second])];
        let url = scripted(Vec::leak(scripts), false);
        let mut options = version_5(&url);
        options.no_local = vec!["mine/#".to_owned()];
        let mut client = start(options, "client", &["mine/#"]);
        let epoch = SessionEpoch(2);
        match client.event().await {
            Event::Connected { epoch: connected } => {
                assert_eq!((connected, is_granted), (epoch, true))
            }
            Event::Disconnected { reason, .. } => assert!(
                matches!(&reason, DisconnectReason::SubscribeRefused { .. }) && !is_granted,
                "{reason:?}"
            ),
            other => panic!("neither in nor out: {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_overtakes_the_suback_comes_after_connected() {
    const EARLY_MESSAGE_AND_SUBACK: &[u8] = &[0x30, 5, 0, 1, b'a', 0, b'x', 0x90, 4, 0, 1, 0, 0];
    let url = scripted(&[&[CONNACK_V5, EARLY_MESSAGE_AND_SUBACK]], false);
    let mut client = start(version_5(&url), "client", &["a"]);
    assert_matches!(
        client.event().await,
        Event::Connected {
            epoch: SessionEpoch(1)
        }
    );
    assert_eq!(client.message().await.payload, "x");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_of_311_is_permanent_only_after_a_refusal_of_5() {
    const NO_311: &[&[u8]] = &[&[0x20, 2, 0, 1]];
    const HANGS_UP: &[&[&[u8]]] = &[&[], NO_311];
    const REFUSES: &[&[&[u8]]] = &[&[&[0x20, 3, 0, 0x84, 0]], NO_311];
    for (scripts, is_permanent) in [(HANGS_UP, false), (REFUSES, true)] {
        let url = scripted(scripts, true);
        let reason = start(options(&url), "client", &[]).disconnected().await;
        assert_eq!(reason.is_permanent(), is_permanent, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_of_311_only_is_found_out_however_it_says_so() {
    let scripts: [(&'static [&'static [&'static [u8]]], bool); 3] = [
        // It answers CONNACK 1, unacceptable protocol version, in the format of 3.1.1.
        (
            &[&[&[0x20, 2, 0, 1]], &[CONNACK_V311, &[0x90, 3, 0, 1, 0]]],
            false,
        ),
        // It ignores the version and accepts in the format of 3.1.1.
        (
            &[&[CONNACK_V311], &[CONNACK_V311, &[0x90, 3, 0, 1, 0]]],
            false,
        ),
        // It answers MQTT 5's own "unsupported protocol version".
        (
            &[
                &[&[0x20, 3, 0, 0x84, 0]],
                &[CONNACK_V311, &[0x90, 3, 0, 1, 0]],
            ],
            false,
        ),
    ];
    for (script, closes) in scripts {
        let url = scripted(script, closes);
        let mut client = start(options(&url), "client", &["a"]);
        let event = client.event().await;
        assert_matches!(
            event,
            Event::Connected {
                epoch: SessionEpoch(2)
            }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_hangs_up_on_connect_is_tried_with_both_versions() {
    let url = scripted(&[&[], &[]], true);
    let mut client = start(options(&url), "client", &["a"]);
    let reason = client.disconnected().await;
    assert_matches!(reason, DisconnectReason::ClosedByBroker { .. });
}

/// It hung up on a retained will too, but not for that.
#[tokio::test(start_paused = true)]
async fn a_broker_that_was_only_starting_is_asked_to_retain() {
    const GRANTED: &[u8] = &[0x90, 4, 0, 1, 0, 0];
    const ACCEPTS: &[&[u8]] = &[CONNACK_V5, GRANTED];
    let url = scripted(&[&[], &[], ACCEPTS, ACCEPTS], true);
    let mut retained = will("a", "gone");
    retained.retain = true;
    let mut client = start_with(options(&url), "client", &["a"], Some(retained));
    let event = client.event().await;
    assert_matches!(event, Event::Connected { .. });
    let event = client.event().await;
    assert_matches!(event, Event::Disconnected { .. });
}

#[tokio::test(start_paused = true)]
async fn what_the_broker_says_last_is_the_reason() {
    type Check = fn(&DisconnectReason) -> bool;
    let table: [(&'static [&'static [&'static [u8]]], Check); 6] = [
        (
            &[&[CONNACK_V5, &[0x90, 4, 0, 1, 0, 0, 0xE0, 2, 0x8E, 0]]],
            |reason| matches!(reason, DisconnectReason::TakenOver),
        ),
        (
            &[&[CONNACK_V5, &[0x90, 4, 0, 1, 0, 0, 0xE0, 2, 0x8B, 0]]],
            |reason| {
                reason.to_string()
                    == "the broker closed the connection: server shutting down (0x8B)"
            },
        ),
        (
            &[&[CONNACK_V5, &[0x90, 4, 0, 1, 0, 0, 0x30, 0xFF, 0xFF, 0x7F]]],
            |reason| {
                matches!(
                    reason,
                    DisconnectReason::PacketTooLarge {
                        size: 2_097_155,
                        ..
                    }
                )
            },
        ),
        (&[&[HTTP_ANSWER]], |reason| {
            matches!(reason, DisconnectReason::Protocol { .. }) && reason.is_permanent()
        }),
        (
            &[&[&[0x20, 3, 0, 0x85, 0]]],
            |reason| matches!(reason, DisconnectReason::IdentifierRejected { client_id, .. } if client_id == "client-1"),
        ),
        (&[&[&[0x20, 3, 0, 0x86, 0]]], |reason| {
            matches!(reason, DisconnectReason::BadCredentials)
        }),
    ];
    for (number, (script, check)) in table.into_iter().enumerate() {
        let url = scripted(script, true);
        let reason = start(version_5(&url), "client", &["a"])
            .disconnected()
            .await;
        assert!(check(&reason), "{number}: {reason:?}");
    }
}

/// MQTT 3.1.1 has no word for the largest packet: what is larger is acknowledged, and the session goes on.
#[tokio::test(start_paused = true)]
async fn a_message_that_is_too_large_is_passed_over() {
    let mut answer = vec![0x90, 3, 0, 1, 0];
    // 5,000 bytes at QoS 1, and one as it should be.
    answer.extend([0x33, 0x88, 0x27, 0, 1, b'a', 0, 7]);
    answer.extend([0; 4995]);
    answer.extend([0x30, 4, 0, 1, b'a', b'x']);
    let mut broker = Played::listen();
    let mut options = options(&broker.url);
    options.version = Version::V311;
    options.max_packet = 4096;
    let mut client = start(options, "client", &["a"]);
    let mut socket = broker.connection().await;
    for answer in [CONNACK_V311, &answer] {
        read_packet(&mut socket).await;
        socket.write_all(answer).await.expect("a living client");
    }
    assert_eq!(client.message().await.payload, "x");
    let mut puback = [0; 4];
    socket.read_exact(&mut puback).await.expect("an answer");
    assert_eq!(puback, [0x40, 2, 0, 7]);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_accepts_and_says_nothing_is_given_up_after_the_connect_timeout() {
    let url = scripted(&[&[CONNACK_V5]], false);
    let mut hasty = version_5(&url);
    hasty.connect_timeout = Duration::from_millis(200);
    let reason = start(hasty, "client", &["a"]).disconnected().await;
    assert_matches!(
        reason,
        DisconnectReason::ConnectTimeout {
            doing: "waiting for SUBACK",
            ..
        }
    );
}

/// A packet of MQTT 5 with these properties, each a string by its number.
fn with_properties(head: &[u8], properties: &[(u8, &str)], rest: &[u8]) -> &'static [u8] {
    let mut list = Vec::new();
    for (number, text) in properties {
        list.extend([*number, 0, u8::try_from(text.len()).expect("a short text")]);
        list.extend(text.as_bytes());
    }
    let mut packet = vec![head[0], 0];
    packet.extend(&head[1..]);
    packet.push(u8::try_from(list.len()).expect("few properties"));
    packet.extend(list);
    packet.extend(rest);
    packet[1] = u8::try_from(packet.len() - 2).expect("a short packet");
    packet.leak()
}

const REASON_STRING: u8 = 0x1F;
const SERVER_REFERENCE: u8 = 0x1C;

/// A guess about passwords and ACLs does not help an operator whose quota is used up.
#[tokio::test(start_paused = true)]
async fn what_the_broker_says_of_a_refusal_is_shown() {
    let quota = [(REASON_STRING, "quota for tenant exceeded")];
    let moved = [(SERVER_REFERENCE, "b2.example:8883")];
    let table: [(Vec<&'static [u8]>, &str); 6] = [
        (
            vec![with_properties(&[0x20, 0, 0x87], &quota, &[])],
            "refused the connection: not authorized (0x87): quota for tenant exceeded",
        ),
        (
            vec![with_properties(&[0x20, 0, 0x97], &quota, &[])],
            "refused the connection for now: quota exceeded (0x97): quota for tenant exceeded",
        ),
        (
            vec![with_properties(&[0x20, 0, 0x9D], &moved, &[])],
            "server moved (0x9D); it names the server b2.example:8883",
        ),
        (
            vec![CONNACK_V5, with_properties(&[0x90, 0, 1], &quota, &[0x97])],
            "refused the subscription to \"a\": quota exceeded (0x97): quota for tenant exceeded",
        ),
        (
            vec![CONNACK_V5, &[0x90, 4, 0, 1, 0, 0, 0xE0, 2, 0x98, 0]],
            "closed the connection: administrative action (0x98)",
        ),
        (
            vec![CONNACK_V5, {
                let goodbye = with_properties(&[0xE0, 0x9C], &moved, &[]);
                [&[0x90, 4, 0, 1, 0, 0], goodbye].concat().leak()
            }],
            "closed the connection: use another server (0x9C); it names the server b2.example:8883",
        ),
    ];
    for (script, words) in table {
        let script: &'static [&'static [u8]] = script.leak();
        let url = scripted(vec![script].leak(), true);
        let reason = start(version_5(&url), "client", &["a"])
            .disconnected()
            .await;
        assert!(reason.to_string().contains(words), "{reason}");
    }
}

/// As a proxy does that knows MQTT 3.1.1 only.
#[tokio::test(start_paused = true)]
async fn a_broker_that_swallows_version_5_is_asked_by_311() {
    const GRANTED: &[u8] = &[0x90, 3, 0, 1, 0];
    const SCRIPTS: &[&[&[u8]]] = &[
        &[],
        // It may have been paused: so version 5 is tried once more.
        &[CONNACK_V311, GRANTED, &[]],
        &[],
        &[CONNACK_V311, GRANTED],
    ];
    let url = scripted(SCRIPTS, false);
    let mut options = options(&url);
    options.connect_timeout = Duration::from_millis(300);
    let mut client = start(options, "client", &["a"]);
    let Event::Disconnected { reason, .. } = client.event().await else {
        panic!("it should not be connected");
    };
    assert_matches!(reason, DisconnectReason::ConnectTimeout { .. });
    let event = client.event().await;
    let epoch = SessionEpoch(4);
    assert_matches!(event, Event::Connected { epoch: connected } if connected == epoch);
}

/// A stalled RabbitMQ node processes abandoned CONNECTs later, and one with another version can delete the subscriptions.
#[tokio::test(start_paused = true)]
async fn a_persistent_session_keeps_version_5_while_the_broker_is_silent() {
    const REFUSES_5: &[u8] = &[0x20, 2, 0, 1];
    async fn answer(broker: &mut Played, connack: &[u8]) -> (u8, DuplexStream) {
        broker.socket = Some(broker.connection().await);
        let level = broker.packet(0x10).await[6];
        broker.send(connack).await;
        (level, broker.socket.take().expect("a connection"))
    }
    let cases: [(&[&[u8]], _); 2] = [
        (&[CONNACK_V5], [5, 5, 5, 5]),
        // The broker is replaced by an older one.
        (&[CONNACK_V5, REFUSES_5, CONNACK_V311], [5, 4, 5, 4]),
    ];
    for (answers, levels) in cases {
        let mut broker = Played::listen();
        let mut options = options(&broker.url);
        options.connect_timeout = Duration::from_millis(300);
        let mut node = start(options.clone(), "node", &[]);
        let mut open = Vec::new();
        for connack in answers {
            open.clear();
            open.push(answer(&mut broker, connack).await.1);
            if *connack != REFUSES_5 {
                node.connected().await;
            }
        }
        options.persistence = Some(Persistence::new(Duration::from_mins(1), 1 << 20));
        let _consumer = start(options, "consumer", &[]);
        for expected in levels {
            let (level, socket) = answer(&mut broker, &[]).await;
            assert_eq!(level, expected, "after {answers:?}");
            open.push(socket);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn disconnect_ends_a_session_that_never_was() {
    let url = scripted(&[&[&[]]], false);
    let mut client = start(version_5(&url), "client", &[]);
    let disconnect = client.publisher.disconnect();
    tokio::time::timeout(DEADLINE, disconnect)
        .await
        .expect("an end");
    assert!(client.events.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_setup_that_mqtt_cannot_carry_is_named() {
    let url = scripted(&[], false);
    for (id, filter, word) in [
        ("", "a", "client id"),
        ("x", "a/#/b", "a/#/b"),
        ("x", "", "filter"),
    ] {
        let (_publisher, mut events) = mqtt::connect(version_5(&url), move |_| {
            SessionSetup::without_will(id, vec![(filter.to_owned(), mqtt::Qos::AtMostOnce)])
        })
        .unwrap();
        let Some(Event::Disconnected { reason, .. }) = events.next().await else {
            panic!("it should not be connected");
        };
        assert!(reason.to_string().contains(word), "{reason}");
    }
}

#[test]
fn without_a_runtime_connect_is_an_error() {
    let options = options("mqtt://127.0.0.1");
    let result = mqtt::connect(options, |_| unreachable!());
    assert_matches!(result, Err(mqtt::OptionsError::NoRuntime));
}

/// aedes resumes a session with the QoS and the RETAIN flag of the publisher, and without the DUP flag.
#[tokio::test(start_paused = true)]
async fn a_queued_message_with_its_publishers_flags_is_an_ordinary_redelivery() {
    let mut broker = Played::listen();
    let mut options = options(&broker.url);
    options.version = Version::V311;
    options.persistence = Some(mqtt::Persistence::new(DEADLINE, 1_024));
    let mut client = start(options, "client", &[]);
    let mut socket = broker.connection().await;
    read_packet(&mut socket).await;
    socket
        .write_all(&[0x20, 2, 1, 0, 0x35, 5, 0, 1, b'a', 0, 7])
        .await
        .unwrap();
    assert_matches!(client.event().await, Event::Connected { .. });
    let message = client.message().await;
    assert!(message.duplicate && !message.retained);
    client.publisher.acknowledge(7);
    assert_eq!(socket.read_u32().await.unwrap(), 0x5002_0007, "PUBREC");
    socket.write_u32(0x6202_0007).await.unwrap();
    assert_eq!(socket.read_u32().await.unwrap(), 0x7002_0007, "PUBCOMP");
}

/// Mosquitto queues the retained messages for a SUBSCRIBE behind the backlog, so the next connection can get them.
#[tokio::test(start_paused = true)]
async fn a_retained_message_behind_a_redelivery_keeps_its_flags() {
    let publish = |flags: u8, id: u8| [flags, 5, 0, 1, b'a', 0, id];
    let bytes = [&[0x20, 2, 1, 0][..], &publish(0x3a, 1), &publish(0x33, 2)].concat();
    let (_publisher, mut events, _socket) = persistent_session(Version::V311, &bytes).await;
    for expected in [(true, false), (false, true)] {
        match tokio::time::timeout(DEADLINE, events.next()).await {
            Ok(Some(Event::Message(it))) => assert_eq!((it.duplicate, it.retained), expected),
            other => panic!("{other:?}"),
        }
    }
}

/// Connects with a persistent session to a broker that sends `bytes`, beginning with its CONNACK.
async fn persistent_session(
    version: Version,
    bytes: &[u8],
) -> (mqtt::Publisher, mqtt::Events, DuplexStream) {
    let mut broker = Played::listen();
    let mut options = options(&broker.url);
    (options.version, options.inbound_queue) = (version, usize::MAX);
    options.keep_alive = 10 * DEADLINE;
    options.persistence = Some(mqtt::Persistence::new(DEADLINE, 1_024));
    let setup = |_| mqtt::SessionSetup::without_will("client", Vec::new());
    let (publisher, mut events) = mqtt::connect(options, setup).unwrap();
    let mut socket = broker.connection().await;
    read_packet(&mut socket).await;
    socket.write_all(bytes).await.unwrap();
    assert_matches!(events.next().await, Some(Event::Connected { .. }));
    (publisher, events, socket)
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_acknowledged_in_order_and_its_retransmissions_are_ignored() {
    let publish = |flags: u8, id: u16| [flags, 5, 0, 1, b'a', (id >> 8) as u8, id as u8];
    let mut bytes = vec![0x20, 2, 0, 0];
    bytes.extend((1..=2_000).flat_map(|id| [publish(0x32, id), publish(0x3a, id)].concat()));
    let (publisher, mut events, mut socket) = persistent_session(Version::V311, &bytes).await;
    socket.write_all(&publish(0x32, 2_001)).await.unwrap();
    let mut next_id = async || match tokio::time::timeout(DEADLINE, events.next()).await {
        Ok(Some(Event::Message(message))) => message.packet_id.unwrap(),
        other => panic!("{other:?}"),
    };
    for id in 1..=2_001 {
        assert_eq!(next_id().await, id);
    }
    (1..=2_001).for_each(|id| publisher.acknowledge(id));
    for id in 1..=2_001 {
        assert_eq!(socket.read_u32().await.unwrap(), 0x4002_0000 + id);
    }
    // An id that was acknowledged may belong to a new message.
    socket.write_all(&publish(0x3a, 1)).await.unwrap();
    assert_eq!(next_id().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_session_expiry_is_reported() {
    let connack = [0x20, 8, 0, 0, 5, 0x11, 0, 0, 0, 2];
    let (_publisher, mut events, _socket) = persistent_session(Version::V5, &connack).await;
    let event = tokio::time::timeout(DEADLINE, events.next()).await.unwrap();
    assert_matches!(event, Some(Event::ShorterExpiry(time)) if time.as_secs() == 2);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_waits_until_the_broker_has_accepted_earlier_publishes() {
    let connack_and_message = [0x20, 2, 0, 0, 0x32, 5, 0, 1, b'a', 0, 7];
    let (publisher, mut events, mut socket) =
        persistent_session(Version::V311, &connack_and_message).await;
    assert_matches!(events.next().await, Some(Event::Message(_)));
    publisher
        .publish("b", "".into(), mqtt::Qos::AtLeastOnce, false)
        .unwrap();
    publisher.acknowledge(7);
    let mut publish = [0; 7];
    socket.read_exact(&mut publish).await.unwrap();
    let early = tokio::time::timeout(Duration::from_secs(1), socket.read_u8()).await;
    assert!(early.is_err(), "{early:?}");
    socket
        .write_all(&[0x40, 2, publish[5], publish[6]])
        .await
        .unwrap();
    assert_eq!(socket.read_u32().await.unwrap(), 0x4002_0007, "PUBACK");
}

#[tokio::test(start_paused = true)]
async fn a_session_that_lasts_resets_the_back_off() {
    let (mut broker, options) = Played::start();
    let shortest = options.backoff_min;
    let mut client = start(options, "client", &[]);
    let mut pause_after = async |session: Duration| {
        broker.accept(&[]).await;
        client.connected().await;
        tokio::time::sleep(session).await;
        broker.socket = None;
        match client.event().await {
            Event::Disconnected { retry_in, .. } => retry_in,
            other => panic!("{other:?}"),
        }
    };
    for _ in 0..4 {
        pause_after(Duration::ZERO).await;
    }
    assert!(pause_after(Duration::ZERO).await > shortest);
    assert!(pause_after(Duration::from_secs(2)).await <= shortest);
}
