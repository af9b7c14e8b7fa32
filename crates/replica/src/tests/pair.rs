//! Two machines with a tiebreaker, each with a program.

use std::time::Duration;

use bytes::Bytes;
use protocol::wire::{Answer, Operation, Write};
use raft::Raft;
use testsize::sample;

use super::plant::{Plant, SECOND};
use super::world::name;
use crate::{Config, Event, Input, PairEvent, PairStatus, Plan, Publish, Tiebreaker};

/// Longer than the time to live of the program's claim.
const FAILOVER: Duration = Duration::from_secs(18);

fn boot_with(plant: &mut Plant, who: &str, configure: impl FnOnce(&mut Config)) {
    let disk = plant.empty_disk(who, configure);
    plant.boot_from(disk);
}

/// The machines `a` and `b`, with a key in the state and the program running.
fn pair(kind: Tiebreaker, is_listed: bool) -> Plant {
    let mut plant = Plant::empty();
    for who in ["a", "b"] {
        boot_with(&mut plant, who, |config| {
            config.tiebreaker = Some(kind);
            if is_listed {
                config.plan = Plan::Voters(vec![name("a"), name("b")]);
            }
        });
    }
    plant.run(10 * SECOND);
    plant.put("a", "door");
    assert_ready(&plant);
    plant
}

fn status(plant: &Plant, who: &str) -> PairStatus {
    plant
        .world
        .node(who)
        .replica
        .pair_status()
        .expect("a tiebreaker")
}

fn voters(plant: &Plant, who: &str) -> Vec<String> {
    let mut voters = plant.world.node(who).replica.status().voters;
    voters.sort();
    voters
}

#[track_caller]
fn assert_ready(plant: &Plant) {
    for who in ["a", "b"] {
        assert!(status(plant, who).is_ready, "{who}: {}", plant.trouble(who));
        assert_eq!(plant.trouble(who), "", "{who}");
    }
}

fn other(who: &str) -> &'static str {
    if who == "a" { "b" } else { "a" }
}

fn leader(plant: &Plant) -> &'static str {
    other(other(plant.world.leader().expect("a leader").as_str()))
}

fn lose_power(plant: &mut Plant, who: &str) {
    plant.world.vanish(who);
    plant.stop_program(who);
}

fn take_over(plant: &mut Plant, who: &str) {
    plant.world.step(&name(who), vec![Input::TakeOver]);
}

fn fences(plant: &Plant, who: &str) -> usize {
    plant.world.node(who).fences.len()
}

#[test]
fn either_machine_may_fail_again_and_again() {
    for is_listed in sample(1, [false, true]) {
        let mut plant = pair(Tiebreaker::Broker, is_listed);
        for (failing, is_killed) in [("a", false), ("b", true), ("b", false), ("a", true)] {
            plant.put(failing, "gate");
            match is_killed {
                true => plant.kill(failing),
                false => lose_power(&mut plant, failing),
            }
            plant.run(FAILOVER);
            assert_eq!(plant.sole_runner(), other(failing));
            assert!(plant.holds(other(failing), "gate"));
            plant.put(other(failing), "meanwhile");
            plant.boot(failing);
            plant.run(5 * SECOND);
            assert_ready(&plant);
        }
    }
}

#[test]
fn a_leader_whose_peer_fails_keeps_its_claim_without_a_gap() {
    let mut plant = pair(Tiebreaker::Broker, true);
    let leader = leader(&plant);
    let before = plant.world.node(leader).replica.term();
    lose_power(&mut plant, other(leader));
    for _ in 0..600 {
        plant.world.run(Duration::from_millis(5));
        assert!(plant.world.node(leader).replica.status().is_leader);
    }
    assert_eq!(voters(&plant, leader), [leader]);
    assert_eq!(plant.world.node(leader).replica.term(), before);
}

