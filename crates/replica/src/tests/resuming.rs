//! The right to lead passes to a restarted process or to a new cluster, but only while no other node can have it.

use std::time::Duration;

use raft::Settings;

use super::fleet::{Fleet, NAMES, SECOND};
use crate::failover::Failover;
use crate::{Bequest, Config, Event, Resumption};

const MS: Duration = Duration::from_millis(1);

fn settled(count: usize) -> Fleet {
    let mut fleet = Fleet::electing();
    for (metric, who) in (1..).zip(&NAMES[..count]) {
        fleet.start(who);
        fleet.set_metric(who, f64::from(metric));
    }
    fleet.run(20);
    assert_eq!(fleet.leaders(), ["a"]);
    fleet
}

/// Kills a node, and returns what it leaves in the machine's memory.
fn crash(fleet: &mut Fleet, who: &str) -> Resumption {
    let left = fleet.world.node(who).replica.resumption();
    fleet.world.kill(who);
    Resumption::from_bytes(&left.to_bytes())
}

fn resume(fleet: &mut Fleet, who: &str, left: Resumption) {
    fleet.world.nodes.get_mut(who).unwrap().config.bequest = Bequest::default().resuming(left);
    fleet.world.restart(who);
}

fn stall(fleet: &mut Fleet, who: &str) {
    let until = fleet.world.now + 100 * SECOND;
    fleet
        .world
        .delays
        .stalled_until
        .insert(who.to_owned(), until);
}

fn time_to_leader(fleet: &mut Fleet) -> Duration {
    let since = fleet.world.now;
    fleet.first_leader(30_000);
    fleet.world.now.since(since)
}

#[test]
fn a_restart_within_the_longest_lease_needs_no_wait() {
    for (away, is_quick) in [(0, true), (4, true), (6, false)] {
        let mut fleet = settled(1);
        let left = crash(&mut fleet, "a");
        fleet.run(away);
        resume(&mut fleet, "a", left);
        let time = time_to_leader(&mut fleet);
        assert_eq!(time < 500 * MS, is_quick, "{time:?} after {away} s");
        assert!(is_quick || time >= Settings::LONG_LEASE);
    }
}

#[test]
fn a_restart_with_a_longer_failover_time_keeps_the_shorter_right() {
    let mut fleet = settled(1);
    let left = crash(&mut fleet, "a");
    fleet.run(6);
    with_failover(&mut fleet.world.nodes.get_mut("a").unwrap().config);
    resume(&mut fleet, "a", left);
    assert!(time_to_leader(&mut fleet) > 17 * SECOND);
}

#[test]
fn a_node_that_has_met_another_cluster_leaves_no_right() {
    let mut fleet = settled(1);
    assert!(fleet.world.node("a").replica.resumption().right.is_some());
    fleet.world.deaf_to = vec![("a", "z"), ("z", "a")];
    fleet.world.forget_retained();
    fleet.start("z");
    fleet.run(3);
    fleet.world.deaf_to.clear();
    fleet.run(2);
    assert_eq!(fleet.leaders(), ["a"]);
    assert_eq!(fleet.world.node("a").replica.resumption().right, None);
}

#[test]
fn a_leader_that_has_lost_its_majority_leads_a_new_cluster_at_once() {
    let mut fleet = settled(3);
    fleet.world.kill("b");
    fleet.world.kill("c");
    while !fleet.leaders().is_empty() {
        fleet.step();
    }
    let time = time_to_leader(&mut fleet);
    assert!(time < SECOND, "{time:?} {}", fleet.describe());
}

#[test]
fn a_follower_that_is_left_waits_for_the_right_of_its_leader_to_end() {
    let mut fleet = settled(3);
    fleet.world.kill("a");
    fleet.world.kill("c");
    assert!(time_to_leader(&mut fleet) >= Settings::LONG_LEASE);
}

