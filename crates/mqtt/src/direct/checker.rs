//! The invariants of a listener, whatever it is sent: for the fuzz target, and for a test with seeded inputs.

#![cfg_attr(not(fuzzing), expect(unreachable_pub))]

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use rumqttc_v4::mqttbytes::v4::{Connect, Packet};

use super::login::{self, Keys, Login, Pass, Role};
use super::packets::{self, MAX_PACKET};
use super::router::{HubEvent, HubSetup, MAX_WAITING, Number, Peer, Router};
use crate::codec::encode_v311;

const OWN_FILTERS: [&str; 2] = ["raft/plant/rpc/all/+", "raft/plant/rpc/a/+"];
const TOPICS: [&str; 8] = [
    "raft/plant/rpc/all/b",
    "raft/plant/rpc/a/b",
    "raft/plant/rpc/client-1/b",
    "raft/plant/pair/b",
    "raft/plant2/rpc/all/b",
    "$will/raft/plant/nodes/b/status",
    "$will/raft/plant/pair/b",
    "$echo",
];
const FILTERS: [&str; 4] = [
    "raft/plant/#",
    "raft/plant/rpc/client-1/+",
    "raft/plant/rpc/all/+",
    "#",
];

/// Keys that accept no proof.
struct Unknown;

impl Keys for Unknown {
    fn prove(&self, _: &[u8]) -> [u8; 32] {
        panic!("a stranger is given no proof");
    }

    fn verify(&self, _: &[u8], _: &[u8; 32]) -> bool {
        false
    }

    fn nonce(&self) -> io::Result<[u8; 32]> {
        Ok([7; 32])
    }
}

fn pass() -> Pass {
    Pass {
        root: "raft/plant".to_owned(),
        keys: Arc::new(Unknown),
    }
}

/// Panics unless a stranger that sends these bytes is turned away, after few of them and with a few bytes of answer.
pub fn check_stranger(bytes: &[u8]) {
    let mut stream = tokio::io::join(bytes, Vec::new());
    let answered = login::answer(&mut stream, &pass(), [1; 16]).now_or_never();
    assert!(matches!(answered, Some(Err(_))));
    let (unread, written) = stream.into_inner();
    assert!(bytes.len() - unread.len() <= 82 && written.len() <= 33);
}

/// Plays a script on a hub with two clients and two nodes that have logged in, and panics if the hub breaks a rule.
/// Returns how many messages the hub's node got.
///
/// Each step is a byte that picks connection and action, and a byte for the action: so many raw bytes follow, or it picks
/// a well-formed packet.
pub fn check_members(mut script: &[u8]) -> usize {
    let mut play = Play::new();
    while let [what, which, rest @ ..] = script {
        let (place, which) = (usize::from(what % 4), usize::from(*which));
        script = rest;
        match what / 4 % 8 {
            0 => {
                let (raw, rest) = script.split_at(which.min(script.len()));
                script = rest;
                play.receive(place, raw);
            }
            1 if which < 32 => play.reconnect(place),
            _ => {
                let mut bytes = BytesMut::new();
                encode_v311(&well_formed(place, which), &mut bytes).expect("it is well formed");
                play.receive(place, &bytes);
            }
        }
    }
    play.end()
}

fn well_formed(place: usize, which: usize) -> Packet {
    match (which % 8, which / 8) {
        (0 | 1, _) if place < 2 => Packet::Connect(Connect::new("client")),
        (0 | 1, process) => {
            let hello = [&[2; 16][..], &[(process % 3) as u8; 16], &[0; 8], b"b"].concat();
            packets::publish("$hello", hello.into())
        }
        (2, filter) => packets::subscribe(FILTERS[filter % FILTERS.len()]),
        (3, filter) => packets::unsubscribe(FILTERS[filter % FILTERS.len()]),
        (4, _) => Packet::PingReq,
        (_, topic) => packets::publish(TOPICS[topic % TOPICS.len()], Bytes::from_static(b"frame")),
    }
}

struct Play {
    router: Router,
    /// Two clients, then two nodes, each with what has not made a packet yet.
    connections: Vec<(Number, BytesMut)>,
    joined: BTreeSet<[u8; 16]>,
    messages: usize,
}

impl Play {
    fn new() -> Play {
        let mut router = Router::new(HubSetup {
            pass: pass(),
            node: Peer {
                name: "a".to_owned(),
                id: [1; 16],
                process: [0; 16],
            },
            subscriptions: OWN_FILTERS.map(str::to_owned).into(),
            own_topic: "raft/plant/rpc/a/a".to_owned(),
            forbidden: "raft/plant/pair/".to_owned(),
        });
        Play {
            connections: (0..4).map(|place| open(&mut router, place)).collect(),
            router,
            joined: BTreeSet::new(),
            messages: 0,
        }
    }

    fn receive(&mut self, place: usize, bytes: &[u8]) {
        let (number, buffer) = &mut self.connections[place];
        buffer.extend_from_slice(bytes);
        match self.router.receive(*number, buffer) {
            Ok(()) => assert!(
                buffer.len() < MAX_PACKET + 5,
                "no more is kept than one packet"
            ),
            Err(_) => self.reconnect(place),
        }
        self.check_output(place >= 2);
        self.check_events();
    }

    fn reconnect(&mut self, place: usize) {
        self.router.remove(self.connections[place].0);
        self.connections[place] = open(&mut self.router, place);
    }

    fn check_output(&mut self, is_from_node: bool) {
        for (place, (number, _)) in self.connections.iter().enumerate() {
            let connection = self.router.connections.get_mut(number).expect("it is open");
            let mut bytes = connection.waiting.split();
            assert!(bytes.len() <= 2 * MAX_WAITING + MAX_PACKET);
            while let Some(packet) = packets::read(&mut bytes).expect("a hub writes MQTT") {
                if let Packet::Publish(publish) = packet
                    && !publish.topic.starts_with(b"$")
                {
                    assert_of_cluster(&publish.topic);
                    assert!(!is_from_node || place < 2, "nothing goes from hub to hub");
                }
            }
            assert!(bytes.is_empty(), "a hub writes whole packets");
        }
    }

    fn check_events(&mut self) {
        while let Some(event) = self.router.next_event() {
            match event {
                HubEvent::Joined { peer, .. } => drop(self.joined.insert(peer.process)),
                HubEvent::Left(peer) => assert!(self.joined.remove(&peer.process)),
                HubEvent::Message { topic, .. } => {
                    assert_of_cluster(topic.as_bytes());
                    self.messages += 1;
                }
            }
        }
    }

    fn end(mut self) -> usize {
        for (number, _) in std::mem::take(&mut self.connections) {
            self.router.remove(number);
        }
        self.check_events();
        assert!(self.joined.is_empty(), "each node that has joined leaves");
        assert_eq!(self.router.wanted.len(), OWN_FILTERS.len());
        self.messages
    }
}

fn open(router: &mut Router, place: usize) -> (Number, BytesMut) {
    let role = if place < 2 { Role::Client } else { Role::Node };
    let login = Login::new(&pass(), [&[], &[], &[]], role, false);
    let number = router.open(login, None, Duration::ZERO);
    (number.expect("there is room"), BytesMut::new())
}

fn assert_of_cluster(topic: &[u8]) {
    assert!(topic.starts_with(b"raft/plant/") && !topic.starts_with(b"raft/plant/pair/"));
}
