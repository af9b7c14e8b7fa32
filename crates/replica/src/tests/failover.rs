//! Clusters whose timing follows from a failover time.

use std::time::Duration;

use protocol::wire::{Answer, Operation, Write};
use raft::{Settings, Time};

use super::world::{World, name};
use crate::{Config, Event, Failover, LeaseId, Limit};

const ABC: [&str; 3] = ["a", "b", "c"];

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn failover(seconds: u64) -> Failover {
    Failover::new(secs(seconds)).unwrap()
}

fn following(seconds: Option<u64>, config: Config) -> Config {
    let failover = seconds.map(failover);
    let usual = Config::new(config.name.clone(), config.key, name("plant"), Vec::new());
    let raft = failover.map_or(usual.raft, Failover::options);
    Config {
        raft,
        failover,
        ..config
    }
}

pub(super) fn formed(seconds: [Option<u64>; 3]) -> World {
    let mut world = World::with(&ABC, |voter, key, voters| {
        let place = ABC.iter().position(|one| *one == voter.as_str()).unwrap();
        following(
            seconds[place],
            Config::new(voter, key, name("plant"), voters),
        )
    });
    world.run(secs(5));
    world
}

fn lease(world: &World) -> Duration {
    let leader = world.leader().expect("a leader");
    world
        .node(leader.as_str())
        .replica
        .members()
        .settings
        .lease()
}

/// No node is without its leader at any moment of this time.
#[track_caller]
fn assert_steady(world: &mut World, time: Duration) {
    let (leader, end) = (world.leader(), world.now + time);
    assert!(leader.is_some());
    while world.now < end {
        world.run(time / 1_000);
        for node in ABC {
            assert_eq!(world.node(node).replica.leader(), leader, "at {node}");
        }
    }
}

pub(super) fn restart_with(world: &mut World, who: &str, seconds: Option<u64>) {
    let node = world.nodes.get_mut(&name(who)).unwrap();
    node.config = following(seconds, node.config.clone());
    world.restart(who);
    world.run(secs(5));
}

#[test]
fn a_successor_commits_within_three_tenths_of_the_time() {
    for (seconds, tenths) in [1, 2, 10, 30, 120]
        .into_iter()
        .flat_map(|one| [(one, 0), (one, 1), (one, 2)])
    {
        let mut world = formed([Some(seconds); 3]);
        assert_eq!(lease(&world), failover(seconds).lease());
        assert_steady(&mut world, secs(seconds));
        let leader = world.leader().unwrap();
        world.assert_alive(leader.as_str());
        world.run(secs(seconds) * tenths / 10);
        world.vanish(leader.as_str());
        let other = ABC.into_iter().find(|one| *one != leader.as_str()).unwrap();
        let put = Operation::Write(Write::put("door", "open"));
        let token = world.submit(other, put, secs(seconds));
        world.run(secs(seconds) * 3 / 10);
        let answer = world.answer(other, token);
        assert!(matches!(answer, Some(Ok(_))), "{seconds} s: {answer:?}");
    }
}

#[test]
fn voters_with_different_times_form_a_cluster_at_the_pace_of_the_fastest() {
    let usual = Settings::default().lease();
    for (mut seconds, expected) in [
        ([Some(120), Some(120), None], usual),
        ([Some(120), Some(2), None], failover(2).lease()),
        ([Some(120), Some(60), Some(120)], failover(60).lease()),
        ([Some(1), None, None], failover(1).lease()),
    ] {
        for _ in ABC {
            seconds.rotate_left(1);
            let mut world = formed(seconds);
            assert_eq!(lease(&world), expected, "{seconds:?}");
            assert_steady(&mut world, 10 * expected);
        }
    }
}

#[test]
fn the_lease_follows_restarts_with_and_without_the_setting() {
    let mut world = formed([None; 3]);
    for node in ABC {
        assert_eq!(lease(&world), Settings::default().lease());
        restart_with(&mut world, node, Some(120));
    }
    assert_eq!(lease(&world), failover(120).lease());
    assert_steady(&mut world, secs(100));

    let leader = world.leader().unwrap();
    let other = ABC.into_iter().find(|one| *one != leader.as_str()).unwrap();
    restart_with(&mut world, other, None);
    assert_eq!(
        (world.leader(), lease(&world)),
        (Some(leader), Settings::default().lease())
    );
    assert_steady(&mut world, secs(10));
}

#[test]
fn a_time_that_is_too_short_for_the_link_is_named_and_the_cluster_goes_on() {
    let warnings = |seconds| {
        let mut world = formed([Some(seconds); 3]);
        let slow = ABC.map(|node| (node.to_owned(), Duration::from_millis(300)));
        world.delays.round_trips.extend(slow);
        world.run(secs(120));
        assert_steady(&mut world, secs(30));
        let events = world.nodes.values().flat_map(|node| &node.events);
        let needed = |event: &Event| match event {
            Event::TooShort(short) if short.limit == Limit::Failover => {
                assert_eq!(short.set, secs(seconds));
                Some(short.needed.as_secs())
            }
            _ => None,
        };
        events.filter_map(needed).min()
    };
    let needed = warnings(2).expect("a warning");
    assert!((7..=15).contains(&needed), "{needed}");
    assert_eq!(warnings(needed), None);
}

#[test]
fn one_round_confirms_the_keep_alives_of_all_nodes_and_is_the_heartbeat() {
    let (ttl, interval) = (secs(78), secs(26));
    let mut world = formed([Some(120); 3]);
    let mut leases: Vec<(Time, &str, LeaseId)> = Vec::new();
    for node in ABC {
        let grant = Operation::Write(Write::Grant {
            ttl_ms: ttl.as_millis() as u64,
        });
        let Ok(Answer::Granted(grant)) = world.ask(node, grant, secs(1)) else {
            panic!("no lease");
        };
        leases.push((world.now + interval, node, grant.lease));
        world.run(secs(7));
    }
    let mut renew_thrice_each = |world: &mut World| {
        for _ in 0..3 {
            leases.sort();
            let mut tokens = Vec::new();
            for (at, node, lease) in &leases {
                world.run(at.since(world.now));
                tokens.push((
                    world.now,
                    world.submit(node, Operation::KeepAlive(*lease), secs(1)),
                ));
            }
            world.run(Duration::from_millis(250));
            for ((at, node, _), (asked_at, token)) in leases.iter_mut().zip(tokens) {
                assert!(matches!(
                    world.answer(node, token),
                    Some(Ok(Answer::Granted(_)))
                ));
                let gatherings = world.node(node).replica.gatherings().expect("a hint");
                let next = gatherings.last_between(asked_at, asked_at + interval, interval);
                *at = next.expect("a gathering within the interval");
            }
        }
    };
    renew_thrice_each(&mut world);
    let before = world.captured.len();
    renew_thrice_each(&mut world);
    // Two requests, one round, one acknowledgement, two answers.
    assert_eq!(world.captured.len() - before, 3 * 6);
}
