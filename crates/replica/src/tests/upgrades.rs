//! A node works beside release 0.6.0, and does not lead beside an older one.

use protocol::wire::{Answer, Operation, Transfer};
use raft::{Durable, NodeKey};

use super::plant::SECOND;
use super::world::{HOP, World, name};
use crate::{Config, Input, VERSION};

const ALL: [&str; 3] = ["a", "b", "c"];

/// Restarts a node so that its handshake and its status are those of another release.
fn install(world: &mut World, who: &str, version: &str, speaks: u8) {
    world.speaks.insert(name(who), speaks);
    world.nodes.get_mut(who).unwrap().config.version = version.to_owned();
    world.restart(who);
}

fn trouble(world: &World, who: &str) -> String {
    let status = world.node(who).replica.status();
    status.trouble.unwrap_or_default()
}

fn transfer(to: &str) -> Operation {
    let (to, from) = (Some(to.to_owned()), None);
    Operation::Transfer(Transfer { to, from })
}

/// The only voter `a`, and a node `z` that starts as this release.
fn sole_voter_beside(version: &str, speaks: u8) -> World {
    let mut world = World::formed(&["a"]);
    let config = Config {
        name: name("z"),
        key: NodeKey(99),
        version: version.to_owned(),
        ..world.node("a").config.clone()
    };
    world.speaks.insert(name("z"), speaks);
    world.start(config, None, Durable::default());
    world.run(3 * SECOND);
    world
}

#[test]
fn a_node_leads_beside_the_last_release() {
    let mut world = World::formed(&ALL);
    install(&mut world, "c", "0.6.0", 3);
    world.run(3 * SECOND);
    for to in ["c", "a"] {
        let done = world.ask("b", transfer(to), 5 * SECOND);
        assert_eq!(done, Ok(Answer::Transferred(to.to_owned())));
    }
    assert_eq!(ALL.map(|who| trouble(&world, who)), ["", "", ""]);
}

#[test]
fn an_upgraded_node_only_follows_until_the_old_nodes_are_upgraded() {
    for (version, speaks, shown) in [
        ("0.5.0", 3, "0.5.0"),
        ("0.1.0", 1, "0.1.0"),
        ("0.6.0", 2, "0.6.0 with --frame-version 2"),
    ] {
        let mut world = World::formed(&ALL);
        for who in ALL {
            world.kill(who);
        }
        install(&mut world, "c", version, speaks);
        install(&mut world, "a", "0.7.0", VERSION);
        install(&mut world, "b", "0.7.0", VERSION);
        world.run(10 * SECOND);
        assert_eq!(world.leader(), Some(name("c")), "{version}");
        for who in ["a", "b"] {
            world.assert_alive(who);
            let said = trouble(&world, who);
            let expected = format!("c runs version {shown}. Upgrade through 0.6.0");
            assert!(said.contains(&expected), "{said}");
        }

        assert!(world.ask("c", transfer("a"), 5 * SECOND).is_err());
        world.run(5 * SECOND);
        assert_eq!(world.leader(), Some(name("c")), "{version}");

        install(&mut world, "c", "0.6.0", 3);
        world.run(5 * SECOND);
        let done = world.ask("c", transfer("a"), 5 * SECOND);
        assert_eq!(done, Ok(Answer::Transferred("a".to_owned())));
        assert_eq!(ALL.map(|who| trouble(&world, who)), ["", "", ""]);
    }
}

#[test]
fn a_sole_voter_leads_again_once_the_old_node_has_died() {
    let mut world = sole_voter_beside("0.5.0", 3);
    let term = world.node("a").replica.term();
    world.run(60 * SECOND);
    assert_eq!(world.leader(), None);
    assert_eq!(world.node("a").replica.term(), term);
    assert!(trouble(&world, "a").contains("z runs version 0.5.0"));
    world.kill("z");
    world.run(10 * SECOND);
    world.assert_alive("a");
    assert_eq!(trouble(&world, "a"), "");
}

/// The broker fails together with the old node, so that its status says `online` for good.
#[test]
fn the_retained_status_of_a_dead_old_node_stops_nothing() {
    for restarts in [false, true] {
        let mut world = sole_voter_beside("0.5.0", 3);
        assert_eq!(world.leader(), None);
        world.is_broker_down = true;
        world.kill("z");
        world.step(&name("a"), vec![Input::Disconnected(crate::Link::FIRST)]);
        world.is_broker_down = false;
        match restarts {
            true => world.restart("a"),
            false => world.connect(&name("a")),
        }
        world.run(30 * SECOND);
        world.assert_alive("a");
        assert_eq!(trouble(&world, "a"), "", "{restarts}");
    }
}

#[test]
fn a_lost_status_is_asked_for_again() {
    let mut world = World::formed(&ALL);
    world.ask("a", transfer("a"), 5 * SECOND).expect("a leader");
    install(&mut world, "c", "0.5.0", 3);
    let key = world.node("c").config.key;
    let is_admitted = (0..20_000).any(|_| {
        world.run(HOP);
        let leader = &mut world.nodes.get_mut("a").unwrap().replica;
        leader.endpoint_mut().peers.speaks(key) == Some(3)
    });
    assert!(is_admitted);
    world.loses_lobby = true;
    world.run(3 * SECOND);
    assert_eq!(trouble(&world, "a"), "");
    world.loses_lobby = false;
    world.run(3 * SECOND);
    assert!(trouble(&world, "a").contains("c runs version 0.5.0"));
    assert_ne!(world.leader(), Some(name("a")));
}
