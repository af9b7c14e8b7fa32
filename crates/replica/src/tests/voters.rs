//! What operators are told of the voters.

use std::time::Duration;

use protocol::channel::link::{Link, LinkSession};
use raft::{Durable, NodeKey};

use super::world::{World, name};
use crate::{Config, Event, Input, TransferReason, Trouble, VoterState};

const SECOND: Duration = Duration::from_secs(1);

/// The events that `who` has reported since it had reported `seen`, of those that an operator reads.
fn news(world: &World, who: &str, seen: usize) -> Vec<Event> {
    let is_news = |event: &&Event| {
        matches!(
            event,
            Event::Voter { .. }
                | Event::Waiting { .. }
                | Event::Members { .. }
                | Event::Transfer { .. }
                | Event::TransferFailed { .. }
        )
    };
    let events = &world.node(who).events[seen..];
    events.iter().filter(is_news).cloned().collect()
}

fn voter(name: &str, state: VoterState, online: usize) -> Event {
    let name = name.to_owned();
    Event::Voter {
        name,
        state,
        online,
        voters: 3,
    }
}

#[test]
fn a_voter_that_dies_and_comes_back_is_reported_once_each() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(10 * SECOND);
    assert_eq!(news(&world, "a", 0), [], "all voters have been online");
    world.kill("c");
    world.run(30 * SECOND);
    assert_eq!(news(&world, "a", 0), [voter("c", VoterState::Offline, 2)]);
    world.restart("c");
    world.run(5 * SECOND);
    let both = [
        voter("c", VoterState::Offline, 2),
        voter("c", VoterState::Online, 3),
    ];
    assert_eq!(news(&world, "a", 0), both);
    assert_eq!(news(&world, "c", 0), [], "it finds the others online");
}

#[test]
fn a_voter_that_is_stopped_is_told_from_one_that_fails() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(3 * SECOND);
    let leader = world.leader().expect("a leader");
    let mut others = ["a", "b", "c"]
        .into_iter()
        .filter(|who| *who != leader.as_str());
    let (stopped, left) = (others.next().unwrap(), others.next().unwrap());
    world.step(&name(stopped), vec![Input::Leave]);
    world.run(5 * SECOND);
    let news = news(&world, left, 0);
    assert_eq!(news, [voter(stopped, VoterState::Stopped, 2)]);
}

#[test]
fn the_first_start_names_the_voters_that_it_waits_for() {
    let mut world = World::empty();
    let voters: Vec<_> = ["a", "b", "c"].map(name).into();
    let start = |world: &mut World, who: &str, key: u128| {
        let config = Config::new(name(who), NodeKey(key), name("plant"), voters.clone());
        world.start(config, None, Durable::default());
        world.run(20 * SECOND);
    };
    let waiting = |missing: &[&str]| Event::Waiting {
        missing: missing.iter().map(|name| (*name).to_owned()).collect(),
    };
    start(&mut world, "a", 1);
    assert_eq!(news(&world, "a", 0), [waiting(&["b", "c"])]);
    start(&mut world, "b", 2);
    let both = [waiting(&["b", "c"]), waiting(&["c"])];
    assert_eq!(news(&world, "a", 0), both);
    start(&mut world, "c", 3);
    assert_eq!(news(&world, "a", 0), both, "the cluster is formed");
}

/// A node without a list of voters waits for others to form a cluster, and says so.
#[test]
fn a_node_that_forms_nothing_says_that_it_waits() {
    let mut world = World::empty();
    let config = Config::new(name("a"), NodeKey(1), name("plant"), Vec::new());
    world.start(config, None, Durable::default());
    world.run(20 * SECOND);
    let missing = Vec::new();
    assert_eq!(news(&world, "a", 0), [Event::Waiting { missing }]);
}

#[test]
fn a_leader_that_stops_says_where_leadership_goes_and_why() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(3 * SECOND);
    let old = world.leader().expect("a leader");
    world.step(&old, vec![Input::Leave]);
    world.run(SECOND);
    let to = world.leader().expect("a successor").to_string();
    let reason = TransferReason::ShutDown;
    let transfer = Event::Transfer { to, reason };
    assert_eq!(news(&world, old.as_str(), 0)[..1], [transfer]);
}

/// A node that comes back from an outage of its broker has yet to hear the others: that is no lost quorum.
#[test]
fn time_without_a_broker_is_no_time_without_a_quorum() {
    let mut world = World::formed(&["a", "b", "c"]);
    world.run(3 * SECOND);
    world.kill("b");
    world.kill("c");
    world.run(SECOND);
    world.step(&name("a"), vec![Input::Disconnected(Link::FIRST)]);
    world.run(20 * SECOND);
    let lost = |event: &&Event| matches!(event, Event::Trouble(Trouble::NoQuorum { .. }));
    let reports = |world: &World| world.node("a").events.iter().filter(lost).count();
    world.step(&name("a"), vec![Input::Connected(LinkSession::first(9))]);
    assert_eq!(reports(&world), 0, "the others may still be heard");
    world.run(10 * SECOND);
    assert_eq!(reports(&world), 1);
}