#[test]
fn a_notice_keeps_the_old_cluster_from_leading_while_its_sender_reconnects() {
    let mut fleet = settled(5);
    for who in ["c", "d", "e"] {
        fleet.world.kill(who);
    }
    let is_retired = |event: &Event| matches!(event, Event::Retired(_));
    while !fleet.world.node("a").events.iter().any(is_retired) {
        fleet.world.run(20 * MS);
    }
    let bequest = fleet
        .world
        .node("a")
        .replica
        .bequest(&super::world::name("a"));
    let (_, until) = bequest.resumption.right.expect("it has given notice");
    // Its successor never connects, and the majority returns.
    fleet.world.nodes.remove("a");
    fleet.world.restart("c");
    fleet.world.restart("d");
    fleet.first_leader(10_000);
    assert!(fleet.world.now >= until);
}

#[test]
fn a_take_over_waits_for_the_right_with_which_the_leader_may_restart() {
    let mut fleet = settled(3);
    fleet.put("a", "door").unwrap();
    fleet.run(1);
    let (_, until) = crash(&mut fleet, "a").right.unwrap();
    fleet.world.kill("c");
    while fleet.leaders().is_empty() {
        assert!(fleet.world.now < until + 5 * SECOND, "{}", fleet.describe());
        fleet
            .world
            .step(&super::world::name("b"), vec![crate::Input::TakeOver]);
        fleet.step();
    }
    assert!(fleet.world.now >= until);
}

#[test]
fn a_leader_that_restarts_last_passes_its_right_to_its_successor() {
    for (away, is_quick) in [(2, true), (5, false)] {
        let mut fleet = settled(3);
        let left = crash(&mut fleet, "a");
        fleet.world.kill("b");
        fleet.world.kill("c");
        fleet.run(away - 2);
        fleet.world.restart("b");
        fleet.world.restart("c");
        fleet.run(2);
        fleet.world.run(200 * MS);
        resume(&mut fleet, "a", left);
        assert_eq!(time_to_leader(&mut fleet) < SECOND, is_quick, "{away}");
    }
}

#[test]
fn the_work_goes_on_while_a_cluster_that_would_have_to_wait_returns() {
    let mut fleet = settled(3);
    fleet.world.kill("b");
    fleet.world.kill("c");
    fleet.run(10);
    for who in ["a", "b", "c"] {
        fleet
            .world
            .delays
            .round_trips
            .insert(who.to_owned(), 80 * MS);
    }
    fleet.world.restart("b");
    fleet.world.restart("c");
    let mut idle_steps = 0;
    for _ in 0..1_000 {
        fleet.step();
        idle_steps += u32::from(fleet.leaders() != ["a"]);
    }
    // The leader must meet them when they arrive, and again when they have elected a leader. Each takes 3 round trips.
    assert!(idle_steps * 20 * MS < 8 * 80 * MS, "{idle_steps}");
}

fn with_failover(config: &mut Config) {
    let failover = Failover::new(30 * SECOND).unwrap();
    (config.failover, config.raft) = (Some(failover), failover.options());
}

#[test]
fn a_new_node_waits_for_the_longer_lease_of_the_retained_record_and_passes_it_on() {
    let mut fleet = Fleet::new(|config| {
        super::fleet::elect(config);
        if config.name.as_str() == "a" {
            with_failover(config);
        }
    });
    fleet.world.delays.round_trips.insert("a".to_owned(), MS);
    fleet.start("a");
    fleet.run(30);
    stall(&mut fleet, "a");
    let since = fleet.world.now;
    // The first successor replaces the record, and dies before its wait is over.
    fleet.start("b");
    fleet.run(7);
    let is_warning = |event: &Event| matches!(event, Event::LongerLease { .. });
    assert!(fleet.world.node("b").events.iter().any(is_warning));
    fleet.world.kill("b");
    fleet.start("c");
    while fleet.leaders() != ["c"] {
        fleet.step();
        assert!(
            fleet.world.now.since(since) < 40 * SECOND,
            "{}",
            fleet.describe()
        );
    }
    assert!(fleet.world.now.since(since) > 25 * SECOND);
    // Its own record then shows the usual lease.
    fleet.run(1);
    fleet.world.kill("c");
    fleet.start("d");
    assert!(time_to_leader(&mut fleet) < 7 * SECOND);
}
