use bytes::Bytes;
use raft::Time;

use super::send::TOGETHER;
use super::*;
use crate::channel::refused::Refused;
use crate::wire::{Body, Value, to_vec};

fn process(node: &str, key: u128, incarnation: u8) -> Endpoint {
    let name = |text| Name::new(text).expect("a name");
    let topics = Topics::new("raft", &name("plant")).expect("a good prefix");
    Endpoint::new(
        name(node),
        NodeKey(key),
        Incarnation([incarnation; 16]),
        topics,
        KeyRing::insecure(),
        Nonces::new(&[incarnation; 32]),
    )
}

/// Hands on what `from` has to say; what follows stays with `to`.
fn tell(from: &mut Endpoint, to: &mut Endpoint, at_ms: u64) -> Vec<Result<usize, Refused>> {
    let publishes = from.take_out();
    let told = publishes.into_iter().map(|publish| {
        let topic = to.topics.parse(&publish.topic).expect("one of ours");
        let taken = to.receive(&topic, &publish.payload, Time(at_ms * 1_000));
        taken.map(|delivery| delivery.into_iter().count())
    });
    told.collect()
}

/// A process echoed a challenge and died; its successor was admitted;
/// then the echo arrived, and the dead one's admission shut the living one out for good.
#[test]
fn a_late_echo_of_the_dead_ends_nobody() {
    let mut me = process("a", 1, 1);
    let (mut old, mut new) = (process("b", 2, 2), process("b", 2, 3));
    let a = me.name.clone();
    old.send_in_lobby(&a, &Body::StatusRequest);
    tell(&mut old, &mut me, 0);
    tell(&mut me, &mut old, 1);
    // The old one's echo is under way when it dies, and the new one is faster.
    new.send_in_lobby(&a, &Body::StatusRequest);
    tell(&mut new, &mut me, 200);
    tell(&mut me, &mut new, 201);
    tell(&mut new, &mut me, 202);
    assert!(me.peers.is_admitted(new.key, new.incarnation));
    tell(&mut old, &mut me, 300);
    new.take_out();
    new.send_in_lobby(&a, &Body::StatusRequest);
    assert_eq!(tell(&mut new, &mut me, 301), [Ok(1)]);
}

/// Two processes of one key do not take turns; but the one that stays, when the other has given
/// way, is heard again.
#[test]
fn a_process_that_was_displaced_proves_itself_again_after_the_other() {
    let mut me = process("a", 1, 1);
    let (mut original, mut copy) = (process("b", 2, 2), process("b", 2, 3));
    let a = me.name.clone();
    let greet = |who: &mut Endpoint, me: &mut Endpoint, at_ms| {
        who.take_out();
        who.send_in_lobby(&a, &Body::StatusRequest);
        let told = tell(who, me, at_ms);
        tell(me, who, at_ms + 1);
        tell(who, me, at_ms + 2);
        told
    };
    greet(&mut original, &mut me, 0);
    greet(&mut copy, &mut me, 200);
    assert!(me.peers.is_admitted(copy.key, copy.incarnation));
    let refused = greet(&mut original, &mut me, 8_000);
    assert_eq!(refused, [Err(Refused::Replayed)]);
    me.peers.on_end(original.key, original.incarnation);
    let refused = greet(&mut original, &mut me, 9_000);
    assert_eq!(refused, [Err(Refused::Replayed)], "not by its own end");
    me.peers.on_end(copy.key, copy.incarnation);
    greet(&mut original, &mut me, 9_500);
    assert!(me.peers.is_admitted(original.key, original.incarnation));
    greet(&mut copy, &mut me, 20_000);
    assert!(me.peers.is_admitted(copy.key, copy.incarnation), "silence");
}

fn met(a: &mut Endpoint, b: &mut Endpoint) {
    let formation = Formation::new(BTreeMap::new(), raft::Settings::default());
    a.join(&formation);
    b.join(&formation);
    a.send_in_lobby(&b.name.clone(), &Body::StatusRequest);
    for at_ms in 0..3 {
        tell(a, b, at_ms);
        tell(b, a, at_ms);
    }
}

/// The requests of one step share a frame, up to its size limit.
#[test]
fn questions_of_one_step_share_a_frame() {
    let question = |key: Bytes| {
        Body::Request(crate::wire::Request {
            client: raft::ClientId(1),
            number: raft::RequestNumber(1),
            settled: None,
            operation: crate::wire::Operation::Get(key),
            begun: None,
        })
    };
    let large = Bytes::from(vec![b'k'; TOGETHER / 2]);
    let (mut a, mut b) = (process("a", 1, 1), process("b", 2, 2));
    met(&mut a, &mut b);
    let to = b.name.clone();
    for key in ["k".into(), "l".into(), large.clone(), large] {
        a.send(&to, &question(key));
    }
    assert_eq!(tell(&mut a, &mut b, 9), [Ok(3), Ok(1)]);
}

/// In a frame of several bodies, one that cannot be read does not affect the others. Only requests,
/// watches and their answers are taken from it.
#[test]
fn what_cannot_be_read_among_several_is_left_out() {
    let (mut a, mut b) = (process("a", 1, 1), process("b", 2, 2));
    met(&mut a, &mut b);
    let watch = Body::Watched(crate::wire::WatchReply {
        id: 1,
        from: crate::state::Cursor::from(1),
        watched: crate::state::Watched::Unavailable,
        pushes: false,
    });
    let written = |body: &Body| Value(to_vec(body).into());
    let several = |bodies: Vec<Value>| Body::Several(bodies);
    let unknown = Value(Bytes::from_static(&[0x81, 0x18, 0x63]));
    let inner = written(&several(vec![written(&watch)]));
    let to = b.name.clone();
    a.send(
        &to,
        &several(vec![unknown.clone(), written(&watch), inner.clone()]),
    );
    a.send(&to, &several(vec![unknown, inner, written(&Body::Probe)]));
    assert_eq!(tell(&mut a, &mut b, 9), [Ok(1), Err(Refused::Body)]);
}
