//! A leader that is told to stop hands over first.

use std::time::Duration;

use raft::{Durable, Lease, NodeKey};

use super::lease_source::with_timeout;
use super::world::{World, name};
use crate::KeyRing;
use crate::name::Name;
use crate::replica::{Config, Event, Input};
use crate::wire::{Change, MemberOperation, Operation};

const ABC: [&str; 3] = ["a", "b", "c"];
const LEASE_MS: u32 = 3_000;
const SYNC: Duration = Duration::from_millis(60);
const STEP: Duration = Duration::from_millis(10);

/// Of two voters the one that stops has to vote for its successor first. Otherwise the other waits up to two
/// seconds for an election that it cannot win, in place of a hand-over.
#[test]
fn who_hands_over_stays_to_vote() {
    for names in [&["a", "b"][..], &["a", "b", "c"]] {
        let mut world = World::of("raft", "plant", names, KeyRing::insecure());
        world.run(Duration::from_secs(3));
        let old = world.leader().unwrap();
        world.step(&old, vec![Input::Leave]);
        let told = |world: &World| world.node(old.as_str()).events.contains(&Event::Relinquish);
        assert!(told(&world), "code that relies on the lead is told first");
        world.step(&old, vec![Input::Relinquished]);
        world.run(Duration::from_millis(20));
        let new = world.leader().expect("a successor");
        assert_ne!(new, old);
        assert!(world.node(old.as_str()).replica.has_stopped());
        let now = world.now;
        let lease = world.node(new.as_str()).replica.lease();
        let claims = lease.is_some_and(|lease| lease.from <= now && now < lease.until);
        assert_eq!(
            claims,
            names.len() > 2,
            "a lone voter has no quorum for a lease"
        );
    }
    // No node is there to take over: it stops all the same.
    let mut world = World::of("raft", "plant", &["a", "b"], KeyRing::insecure());
    let old = world.leader().unwrap();
    let other = if old == name("a") { "b" } else { "a" };
    world.kill(other);
    world.step(&old, vec![Input::Leave, Input::Relinquished]);
    world.run(Duration::from_secs(5));
    assert!(world.node(old.as_str()).replica.has_stopped());
}

/// The node that is the only leader at this moment.
fn exclusive(world: &World) -> Option<Name> {
    let holds = |lease: Lease| lease.from <= world.now && world.now < lease.until;
    let mut running = world.nodes.iter().filter(|(_, node)| !node.down);
    let found = running
        .find(|(_, node)| !node.replica.has_stopped() && node.replica.lease().is_some_and(holds));
    found.map(|(who, _)| who.clone())
}

/// Runs until the condition holds, and returns how long that took.
fn time_until(world: &mut World, condition: impl Fn(&World) -> bool) -> Duration {
    let start = world.now;
    while !condition(world) {
        assert!(world.now.since(start) < Duration::from_secs(30));
        world.run(STEP);
    }
    world.now.since(start)
}

/// Three voters with slow disks and a long lease, at the moment when the first one leads.
fn just_elected() -> World {
    let mut world = World::empty();
    for (key, who) in (1..).zip(ABC) {
        world.delays.syncs.insert(who.to_owned(), SYNC);
        let voters = ABC.map(name).into();
        let config = Config::new(name(who), NodeKey(key << 100), name("plant"), voters);
        world.start(with_timeout(LEASE_MS, config), None, Durable::default());
    }
    time_until(&mut world, |world| exclusive(world).is_some());
    world
}

/// Stops the leader, and returns how long it takes until `find_leader` names another node.
fn time_of_hand_over(world: &mut World, find_leader: fn(&World) -> Option<Name>) -> Duration {
    let old = exclusive(world).expect("a leader");
    let start = world.now;
    world.step(&old, vec![Input::Leave]);
    time_until(world, |world| {
        let node = &world.nodes[&old];
        node.replica.has_stopped() || node.events.contains(&Event::Relinquish)
    });
    world.step(&old, vec![Input::Relinquished]);
    time_until(world, |world| {
        find_leader(world).is_some_and(|new| new != old)
    });
    world.now.since(start)
}

/// No transfer can begin until the change is committed.
#[test]
fn a_leader_hands_over_during_a_change_of_the_voters() {
    for steps in 0..20 {
        let mut world = just_elected();
        world.run(Duration::from_secs(1));
        demote_a_follower(&mut world);
        world.run(steps * STEP);
        // The successor is one of two voters, so it gets no lease once the other has stopped.
        let took = time_of_hand_over(&mut world, World::leader);
        assert!(took < 15 * SYNC, "{took:?}, {steps} steps into the change");
    }
}

#[test]
fn a_change_that_is_never_committed_delays_the_stop_by_one_election_timeout_at_most() {
    let mut world = just_elected();
    world.run(Duration::from_secs(1));
    let old = exclusive(&world).expect("a leader");
    for follower in ABC.into_iter().filter(|who| *who != old.as_str()) {
        world.hang_disk(follower);
    }
    demote_a_follower(&mut world);
    world.step(&old, vec![Input::Leave]);
    let took = time_until(&mut world, |world| world.nodes[&old].replica.has_stopped());
    assert!(took <= Duration::from_millis(LEASE_MS.into()), "{took:?}");
    assert!(world.nodes[&old].events.contains(&Event::NoSuccessor));
}

fn demote_a_follower(world: &mut World) {
    let leader = world.leader().expect("a leader");
    let follower = ABC.into_iter().find(|who| *who != leader.as_str()).unwrap();
    let (members, settings) = (vec![MemberOperation::Demote(follower.into())], None);
    let change = Operation::Change(Change { members, settings }, None);
    world.submit(leader.as_str(), change, Duration::from_secs(10));
}
