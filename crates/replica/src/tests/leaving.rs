//! A leader that is told to stop hands over first.

use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{Change, MemberOperation, Operation};
use raft::{Durable, Lease, NodeKey};

use super::lease_source::with_timeout;
use super::world::{World, name};
use crate::{Config, Event, Input, KeyRing};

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

#[test]
fn only_a_successor_that_crashes_makes_a_stopping_leader_warn() {
    for case in ["leader first", "leader last", "successor crashes"] {
        let mut world = World::of("raft", "plant", &ABC, KeyRing::insecure());
        world.run(Duration::from_secs(3));
        let old = world.leader().unwrap();
        let others: Vec<_> = ABC.into_iter().filter(|it| *it != old.as_str()).collect();
        if case != "leader last" {
            world.step(&old, vec![Input::Leave]);
        }
        let crashes = case == "successor crashes";
        if crashes {
            world.kill(others[0]);
        } else {
            for other in others {
                world.step(&name(other), vec![Input::Leave]);
            }
        }
        world.run(STEP);
        world.step(&old, vec![Input::Leave, Input::Relinquished]);
        time_until(&mut world, |world| world.nodes[&old].replica.has_stopped());
        let events = &world.nodes[&old].events;
        let warns =
            |event: &Event| matches!(event, Event::TransferFailed { .. } | Event::NoSuccessor);
        assert_eq!(events.iter().any(warns), crashes, "{case}: {events:?}");
    }
}

#[test]
fn work_may_finish_during_a_hand_over_but_never_beside_the_successor() {
    for ending in ["finished", "too slow", "cut off"] {
        let mut world = World::of("raft", "plant", &ABC, KeyRing::insecure());
        world.run(Duration::from_secs(3));
        let old = world.leader().unwrap();
        let may_finish = |world: &World| {
            let lease = world.node(old.as_str()).replica.finishing_lease();
            lease.is_some_and(|lease| world.now < lease.until)
        };
        assert!(!may_finish(&world));
        world.nodes.get_mut(&old).unwrap().holds_on = true;
        world.step(&old, vec![Input::Leave]);
        world.run(Duration::from_secs(4));
        assert!(may_finish(&world), "the lease is still renewed");
        assert_eq!(exclusive(&world), None);
        match ending {
            "finished" => drop(world.step(&old, vec![Input::Relinquished])),
            "cut off" => world.vanish(old.as_str()),
            _ => {}
        }
        let has_successor = (0..2_000).any(|_| {
            world.run(STEP);
            exclusive(&world).is_some()
        });
        assert!(has_successor && !may_finish(&world), "{ending}");
    }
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

/// Three voters with slow disks and a long lease, one of which leads.
fn with_slow_disks() -> World {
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

/// Stops the leader, and returns how long it takes until another node is elected.
fn time_of_hand_over(world: &mut World) -> Duration {
    let old = exclusive(world).expect("a leader");
    let start = world.now;
    world.step(&old, vec![Input::Leave]);
    time_until(world, |world| {
        let node = &world.nodes[&old];
        node.replica.has_stopped() || node.events.contains(&Event::Relinquish)
    });
    world.step(&old, vec![Input::Relinquished]);
    time_until(world, |world| world.leader().is_some_and(|new| new != old));
    world.now.since(start)
}

/// Any other candidate gives up its campaign after 80 ms.
#[test]
fn a_successor_whose_votes_come_late_need_not_wait_for_the_lease() {
    for late in [100, 300, 700].map(Duration::from_millis) {
        let mut world = World::with(&ABC, |voter, key, voters| {
            with_timeout(LEASE_MS, Config::new(voter, key, name("plant"), voters))
        });
        time_until(&mut world, |world| exclusive(world).is_some());
        let old = exclusive(&world).expect("a leader");
        let heir = world.nodes[&old]
            .replica
            .successor_at_stop()
            .expect("a successor");
        let is_voting = |who: &&str| world.node(who).config.key != heir;
        let voting: Vec<&str> = ABC.into_iter().filter(is_voting).collect();
        voting.iter().for_each(|who| world.hang_disk(who));
        world.step(&old, vec![Input::Leave]);
        world.step(&old, vec![Input::Relinquished]);
        world.run(late);
        voting.iter().for_each(|who| world.mend_disk(who));
        let took = time_until(&mut world, |world| exclusive(world).is_some());
        assert!(
            took < 10 * STEP,
            "{took:?} after votes that were {late:?} late"
        );
    }
}

/// No transfer can begin until the change is committed.
#[test]
fn a_leader_hands_over_during_a_change_of_the_voters() {
    for steps in 0..20 {
        let mut world = with_slow_disks();
        demote_a_follower(&mut world);
        world.run(steps * STEP);
        let took = time_of_hand_over(&mut world);
        assert!(took < 15 * SYNC, "{took:?}, {steps} steps into the change");
    }
}

#[test]
fn a_change_that_is_never_committed_delays_the_stop_by_one_election_timeout_at_most() {
    let mut world = with_slow_disks();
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
