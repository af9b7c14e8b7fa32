//! The best metric leads, also on a node that has no vote yet.

use std::time::Duration;

use protocol::channel::keys::Nonces;
use protocol::wire::{Operation, Transfer};
use raft::{Configuration, Durable};
use testsize::sample;

use super::auto::{config, voters};
use super::fleet::{Fleet, NAMES, SECOND};
use super::world::name;
use crate::{Config, Event, Input, Plan};

#[test]
fn each_lasting_change_is_followed_within_five_seconds() {
    for (count, votes) in sample(1, [(2, 2), (3, 3), (4, 3), (5, 5), (9, 5)]) {
        let names = &NAMES[..count];
        let mut fleet = Fleet::electing().with(names);
        for best in names.iter().rev().cycle().take(12) {
            let term = fleet.world.node("a").replica.term();
            // The leader becomes the worst, so that all others are better.
            let leader = fleet.leaders().remove(0);
            names.iter().for_each(|who| fleet.set_metric(who, 50.0));
            fleet.set_metric(&leader, f64::MAX);
            fleet.set_metric(best, 1.0);
            fleet.run(5);
            assert_eq!(fleet.leaders(), [*best], "{count} nodes");
            assert_eq!(voters(&fleet.world, best).len(), votes);
            let terms = fleet.world.node("a").replica.term().0 - term.0;
            assert_eq!(terms, 1, "the lead goes there directly");
        }
    }
}

#[test]
fn a_newcomer_with_the_best_metric_leads_within_five_seconds() {
    for count in sample(2, 1..=7) {
        let mut fleet = Fleet::electing().with(&NAMES[..count]);
        fleet.start("z");
        fleet.set_metric("z", 1.0);
        fleet.run(5);
        assert_eq!(fleet.leaders(), ["z"], "beside {count} nodes");
    }
}

#[test]
fn the_best_metric_leads_with_the_default_settings() {
    for (count, votes) in [(1, 1), (3, 3), (6, 5)] {
        let mut fleet = Fleet::new(|_| {}).with(&NAMES[..count]);
        fleet.world.assert_alive("a");
        fleet.start("z");
        fleet.set_metric("z", 1.0);
        fleet.run(10);
        assert_eq!(fleet.leaders(), ["z"], "beside {count} nodes");
        assert_eq!(voters(&fleet.world, "z").len(), votes);
        fleet.world.assert_alive("a");
    }
}

#[test]
fn the_second_best_has_a_vote_when_the_leader_fails() {
    let mut fleet = Fleet::new(|_| {}).with(&NAMES[..4]);
    for (who, metric) in [("a", 1.0), ("b", 9.0), ("c", 8.0), ("d", 2.0)] {
        fleet.set_metric(who, metric);
    }
    fleet.run(7);
    assert_eq!(voters(&fleet.world, "a"), ["a", "c", "d"]);
    fleet.world.kill("a");
    fleet.run(2);
    assert_eq!(fleet.leaders(), ["d"]);
}

#[test]
fn a_silent_voter_loses_its_vote_before_a_working_one() {
    let mut fleet = Fleet::electing().with(&NAMES[..4]);
    fleet.world.vanish("b");
    fleet.run(2);
    fleet.set_metric("d", 1.0);
    // A voter that lost its vote would soon get that of `b`.
    for _ in 0..100 {
        fleet.world.run(SECOND / 20);
        assert!(voters(&fleet.world, "a").contains(&"c".to_owned()));
    }
    assert_eq!(voters(&fleet.world, "d"), ["a", "c", "d"]);
}

#[test]
fn a_better_node_that_froze_has_to_answer_for_the_hold_time() {
    let mut fleet = Fleet::electing().with(&NAMES[..3]);
    fleet.set_metric("a", 1.0);
    fleet.run(1);
    fleet.world.vanish("a");
    fleet.run(9);
    fleet.world.nodes.get_mut("a").unwrap().down = false;
    for leader in ["b", "b", "b", "a"] {
        fleet.run(1);
        assert_eq!(fleet.leaders(), [leader]);
    }
}

#[test]
fn a_better_node_of_a_cluster_that_was_given_up_soon_leads() {
    let mut fleet = Fleet::electing().with(&NAMES[..3]);
    fleet.set_metric("a", 1.0);
    ["a", "b"].iter().for_each(|who| fleet.world.kill(who));
    fleet.run(12);
    fleet.world.restart("a");
    fleet.run(6);
    assert_eq!(fleet.leaders(), ["a"]);
}