#[test]
fn a_leader_commits_nothing_alone_before_its_disk_says_that_it_is_alone() {
    let mut plant = pair(Tiebreaker::Broker, true);
    let leader = leader(&plant);
    let commit_index = |plant: &Plant| plant.world.node(leader).replica.status().commit_index;
    lose_power(&mut plant, other(leader));
    let put = Operation::Write(Write::put("gate", "open"));
    assert!(plant.world.ask(leader, put, SECOND / 10).is_err());
    let before = commit_index(&plant);
    plant.world.hang_disk(leader);
    plant.world.run(SECOND);
    assert_eq!(voters(&plant, leader), [leader]);
    assert_eq!(commit_index(&plant), before);
    plant.world.mend_disk(leader);
    assert!(plant.holds(leader, "gate"));
}

#[test]
fn a_pair_on_a_slow_link_with_slow_cards_stays_together_and_fails_over() {
    let mut plant = pair(Tiebreaker::Broker, true);
    for who in ["a", "b"] {
        let delays = &mut plant.world.delays;
        delays
            .round_trips
            .insert(who.to_owned(), Duration::from_millis(600));
        delays.syncs.insert(who.to_owned(), SECOND);
    }
    plant.stop_programs();
    plant.run(90 * SECOND);
    assert_ready(&plant);
    let decisions = |plant: &Plant| {
        let events = plant.world.nodes.values().flat_map(|node| &node.events);
        events
            .filter(|event| matches!(event, Event::Pair(PairEvent::GoesAlone { .. })))
            .count()
    };
    let before = decisions(&plant);
    plant.run(300 * SECOND);
    assert_eq!(decisions(&plant), before);
    let failing = leader(&plant);
    lose_power(&mut plant, failing);
    plant.world.assert_alive(other(failing));
}

#[test]
fn a_node_that_is_stopped_passes_its_vote_on_and_is_not_fenced() {
    for is_listed in sample(1, [false, true]) {
        let mut plant = pair(Tiebreaker::Fence, is_listed);
        for stopping in ["a", "b", "b", "a"] {
            plant.stop_program(stopping);
            plant.world.step(&name(stopping), vec![Input::Leave]);
            plant.run(FAILOVER);
            assert_eq!(voters(&plant, other(stopping)), [other(stopping)]);
            assert_eq!(fences(&plant, other(stopping)), 0);
            plant.boot(stopping);
            plant.run(5 * SECOND);
            assert_ready(&plant);
        }
    }
}

#[test]
fn a_machine_that_is_stopping_its_services_does_not_fence() {
    for stopping in ["a", "b"] {
        let mut plant = pair(Tiebreaker::Fence, false);
        plant.stop_program(stopping);
        plant.world.step(
            &name(stopping),
            vec![Input::SetInterest(crate::Interest::Stopping)],
        );
        plant.stop_program(other(stopping));
        plant.world.kill(other(stopping));
        plant.run(30 * SECOND);
        assert_eq!(fences(&plant, stopping), 0);
    }
}

/// The stall outlasts the transfer, so the node that stops is elected again and has to start over.
#[test]
fn a_leader_that_stops_while_its_peer_stalls_is_not_fenced() {
    for is_listed in sample(1, [false, true]) {
        for stall_ms in sample(1, [1_000, 1_300, 1_600, 1_900]) {
            let mut plant = pair(Tiebreaker::Fence, is_listed);
            let peer = other(leader(&plant));
            stop_leader_during_stall(&mut plant, Duration::from_millis(stall_ms));
            plant.run(FAILOVER);
            assert_eq!(voters(&plant, peer), [peer], "after {stall_ms} ms");
            assert_eq!((fences(&plant, "a"), fences(&plant, "b")), (0, 0));
            assert_eq!(plant.sole_runner(), peer);
        }
    }
}

