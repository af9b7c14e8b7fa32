//! Random starts on two brokers that are bridged at some time, with nodes that die: one cluster, unless both
//! sides hold keys of users.
//!
//! `FOUNDING_SEEDS=500 cargo test -p mqraft-replica --lib random_meetings` tries more.

use std::time::Duration;

use protocol::wire::{Answer, Operation, Write};
use raft::Durable;

use super::auto::{begin_anew, config, voters};
use super::meeting::Sites;
use super::random_starts::{Chance, Fate, STEP, exclusive};
use super::world::World;
use crate::client::requests::Token;

/// After the bridge came up, in steps: two leaders have certainly heard of each other.
const HEARD: u64 = 50;

/// By then everything has happened that is left to chance.
const QUIET: u64 = 250;

/// What happens on one side.
struct Side {
    fates: Vec<Fate>,
    /// A user writes then, at the first node that runs.
    writes_at: Option<u64>,
    /// The node that was asked, and the token of the write.
    written: Option<(String, Token)>,
}

impl Side {
    fn act(&mut self, world: &mut World, step: u64, keys: &mut u128) {
        for fate in &self.fates {
            if step == fate.starts_at {
                *keys += 1;
                world.start(config(&fate.name, *keys), None, Durable::default());
            }
            match fate.dies {
                Some((at, _)) if at == step => world.kill(&fate.name),
                Some((_, back_at)) if back_at == step => world.restart(&fate.name),
                _ => {}
            }
        }
        if self.writes_at.is_some_and(|at| step >= at)
            && let Some(node) = world.nodes.values().find(|node| !node.down)
        {
            let who = node.config.name.to_string();
            let write = Write::put(who.clone(), "v");
            let token = world.submit(&who, Operation::Write(write), Duration::from_secs(5));
            self.written = Some((who, token));
            self.writes_at = None;
        }
    }

    /// The key that a user was told is written.
    fn acknowledged(&self, world: &World) -> Option<&str> {
        let (who, token) = self.written.as_ref()?;
        let answer = world.answer(who, *token);
        matches!(answer, Some(Ok(Answer::Written(_)))).then_some(who)
    }
}

fn nodes(sites: &Sites) -> impl Iterator<Item = (&World, String)> {
    [&sites.here, &sites.there].into_iter().flat_map(|world| {
        world
            .nodes
            .keys()
            .map(move |name| (world, name.to_string()))
    })
}

/// Whether all nodes are one cluster that has the voters it should have and a leader.
fn is_one(sites: &Sites) -> bool {
    let count = nodes(sites).count();
    let expected = [1, 1, 3, 3, 5][count.min(5) - 1];
    let (world, first) = nodes(sites).next().expect("a node");
    let all = voters(world, &first);
    all.len() == expected
        && exclusive(&sites.here) + exclusive(&sites.there) == 1
        && nodes(sites).all(|(world, who)| {
            voters(world, &who) == all && world.node(&who).replica.status().trouble.is_none()
        })
}

fn holds(sites: &Sites, key: &str) -> bool {
    nodes(sites).any(|(world, who)| {
        let reading = world.node(&who).replica.store().get(key.as_bytes());
        reading.value.is_some()
    })
}

/// Whether two clusters were left, each with keys of users.
fn meet(seed: u64) -> bool {
    let mut chance = Chance::of(seed);
    let mut fates = chance.fates();
    let there = fates.split_off(chance.below(fates.len() as u64 + 1) as usize);
    let mut sides = [fates, there].map(|fates| Side {
        fates,
        writes_at: (chance.below(3) == 0).then(|| chance.below(QUIET)),
        written: None,
    });
    let bridged_at = chance.below(QUIET);
    let mut sites = Sites::apart();
    let mut keys = 0;
    for step in 0..3_000 {
        if step == bridged_at {
            sites.bridge();
        }
        sides[0].act(&mut sites.here, step, &mut keys);
        sides[1].act(&mut sites.there, step, &mut keys);
        sites.run(STEP);
        begin_anew(&mut sites.here, &mut keys);
        begin_anew(&mut sites.there, &mut keys);
        let claims = exclusive(&sites.here) + exclusive(&sites.there);
        assert!(
            claims <= 1 || step < bridged_at + HEARD,
            "seed {seed}: two are the only leader, {step} steps after the beginning"
        );
        if step > QUIET + HEARD && is_one(&sites) {
            break;
        }
    }
    let written = [
        sides[0].acknowledged(&sites.here),
        sides[1].acknowledged(&sites.there),
    ];
    for key in written.iter().flatten() {
        assert!(
            holds(&sites, key),
            "seed {seed}: the write of {key} is lost"
        );
    }
    let is_one = is_one(&sites);
    let may_differ = sides.iter().all(|side| side.written.is_some());
    let seen: Vec<_> = nodes(&sites)
        .map(|(world, who)| {
            (
                voters(world, &who),
                world.node(&who).replica.status().trouble,
                who,
            )
        })
        .collect();
    assert!(
        is_one || may_differ,
        "seed {seed}, bridged at {bridged_at}: {seen:?}"
    );
    !is_one
}

#[test]
#[allow(
    clippy::disallowed_methods,
    reason = "how many are tried is for who runs it"
)]
fn random_meetings_end_as_one_cluster() {
    let seeds = std::env::var("FOUNDING_SEEDS").ok();
    let seeds = seeds.map_or(testsize::sized(1, 4), |seeds| {
        seeds.parse().expect("a number of seeds")
    });
    let two = (0..seeds).filter(|seed| meet(*seed)).count();
    println!("{seeds} meetings; two clusters with keys of users were left {two} times");
}