/// The lease is that of the founder, a.
#[test]
fn the_best_keeps_the_lead_among_nodes_with_different_election_timeouts() {
    for (count, patient) in [(2, "a"), (2, "b"), (3, "a"), (3, "b")] {
        let mut fleet = Fleet::electing();
        fleet.patient = Some(patient);
        NAMES[..count].iter().for_each(|who| fleet.start(who));
        for (best, metric) in [("a", 2.0), ("b", 1.0)] {
            fleet.set_metric(best, metric);
            fleet.run(25);
            for _ in 0..30 {
                fleet.run(1);
                assert_eq!(
                    fleet.leaders(),
                    [best],
                    "{count} nodes, {patient} is patient"
                );
            }
        }
    }
}

#[test]
fn jitter_moves_neither_the_lead_nor_a_vote() {
    for period in sample(1, [200, 1_000].map(Duration::from_millis)) {
        let names = &NAMES[..4];
        let mut fleet = Fleet::electing().with(names);
        let state = |fleet: &Fleet| {
            let replica = &fleet.world.node("a").replica;
            (replica.term(), replica.members().index)
        };
        let (before, mut dice) = (state(&fleet), Nonces::new(&[1; 32]));
        for _ in 0..testsize::sized(200, 600) {
            for who in names {
                fleet.set_metric(who, 45.0 + (dice.draw() % 1_000) as f64 / 100.0);
            }
            fleet.world.run(period);
        }
        assert_eq!(state(&fleet), before, "a new value every {period:?}");
    }
}

#[test]
fn a_node_that_only_observes_gets_no_vote_and_blocks_no_other() {
    let mut fleet = Fleet::electing().with(&NAMES[..3]);
    let observer = Config {
        plan: Plan::Voters(Vec::new()),
        ..config("z", 99)
    };
    fleet.world.start(observer, None, Durable::default());
    fleet.set_metric("z", 1.0);
    fleet.set_metric("c", 2.0);
    fleet.run(5);
    assert_eq!(fleet.leaders(), ["c"]);
    fleet.run(30);
    assert_eq!(voters(&fleet.world, "c"), ["a", "b", "c"]);
}

#[test]
fn the_best_node_does_not_get_the_lead_back_while_it_stops() {
    let mut fleet = Fleet::electing().with(&NAMES[..4]);
    fleet.set_metric("a", 1.0);
    fleet.run(10);
    let term = fleet.world.node("a").replica.term();
    fleet.world.step(&name("a"), vec![Input::Leave]);
    fleet.run(1);
    assert!(fleet.world.node("a").replica.has_stopped());
    assert_eq!(fleet.leaders(), ["b"]);
    let b = fleet.world.node("b");
    assert_eq!(b.replica.term().0, term.0 + 1);
    assert!(!b.events.contains(&Event::Relinquish));
}

#[test]
fn the_best_node_waits_a_hold_time_after_it_has_handed_over() {
    let mut fleet = Fleet::electing().with(&NAMES[..3]);
    fleet.set_metric("a", 1.0);
    fleet.run(10);
    let (to, from) = (Some("b".to_owned()), None);
    let transfer = Operation::Transfer(Transfer { to, from });
    fleet
        .world
        .ask("a", transfer, 5 * SECOND)
        .expect("a transfer");
    fleet.run(2);
    assert_eq!(fleet.leaders(), ["b"]);
    fleet.run(3);
    assert_eq!(fleet.leaders(), ["a"]);
}

#[test]
fn the_best_metric_leads_when_the_list_of_learners_is_full() {
    let mut fleet = Fleet::electing().with(&NAMES[..5]);
    // Each newcomer displaces a voter. Most of those are switched off, to keep the test short.
    for round in 0..Configuration::MAX_LEARNERS + 2 {
        let best = format!("n{round}");
        fleet.start(&best);
        fleet.set_metric(&best, -(round as f64));
        fleet.world.run(4 * SECOND);
        // In a large site, a newcomer waits for a heartbeat before it greets the leader.
        if fleet.leaders() != [best.as_str()] {
            fleet.world.run(SECOND / 10);
        }
        assert_eq!(fleet.leaders(), [best]);
        if let Some(old) = round.checked_sub(6) {
            fleet.world.kill(&format!("n{old}"));
        }
    }
    // Also the nodes that were removed from the list go on when they are back.
    let members = fleet.world.node("a").replica.members().members;
    let mut removed: Vec<String> = fleet.world.nodes.keys().map(|n| n.to_string()).collect();
    removed.retain(|who| members.iter().all(|member| member.name != *who));
    assert_eq!(removed.len(), 2);
    for who in removed {
        fleet.world.restart(&who);
        fleet.world.run(3 * SECOND);
        assert!(!fleet.world.node(&who).replica.has_stopped());
    }
}