#[test]
fn a_follower_that_stops_while_its_leader_is_silent_is_not_fenced() {
    for is_listed in [false, true] {
        let mut plant = pair(Tiebreaker::Fence, is_listed);
        let peer = leader(&plant);
        let stopping = other(peer);
        plant.stop_program(stopping);
        plant.world.deaf_to = [(stopping, peer)].into();
        plant.run(SECOND * 3 / 2);
        assert_eq!(plant.world.node(stopping).replica.status().leader, None);
        plant.world.step(&name(stopping), vec![Input::Leave]);
        plant.world.deaf_to.clear();
        plant.run(2 * SECOND);
        assert!(plant.world.node(stopping).replica.has_stopped());
        assert_eq!(voters(&plant, peer), [peer]);
        plant.run(FAILOVER);
        assert_eq!((fences(&plant, "a"), fences(&plant, "b")), (0, 0));
    }
}

#[test]
fn a_peer_that_stalls_too_long_for_a_hand_over_runs_the_fence_command() {
    let mut plant = pair(Tiebreaker::Fence, true);
    let peer = other(leader(&plant));
    stop_leader_during_stall(&mut plant, 6 * SECOND);
    assert_eq!(fences(&plant, other(peer)), 0);
    let deadline = plant.world.now + 30 * SECOND;
    while fences(&plant, peer) == 0 {
        assert!(plant.world.now < deadline, "no fence command has run");
        let trouble = plant.trouble(peer);
        assert!(!trouble.contains("may not fence"), "{trouble}");
        plant.run(SECOND / 2);
    }
}

/// Tells the leader to stop while its peer's disk hangs. Returns when it has stopped and the disk works again.
fn stop_leader_during_stall(plant: &mut Plant, stall: Duration) {
    let (stopping, start) = (leader(plant), plant.world.now);
    plant.stop_program(stopping);
    plant.world.hang_disk(other(stopping));
    plant.world.step(&name(stopping), vec![Input::Leave]);
    let mut is_hung = true;
    while is_hung || !plant.world.node(stopping).down {
        let node = plant.world.node(stopping);
        let elapsed = plant.world.now.since(start);
        if node.replica.has_stopped() {
            plant.world.vanish(stopping);
        } else {
            assert!(elapsed < 5 * SECOND, "{stopping} has not stopped");
            plant.world.step(&name(stopping), vec![Input::Relinquished]);
        }
        if is_hung && elapsed >= stall {
            plant.world.mend_disk(other(stopping));
            is_hung = false;
        }
        plant.world.run(Duration::from_millis(1));
    }
}

#[test]
fn the_survivor_goes_on_once_the_fence_has_confirmed() {
    let mut plant = pair(Tiebreaker::Fence, true);
    lose_power(&mut plant, "a");
    plant.run(FAILOVER);
    assert_eq!((fences(&plant, "b"), plant.running()), (1, vec![]));
    plant.world.step(&name("b"), vec![Input::Fenced(false)]);
    plant.world.kill("a");
    plant.run(3 * SECOND);
    assert!(
        plant.trouble("b").contains("the fence command fails"),
        "{}",
        plant.trouble("b")
    );
    assert_eq!((fences(&plant, "b"), plant.running()), (2, vec![]));
    plant.world.step(&name("b"), vec![Input::Fenced(true)]);
    plant.run(FAILOVER);
    assert_eq!(plant.sole_runner(), "b");
}

#[test]
fn in_a_cut_one_machine_fences_a_second_before_the_other() {
    let mut plant = pair(Tiebreaker::Fence, true);
    plant.world.deaf_to = vec![("a", "b"), ("b", "a")];
    while fences(&plant, "a") == 0 {
        plant.run(Duration::from_millis(50));
    }
    plant.run(Duration::from_millis(500));
    assert_eq!(fences(&plant, "b"), 0);
}

