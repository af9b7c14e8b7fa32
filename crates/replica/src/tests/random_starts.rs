//! Random starts of nodes that are told no voters, some of which die meanwhile: always one cluster.
//!
//! `FOUNDING_SEEDS=500 cargo test -p mqraft-replica --lib random_starts` tries more.

use std::time::Duration;

use protocol::channel::keys::Nonces;
use raft::Durable;

use super::auto::{begin_anew, config, voters};
use super::world::World;

pub(super) const STEP: Duration = Duration::from_millis(100);

/// What happens to a node, in steps from the beginning.
pub(super) struct Fate {
    pub(super) name: String,
    pub(super) starts_at: u64,
    /// It is killed and comes back, with its disk.
    pub(super) dies: Option<(u64, u64)>,
}

pub(super) struct Chance(Nonces);

impl Chance {
    pub(super) fn of(seed: u64) -> Chance {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_be_bytes());
        Chance(Nonces::new(&bytes))
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0.draw() % bound
    }

    /// One to seven nodes that start within five seconds; a third of them dies within the next three.
    pub(super) fn fates(&mut self) -> Vec<Fate> {
        let count = 1 + self.below(7);
        let mut names: Vec<char> = "abcdefghijklmnop".chars().collect();
        let fates = (0..count).map(|_| {
            let name = names.remove(self.below(names.len() as u64) as usize);
            let starts_at = self.below(50);
            let died_at = starts_at + 1 + self.below(30);
            let dies = self.below(3) == 0;
            Fate {
                name: name.to_string(),
                starts_at,
                dies: dies.then(|| (died_at, died_at + 1 + self.below(40))),
            }
        });
        fates.collect()
    }
}

/// How many nodes claim at this moment to be the only leader.
pub(super) fn exclusive(world: &World) -> usize {
    let nodes = world.nodes.values().filter(|node| !node.down);
    let leases = nodes.filter_map(|node| node.replica.lease());
    leases
        .filter(|lease| lease.from <= world.now && world.now < lease.until)
        .count()
}

/// How many nodes had founded or joined a cluster that ended.
fn live(seed: u64) -> usize {
    let mut chance = Chance::of(seed);
    let fates = chance.fates();
    let mut world = World::empty();
    world.loses_every = [0, 0, 10][chance.below(3) as usize];
    let (mut keys, mut retired) = (0, 0);
    for step in 0..700 {
        for fate in &fates {
            if step == fate.starts_at {
                keys += 1;
                world.start(config(&fate.name, keys), None, Durable::default());
            }
            match fate.dies {
                Some((at, _)) if at == step => world.kill(&fate.name),
                Some((_, back_at)) if back_at == step => world.restart(&fate.name),
                _ => {}
            }
        }
        world.run(STEP);
        retired += begin_anew(&mut world, &mut keys);
        assert!(
            exclusive(&world) <= 1,
            "seed {seed}: two that are the only leader"
        );
    }
    let expected = [1, 1, 3, 3, 5][fates.len().min(5) - 1];
    let leader = world.leader();
    for fate in &fates {
        let node = world.node(&fate.name);
        assert_eq!(
            (voters(&world, &fate.name).len(), node.replica.leader()),
            (expected, leader.clone()),
            "seed {seed}, {} nodes, by {}",
            fates.len(),
            fate.name
        );
        assert_eq!(node.replica.status().trouble, None, "seed {seed}");
    }
    assert_eq!(exclusive(&world), 1, "seed {seed}");
    retired
}

#[test]
#[allow(
    clippy::disallowed_methods,
    reason = "how long it takes is for who runs it"
)]
fn random_starts_end_as_one_cluster() {
    let seeds = std::env::var("FOUNDING_SEEDS").ok();
    let seeds = seeds.map_or(testsize::sized(2, 20), |seeds| {
        seeds.parse().expect("a number of seeds")
    });
    let retired: usize = (0..seeds).map(live).sum();
    println!("{seeds} starts; {retired} nodes had begun in a cluster that ended");
}
