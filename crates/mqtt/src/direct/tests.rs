//! Hubs on loopback, with keys that stand in for the cluster's.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use super::checker::{check_members, check_stranger};
use super::gate::MAX_STRANGERS;
use super::login::{self, Role};
use super::{Hub, HubEvent, HubSetup, Keys, Listener, Met, Pass, Peer};
use crate::{Event, Options, Qos, SessionSetup};

const PATIENCE: Duration = Duration::from_secs(8);

/// The first is in use.
struct Ring(Mutex<Vec<u8>>);

fn proof(key: u8, transcript: &[u8]) -> [u8; 32] {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((key, transcript));
    hash.to_be_bytes().repeat(4).try_into().unwrap()
}

impl Keys for Ring {
    fn prove(&self, transcript: &[u8]) -> [u8; 32] {
        proof(self.0.lock().unwrap()[0], transcript)
    }

    fn verify(&self, transcript: &[u8], claimed: &[u8; 32]) -> bool {
        let keys = self.0.lock().unwrap();
        keys.iter().any(|key| proof(*key, transcript) == *claimed)
    }

    fn nonce(&self) -> std::io::Result<[u8; 32]> {
        Ok(std::array::from_fn(|_| fastrand::u8(..)))
    }
}

fn pass(root: &str, key: u8) -> (Pass, Arc<Ring>) {
    let ring = Arc::new(Ring(Mutex::new(vec![key])));
    let (root, keys) = (root.to_owned(), ring.clone());
    (Pass { root, keys }, ring)
}

struct Node {
    hub: Hub,
    ring: Arc<Ring>,
    address: SocketAddr,
}