/// With a snapshot on their disks they can agree on an epoch before they have elected a leader.
#[test]
#[ignore = "long: .ci/campaign tests"]
fn machines_that_boot_one_after_the_other_stay_together() {
    for kind in [Tiebreaker::Broker, Tiebreaker::Fence] {
        for tenths in 200..210 {
            let mut plant = Plant::empty();
            for who in ["a", "b"] {
                boot_with(&mut plant, who, |config| {
                    config.tiebreaker = Some(kind);
                    config.bounds.log_bytes = 500;
                });
            }
            plant.run(10 * SECOND);
            (0..50).for_each(|_| plant.put("a", "door"));
            assert!(plant.disk("a").durable.snapshot.is_some());
            plant.cut_power();
            plant.boot("a");
            plant.run(tenths * SECOND / 10);
            plant.boot("b");
            plant.run(10 * SECOND);
            for who in ["a", "b"] {
                let goes_alone = |event| matches!(event, &Event::Pair(PairEvent::GoesAlone { .. }));
                let went_alone = plant.world.node(who).events.iter().any(goes_alone);
                assert_eq!((went_alone, fences(&plant, who)), (false, 0), "{kind:?}");
            }
            assert_ready(&plant);
        }
    }
}

#[test]
fn a_machine_that_has_booted_waits_for_its_peer_or_an_operator() {
    for kind in sample(1, [Tiebreaker::Broker, Tiebreaker::Fence]) {
        let mut plant = pair(kind, false);
        take_over(&mut plant, "b");
        assert_eq!(voters(&plant, "b"), ["a", "b"], "nothing is missing");
        lose_power(&mut plant, "a");
        lose_power(&mut plant, "b");
        plant.boot("b");
        plant.run(60 * SECOND);
        assert_eq!((fences(&plant, "b"), plant.running()), (0, vec![]));
        assert!(
            plant.trouble("b").contains("`mqraft take-over b`"),
            "{}",
            plant.trouble("b")
        );
        assert!(status(&plant, "b").awaits_operator);
        take_over(&mut plant, "b");
        plant.run(FAILOVER);
        assert_eq!(plant.sole_runner(), "b");
        assert!(plant.holds("b", "door"));
        plant.boot("a");
        plant.run(8 * SECOND);
        assert_ready(&plant);
    }
}

#[test]
fn the_node_that_an_operator_chose_goes_on_when_one_with_more_writes_returns() {
    let mut plant = pair(Tiebreaker::Broker, false);
    lose_power(&mut plant, "a");
    plant.run(FAILOVER);
    plant.put("b", "only on b");
    plant.kill("b");
    plant.boot("a");
    plant.run(10 * SECOND);
    assert!(status(&plant, "a").awaits_operator);
    take_over(&mut plant, "a");
    plant.run(FAILOVER);
    assert_eq!(plant.sole_runner(), "a");
    plant.boot("b");
    plant.run(60 * SECOND);
    assert_eq!(plant.sole_runner(), "a");
    assert!(plant.holds("b", "only on b"));
    assert!(
        plant.trouble("b").contains("and a goes on"),
        "{}",
        plant.trouble("b")
    );
    plant.kill("a");
    plant.boot("a");
    plant.run(60 * SECOND);
    assert_eq!(plant.sole_runner(), "a", "also after a restart");
}

#[test]
fn two_that_a_split_broker_let_go_on_stop_when_they_meet() {
    for chosen in sample(1, ["a", "b"]) {
        let mut plant = pair(Tiebreaker::Broker, false);
        // Each has led before, so each has once compared its log with the other's.
        let to = Some(other(leader(&plant)).to_owned());
        let transfer = Operation::Transfer(crate::Transfer { to, from: None });
        plant
            .world
            .ask("a", transfer, 5 * SECOND)
            .expect("a transfer");
        plant.run(3 * SECOND);
        plant.world.deaf_to = vec![("a", "b"), ("b", "a")];
        plant.world.split_retained();
        plant.may_overlap = true;
        plant.run(FAILOVER);
        assert_eq!(plant.running(), ["a", "b"]);
        plant.put("a", "only on a");
        plant.put("b", "only on b");
        // While its question cannot arrive, a node takes nothing from the other, not even its term.
        let term = plant.world.node(chosen).replica.term();
        plant.world.deaf_to = vec![(other(chosen), chosen)];
        plant.run(3 * SECOND);
        assert_eq!(plant.world.node(chosen).replica.term(), term);
        plant.world.deaf_to.clear();
        plant.run(FAILOVER);
        plant.may_overlap = false;
        plant.kill("a");
        plant.boot("a");
        plant.run(60 * SECOND);
        for who in ["a", "b"] {
            assert!(
                plant.trouble(who).contains("this pair is split"),
                "{}",
                plant.trouble(who)
            );
            let put = Operation::Write(Write::put("more", "v"));
            assert!(plant.world.ask(who, put, SECOND).is_err());
        }
        assert_eq!(plant.running(), [""; 0]);
        take_over(&mut plant, chosen);
        plant.run(40 * SECOND);
        assert_eq!(plant.sole_runner(), chosen);
        assert!(plant.holds("a", "only on a") && plant.holds("b", "only on b"));
    }
}

