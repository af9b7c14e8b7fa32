//! Clusters without keys that have lost their majority, and whose nodes may found a new one.

use std::time::Duration;

use protocol::channel::keys::Nonces;
use protocol::channel::link::Link;
use testsize::sample;

use super::auto::voters;
use super::fleet::{Fleet, NAMES, SECOND};
use super::world::name;
use crate::{Event, Input, Trouble};

#[test]
fn the_last_of_three_leads_and_the_others_may_come_back() {
    for (last, gone) in [("a", ["b", "c"]), ("c", ["a", "b"])] {
        for back in 1..=2 {
            let mut fleet = Fleet::of(&["a", "b", "c"]);
            gone.iter().for_each(|who| fleet.world.kill(who));
            let begun_anew = (0..25).map(|_| fleet.step()).sum::<usize>();
            assert_eq!(begun_anew, 0, "they may be restarting");
            fleet.run(7);
            assert_eq!(fleet.leaders(), [last]);
            gone[..back].iter().for_each(|who| fleet.world.restart(who));
            fleet.run(45);
            assert_eq!(fleet.leaders().len(), 1, "{last}, and {back} back");
            assert_eq!(voters(&fleet.world, last).len(), 2 * back - 1);
            assert_eq!(fleet.run(30), 0, "it has come to rest");
        }
    }
}

#[test]
fn a_node_that_has_emptied_its_own_directory_does_not_warn_of_a_lost_disk() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    ["a", "b"].iter().for_each(|who| fleet.world.kill(who));
    assert_eq!(fleet.run(12), 1, "c has created a new cluster");
    // The old cluster has its majority again, and still lists the former c.
    fleet.world.kill("c");
    ["a", "b"].iter().for_each(|who| fleet.world.restart(who));
    fleet.run(3);
    fleet.world.restart("c");
    assert!(fleet.run(45) > 0, "one cluster has joined the other");
    assert_eq!(voters(&fleet.world, "c"), ["a", "b", "c"]);
    for node in fleet.world.nodes.values() {
        let warns = |event: &Event| matches!(event, Event::Trouble(Trouble::NewDisk { .. }));
        assert!(!node.events.iter().any(warns), "{:?}", node.events);
    }
}

/// The new leader needs one election, to raise its term above the old cluster's, but does not wait out its own lease.
#[test]
fn a_node_of_the_old_cluster_interrupts_the_new_leader_only_briefly() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    ["a", "b"].iter().for_each(|who| fleet.world.kill(who));
    fleet.run(12);
    fleet.world.restart("a");
    let (end, mut downtime) = (fleet.world.now + 20 * SECOND, Duration::ZERO);
    while fleet.world.now < end {
        let before = fleet.world.now;
        fleet.step();
        if fleet.leaders() != ["c"] {
            downtime += fleet.world.now.since(before);
        }
    }
    assert!(downtime < SECOND / 2, "{downtime:?}");
}

#[test]
fn the_last_two_of_five_have_one_leader() {
    let mut fleet = Fleet::of(&["a", "b", "c", "d", "e"]);
    fleet.run(10);
    for who in ["a", "c", "e"] {
        fleet.world.kill(who);
    }
    fleet.run(12);
    assert_eq!(fleet.leaders().len(), 1);
    assert_eq!(voters(&fleet.world, "b"), voters(&fleet.world, "d"));
}

#[test]
fn nodes_that_have_a_new_name_at_each_start_have_one_leader() {
    for count in sample(2, [1, 2, 3, 5]) {
        let names = |round: u32| (0..count).map(move |place| format!("n{place}-{round}"));
        let first: Vec<String> = names(0).collect();
        let mut fleet = Fleet::of(&first.iter().map(String::as_str).collect::<Vec<_>>());
        // All at once, and then one after the other.
        for (round, pause) in [(1, 0), (2, 3)] {
            for (old, new) in names(round - 1).zip(names(round)) {
                fleet.world.kill(&old);
                fleet.start(&new);
                fleet.run(pause);
            }
            fleet.run(30);
            assert_eq!(fleet.leaders().len(), 1, "{count} nodes, round {round}");
        }
    }
}

/// As behind a bridge that is cut: the others are silent, and no will comes.
#[test]
fn a_node_that_is_cut_off_from_voters_that_are_online_founds_nothing() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    for who in ["a", "b"] {
        fleet.world.vanish(who);
    }
    fleet.world.run(900 * SECOND);
    assert_eq!(fleet.run(1), 0);
    assert_eq!(fleet.leaders(), [""; 0]);
}

/// The broker and two machines lose power. The third restarts too, or only reconnects.
#[test]
fn a_retained_status_is_no_proof_of_life() {
    for (persists, restarts) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut fleet = Fleet::of(&["a", "b", "c"]);
        for who in ["a", "b"] {
            fleet.world.vanish(who);
        }
        if !persists {
            fleet.world.forget_retained();
        }
        match restarts {
            true => fleet.world.restart("c"),
            false => reconnect(&mut fleet, "c"),
        }
        let waits = if restarts { 1 } else { 4 };
        assert_eq!(fleet.run(waits), 0, "the others may be reconnecting");
        fleet.run(7);
        assert_eq!(fleet.leaders(), ["c"], "{persists}, {restarts}");
        assert_eq!(fleet.world.node("c").replica.active_nodes().len(), 1);
    }
}

