//! A pair with `--take-over-after`, each machine with a program.

use std::time::Duration;

use protocol::wire::command::command;
use protocol::wire::{Operation, PairReport, Write};
use raft::{Entry, Payload, Raft, RequestNumber};
use testsize::sample;

use super::lone::outdate_files;
use super::plant::{Disk, Plant, SECOND};
use super::world::name;
use crate::{Event, Input, PairEvent, Plan, Tiebreaker};

pub(super) const AFTER: Duration = Duration::from_secs(40);

/// Longer than the time to live of the program's claim.
pub(super) const FAILOVER: Duration = Duration::from_secs(20);

pub(super) fn pair_with(kind: Tiebreaker, is_listed: bool, times: [Option<Duration>; 2]) -> Plant {
    let mut plant = Plant::empty();
    for (who, time) in ["a", "b"].into_iter().zip(times) {
        let disk = plant.empty_disk(who, |config| {
            (config.tiebreaker, config.take_over_after) = (Some(kind), time);
            config.services.outdate_files = outdate_files;
            if is_listed {
                config.plan = Plan::Voters(vec![name("a"), name("b")]);
            }
        });
        plant.boot_from(disk);
    }
    plant.run(10 * SECOND);
    plant.put("a", "door");
    plant
}

pub(super) fn pair() -> Plant {
    let plant = pair_with(Tiebreaker::Broker, false, [Some(AFTER); 2]);
    assert_whole(&plant);
    plant
}

/// A pair in which `a` has failed, and `b` has gone on with a write of its own.
pub(super) fn b_alone() -> Plant {
    let mut plant = pair();
    plant.kill("a");
    plant.run(FAILOVER);
    plant.put("b", "only on b");
    assert_eq!(plant.sole_runner(), "b");
    plant
}

#[track_caller]
pub(super) fn assert_whole(plant: &Plant) {
    for who in ["a", "b"] {
        let status = plant.world.node(who).replica.pair_status();
        assert!(status.unwrap().is_ready, "{who}: {}", plant.trouble(who));
        assert_eq!(plant.trouble(who), "", "{who}");
    }
}

pub(super) fn take_overs(plant: &Plant, who: &str) -> usize {
    let takes_over = |event: &&Event| matches!(event, Event::Pair(PairEvent::TakesOver { .. }));
    plant
        .world
        .node(who)
        .events
        .iter()
        .filter(takes_over)
        .count()
}

/// `a` boots, and takes over by time. An operator then accepts that it lacks the writes of `b`.
pub(super) fn a_takes_over_for_good(plant: &mut Plant, disk: Disk) {
    plant.boot_from(disk);
    plant.run(AFTER + FAILOVER);
    plant.world.step(&name("a"), vec![Input::TakeOver]);
    plant.run(SECOND);
}

/// The machine's link is dead, and its session seems to last.
fn cut_off(plant: &mut Plant, who: &'static str) {
    plant.world.deaf_to = vec![("a", "b"), ("b", "a"), (who, who)];
}

#[test]
fn after_a_power_cut_the_machine_that_returns_goes_on_and_the_other_joins_it_later() {
    for (kind, first, second) in sample(
        1,
        [
            (Tiebreaker::Broker, "a", "b"),
            (Tiebreaker::Fence, "b", "a"),
        ],
    ) {
        let mut plant = pair_with(kind, kind == Tiebreaker::Fence, [Some(AFTER); 2]);
        plant.cut_power();
        plant.boot(first);
        plant.run(AFTER - SECOND);
        assert_eq!(take_overs(&plant, first), 0);
        assert!(plant.trouble(first).contains("takes over by itself once"));
        plant.run(FAILOVER);
        assert_eq!(plant.sole_runner(), first);
        assert!(plant.holds(first, "door"));
        assert!(!plant.holds(first, &format!("newest files on {second}")));
        let starts = plant.starts.len();
        plant.boot(second);
        plant.run(10 * SECOND);
        assert_whole(&plant);
        assert_eq!((plant.starts.len(), plant.set_aside.len()), (starts, 0));
    }
}

