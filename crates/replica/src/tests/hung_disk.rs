//! A disk that stops finishing writes.

use std::time::Duration;

use super::world::{World, name};
use crate::{Event, Trouble};

const SECOND: Duration = Duration::from_secs(1);

fn is_reported(world: &World, who: &str) -> bool {
    let trouble = world.node(who).replica.status().trouble;
    trouble.is_some_and(|trouble| trouble.contains("has not finished a write"))
}

#[test]
fn a_leader_whose_disk_hangs_says_so_and_hands_over() {
    let mut world = World::formed(&["a", "b", "c"]);
    let hung = world.leader().expect("a leader").to_string();
    world.hang_disk(&hung);
    world.assert_alive(&hung);
    world.run(8 * SECOND);
    assert!(!is_reported(&world, &hung), "a slow disk is not hung");
    assert_eq!(world.leader(), Some(name(&hung)));

    world.run(4 * SECOND);
    assert!(is_reported(&world, &hung));
    let successor = world.leader().expect("a successor").to_string();
    assert_ne!(successor, hung);
    world.assert_alive(&successor);
    world.run(60 * SECOND);
    assert_eq!(world.leader(), Some(name(&successor)));

    world.mend_disk(&hung);
    world.run(SECOND);
    assert!(!is_reported(&world, &hung));
    let ended = Event::TroubleEnded(Trouble::HungDisk);
    assert!(world.node(&hung).events.contains(&ended));
    world.kill(&successor);
    world.assert_alive(&hung);
}

#[test]
fn a_follower_whose_disk_hangs_says_so() {
    let mut world = World::formed(&["a", "b", "c"]);
    let leader = world.leader().expect("a leader").to_string();
    let hung = if leader == "a" { "b" } else { "a" };
    world.hang_disk(hung);
    world.run(60 * SECOND);
    assert!(!is_reported(&world, hung), "nothing was to be written");
    world.assert_alive(&leader);
    world.run(11 * SECOND);
    assert!(is_reported(&world, hung));
    assert!(!is_reported(&world, &leader));
}
