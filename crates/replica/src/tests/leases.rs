//! Leases from one leader to the next.

use std::time::Duration;

use protocol::wire::{Answer, RequestError, Write};

use super::world::{HOP, World, name};
use crate::{LeaseId, Operation, Transfer};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(5);

fn grant(world: &mut World, at: &str) -> LeaseId {
    let grant = Operation::Write(Write::Grant {
        ttl_ms: TTL.as_millis() as u64,
    });
    match world.ask(at, grant, SECOND) {
        Ok(Answer::Granted(granted)) => granted.lease,
        other => panic!("no lease: {other:?}"),
    }
}

fn lead(world: &mut World, who: &str) {
    if world.leader() == Some(name(who)) {
        return;
    }
    let transfer = Operation::Transfer(Transfer {
        to: Some(who.to_owned()),
        from: None,
    });
    let transferred = world.ask(who, transfer, 5 * SECOND);
    assert!(transferred.is_ok(), "{transferred:?}");
    world.run(SECOND / 2);
    assert_eq!(world.leader(), Some(name(who)));
}

/// What it counted when it led before has nothing to say any more.
#[test]
fn who_leads_again_gives_each_lease_its_whole_time() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(2 * SECOND);
    lead(&mut world, "a");
    let keep_alive = Operation::KeepAlive(grant(&mut world, "a"));
    lead(&mut world, "b");
    for _ in 0..10 {
        let kept = world.ask("b", keep_alive.clone(), SECOND);
        assert!(matches!(kept, Ok(Answer::Granted(_))), "{kept:?}");
        world.run(SECOND);
    }
    lead(&mut world, "a");
    world.run(TTL / 2);
    let kept = world.ask("a", keep_alive, SECOND);
    assert!(matches!(kept, Ok(Answer::Granted(_))), "{kept:?}");
}

/// Until it has applied an entry of its own term, the leader before it may keep leases alive.
#[test]
fn a_lease_has_its_whole_time_from_the_first_entry_of_a_term() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(2 * SECOND);
    lead(&mut world, "a");
    let lease = grant(&mut world, "a");
    world.run(SECOND);
    world.vanish("a");
    while world.leader().is_none() {
        world.run(HOP);
    }
    let leader = world.leader().unwrap().to_string();
    let other = ["b", "c"].into_iter().find(|who| *who != leader).unwrap();
    let other = name(other);
    world.nodes.get_mut(&other).unwrap().down = true;
    world.run(SECOND / 2);
    world.nodes.get_mut(&other).unwrap().down = false;
    let asked = world.ask(&leader, Operation::Lease(lease), SECOND);
    let Ok(Answer::Lease(status)) = asked else {
        panic!("no lease: {asked:?}");
    };
    let left = Duration::from_millis(status.remaining_ms);
    assert!(left > TTL - SECOND / 4, "{left:?}");
}

#[test]
fn a_lease_that_has_ended_is_not_renewed() {
    let mut world = World::formed(&["a", "b", "c"]);
    let keep_alive = Operation::KeepAlive(grant(&mut world, "a"));
    world.run(TTL + SECOND);
    let kept = world.ask("a", keep_alive, SECOND);
    assert_eq!(kept, Err(RequestError::NoSuchLease));
}

#[test]
fn a_leader_that_no_quorum_confirms_renews_nothing() {
    let mut world = World::formed(&["a", "b", "c"]);
    lead(&mut world, "a");
    let keep_alive = Operation::KeepAlive(grant(&mut world, "a"));
    world.vanish("b");
    world.vanish("c");
    let kept = world.ask("a", keep_alive, SECOND);
    assert!(kept.is_err(), "{kept:?}");
}
