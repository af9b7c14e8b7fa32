//! A broker that brings nothing it retained to subscriptions with a wildcard, as RabbitMQ, or that retains
//! nothing at all: to a node it is the same.

use std::time::Duration;

use protocol::channel::keys::KeyRing;
use protocol::name::Metric;
use protocol::tags::Tags;
use raft::{Durable, NodeKey};

use super::world::{World, cluster_key, name};
use crate::{Config, Observer, ObserverInput};

const SECOND: Duration = Duration::from_secs(1);

fn config(who: &str, key: u128, metric: f64, voters: &[&str]) -> Config {
    let voters = voters.iter().map(|text| name(text)).collect();
    Config {
        ring: KeyRing::of(cluster_key(7)),
        metric: Metric::new(metric).expect("a number"),
        ..Config::new(name(who), NodeKey(key << 100), name("plant"), voters)
    }
}

fn formed() -> World {
    let mut world = World::empty();
    world.exact_only = true;
    let voters = ["a", "b", "c"];
    for (who, key) in voters.iter().zip(1..) {
        let config = config(who, key, key as f64, &voters);
        world.start(config, None, Durable::default());
    }
    world.run(6 * SECOND);
    assert_eq!(world.leader(), Some(name("a")));
    world
}

fn known_to(world: &World, who: &str) -> Vec<String> {
    let nodes = world.node(who).replica.active_nodes();
    let mut names: Vec<_> = nodes.iter().map(|node| node.name.to_string()).collect();
    names.sort();
    names
}

/// Which voter stands next depends on the others' metrics: a node that was started again has to learn them.
#[test]
fn a_restarted_voter_knows_who_is_better() {
    let mut world = formed();
    world.restart("c");
    world.run(5 * SECOND);
    let known = known_to(&world, "c");
    assert_eq!(known, ["a", "b", "c"]);
    world.kill("a");
    world.run(3 * SECOND);
    assert_eq!(world.leader(), Some(name("b")));
}

/// An agreed voter that ended while this node was down is given up.
#[test]
fn a_voter_that_is_gone_is_asked_in_vain() {
    let mut world = formed();
    world.vanish("b");
    world.restart("c");
    world.run(15 * SECOND);
    let known = known_to(&world, "c");
    assert_eq!(known, ["a", "c"]);
    world.assert_alive("c");
}

/// An observer whose birth is lost is known to no node. If it came while there was no leader, the next
/// leader's question finds it.
#[test]
fn who_came_unheard_is_found_by_the_next_leader() {
    let mut world = formed();
    let ring = KeyRing::of(cluster_key(7));
    let sensor = Observer::new(
        "raft",
        &name("plant"),
        name("sensor"),
        ring,
        Tags::default(),
        [9; 32],
    );
    let mut sensor = sensor.expect("a prefix");
    let birth = sensor.step([ObserverInput::Connected { epoch: 1 }], world.now);
    assert_eq!(birth.len(), 1, "which is lost");
    world.kill("a");
    let mut heard = world.captured.len();
    for _ in 0..200 {
        world.run(SECOND / 10);
        let calls = world.captured[heard..].iter();
        let calls = calls.filter(|publish| publish.topic.ends_with("/roll/all/b"));
        let mut inputs: Vec<_> = calls
            .map(|publish| ObserverInput::Received {
                topic: publish.topic.clone(),
                payload: publish.payload.clone(),
            })
            .collect();
        heard = world.captured.len();
        inputs.push(ObserverInput::Tick);
        for answer in sensor.step(inputs, world.now) {
            world.publish(answer);
        }
    }
    assert_eq!(world.leader(), Some(name("b")));
    assert_eq!(known_to(&world, "c"), ["b", "c", "sensor"]);
}
