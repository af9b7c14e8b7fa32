//! Subscriptions and publishes beside what a session cannot do without.

use crate::common;
use crate::common::{Client, options, start};
use mqtt::{Event, Options, PublishError, Qos, Version};
use testkit::Broker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const SUBSCRIBE: u8 = 0x82;
const UNSUBSCRIBE: u8 = 0xA2;
const PUBLISH_QOS_1: u8 = 0x32;

/// A broker of one client, which the test plays packet by packet.
pub(crate) struct Played {
    listener: TcpListener,
    socket: Option<TcpStream>,
}

impl Played {
    pub(crate) async fn start() -> (Played, Options) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("mqtt://{}", listener.local_addr().expect("an address"));
        let mut options = options(&url);
        options.version = Version::V5;
        let socket = None;
        (Played { listener, socket }, options)
    }

    /// Takes a connection, with CONNACK's properties.
    pub(crate) async fn accept(&mut self, properties: &[u8]) {
        self.answer_connect(0, properties).await;
    }

    pub(crate) async fn answer_connect(&mut self, code: u8, properties: &[u8]) {
        let (socket, _) = self.listener.accept().await.expect("a client");
        self.socket = Some(socket);
        self.packet(0x10).await;
        let length = properties.len() as u8;
        let head = [0x20, 3 + length, 0, code, length];
        self.send(&[&head, properties].concat()).await;
    }

    pub(crate) async fn send(&mut self, packet: &[u8]) {
        let socket = self.socket.as_mut().expect("a connection");
        socket.write_all(packet).await.expect("a living client");
    }

    /// The rest of the next packet but PINGREQ, which is of this kind and shorter than 128 bytes.
    pub(crate) async fn packet(&mut self, kind: u8) -> Vec<u8> {
        let socket = self.socket.as_mut().expect("a connection");
        loop {
            let mut head = [0; 2];
            socket.read_exact(&mut head).await.expect("a packet");
            let mut body = vec![0; usize::from(head[1])];
            socket.read_exact(&mut body).await.expect("a whole packet");
            if head[0] != 0xC0 {
                assert_eq!(head[0], kind, "{body:?}");
                return body;
            }
        }
    }

    /// Takes a SUBSCRIBE and answers each of its filters with this code; returns how many it had.
    async fn subscription(&mut self, code: u8) -> usize {
        let body = self.packet(SUBSCRIBE).await;
        let (mut filters, mut at) = (0, 3);
        while at < body.len() {
            at += 2 + usize::from(body[at + 1]) + 1;
            filters += 1;
        }
        let head = [0x90, 3 + filters, body[0], body[1], 0];
        let codes = vec![code; usize::from(filters)];
        self.send(&[&head[..], &codes].concat()).await;
        usize::from(filters)
    }
}

impl Client {
    /// The next answers to filters that were asked for while the session ran.
    async fn answers(&mut self, count: usize) -> Vec<(String, bool)> {
        let mut answers = Vec::new();
        while answers.len() < count {
            match self.event().await {
                Event::Subscribed { filter } => answers.push((filter, true)),
                Event::SubscribeRefused { filter, .. } => answers.push((filter, false)),
                _ => {}
            }
        }
        answers
    }
}

/// AWS IoT Core ends the connection of a client that asks for more than eight at once.
#[tokio::test]
async fn no_subscribe_has_more_than_eight_filters() {
    let (mut broker, options) = Played::start().await;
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

#[tokio::test]
async fn a_subscription_of_a_running_session_lasts_until_it_is_ended() {
    let mut broker = Broker::start();
    for version in [Version::V5, Version::V311] {
        let mut options = options(&broker.url());
        options.version = version;
        let mut client = start(options, "client", &["always"]);
        client.connected().await;
        let later = || ("later/+".to_owned(), Qos::AtLeastOnce);
        let granted = [("later/+".to_owned(), true)];
        client.publisher.subscribe([later()]).unwrap();
        assert_eq!(client.answers(1).await, granted);
        broker.restart();
        assert_eq!(client.answers(1).await, granted, "in the next session");

        // Asked once more, the broker sends again what it retains.
        let publisher = client.publisher.clone();
        let retain = |topic: &str| {
            let payload = topic.to_owned().into();
            let published = publisher.publish(topic, payload, Qos::AtLeastOnce, true);
            published.expect("room in the queue");
        };
        retain("later/kept");
        assert!(!client.message().await.retained);
        client.publisher.subscribe([later()]).unwrap();
        assert_eq!(client.answers(1).await, granted);
        assert!(client.message().await.retained);

        client.publisher.unsubscribe(["later/+"]);
        let heard = || broker.log().contains("Received UNSUBSCRIBE");
        assert!(testkit::wait_for_async(common::DEADLINE, heard).await);
        retain("later/unheard");
        retain("always");
        assert_eq!(client.message().await.topic, "always");
    }
}

#[tokio::test]
async fn a_refused_filter_ends_no_session_and_one_that_the_broker_hangs_up_on_is_forgotten() {
    let (mut broker, options) = Played::start().await;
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
#[tokio::test]
async fn the_background_holds_up_nothing() {
    const RECEIVE_MAXIMUM_2: &[u8] = &[0x21, 0, 2];
    let (mut broker, options) = Played::start().await;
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
#[tokio::test]
async fn a_publisher_hears_whether_the_broker_has_its_message() {
    let (mut broker, options) = Played::start().await;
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
#[tokio::test]
async fn a_message_that_the_broker_passed_over_is_given_up() {
    let (mut broker, options) = Played::start().await;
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

#[tokio::test]
async fn a_failed_subscription_lowers_the_qos_for_one_session() {
    const GRANTED_AND_ENDED: &[u8] = &[0x90, 4, 0, 1, 0, 0, 0xE0, 0];
    const REFUSED: &[u8] = &[0x90, 4, 0, 1, 0, 0x80];
    // Silence takes a whole connect timeout.
    let failures = testkit::sized(&[REFUSED][..], &[REFUSED, &[]][..]);
    for failure in failures {
        let (mut broker, options) = Played::start().await;
        let mut client = start(options, "client", &["a"]);
        for (qos, answer) in [
            (1, *failure),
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
