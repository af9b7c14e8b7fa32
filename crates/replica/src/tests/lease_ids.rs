//! Lease ids differ between the histories of a cluster, and all its nodes agree on them during an upgrade.

use protocol::wire::command::has_lease_tag;
use protocol::wire::{Answer, Operation, Write};
use raft::{Durable, NodeKey};

use super::plant::SECOND;
use super::world::{World, name};
use crate::{Config, LeaseId, VERSION};

/// The newest frame version of release 0.6.
const UNTAGGED: u8 = 3;

fn grant(world: &mut World, who: &str) -> LeaseId {
    let grant = Operation::Write(Write::Grant { ttl_ms: 60_000 });
    match world.ask(who, grant, 5 * SECOND) {
        Ok(Answer::Granted(granted)) => granted.lease,
        other => panic!("no lease: {other:?}"),
    }
}

/// Grants a lease, checks that these nodes have it, and returns whether its id is tagged.
fn grants_tagged(world: &mut World, nodes: &[&str]) -> bool {
    let lease = grant(world, "a");
    world.run(2 * SECOND);
    for who in nodes {
        let leases = world.node(who).replica.store().leases();
        assert!(leases.get(lease).is_some(), "{who} lacks {lease}");
    }
    lease.0 > world.node("a").replica.store().applied().0
}

fn restart_with(world: &mut World, who: &str, frame_version: u8) {
    world.speaks.insert(name(who), frame_version);
    world.restart(who);
    world.run(3 * SECOND);
}

#[test]
fn an_image_and_its_original_grant_different_ids_at_the_same_index() {
    let mut here = World::formed(&["a"]);
    let mut there = World::second();
    let image = here.node("a");
    there.now = here.now;
    there.start(
        image.config.clone(),
        image.formation.clone(),
        image.durable.clone(),
    );
    here.restart("a");
    let [first, second] = [here, there].map(|mut world| {
        world.run(5 * SECOND);
        let lease = grant(&mut world, "a");
        (world.node("a").replica.store().applied(), lease)
    });
    assert_eq!(first.0, second.0);
    assert_ne!(first.1, second.1);
}

#[test]
fn ids_are_tagged_only_after_the_last_upgrade() {
    let all = ["a", "b", "c"];
    let mut world = World::formed(&all);
    for who in all {
        restart_with(&mut world, who, UNTAGGED);
    }
    for who in all {
        assert!(!grants_tagged(&mut world, &all), "before {who}");
        assert!(!has_lease_tag(&world.node(who).durable.entries));
        restart_with(&mut world, who, VERSION);
    }
    assert!(grants_tagged(&mut world, &all));
    assert!(has_lease_tag(&world.node("a").durable.entries));
}

#[test]
fn an_older_member_that_was_offline_for_a_while_can_follow() {
    let all = ["a", "b", "c"];
    let mut world = World::formed(&all);
    restart_with(&mut world, "c", UNTAGGED);
    world.kill("c");
    world.run(10 * SECOND);
    assert!(!grants_tagged(&mut world, &["a", "b"]));
    restart_with(&mut world, "c", UNTAGGED);
    assert!(!grants_tagged(&mut world, &all));
}

/// The upgraded processes have never heard the member, so they cannot know its release.
#[test]
fn an_older_member_that_missed_the_upgrade_can_follow() {
    let all = ["a", "b", "c"];
    let mut world = World::formed(&all);
    world.kill("c");
    for who in ["a", "b"] {
        restart_with(&mut world, who, VERSION);
    }
    assert!(!grants_tagged(&mut world, &["a", "b"]));
    restart_with(&mut world, "c", UNTAGGED);
    assert!(!grants_tagged(&mut world, &all));
    restart_with(&mut world, "c", VERSION);
    assert!(grants_tagged(&mut world, &all));
}

#[test]
fn after_the_first_tag_an_offline_member_is_not_waited_for() {
    let mut world = World::formed(&["a", "b", "c"]);
    let revoke = Operation::Write(Write::Revoke(grant(&mut world, "a")));
    world.ask("a", revoke, SECOND).expect("a leader");
    world.kill("c");
    for who in ["a", "b"] {
        restart_with(&mut world, who, VERSION);
    }
    assert!(grants_tagged(&mut world, &["a", "b"]));
}

#[test]
fn an_older_observer_can_follow_a_leader_that_has_just_restarted() {
    let mut world = World::formed(&["a"]);
    let observer = Config {
        name: name("z"),
        key: NodeKey(99),
        ..world.node("a").config.clone()
    };
    world.speaks.insert(name("z"), UNTAGGED);
    world.start(observer, None, Durable::default());
    world.run(3 * SECOND);
    world.restart("a");
    assert!(!grants_tagged(&mut world, &["a", "z"]));
    restart_with(&mut world, "z", VERSION);
    assert!(grants_tagged(&mut world, &["a", "z"]));
}
