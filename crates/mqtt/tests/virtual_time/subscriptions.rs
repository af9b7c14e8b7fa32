//! Subscriptions and publishes beside what a session cannot do without.

use crate::common;
use crate::common::start;
use crate::played::{Played, SUBSCRIBE};
use mqtt::{PublishError, Qos};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

const UNSUBSCRIBE: u8 = 0xA2;
const PUBLISH_QOS_1: u8 = 0x32;

/// AWS IoT Core ends the connection of a client that asks for more than eight at once.
#[tokio::test(start_paused = true)]
async fn no_subscribe_has_more_than_eight_filters() {
    let (mut broker, options) = Played::start();
    let filters: Vec<String> = (0..18).map(|n| format!("f{n}")).collect();
    let filters: Vec<&str> = filters.iter().map(String::as_str).collect();
    let mut client = start(options, "client", &filters);
    broker.accept(&[]).await;
    for expected in [8, 8, 2] {
        assert_eq!(broker.subscription(1).await, expected);
    }
    client.connected().await;
    let added = |n| (format!("a{n}"), Qos::AtLeastOnce);
    client.publisher.subscribe((0..9).map(added)).unwrap();
    for expected in [8, 1] {
        assert_eq!(broker.subscription(1).await, expected);
    }
    assert!(client.answers(9).await.iter().all(|(_, granted)| *granted));
}

#[tokio::test(start_paused = true)]
async fn a_refused_filter_ends_no_session_and_one_that_the_broker_hangs_up_on_is_forgotten() {
    let (mut broker, options) = Played::start();
    let mut client = start(options, "client", &[]);
    broker.accept(&[]).await;
    client.connected().await;
    let filter = |text: &str| [(text.to_owned(), Qos::AtLeastOnce)];
    client.publisher.subscribe(filter("theirs")).unwrap();
    assert_eq!(broker.subscription(0x87).await, 1);
    assert_eq!(client.answers(1).await, [("theirs".to_owned(), false)]);
    client.publisher.subscribe(filter("secret")).unwrap();
    broker.packet(SUBSCRIBE).await;
    broker.accept(&[]).await;
    assert_eq!(broker.subscription(1).await, 1);
    assert_eq!(client.answers(1).await, [("theirs".to_owned(), true)]);
    client.publisher.unsubscribe(["theirs"]);
    let unsubscribed = broker.packet(UNSUBSCRIBE).await;
    assert!(unsubscribed.ends_with(b"theirs"));
    let wrong = client.publisher.subscribe(filter("a/#/b"));
    assert!(matches!(wrong, Err(PublishError::InvalidTopic { .. })));
}

/// What is said in the background takes half of what the broker lets be under way at most, and never
/// stands before anything else.
#[tokio::test(start_paused = true)]
async fn the_background_holds_up_nothing() {
    const RECEIVE_MAXIMUM_2: &[u8] = &[0x21, 0, 2];
    let (mut broker, options) = Played::start();
    let mut client = start(options, "client", &[]);
    broker.accept(RECEIVE_MAXIMUM_2).await;
    client.connected().await;
    let background = client.publisher.in_background();
    for topic in ["b1", "b2", "b3"] {
        let published = background.publish(topic, "".into(), Qos::AtLeastOnce, false);
        published.expect("room in the queue");
    }
    let mut topics = Vec::new();
    let mut take = async |broker: &mut Played| {
        let packet = broker.packet(PUBLISH_QOS_1).await;
        topics.push(String::from_utf8_lossy(&packet[2..4]).into_owned());
        [packet[4], packet[5]]
    };
    let first = take(&mut broker).await;
    client.send("f1", "", Qos::AtLeastOnce);
    let second = take(&mut broker).await;
    client.send("f2", "", Qos::AtLeastOnce);
    broker.send(&[0x40, 2, first[0], first[1]]).await;
    let third = take(&mut broker).await;
    for id in [second, third] {
        broker.send(&[0x40, 2, id[0], id[1]]).await;
    }
    take(&mut broker).await;
    assert_eq!(topics, ["b1", "f1", "f2", "b2"]);
}

