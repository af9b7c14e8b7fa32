//! What the topic `leader` says to any MQTT client.

use std::time::Duration;

use protocol::channel::link::{Link, LinkSession};
use raft::Role;
use serde_json::Value;

use super::world::World;
use crate::{Input, Metric};

const SECOND: Duration = Duration::from_secs(1);

/// A wall clock for all nodes: it shows this many seconds now.
fn set_wall_clocks(world: &mut World, seconds: u64) {
    let shown = Duration::from_millis(seconds * 1_000 + 900);
    world.unix_time = Some(shown - world.now.since(raft::Time(0)));
}

/// All hints that were ever published.
fn hints(world: &World) -> Vec<Value> {
    let hints = world
        .statuses
        .iter()
        .filter(|s| s.topic.ends_with("/leader"));
    let hints = hints.map(|hint| serde_json::from_slice(&hint.payload).expect("JSON"));
    hints.collect()
}

/// A new leader says since when it leads as soon as it does, and its token as soon as it has one. What
/// it says is said again when its metric changes or it has a new session, with the same time; and not
/// otherwise.
#[test]
fn the_hint_names_leader_time_and_token() {
    let mut world = World::formed(&["a", "b", "c"]);
    let unset = hints(&world);
    assert!(unset.iter().all(|hint| hint["since"].is_null()), "no clock");
    set_wall_clocks(&mut world, 1_795_538_400);
    let before = unset.len();
    let old = world.leader().expect("a leader");
    world.kill(old.as_str());
    world.run(20 * SECOND);
    let leader = world.leader().expect("a successor");
    let replica = &world.node(leader.as_str()).replica;
    let token = replica.lease().expect("a lease").epoch.token().0;
    let term = replica.term().0;
    let said = hints(&world).split_off(before);
    assert_eq!(said.len(), 2, "{said:?}");
    for hint in &said {
        assert_eq!(hint["leader"], leader.as_str());
        assert_eq!(hint["term"], term);
        let since = hint["since"].as_u64().expect("a time");
        assert!((1_795_538_400..=1_795_538_402).contains(&since), "{since}");
    }
    assert_eq!(said[0]["token"], Value::Null);
    assert_eq!(said[1]["token"], token);

    let metric = Metric::new(-7.5).expect("a metric");
    world.step(&leader, vec![Input::SetMetric(metric)]);
    world.run(SECOND);
    world.connect(&leader);
    world.run(10 * SECOND);
    let again = hints(&world).split_off(before + 2);
    let expected = serde_json::json!({
        "v": 1, "leader": leader.as_str(), "term": term, "metric": -7.5,
        "since": said[0]["since"], "token": token, "revision": 0, "tag": said[0]["tag"],
        "cluster_id": said[0]["cluster_id"].as_str().expect("an id"),
    });
    assert_eq!(again.first(), Some(&expected));
    assert_eq!(again.last(), Some(&expected));
    assert!((2..=4).contains(&again.len()), "{again:?}");
}

/// A leader that was cut off does not know yet that it was replaced: what its successor says stands.
#[test]
fn a_leader_that_was_replaced_while_it_was_cut_off_says_nothing() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(10 * SECOND);
    let old = world.leader().expect("a leader");
    let plan = world.node(old.as_str()).replica.session_plan();
    let session = LinkSession::first(world.node(old.as_str()).epoch);
    world.step(&old, vec![Input::Disconnected(Link::FIRST)]);
    world.publish(plan.will(session));
    // It hears nothing meanwhile.
    world.vanish(old.as_str());
    world.run(SECOND / 5);
    world.nodes.get_mut(&old).expect("it is there").down = false;
    assert_eq!(world.node(old.as_str()).replica.role(), Some(Role::Leader));
    world.connect(&old);
    world.run(10 * SECOND);
    let new = world.leader().expect("a successor");
    assert_ne!(new, old);
    let said = hints(&world);
    let of_new = said.iter().position(|hint| hint["leader"] == new.as_str());
    let later = &said[of_new.expect("it says so")..];
    assert!(
        later.iter().all(|hint| hint["leader"] == new.as_str()),
        "{said:?}"
    );
}

/// One that leads on says so again.
#[test]
fn a_leader_that_comes_back_in_time_says_so() {
    let mut world = World::formed(&["a"]);
    world.run(10 * SECOND);
    let before = hints(&world).len();
    let only = world.leader().expect("a leader");
    world.step(&only, vec![Input::Disconnected(Link::FIRST)]);
    world.connect(&only);
    world.run(3 * SECOND);
    assert!(hints(&world).len() > before);
}

/// A machine without a clock of its own begins in 1970: what it said then is mended once its clock is
/// right, and is not said again for a clock that only runs on.
#[test]
fn the_hints_time_is_mended_when_the_clock_is_set() {
    let mut world = World::formed(&["a", "b", "c"]);
    set_wall_clocks(&mut world, 60);
    world.run(10 * SECOND);
    let before = hints(&world).len();
    set_wall_clocks(&mut world, 1_795_538_400);
    world.run(10 * SECOND);
    set_wall_clocks(&mut world, 1_795_538_410);
    world.run(10 * SECOND);
    let said = hints(&world).split_off(before);
    assert_eq!(said.len(), 1, "{said:?}");
    let since = said[0]["since"].as_u64().expect("a time");
    assert!((1_795_538_000..=1_795_538_400).contains(&since), "{since}");
}