#[test]
fn the_chosen_node_of_a_split_pair_gives_no_way_while_it_restarts() {
    let mut plant = pair(Tiebreaker::Broker, true);
    plant.world.deaf_to = vec![("a", "b"), ("b", "a")];
    plant.world.split_retained();
    plant.may_overlap = true;
    plant.run(FAILOVER);
    plant.world.deaf_to.clear();
    plant.run(FAILOVER);
    take_over(&mut plant, "a");
    plant.run(40 * SECOND);
    assert_eq!(plant.sole_runner(), "a");
    // Its disk keeps it from leading for longer than any claim lasts.
    plant.kill("a");
    plant
        .world
        .delays
        .syncs
        .insert("a".to_owned(), 100 * SECOND);
    plant.boot("a");
    plant.run(60 * SECOND);
    assert_eq!(plant.running(), [""; 0]);
}

#[test]
fn a_witness_takes_the_place_of_the_tiebreaker_until_it_is_removed() {
    let mut plant = pair(Tiebreaker::Broker, false);
    boot_with(&mut plant, "w", |config| config.witness = true);
    plant.run(10 * SECOND);
    assert_eq!(voters(&plant, "a"), ["a", "b", "w"]);
    assert_eq!(
        (status(&plant, "a").peer, status(&plant, "a").is_ready),
        (None, false)
    );
    plant.kill("w");
    let members = vec![crate::MemberOperation::Remove("w".to_owned())];
    let remove = Operation::Change(
        crate::Change {
            members,
            settings: None,
        },
        None,
    );
    plant.world.ask("a", remove, 5 * SECOND).expect("a change");
    plant.run(5 * SECOND);
    assert_ready(&plant);
}

#[test]
fn a_node_whose_disk_hangs_lets_its_peer_go_on() {
    for hanging in ["a", "b"] {
        let mut plant = pair(Tiebreaker::Broker, true);
        plant.stop_programs();
        plant.world.hang_disk(hanging);
        plant.world.assert_alive(other(hanging));
        plant.world.mend_disk(hanging);
        plant.run(10 * SECOND);
        assert_ready(&plant);
    }
}

#[test]
fn a_follower_whose_disk_hangs_leaves_a_silent_leader_its_vote() {
    let mut plant = pair(Tiebreaker::Broker, true);
    plant.stop_programs();
    let (leader, follower) = (leader(&plant), other(leader(&plant)));
    plant.world.hang_disk(follower);
    let put = Operation::Write(Write::put("gate", "open"));
    assert!(plant.world.ask(leader, put, SECOND / 10).is_err());
    plant.world.vanish(leader);
    plant.run(5 * SECOND);
    assert_eq!(voters(&plant, follower), ["a", "b"]);
    plant.world.mend_disk(follower);
    plant.world.assert_alive(follower);
}