impl Node {
    /// Its name is also each byte of its id and process.
    fn start(name: char) -> Node {
        let (pass, ring) = pass("c", 1);
        let setup = HubSetup {
            pass,
            node: Peer {
                name: name.into(),
                id: [name as u8; 16],
                process: [name as u8; 16],
            },
            subscriptions: vec!["c/all".to_owned(), format!("c/{name}")],
            own_topic: format!("c/{name}"),
            forbidden: "c/pair/".to_owned(),
        };
        let hub = Hub::new(setup, Duration::from_millis(200));
        let (listener, address) = Listener::tcp((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        tokio::spawn(hub.clone().listen(listener));
        Node { hub, ring, address }
    }

    fn options(&self) -> Options {
        Options::new(format!("direct://{}", self.address).parse().unwrap())
    }

    async fn connect(&self, other: &Node) {
        let (hub, options) = (self.hub.clone(), other.options());
        tokio::spawn(async move { hub.call_named(&options).await });
        for node in [self, other] {
            assert!(matches!(node.next().await, HubEvent::Joined { .. }));
        }
    }

    async fn next(&self) -> HubEvent {
        timeout(PATIENCE, self.hub.next()).await.expect("an event")
    }

    fn say(&self, topic: &str, payload: &'static str) -> bool {
        self.hub.publish(topic, &Bytes::from(payload), false)
    }

    async fn expect(&self, topic: &str, payload: &'static str) {
        let (topic, payload) = (topic.to_owned(), payload.into());
        assert_eq!(self.next().await, HubEvent::Message { topic, payload });
    }

    fn set_keys(&self, keys: &[u8]) {
        *self.ring.0.lock().unwrap() = keys.to_vec();
        self.hub.on_new_keys();
    }
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    timeout(PATIENCE, stream.read_to_end(&mut Vec::new()))
        .await
        .is_ok()
}

#[tokio::test]
async fn one_connection_carries_both_ways_and_the_will_comes_with_the_last() {
    let (a, b) = (Node::start('a'), Node::start('b'));
    b.hub.set_will("c/all", "gone".into());
    a.connect(&b).await;
    assert!(a.say("c/b", "there") && b.say("c/a", "back"));
    b.expect("c/b", "there").await;
    a.expect("c/a", "back").await;
    a.say("c/a", "probe");
    a.expect("c/a", "probe").await;
    assert!(!a.say("c/other", "unwanted") && !a.say("c/pair/a", "flag"));

    b.connect(&a).await;
    b.say("c/all", "once");
    b.hub.close();
    a.expect("c/all", "once").await;
    a.expect("c/all", "gone").await;
    assert!(matches!(a.next().await, HubEvent::Left(peer) if peer.name == "b"));
    assert_eq!(a.hub.try_next(), None);
}

#[tokio::test]
async fn a_client_of_one_node_speaks_with_another() {
    let (a, b) = (Node::start('a'), Node::start('b'));
    a.connect(&b).await;
    let options = b.options().to_node(pass("c", 1).0, Vec::new());
    let filters = vec![("c/client".to_owned(), Qos::AtLeastOnce)];
    let setup = move |_| SessionSetup::without_will("client".to_owned(), filters.clone());
    let (publisher, mut events) = crate::connect(options, setup).unwrap();
    assert!(matches!(events.next().await, Some(Event::Connected { .. })));
    publisher
        .publish("c/a", "question".into(), Qos::AtMostOnce, false)
        .unwrap();
    a.expect("c/a", "question").await;
    assert!(a.say("c/client", "answer"));
    while !matches!(events.next().await.unwrap(), Event::Message(it) if it.payload == "answer") {}

    publisher
        .publish("lights/on", "1".into(), Qos::AtMostOnce, false)
        .unwrap();
    assert!(matches!(
        events.next().await,
        Some(Event::Disconnected { .. })
    ));
}

#[tokio::test]
async fn a_login_needs_the_key_the_cluster_and_the_node_that_was_meant() {
    let a = Node::start('a');
    for (root, key, expected, gets_in) in [
        ("c", 1, None, true),
        ("c", 1, Some([b'a'; 16]), true),
        ("c", 2, None, false),
        ("d", 1, None, false),
        ("c", 1, Some([b'z'; 16]), false),
    ] {
        let mut stream = TcpStream::connect(a.address).await.unwrap();
        let called = login::call(&mut stream, &pass(root, key).0, Role::Client, expected).await;
        assert_eq!(called.is_ok(), gets_in, "{root} {key} {expected:?}");
    }
    assert_eq!(a.hub.call_named(&a.options()).await.unwrap(), Met::Itself);
    assert_eq!(a.hub.try_next(), None);
}

#[tokio::test]
async fn a_recorded_login_opens_neither_end() {
    let (a, pass) = (Node::start('a'), pass("c", 1).0);
    let (mut near, mut tap) = tokio::io::duplex(256);
    let mut far = TcpStream::connect(a.address).await.unwrap();
    let (mut said, mut answered) = ([0; 82], [0; 65]);
    let tapping = async {
        for (there, back) in [(0..50, 0..32), (50..82, 32..65)] {
            tap.read_exact(&mut said[there.clone()]).await.unwrap();
            far.write_all(&said[there]).await.unwrap();
            far.read_exact(&mut answered[back.clone()]).await.unwrap();
            tap.write_all(&answered[back]).await.unwrap();
        }
    };
    let (called, ()) = tokio::join!(login::call(&mut near, &pass, Role::Node, None), tapping);
    assert!(called.is_ok());

    let mut played = tokio::io::join(&said[..], Vec::new());
    assert!(login::answer(&mut played, &pass, [b'a'; 16]).await.is_err());
    let mut played = tokio::io::join(&answered[..], Vec::new());
    assert!(
        login::call(&mut played, &pass, Role::Node, None)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn a_connection_outlasts_a_rotation_unless_one_end_is_left_behind() {
    let (a, b) = (Node::start('a'), Node::start('b'));
    a.connect(&b).await;
    for keys in [&[1, 2][..], &[2, 1], &[2]] {
        for (node, other) in [(&a, &b), (&b, &a)] {
            node.set_keys(keys);
            node.say("c/all", "still here");
            other.expect("c/all", "still here").await;
        }
    }
    a.set_keys(&[3]);
    assert!(matches!(a.next().await, HubEvent::Left(_)));
}

#[tokio::test]
async fn a_node_that_falls_silent_is_given_up() {
    let a = Node::start('a');
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let addresses = vec![listener.local_addr().unwrap()];
    let silent = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        login::answer(&mut stream, &pass("c", 1).0, [0; 16])
            .await
            .unwrap();
        stream
    };
    let options = a.options();
    let calling = timeout(PATIENCE, a.hub.call(&options, addresses, None));
    let (ended, _stream) = tokio::join!(calling, silent);
    assert!(matches!(ended, Ok(Ok(_))));
}

#[tokio::test]
async fn strangers_displace_each_other_and_no_login_from_elsewhere() {
    let (a, b) = (Node::start('a'), Node::start('b'));
    let socket = TcpSocket::new_v4().unwrap();
    if socket.bind(([127, 0, 0, 2], 0).into()).is_err() {
        return testkit::skip("there is one loopback address only");
    }
    let mut slow = socket.connect(a.address).await.unwrap();
    let mut strangers = Vec::new();
    for _ in 0..2 * MAX_STRANGERS {
        strangers.push(TcpStream::connect(a.address).await.unwrap());
    }
    for stranger in &mut strangers[..MAX_STRANGERS] {
        assert!(is_closed(stranger).await);
    }
    let called = login::call(&mut slow, &pass("c", 1).0, Role::Client, None).await;
    assert!(called.is_ok());
    b.connect(&a).await;

    let mut device = TcpStream::connect(a.address).await.unwrap();
    device
        .write_all(b"\x10\x0D\0\x04MQTT\x04\x02\0\x3C\0\x01c")
        .await
        .unwrap();
    assert!(is_closed(&mut device).await);
}

#[test]
fn no_bytes_let_a_stranger_in_or_make_a_hub_break_its_rules() {
    let mut messages = 0;
    for seed in 0..1_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut bytes = vec![0; random.usize(..600)];
        random.fill(&mut bytes);
        check_stranger(&bytes);
        check_stranger(&[b"mqraft direct 1\n\x01\0", &bytes[..]].concat());
        // Raw bytes mostly end a connection, so every second script has none.
        bytes
            .iter_mut()
            .step_by(2)
            .for_each(|what| *what |= 4 * (seed % 2) as u8);
        messages += check_members(&bytes);
    }
    assert!(messages > 1_000, "the scripts reach too little: {messages}");
}
