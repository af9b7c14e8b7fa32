//! Direct paths as the pure node sees them. The world's one broker carries their frames too.

use std::time::Duration;

use raft::NodeKey;

use super::world::{World, cluster_key, name};
use crate::{Announced, Config, Event, Input, Link, LinkSession, Refused, Replica, Tiebreaker};

const SECOND: Duration = Duration::from_secs(1);

fn pair(kind: Tiebreaker, has_broker: bool) -> World {
    let mut world = World::with(&["a", "b"], |node, key, voters| Config {
        tiebreaker: Some(kind),
        has_broker,
        brokers: Vec::from_iter(has_broker.then(|| "mqtt://broker:1883".to_owned())),
        ..Config::new(node, key, name("plant"), voters).with_key(cluster_key(7))
    });
    world.run(2 * SECOND);
    assert!(is_ready(&world, "a") && is_ready(&world, "b"));
    world
}

fn is_ready(world: &World, who: &str) -> bool {
    world.node(who).replica.pair_status().unwrap().is_ready
}

fn replica<'a>(world: &'a mut World, who: &str) -> &'a mut Replica {
    &mut world.nodes.get_mut(&name(who)).unwrap().replica
}

fn direct(epoch: u64) -> Input {
    let link = Link::DIRECT;
    Input::Connected(LinkSession { link, epoch })
}

#[test]
fn direct_sessions_come_and_go_within_one_epoch() {
    let mut world = pair(Tiebreaker::Broker, true);
    let flags = |world: &World| {
        let retained = world.statuses.iter();
        retained.filter(|it| it.topic.contains("/pair/")).count()
    };
    let before = flags(&world);
    for input in [direct(1), direct(2), Input::Disconnected(Link::DIRECT)] {
        world.step(&name("a"), vec![input]);
        assert!(is_ready(&world, "a"));
        world.run(SECOND);
    }
    assert_eq!(flags(&world), before);
}

#[test]
fn a_pair_without_its_broker_goes_on_and_promises_no_failover() {
    for kind in [Tiebreaker::Broker, Tiebreaker::Fence] {
        let mut world = pair(kind, true);
        let leader = world.leader().unwrap();
        for who in ["a", "b"] {
            let inputs = vec![direct(1), Input::Disconnected(Link::FIRST)];
            world.step(&name(who), inputs);
        }
        world.run(5 * SECOND);
        let status = world.node(leader.as_str()).replica.status();
        assert!(status.is_leader && !is_ready(&world, "a") && !is_ready(&world, "b"));
        assert_eq!(
            status.trouble.unwrap(),
            "the broker mqtt://broker:1883 is away, and the pair survives no loss until it is back"
        );
        world.vanish("b");
        world.run(30 * SECOND);
        let survivor = world.node("a");
        assert!(survivor.fences.is_empty() && survivor.replica.status().voters.len() == 2);
    }
}

#[test]
fn a_pair_that_was_given_no_broker_fences_all_the_same() {
    let mut world = pair(Tiebreaker::Fence, false);
    world.step(
        &name("a"),
        vec![direct(1), Input::Disconnected(Link::FIRST)],
    );
    world.run(SECOND);
    world.vanish("b");
    world.run(30 * SECOND);
    assert_eq!(world.node("a").fences, [name("b")]);
}

#[test]
fn a_flag_on_a_direct_path_is_refused() {
    let mut world = pair(Tiebreaker::Broker, true);
    let topic = "raft/plant/pair/b".to_owned();
    let removal = Input::Received {
        over: Link::DIRECT,
        topic: topic.clone(),
        payload: Default::default(),
        retained: true,
    };
    world.step(&name("a"), vec![direct(1), removal]);
    let reason = Refused::Topic;
    assert!(
        world
            .node("a")
            .events
            .contains(&Event::Refused { topic, reason })
    );
    assert!(is_ready(&world, "a"));
}

#[test]
fn addresses_reach_the_nodes_that_have_some_and_are_not_played_back() {
    let mut world = World::formed(&["a", "b", "c"]);
    let listen = |world: &mut World, who, address: &str| {
        let listens = Input::DirectAddresses(vec![address.to_owned()]);
        let said = world.step(&name(who), vec![listens]);
        world.run(SECOND);
        said
    };
    listen(&mut world, "a", "192.0.2.1:7374");
    let old = listen(&mut world, "b", "192.0.2.2:7374");
    listen(&mut world, "b", "192.0.2.9:7374");
    for said in old {
        world.inject("a", &said.topic, &said.payload);
    }
    let last = Announced {
        node: name("b"),
        key: NodeKey(2 << 100),
        addresses: Some(vec!["192.0.2.9:7374".to_owned()]),
        is_hearsay: false,
    };
    assert_eq!(
        replica(&mut world, "a").take_announced().last(),
        Some(&last)
    );
    assert_eq!(replica(&mut world, "c").take_announced(), []);

    world.restart("b");
    world.run(2 * SECOND);
    let heard = replica(&mut world, "a").take_announced();
    assert_eq!(
        heard.last().unwrap().addresses,
        None,
        "it no longer listens"
    );
}