/// A message that the broker has not acknowledged when the connection breaks may be lost: its publisher hears of
/// it and can send it again.
#[tokio::test(start_paused = true)]
async fn a_publisher_hears_whether_the_broker_has_its_message() {
    let (mut broker, options) = Played::start();
    let mut client = start(options, "client", &[]);
    let publisher = client.publisher.clone();
    let publish = async || {
        let delivery = publisher.publish_acknowledged("a", "x".into(), false)?;
        delivery.done().await
    };
    assert_eq!(publish().await, Err(PublishError::Disconnected));
    broker.accept(&[]).await;
    client.events.next().await;
    let unanswered = async {
        broker.packet(PUBLISH_QOS_1).await;
        broker.socket = None;
    };
    let (published, ()) = tokio::join!(publish(), unanswered);
    assert_eq!(published, Err(PublishError::Unanswered));
    broker.accept(&[]).await;
    client.connected().await;
    for (code, expected) in [(0, true), (0x87, false)] {
        let answered = async {
            let packet = broker.packet(PUBLISH_QOS_1).await;
            broker.send(&[0x40, 3, packet[3], packet[4], code]).await;
        };
        let (published, ()) = tokio::join!(publish(), answered);
        assert_eq!(published.is_ok(), expected, "{published:?}");
    }
}

/// A broker that limits the rate may drop a message without a word: it holds up the next ones no longer than that.
#[tokio::test(start_paused = true)]
async fn a_message_that_the_broker_passed_over_is_given_up() {
    let (mut broker, options) = Played::start();
    let mut client = start(options, "client", &[]);
    let receive_maximum = [0x21, 0, 1];
    broker.accept(&receive_maximum).await;
    client.connected().await;
    let publisher = client.publisher.clone();
    let dropped = publisher.publish_acknowledged("a", "x".into(), false);
    client.send("b", "", Qos::AtLeastOnce);
    broker.packet(PUBLISH_QOS_1).await;
    let next = async {
        loop {
            let socket = broker.socket.as_mut().expect("a connection");
            let mut head = [0; 2];
            socket.read_exact(&mut head).await.expect("a packet");
            let mut body = vec![0; usize::from(head[1])];
            socket.read_exact(&mut body).await.expect("a whole packet");
            match head[0] {
                0xC0 => broker.send(&[0xD0, 0]).await,
                kind => return (kind, body[2]),
            }
        }
    };
    let both = async { tokio::join!(dropped.expect("queued").done(), next) };
    let (published, next) = timeout(3 * common::DEADLINE, both).await.expect("in time");
    assert_eq!(published, Err(PublishError::Unanswered));
    assert_eq!(next, (PUBLISH_QOS_1, b'b'));
}

#[tokio::test(start_paused = true)]
async fn a_failed_subscription_lowers_the_qos_for_one_session() {
    const GRANTED_AND_ENDED: &[u8] = &[0x90, 4, 0, 1, 0, 0, 0xE0, 0];
    const REFUSED: &[u8] = &[0x90, 4, 0, 1, 0, 0x80];
    for failure in [REFUSED, &[]] {
        let (mut broker, options) = Played::start();
        let mut client = start(options, "client", &["a"]);
        for (qos, answer) in [
            (1, failure),
            (0, REFUSED),
            (0, GRANTED_AND_ENDED),
            (1, GRANTED_AND_ENDED),
        ] {
            broker.accept(&[]).await;
            assert_eq!(broker.packet(SUBSCRIBE).await.last(), Some(&qos));
            broker.send(answer).await;
            client.disconnected().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_answer_ends_all_waits_for_it() {
    let (mut broker, options) = Played::start();
    let mut client = start(options, "client", &[]);
    broker.accept(&[]).await;
    client.connected().await;
    let publisher = &client.publisher;
    let filter = ("a".to_owned(), Qos::AtLeastOnce);
    publisher.subscribe([filter]).unwrap();
    let all = async {
        tokio::join!(
            publisher.flushed(),
            publisher.flushed(),
            publisher.flushed(),
            broker.subscription(1)
        )
    };
    let limit = std::time::Duration::from_secs(1);
    timeout(limit, all).await.expect("no wait is forgotten");
}
