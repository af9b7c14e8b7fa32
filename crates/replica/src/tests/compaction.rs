//! When nodes save their state, and that nothing waits for it.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::channel::keys::KeyRing;
use protocol::state::bounds::Bounds;
use protocol::wire::{Operation, Write};

use super::world::{World, cluster_key, name};
use crate::Config;

const NODES: [&str; 3] = ["a", "b", "c"];

/// Sixteen pieces.
const LOG_BYTES: usize = 40_000;

/// Voters that save their state after a few tens of writes.
fn world() -> World {
    World::with(&NODES, |who, key, voters| Config {
        ring: KeyRing::of(cluster_key(7)),
        bounds: Bounds {
            log_bytes: LOG_BYTES,
            ..Bounds::default()
        },
        ..Config::new(who, key, name("plant"), voters)
    })
}

/// Writes 1,000 bytes; looks at the world as often as a node may step meanwhile.
fn put(world: &mut World, key: u64, mut look: impl FnMut(&World)) {
    let write = Write::put(format!("k{key}"), vec![b'v'; 1_000]);
    let token = world.submit("a", Operation::Write(write), Duration::from_secs(10));
    while world.answer("a", token).is_none() {
        world.run(Duration::from_micros(1));
        look(world);
    }
}

/// Up to which entry a node has saved its state.
fn saved(world: &World, who: &str) -> u64 {
    let held = &world.node(who).durable.snapshot;
    held.as_ref().map_or(0, |held| held.meta.last.index.0)
}

/// While one voter is busy with its state, the others are a majority.
#[test]
fn voters_save_at_different_entries() {
    let mut world = world();
    let mut all: Vec<BTreeSet<u64>> = vec![BTreeSet::new(); NODES.len()];
    for n in 0..200 {
        put(&mut world, n % 30, |_| {});
        for (who, all) in NODES.iter().zip(&mut all) {
            all.insert(saved(&world, who));
        }
    }
    // None of them is among the others', but for the beginning.
    let different: BTreeSet<u64> = all.iter().flatten().copied().collect();
    let times: usize = all.iter().map(|saved| saved.len() - 1).sum();
    assert!(times >= 6, "{all:?}");
    assert_eq!(different.len() - 1, times, "{all:?}");
}

/// However large the state is, a step encodes only a piece of it.
#[test]
fn no_step_encodes_a_whole_state() {
    let mut world = world();
    let mut steps = 0;
    for n in 0..60 {
        put(&mut world, n, |world| {
            steps += usize::from(world.node("b").replica.store().is_encoding());
        });
        if saved(&world, "b") > 0 {
            break;
        }
    }
    let held = world.node("b").durable.snapshot.as_ref();
    let length = held.expect("it has outgrown its log").data.len();
    assert!(length > LOG_BYTES / 2, "{length}");
    assert!(steps >= length / 4_000, "{length} bytes in {steps} steps");
}
