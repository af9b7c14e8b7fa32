//! No node answers with an older value than its cluster has acknowledged, unless an operator has accepted the loss.

use protocol::wire::{Answer, AtStake, Operation, RequestError};
use testsize::sample;

use super::fleet::elect;
use super::plant::{Plant, SECOND};
use super::take_over::{AFTER, FAILOVER, assert_whole, b_alone, pair};
use super::world::name;
use crate::{Event, Input, PairEvent, Tiebreaker};

/// Whether the key exists, or the reason why the cluster does not say.
fn read(plant: &mut Plant, who: &str, key: &'static str) -> Result<bool, String> {
    let token = plant.world.submit(who, Operation::Get(key.into()), SECOND);
    plant.run(2 * SECOND);
    match plant.world.answer(who, token) {
        Some(Ok(Answer::Read(reading))) => Ok(reading.value.is_some()),
        Some(Err(RequestError::NotYet(why))) => Err(why.clone()),
        other => panic!("{who}: {other:?}, {}", plant.trouble(who)),
    }
}

#[track_caller]
fn assert_refuses(plant: &mut Plant, who: &str, because: &str) {
    let why = read(plant, who, "door").unwrap_err();
    assert!(why.contains(because), "{why}");
}

fn order_take_over(plant: &mut Plant, who: &str) {
    plant.world.step(&name(who), vec![Input::TakeOver]);
    plant.run(2 * SECOND);
}

/// `b` has written alone and is off. `a` has taken over by time, and runs the program.
fn a_has_taken_over(is_broker_empty: bool) -> Plant {
    let mut plant = b_alone();
    plant.kill("b");
    if is_broker_empty {
        plant.cut_power();
    }
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
    assert_refuses(&mut plant, "a", "has taken over without b");
    plant
}

#[test]
fn the_newer_keys_of_a_peer_that_returns_win_over_a_take_over() {
    for is_broker_empty in sample(1, [true, false]) {
        let mut plant = a_has_taken_over(is_broker_empty);
        plant.boot("b");
        plant.run(3 * FAILOVER);
        assert_whole(&plant);
        plant.sole_runner();
        assert_eq!(read(&mut plant, "a", "only on b"), Ok(true));
    }
}

#[test]
fn the_refusal_outlasts_a_restart_and_ends_on_an_order() {
    let mut plant = a_has_taken_over(false);
    plant.kill("a");
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    assert_refuses(&mut plant, "a", "mqraft take-over a");
    let report = plant.world.node("a").replica.facts().report.unwrap();
    assert_eq!(report.at_stake, Some(AtStake::WritesOf(vec!["b".into()])));

    let starts = plant.starts.len();
    order_take_over(&mut plant, "a");
    assert_eq!(read(&mut plant, "a", "only on b"), Ok(false));
    plant.put("a", "only on a");
    plant.boot("b");
    plant.run(2 * FAILOVER);
    assert_whole(&plant);
    assert_eq!(plant.starts.len(), starts, "the program goes on");
    assert_eq!(read(&mut plant, "b", "only on a"), Ok(true));
    assert!(plant.set_aside[0].get(b"only on b").value.is_some());
}

#[test]
fn a_peer_without_newer_keys_ends_the_refusal_and_interrupts_nothing() {
    for has_gone_alone in [false, true] {
        let mut plant = pair();
        if has_gone_alone {
            plant.kill("a");
            plant.run(FAILOVER);
        }
        plant.cut_power();
        plant.boot("a");
        plant.run(AFTER + FAILOVER);
        assert_refuses(&mut plant, "a", "has taken over without b");
        let starts = plant.starts.len();
        plant.boot("b");
        plant.run(2 * FAILOVER);
        assert_whole(&plant);
        assert_eq!(plant.starts.len(), starts, "{has_gone_alone}");
        assert_eq!(read(&mut plant, "b", "door"), Ok(true));
    }
}

#[test]
fn a_peer_with_a_new_disk_does_not_end_the_refusal() {
    let mut plant = a_has_taken_over(true);
    let new = plant.empty_disk("b", |config| {
        (config.tiebreaker, config.take_over_after) = (Some(Tiebreaker::Broker), Some(AFTER));
    });
    plant.boot_from(new);
    plant.run(FAILOVER);
    assert_refuses(&mut plant, "b", "has taken over without b");
    order_take_over(&mut plant, "b");
    assert_eq!(read(&mut plant, "b", "door"), Ok(true));
    assert_whole(&plant);
}

#[test]
fn of_two_take_overs_the_one_with_the_newer_keys_wins() {
    let mut plant = b_alone();
    for who in ["a", "b", "a"] {
        ["a", "b"].iter().for_each(|who| plant.kill(who));
        plant.boot(who);
        plant.run(AFTER + FAILOVER);
        assert_eq!(plant.sole_runner(), who);
    }
    plant.boot("b");
    plant.run(3 * FAILOVER);
    assert_whole(&plant);
    assert_eq!(read(&mut plant, "a", "only on b"), Ok(true));
}

#[test]
fn a_pair_without_keys_refuses_nothing() {
    let mut plant = Plant::empty();
    for who in ["a", "b"] {
        let disk = plant.empty_disk(who, |config| {
            (config.tiebreaker, config.take_over_after) = (Some(Tiebreaker::Broker), Some(AFTER));
        });
        plant.boot_from(disk);
    }
    plant.run(10 * SECOND);
    plant.cut_power();
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    assert!(!plant.trouble("a").contains("keys"));
    plant.put("a", "door");
    plant.boot("b");
    plant.run(FAILOVER);
    assert_whole(&plant);
    assert_eq!(read(&mut plant, "b", "door"), Ok(true));
}