#[test]
fn writes_that_only_the_peer_had_are_kept_and_the_pair_becomes_whole() {
    let mut plant = b_alone();
    plant.kill("b");
    let intact = plant.disk("a");
    a_takes_over_for_good(&mut plant, intact);
    assert_eq!(plant.sole_runner(), "a");
    assert!(plant.holds("a", "newest files on b"), "the broker tells");
    let starts = plant.starts.len();
    plant.boot("b");
    plant.run(2 * FAILOVER);
    assert_whole(&plant);
    assert_eq!(plant.starts.len(), starts, "the program goes on");
    assert!(!plant.holds("b", "only on b"));
    assert!(plant.set_aside[0].get(b"only on b").value.is_some());
}

/// Boots `b` with a slow card, so that it hears the other leader before it has elected itself.
#[track_caller]
fn assert_b_sets_its_write_aside(plant: &mut Plant, disk: Disk) {
    plant.boot_from(disk);
    plant.world.hang_disk("b");
    plant.run(3 * SECOND);
    plant.world.mend_disk("b");
    plant.run(2 * FAILOVER);
    assert_whole(plant);
    let kept = plant.set_aside.first().expect("a state is set aside");
    assert!(kept.get(b"only on b").value.is_some());
}

#[test]
fn a_write_that_the_peer_acknowledged_in_its_last_moment_is_kept() {
    for has_waited_for_peer in sample(1, [false, true]) {
        let mut plant = pair();
        plant.stop_programs();
        let (to, from) = (Some("b".to_owned()), None);
        let transfer = Operation::Transfer(crate::Transfer { to, from });
        plant.world.ask("b", transfer, 5 * SECOND).unwrap();
        plant.run(FAILOVER);
        let committed = plant.disk("b").durable.hard_state.committed;
        plant.kill("a");
        if !has_waited_for_peer {
            plant.run(FAILOVER);
        }
        let put = Operation::Write(Write::put("only on b", "v"));
        plant.world.ask("b", put, FAILOVER).unwrap();
        plant.kill("b");
        // A commit index reaches the disk only with a later write.
        let mut disk = plant.disk("b");
        disk.durable.hard_state.committed = committed;
        if has_waited_for_peer {
            let is_configuration =
                |entry: &Entry| matches!(entry.payload, Payload::Configuration(..));
            let entries = &mut disk.durable.entries;
            entries.truncate(entries.iter().rposition(is_configuration).unwrap() + 1);
        }
        let intact = plant.disk("a");
        a_takes_over_for_good(&mut plant, intact);
        assert_b_sets_its_write_aside(&mut plant, disk);
    }
}

/// The client that wrote last writes on both sides, so the leader cannot tell that it lacks the write.
#[test]
fn a_sole_voter_takes_no_snapshot_of_a_peer_that_has_taken_over() {
    let mut plant = pair();
    plant.stop_programs();
    plant.kill("a");
    plant.run(FAILOVER);
    plant.put("b", "only on b");
    plant.kill("b");
    let mut disk = plant.disk("b");
    let mut small = plant.disk("a");
    (
        small.config.bounds.log_bytes,
        small.config.raft.trailing_entries,
    ) = (500, 0);
    a_takes_over_for_good(&mut plant, small);
    let last = disk.durable.entries.last_mut().unwrap();
    let compacted = |plant: &Plant| plant.world.node("a").replica.raft().map(Raft::first_index);
    while compacted(&plant) <= Some(last.index) {
        plant.put("a", "position");
    }
    let writer = plant.world.node("a").replica.store().sessions.last_writer();
    let (number, put) = (RequestNumber(1), Write::put("only on b", "v"));
    last.payload = Payload::Command(command(writer.0, number, None, None, put));
    assert_b_sets_its_write_aside(&mut plant, disk);
}

#[test]
fn the_status_of_a_former_node_id_delays_no_claim() {
    let mut plant = b_alone();

    let mut stale = plant.world.retained();
    stale.retain(|publish| publish.topic.ends_with("/nodes/b/status"));
    assert!(!stale.is_empty());
    plant.kill("b");
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    plant.boot("b");
    plant.run(2 * FAILOVER);
    assert_whole(&plant);
    plant.stop_programs();
    plant.run(FAILOVER);

    // The broker is back with an old file.
    for status in stale {
        plant.world.bring(status);
    }
    plant.run(SECOND);
    plant.start_program("a");
    plant.run(2 * SECOND);
    assert_eq!(plant.running(), ["a"]);
}

