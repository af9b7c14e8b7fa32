//! Votes in a cluster without a list when machines are shut down together, or come back with new disks.

use std::time::Duration;

use raft::{Durable, NodeKey};
use testsize::sample;

use super::auto::{config, start, voters};
use super::world::{World, name, save};
use crate::{Config, Founder, Input, Plan, Survivor};

const SECOND: Duration = Duration::from_secs(1);

/// Shuts the nodes down in this order, with `gap` between them.
fn power_down(order: &[&str], gap: Duration) -> World {
    let mut world = World::empty();
    start(&mut world, order, 1);
    world.run(12 * SECOND);
    for who in order {
        world.step(&name(who), vec![Input::Leave]);
        world.run(gap);
    }
    world.run(10 * SECOND);
    for who in order {
        assert!(world.node(who).replica.has_stopped(), "{who} stops");
        world.kill(who);
    }
    world
}

/// As by a UPS. Any one machine may fail to boot when the power is back.
#[test]
fn machines_that_stop_together_survive_the_loss_of_any_one() {
    let gaps = [0, 300, 20_000, 500_000, 3_000_000].map(Duration::from_micros);
    let orders: [&[&str]; 6] = [
        &["a", "b", "c"],
        &["c", "b", "a"],
        &["a", "b", "c", "d"],
        &["b", "c", "d", "a"],
        &["d", "c", "b", "a"],
        &["e", "a", "d", "b", "c"],
    ];
    for (order, gap) in sample(
        2,
        orders.iter().flat_map(|order| gaps.map(|gap| (order, gap))),
    ) {
        let before = power_down(order, gap);
        for missing in *order {
            let mut world = World::second();
            for who in order.iter().filter(|who| *who != missing) {
                let node = before.node(who);
                world.start(
                    node.config.clone(),
                    node.formation.clone(),
                    node.durable.clone(),
                );
            }
            world.run(5 * SECOND);
            let leader = world.leader();
            assert!(leader.is_some(), "{order:?}, {gap:?} apart, not {missing}");
        }
    }
}

/// Each of the two would give its vote to the one learner.
#[test]
fn two_voters_that_stop_at_once_leave_three_votes() {
    let mut world = World::empty();
    start(&mut world, &["a", "b", "c", "d"], 1);
    world.run(12 * SECOND);
    assert_eq!(voters(&world, "a"), ["a", "b", "c"]);
    for who in ["b", "c"] {
        world.step(&name(who), vec![Input::Leave]);
    }
    for _ in 0..300 {
        world.run(SECOND / 100);
        assert_eq!(voters(&world, "a").len(), 3);
    }
}

fn start_witness(world: &mut World, key: u128) {
    let config = Config {
        witness: true,
        ..config("w", key)
    };
    world.start(config, None, Durable::default());
}

#[test]
fn a_witness_with_a_new_disk_gets_its_vote_back() {
    let mut world = World::empty();
    start(&mut world, &["a", "b"], 1);
    start_witness(&mut world, 3);
    world.run(15 * SECOND);
    assert_eq!(voters(&world, "a"), ["a", "b", "w"]);
    world.kill("w");
    start_witness(&mut world, 13);
    world.run(3 * SECOND / 2);
    let role = |world: &World| world.node("w").replica.status().role;
    assert_eq!(role(&world), "learner", "it is not the voter of its name");

    // The vote passes in one change, without a time in which `a` votes alone.
    for _ in 0..1_500 {
        world.run(SECOND / 100);
        assert!(voters(&world, "a").iter().any(|voter| voter == "b"));
    }
    let raft = world.node("a").replica.raft().expect("in the cluster");
    assert!(raft.configuration().is_voter(NodeKey(13 << 100)));
    assert_eq!(voters(&world, "a"), ["a", "b", "w"]);
    assert_eq!(role(&world), "witness");
    world.kill("a");
    world.assert_alive("b");
}

/// A recovered or restored cluster begins with one voter, and the other machines start with their usual line.
#[test]
fn a_recovered_cluster_gives_votes_to_nodes_that_run_with_auto() {
    let mut lost = World::empty();
    start(&mut lost, &["a"], 1);
    lost.run(5 * SECOND);
    let left = lost.node("a");
    let survivor = Survivor::read(left.formation.as_deref(), &left.durable).expect("a member");
    for (plan, expected) in [(Plan::Auto, 3), (Plan::Voters(Vec::new()), 1)] {
        let founder = Founder {
            name: name("a"),
            key: NodeKey(21 << 100),
            nonce: [1; 16],
            clock: None,
        };
        let founding = survivor.found(founder).expect("a new cluster");
        let (mut world, mut disk) = (World::second(), Durable::default());
        save(&mut disk, founding.persist);
        let first = Config {
            plan,
            ..config("a", 21)
        };
        world.start(first, Some(founding.record), disk);
        world.run(5 * SECOND);
        start(&mut world, &["b", "c"], 22);
        world.run(15 * SECOND);
        assert_eq!(voters(&world, "a").len(), expected);
        world.assert_alive("c");
    }
}