fn boot_electing(plant: &mut Plant, who: &str) {
    let disk = plant.empty_disk(who, elect);
    plant.boot_from(disk);
}

/// `c` has replaced `a` as the peer of `b`, and `gate` was written since. All three are off.
fn replaced_member() -> Plant {
    let mut plant = Plant::empty();
    ["a", "b"]
        .iter()
        .for_each(|who| boot_electing(&mut plant, who));
    plant.run(15 * SECOND);
    plant.put("a", "door");
    plant.kill("a");
    plant.run(5 * SECOND);
    boot_electing(&mut plant, "c");
    plant.run(15 * SECOND);
    plant.put("c", "gate");
    plant.world.vanish("b");
    plant.world.vanish("c");
    ["b", "c"].iter().for_each(|who| plant.kill(who));
    plant
}

#[test]
fn the_newest_log_takes_over_from_a_lost_disk() {
    let mut plant = replaced_member();
    ["c", "a"].iter().for_each(|who| plant.boot(who));
    plant.run(4 * SECOND);
    boot_electing(&mut plant, "b");
    plant.run(2 * FAILOVER);
    plant.sole_runner();
    let outlasts = |event: &Event| matches!(event, Event::Pair(PairEvent::Outlasts { .. }));
    assert!(plant.world.node("c").events.iter().any(outlasts));
    assert!(plant.set_aside.is_empty(), "a has taken over too");
    for who in ["a", "b", "c"] {
        assert_eq!(read(&mut plant, who, "gate"), Ok(true), "{who}");
    }
}

#[test]
fn an_outdated_node_refuses_keys_until_the_newest_log_is_back() {
    let mut plant = replaced_member();
    plant.boot("a");
    boot_electing(&mut plant, "b");
    plant.run(2 * FAILOVER);
    plant.sole_runner();
    assert_refuses(&mut plant, "a", "b, c may have had newer keys");
    plant.boot("c");
    plant.run(4 * FAILOVER);
    plant.sole_runner();
    assert_eq!(read(&mut plant, "a", "gate"), Ok(true));
}

#[test]
fn a_broker_with_an_old_file_rules_out_no_write() {
    let mut plant = Plant::empty();
    ["a", "b"]
        .iter()
        .for_each(|who| boot_electing(&mut plant, who));
    plant.run(15 * SECOND);
    plant.put("a", "door");
    let old_file = plant.world.retained();
    plant.kill("a");
    plant.run(5 * SECOND);
    plant.put("b", "gate");
    plant.cut_power();
    old_file.into_iter().for_each(|it| plant.world.bring(it));
    // The will of this further process is no sign that the broker has seen the first one end.
    plant.boot("a");
    plant.run(3 * SECOND);
    plant.kill("a");
    plant.boot("a");
    boot_electing(&mut plant, "b");
    plant.run(2 * FAILOVER);
    assert_refuses(&mut plant, "a", "b may have had newer keys");
}

#[test]
fn a_restored_disk_serves_no_keys_if_the_broker_shows_later_writes() {
    for names in sample(1, [&["a"][..], &["a", "b", "c"]]) {
        let mut plant = Plant::of(names);
        plant.put("a", "door");
        let images: Vec<_> = names.iter().map(|who| plant.disk(who)).collect();
        plant.put("a", "gate");
        plant.run(15 * SECOND);
        names.iter().for_each(|who| plant.world.vanish(who));
        names.iter().for_each(|who| plant.kill(who));
        images.into_iter().for_each(|disk| plant.boot_from(disk));
        plant.run(2 * FAILOVER);
        plant.sole_runner();
        assert_refuses(&mut plant, "a", "lacks later writes");
        order_take_over(&mut plant, "a");
        assert_eq!(read(&mut plant, "a", "gate"), Ok(false));
    }
}

#[test]
fn nodes_that_are_all_back_with_empty_disks_wait_for_the_keys() {
    let mut plant = Plant::empty();
    ["a", "b"]
        .iter()
        .for_each(|who| boot_electing(&mut plant, who));
    plant.run(15 * SECOND);
    plant.put("a", "door");
    for who in ["a", "b"] {
        plant.world.vanish(who);
    }
    ["a", "b"].iter().for_each(|who| plant.kill(who));
    ["a", "b"]
        .iter()
        .for_each(|who| boot_electing(&mut plant, who));
    plant.run(3 * FAILOVER);
    assert!(plant.running().is_empty());
    plant.world.forget_retained();
    plant.kill("a");
    plant.boot("a");
    plant.run(FAILOVER);
    assert!(plant.trouble("a").contains("has stored keys on a, b"));
    order_take_over(&mut plant, "b");
    plant.run(FAILOVER);
    assert_eq!(read(&mut plant, "a", "door"), Ok(false));
}

/// The old pair raises its tokens above those of `c` while that is off, which must not make its keys look newer.
#[test]
fn an_old_pair_does_not_win_over_the_newest_log() {
    let mut plant = Plant::empty();
    for who in ["a", "b"] {
        boot_electing(&mut plant, who);
    }
    plant.run(15 * SECOND);
    plant.put("a", "door");
    let image = plant.disk("b");
    plant.kill("a");
    plant.run(5 * SECOND);
    boot_electing(&mut plant, "c");
    plant.run(15 * SECOND);
    plant.put("c", "gate");
    plant.world.vanish("c");
    plant.kill("b");
    plant.boot("a");
    plant.boot_from(image);
    plant.run(FAILOVER);
    plant.boot("c");
    plant.run(SECOND);
    plant.kill("c");
    plant.run(2 * FAILOVER);
    assert_refuses(&mut plant, "a", "lacks later writes");
    plant.boot("c");
    plant.run(4 * FAILOVER);
    plant.sole_runner();
    assert!(plant.holds("a", "gate") && plant.holds("c", "gate"));
}