#[test]
fn a_take_over_stands_if_its_machine_fails_before_the_peer_has_joined() {
    let mut plant = b_alone();
    plant.kill("b");
    let intact = plant.disk("a");
    a_takes_over_for_good(&mut plant, intact);
    plant.boot("b");
    plant.run(3 * SECOND);
    assert!(plant.trouble("b").contains("different histories"));
    plant.kill("a");
    plant.run(AFTER - 5 * SECOND);
    assert!(plant.running().is_empty() && plant.set_aside.is_empty());
    plant.boot("a");
    plant.run(3 * FAILOVER);
    assert_whole(&plant);
    assert!(plant.set_aside[0].get(b"only on b").value.is_some());
}

#[test]
fn a_node_that_gave_its_vote_away_knows_that_its_files_are_old_without_the_broker() {
    let mut plant = pair();
    plant.stop_program("a");
    plant.world.step(&name("a"), vec![Input::Leave]);
    plant.run(FAILOVER);
    plant.cut_power();
    plant.boot("a");
    plant.run(AFTER + FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
    assert!(plant.holds("a", "newest files on b"));
}

#[test]
fn a_machine_that_is_alone_stops_its_program_before_its_peer_takes_over() {
    let mut plant = b_alone();
    cut_off(&mut plant, "b");
    plant.boot("a");
    plant.run(AFTER * 3 / 4);
    assert_eq!(plant.running(), [""; 0]);
    assert!(!plant.world.node("b").replica.status().is_leader);
    plant.run(AFTER);
    assert_eq!(plant.sole_runner(), "a");
    assert!(plant.trouble("b").contains("because a may have taken over"));

    // The broker alone does not let b go on again: a has lost it only a moment ago.
    cut_off(&mut plant, "a");
    plant.run(AFTER - SECOND);
    assert_eq!(plant.running(), [""; 0]);
    plant.run(FAILOVER);
    assert_eq!(plant.running(), ["b"]);
}

#[test]
fn a_machine_that_is_alone_works_on_through_a_short_outage_of_the_broker() {
    let mut plant = b_alone();
    let starts = plant.starts.len();
    cut_off(&mut plant, "b");
    plant.run(AFTER / 4);
    plant.world.deaf_to.clear();
    plant.run(2 * AFTER);
    assert_eq!(
        (plant.sole_runner(), plant.starts.len()),
        ("b".to_owned(), starts)
    );
    assert_eq!(take_overs(&plant, "b"), 0);
}

#[test]
fn a_machine_that_boots_alone_waits_for_an_answer_the_time_or_an_operator() {
    for way in ["answer", "time", "operator"] {
        let mut plant = b_alone();
        plant.stop_programs();
        plant.run(FAILOVER);
        plant.cut_power();
        plant.boot("b");
        plant.run(10 * SECOND);
        assert_eq!(plant.running(), [""; 0]);
        match way {
            "answer" => plant.boot("a"),
            "time" => plant.run(AFTER - 10 * SECOND),
            _ => {
                plant.world.step(&name("b"), vec![Input::TakeOver]);
            }
        }
        plant.run(5 * SECOND);
        plant.sole_runner();
        assert_eq!(take_overs(&plant, "b"), usize::from(way == "time"), "{way}");
        assert!(!plant.holds("b", "newest files on a"), "{way}");
    }
}

#[test]
fn a_peer_that_is_heard_is_not_taken_over_from_even_under_another_key() {
    let mut plant = b_alone();
    let mut disk = plant.disk("a");
    disk.config = disk.config.with_key(super::world::cluster_key(9));
    plant.boot_from(disk);
    plant.run(3 * AFTER);
    assert_eq!(
        (take_overs(&plant, "a"), plant.running()),
        (0, vec!["b".to_owned()])
    );
}

#[test]
fn a_peer_that_is_heard_is_not_taken_over_from_even_if_it_never_answers() {
    let mut plant = b_alone();
    plant.world.deaf_to = vec![("b", "a")];
    let disk = plant.disk("a");
    plant.boot_from(disk);
    plant.run(3 * AFTER);
    assert_eq!(take_overs(&plant, "a"), 0);
}

#[test]
fn a_new_disk_under_the_name_of_the_peer_is_no_sign_of_the_peer() {
    let mut plant = pair();
    plant.cut_power();
    plant.boot("a");
    let like = plant.disk("b").config;
    let disk = plant.empty_disk("b", |config| {
        (config.tiebreaker, config.take_over_after) = (like.tiebreaker, like.take_over_after);
        config.plan = Plan::Join;
    });
    plant.boot_from(disk);
    plant.run(AFTER + FAILOVER);
    plant.sole_runner();
    assert!(plant.holds("b", "door"));
}

#[test]
fn a_peer_with_another_time_or_none_is_named() {
    for theirs in [None, Some(2 * AFTER)] {
        let plant = pair_with(Tiebreaker::Broker, false, [Some(AFTER), theirs]);
        let trouble = plant.trouble("a");
        let expected = "b was not started with --take-over-after 40s";
        assert!(trouble.contains(expected), "{trouble}");
        plant.sole_runner();
    }
}

#[test]
fn a_new_session_starts_the_count_anew() {
    let mut plant = pair();
    plant.cut_power();
    plant.boot("a");
    plant.run(AFTER / 2);
    plant.world.connect(&name("a"));
    plant.run(AFTER - SECOND);
    assert_eq!(take_overs(&plant, "a"), 0);
    plant.run(2 * SECOND);
    assert_eq!(take_overs(&plant, "a"), 1);
}

#[test]
fn only_a_fresh_answer_of_a_peer_that_needs_this_node_gives_a_permit() {
    let mut plant = b_alone();
    let key = plant.disk("a").config.key;
    cut_off(&mut plant, "b");
    let long_ago = plant.world.now;
    plant.run(AFTER);
    let now = plant.world.now;
    let replica = &mut plant.world.nodes.get_mut(&name("b")).unwrap().replica;
    for (votes_alone, asked_at, permits) in [
        (true, now, false),
        (false, long_ago, false),
        (false, now, true),
    ] {
        replica.step([Input::Tick], super::idle_at(now));
        let mut answer = replica.hello(&name("a"), key, false);
        answer.report.as_mut().unwrap().pair = Some(PairReport {
            votes_alone,
            take_over_ms: None,
            asked_at: Some(asked_at.0),
            machine: None,
            waives: false,
        });
        replica.on_peer_hello(&name("a"), key, &answer);
        assert_eq!(
            !replica.awaits_permit(),
            permits,
            "{votes_alone} {asked_at:?}"
        );
    }
}

/// The broker hides the two from each other, which breaks an assumption. So both have a permit when they meet.
#[test]
fn a_node_that_has_yielded_needs_a_new_permit() {
    let mut plant = b_alone();
    plant.may_overlap = true;
    plant.world.deaf_to = vec![("a", "b"), ("b", "a")];
    let intact = plant.disk("a");
    a_takes_over_for_good(&mut plant, intact);
    assert_eq!(plant.running(), ["a", "b"]);
    plant.world.deaf_to.clear();
    plant.run(3 * SECOND);
    assert!(plant.world.node("b").replica.awaits_permit());
    plant.run(3 * FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
    assert_whole(&plant);
}

#[test]
fn a_machine_that_returns_can_replace_its_peer_as_soon_as_it_has_its_vote() {
    let mut plant = b_alone();
    plant.boot("a");
    let is_ready = |plant: &Plant| {
        plant
            .world
            .node("a")
            .replica
            .pair_status()
            .unwrap()
            .is_ready
    };
    let has_vote = |plant: &Plant| plant.world.node("b").replica.status().voters.len() == 2;
    for _ in 0..200 {
        if !has_vote(&plant) {
            plant.run(SECOND / 20);
        }
    }
    plant.run(SECOND / 20);
    assert!(is_ready(&plant));
    plant.kill("b");
    plant.run(FAILOVER);
    assert_eq!(
        (plant.sole_runner(), take_overs(&plant, "a")),
        ("a".to_owned(), 0)
    );
}
