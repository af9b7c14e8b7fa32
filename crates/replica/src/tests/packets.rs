//! A cluster one of whose members is reached by small packets alone.

use std::time::Duration;

use protocol::channel::frame::HEADER;
use protocol::channel::keys::KeyRing;
use protocol::wire::{Answer, Operation, Write};

use super::world::{World, name};
use crate::Input;

const LIMIT: usize = 8_192;

const SHORT: Duration = Duration::from_secs(2);

/// Voters a, b and c, of which b is reached by packets of up to [`LIMIT`].
fn limited() -> World {
    let mut world = World::of("raft", "plant", &["a", "b", "c"], KeyRing::insecure());
    world.step(&name("b"), vec![Input::PacketLimit(LIMIT)]);
    world.run(Duration::from_secs(2));
    world.captured.clear();
    world
}

fn put(length: usize) -> Operation {
    Operation::Write(Write::put("k", vec![b'x'; length]))
}

/// How large the largest packet was since the last call, and how many were parts.
fn packets(world: &mut World) -> (usize, usize) {
    let frames = std::mem::take(&mut world.captured);
    let size = |frame: &crate::Publish| frame.topic.len() + frame.payload.len() + 10;
    let is_part = |frame: &&crate::Publish| frame.payload[HEADER..].starts_with(b"\x82\x18\x28");
    let parts = frames.iter().filter(is_part).count();
    (frames.iter().map(size).max().unwrap_or_default(), parts)
}

#[test]
fn what_a_leader_says_reaches_every_member() {
    let mut world = limited();
    let leader = world.leader().expect("it is formed").to_string();
    for _ in 0..20 {
        world.submit(&leader, put(1_000), SHORT);
    }
    world.run(Duration::from_secs(1));
    let (largest, parts) = packets(&mut world);
    assert!((4_000..=LIMIT).contains(&largest), "{largest}");
    assert_eq!(parts, 0, "appends are cut between entries");
    let done = world.ask(&leader, put(60_000), SHORT);
    assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
    world.run(Duration::from_secs(1));
    let (largest, parts) = packets(&mut world);
    assert!(largest <= LIMIT && parts >= 8, "{parts} of up to {largest}");
    let value = world.node("b").replica.store().get(b"k").value;
    assert_eq!(value.map(|value| value.0.len()), Some(60_000));
}