/// The node runs again if it was frozen, and finds that its session has ended.
fn reconnect(fleet: &mut Fleet, who: &str) {
    let who = name(who);
    fleet.world.nodes.get_mut(&who).unwrap().down = false;
    for input in [Input::Tick, Input::Disconnected(Link::FIRST)] {
        fleet.world.step(&who, vec![input]);
        fleet.assert_one_leader_at_most();
    }
    fleet.world.connect(&who);
    fleet.assert_one_leader_at_most();
}

#[test]
fn the_wait_for_a_frozen_voters_will_counts() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    fleet.world.kill("a");
    fleet.world.vanish("b");
    assert_eq!(fleet.run(8), 0);
    fleet.world.kill("b");
    fleet.run(7);
    assert_eq!(fleet.leaders(), ["c"]);
}

#[test]
fn a_sole_voter_that_was_away_does_not_lead_beside_its_successor() {
    let mut fleet = Fleet::of(&["a"]);
    fleet.world.kill("a");
    fleet.start("b");
    fleet.run(10);
    assert_eq!(fleet.leaders(), ["b"]);
    reconnect(&mut fleet, "a");
    for _ in 0..10 {
        fleet.run(3);
        assert_eq!(fleet.leaders(), ["b"]);
    }
}

/// The broker has restarted without its retained messages, and the leader has not noticed that its session is dead.
#[test]
fn a_newcomer_does_not_lead_beside_a_sole_voter_with_a_dead_session() {
    let mut fleet = Fleet::of(&["a"]);
    fleet.world.forget_retained();
    fleet.world.deaf_to = vec![("a", "a"), ("a", "b"), ("b", "a")];
    fleet.start("b");
    fleet.run(7);
    assert_eq!(fleet.leaders(), ["b"]);
}

/// b's lease outlasts its session, and a comes back in just that moment, so the two never hear each other.
#[test]
fn a_sole_voter_that_was_away_waits_out_the_lease_of_a_successor_that_is_cut_off() {
    let mut fleet = Fleet::of(&["a"]);
    fleet.world.kill("a");
    fleet.start("b");
    fleet.run(10);
    let renewed = fleet.world.node("b").replica.lease();
    while fleet.world.node("b").replica.lease() == renewed {
        fleet.world.run(Duration::from_millis(1));
    }
    fleet.world.forget_retained();
    fleet.world.deaf_to = vec![("b", "b"), ("a", "b"), ("b", "a")];
    reconnect(&mut fleet, "a");
    assert_eq!(fleet.leaders(), ["b"]);
    fleet.run(9);
    assert_eq!(fleet.leaders(), ["a"]);
}

/// The agreed list cannot change without a majority, and has learners that no follower asks otherwise.
#[test]
fn nodes_that_died_with_the_broker_are_not_counted_without_a_leader() {
    let mut fleet = Fleet::of(&NAMES[..4]);
    fleet.world.assert_alive("c");
    for who in ["a", "b", "d"] {
        fleet.world.vanish(who);
    }
    reconnect(&mut fleet, "c");
    for seconds in [20, 900] {
        fleet.world.run(seconds * SECOND);
        assert_eq!(fleet.world.node("c").replica.active_nodes().len(), 1);
    }
}

const SEEDS: u64 = 60;

#[test]
fn after_random_faults_the_best_metric_leads_and_never_two() {
    for seed in sample(2, 0..SEEDS) {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&u64::to_be_bytes(seed));
        let mut dice = Nonces::new(&bytes);
        let mut below = |bound: usize| dice.draw() as usize % bound;
        let names = &NAMES[..1 + below(7)];
        let round_trip = Duration::from_millis([1, 1, 30, 200][below(4)]);
        println!("seed {seed}: {names:?}, {round_trip:?}");
        let mut fleet = Fleet::electing();
        for who in names {
            let round_trips = &mut fleet.world.delays.round_trips;
            round_trips.insert((*who).to_owned(), round_trip);
            fleet.start(who);
        }
        for _ in 0..12 {
            fleet.run([0, 1, 3, 7, 9, 15][below(6)]);
            strike(&mut fleet, names, &mut below);
        }
        let best = names[below(names.len())];
        if fleet.world.node(best).down {
            fleet.world.restart(best);
        }
        fleet.set_metric(best, -1.0);
        fleet.run(60);
        assert_eq!(fleet.leaders(), [best], "seed {seed}: {}", fleet.describe());
        let running = names.iter().filter(|who| !fleet.world.node(who).down);
        let listed = fleet.world.node(best).replica.active_nodes();
        assert_eq!(listed.len(), running.count(), "seed {seed}");
    }
}

fn strike(fleet: &mut Fleet, names: &[&str], below: &mut impl FnMut(usize) -> usize) {
    let (who, fault) = (names[below(names.len())], below(10));
    println!("{:?}: fault {fault} of {who}", fleet.world.now);
    match (fault, fleet.world.node(who).down) {
        (0, _) => {
            names.iter().for_each(|who| fleet.world.vanish(who));
            if below(2) == 0 {
                fleet.world.forget_retained();
            }
            fleet.run(1);
            fleet.world.restart(who);
        }
        (1, true) => fleet.start(who),
        (_, true) => fleet.world.restart(who),
        (1..=5, false) => fleet.world.kill(who),
        (6, false) => reconnect(fleet, who),
        (_, false) => fleet.set_metric(who, below(100) as f64),
    }
}

#[test]
fn a_cluster_that_holds_keys_is_kept() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    fleet.world.assert_alive("c");
    for who in ["a", "b"] {
        fleet.world.kill(who);
    }
    assert_eq!(fleet.run(60), 0);
    assert_eq!(fleet.leaders(), [""; 0]);
}