#[test]
fn with_lease_reads_a_node_that_goes_on_alone_renews_only_claims_that_its_log_keeps() {
    let renews = |is_revoked: bool| {
        let mut plant = pair(Tiebreaker::Broker, true);
        plant.stop_programs();
        let (to, from) = (Some("a".to_owned()), None);
        let settings = Some(raft::Settings {
            lease_ms: 5_000,
            lease_reads: true,
            ..raft::Settings::default()
        });
        let members = Vec::new();
        let mut ask = |operation| plant.world.ask("a", operation, 10 * SECOND).unwrap();
        ask(Operation::Transfer(crate::Transfer { to, from }));
        ask(Operation::Change(crate::Change { members, settings }, None));
        let Answer::Granted(granted) = ask(Operation::Write(Write::Grant { ttl_ms: 60_000 }))
        else {
            panic!("no lease");
        };
        let claim = crate::Action::put_with("_/election/x/holder", "b", Some(granted.lease));
        let claim = Write::Transaction(crate::Transaction::of(vec![claim]));
        ask(Operation::Write(claim));
        plant.run(5 * SECOND);
        if is_revoked {
            // The entry reaches b, and a does not learn that.
            plant.world.deaf_to = vec![("a", "b")];
            let revoke = Operation::Write(Write::Revoke(granted.lease));
            plant.world.submit("a", revoke, SECOND);
            plant.run(SECOND / 20);
        }
        plant.kill("a");
        plant.run(SECOND);
        let raft = plant.world.node("b").replica.raft();
        assert!(raft.is_some_and(Raft::waits_as_sole_voter));
        let renewal = Operation::KeepAlive(granted.lease);
        plant.world.ask("b", renewal, SECOND / 5).is_ok()
    };
    assert_eq!((renews(false), renews(true)), (true, false));
}

#[test]
fn only_a_leader_with_a_fence_and_an_epoch_renews_without_its_peer() {
    let renews = |kind, restarts: bool| {
        let mut plant = pair(kind, true);
        plant.stop_programs();
        if restarts {
            // b's command switches a off, and has not ended when a leads again.
            lose_power(&mut plant, "a");
            plant
                .world
                .nodes
                .get_mut(&name("b"))
                .unwrap()
                .ignores_cancel = true;
            plant.run(5 * SECOND);
            assert_eq!(fences(&plant, "b"), 1);
            plant.boot("a");
            plant.run(5 * SECOND);
        }
        let (to, from) = (Some("a".to_owned()), None);
        let transfer = Operation::Transfer(crate::Transfer { to, from });
        plant
            .world
            .ask("a", transfer, 5 * SECOND)
            .expect("a transfer");
        let grant = Operation::Write(Write::Grant { ttl_ms: 9_000 });
        let Ok(Answer::Granted(granted)) = plant.world.ask("a", grant, SECOND) else {
            panic!("no lease");
        };
        lose_power(&mut plant, "b");
        let renewal = Operation::KeepAlive(granted.lease);
        let is_renewed = plant.world.ask("a", renewal.clone(), SECOND / 5).is_ok();
        plant.run(15 * SECOND);
        let later = plant.world.ask("a", renewal, SECOND / 5);
        assert!(later.is_err(), "not for ever");
        is_renewed
    };
    assert!(renews(Tiebreaker::Fence, false));
    assert!(!renews(Tiebreaker::Fence, true));
    assert!(!renews(Tiebreaker::Broker, false));
}

#[test]
fn flags_that_are_deleted_are_written_again() {
    let mut plant = pair(Tiebreaker::Broker, true);
    let topic = "raft/plant/pair/a".to_owned();
    plant.world.publish(Publish::retained(topic, Bytes::new()));
    plant.run(SECOND);
    lose_power(&mut plant, "a");
    plant.run(FAILOVER);
    assert_eq!(plant.sole_runner(), "b");
}

#[test]
fn a_peer_with_another_tiebreaker_or_none_is_named_and_gets_no_vote() {
    for theirs in [None, Some(Tiebreaker::Fence)] {
        let mut plant = Plant::empty();
        boot_with(&mut plant, "a", |config| {
            config.tiebreaker = Some(Tiebreaker::Broker)
        });
        boot_with(&mut plant, "b", |config| config.tiebreaker = theirs);
        plant.run(20 * SECOND);
        let trouble = plant.trouble("a");
        assert!(
            trouble.contains("b was not started with --tiebreaker broker"),
            "{trouble}"
        );
        let raft = plant.world.node("a").replica.raft();
        assert_eq!(raft.and_then(Raft::partner), None);
    }
}
