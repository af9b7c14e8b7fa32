//! The promises of `RaftNode::elect`, and of stepping down and riding out outages in any cluster.

use std::time::Duration;

use protocol::channel::keys::Nonces;
use protocol::channel::link::{Link, LinkSession};
use protocol::name::Metric;
use testsize::sample;

use super::auto::voters;
use super::fleet::{Fleet, NAMES, SECOND, elect};
use super::world::name;
use crate::failover::Failover;
use crate::presence::Interest;
use crate::{Availability, Config, Input};

/// Starts nodes that have these metrics from their first moment.
fn start(fleet: &mut Fleet, nodes: &[(&str, f64)]) {
    for (who, metric) in nodes {
        fleet.start(who);
        fleet.set_metric(who, *metric);
    }
}

/// Three nodes of which a is the best, and leads.
fn three(configure: fn(&mut Config)) -> Fleet {
    let mut fleet = Fleet::new(configure);
    start(&mut fleet, &[("a", 10.0), ("b", 20.0), ("c", 30.0)]);
    fleet.run(40);
    assert_eq!(fleet.leaders(), ["a"]);
    fleet
}

fn token(fleet: &Fleet, who: &str) -> u64 {
    let lease = fleet.world.node(who).replica.lease();
    lease.expect("it leads").epoch.token().0
}

fn set_availability(fleet: &mut Fleet, who: &str, availability: Availability) {
    let input = Input::SetAvailability(availability);
    fleet.world.step(&name(who), vec![input]);
}

#[test]
fn the_best_node_leads_within_six_seconds_of_the_start_and_no_other_before_it() {
    for count in 1..=5 {
        for best in &NAMES[..count] {
            let mut fleet = Fleet::electing();
            NAMES[..count].iter().for_each(|who| fleet.start(who));
            fleet.set_metric(best, 10.0);
            assert_eq!(fleet.first_leader(5_300), *best, "of {count}");
        }
    }
}

#[test]
fn either_of_two_survives_the_other_from_the_moment_that_one_leads() {
    for (best, other) in [("a", "b"), ("b", "a")] {
        let mut fleet = Fleet::electing();
        start(&mut fleet, &[(best, 10.0), (other, 20.0)]);
        assert_eq!(fleet.first_leader(5_300), best);
        fleet.world.kill(best);
        assert_eq!(fleet.first_leader(1_400), other);
    }
}

#[test]
fn the_last_of_three_leads_within_eight_seconds() {
    for is_power_cut in [false, true] {
        let mut fleet = three(elect);
        for who in ["a", "b"] {
            match is_power_cut {
                true => fleet.world.vanish(who),
                false => fleet.world.kill(who),
            }
        }
        if is_power_cut {
            fleet.world.restart("c");
        }
        assert_eq!(fleet.first_leader(7_700), "c");
    }
}

#[test]
fn six_clear_changes_in_a_row_are_each_followed_within_a_second() {
    for count in sample(2, [2, 3, 4, 7]) {
        let names = &NAMES[..count];
        let mut fleet = Fleet::electing().with(names);
        for best in names.iter().rev().cycle().take(6) {
            names.iter().for_each(|who| fleet.set_metric(who, 50.0));
            fleet.set_metric(best, 10.0);
            fleet.run(1);
            assert_eq!(fleet.leaders(), [*best], "of {count}");
        }
    }
}

#[test]
fn a_better_newcomer_leads_within_two_seconds() {
    for count in 1..=7 {
        let mut fleet = Fleet::electing().with(&NAMES[..count]);
        start(&mut fleet, &[("z", 1.0)]);
        fleet.run(2);
        assert_eq!(fleet.leaders(), ["z"], "beside {count} nodes");
    }
}

#[test]
fn wide_jitter_stops_moving_the_lead_once_it_is_known() {
    for period in sample(1, [200, 1_000].map(Duration::from_millis)) {
        let (mut fleet, mut dice) = (three(elect), Nonces::new(&[3; 32]));
        let mut jitter = |fleet: &mut Fleet, samples| {
            for _ in 0..samples {
                for who in ["a", "b", "c"] {
                    fleet.set_metric(who, (dice.draw() % 100) as f64);
                }
                fleet.world.run(period);
            }
            fleet.world.node("a").replica.term()
        };
        let learnt = jitter(&mut fleet, 20);
        assert_eq!(jitter(&mut fleet, 600), learnt, "a value every {period:?}");
    }
}

#[test]
fn tokens_grow_in_a_new_cluster_by_the_disk_the_broker_or_the_clock_alone() {
    for source in ["disk", "another node's disk", "broker", "clock"] {
        let mut fleet = Fleet::electing();
        fleet.world.unix_time = (source == "clock").then(|| 1_800_000_000 * SECOND);
        let mut fleet = fleet.with(&["b", "c", "d"]);
        for (best, metric) in [("c", 20.0), ("d", 10.0), ("b", 5.0)] {
            fleet.set_metric(best, metric);
            fleet.run(2);
        }
        let before = token(&fleet, "b");
        ["b", "c", "d"]
            .iter()
            .for_each(|who| fleet.world.vanish(who));
        if source != "broker" {
            fleet.world.forget_retained();
        }
        if source.ends_with("disk") {
            fleet.world.restart("d");
        }
        if source != "disk" {
            fleet.start("a");
        }
        let leader = fleet.first_leader(15_000);
        assert!(token(&fleet, &leader) > before, "by the {source}");
    }
}

#[test]
fn a_sole_voter_claims_a_new_term_only_once_the_broker_has_it() {
    let mut fleet = Fleet::electing().with(&["a"]);
    let before = token(&fleet, "a");
    let replica = &mut fleet.world.nodes.get_mut(&name("a")).unwrap().replica;
    let higher = raft::Term(replica.term().0 + 5);
    replica.skip_term(Some(higher));
    // Nothing that these steps publish reaches the broker.
    for _ in 0..5 {
        fleet.world.step(&name("a"), vec![Input::Tick]);
    }
    let replica = &fleet.world.node("a").replica;
    assert!(replica.term() > higher && replica.raft().unwrap().leads());
    assert_eq!(replica.lease(), None);
    fleet.run(10);
    assert!(token(&fleet, "a") > before);
}

#[test]
fn a_node_that_steps_down_hands_over_at_once_and_stays_behind() {
    let setups: [fn(&mut Config); 4] = [
        elect,
        |_| {},
        |config| config.hand_over = None,
        |config| config.metric = Metric::new(f64::MAX).unwrap(),
    ];
    for (setup, configure) in setups.into_iter().enumerate() {
        for count in sample(1, [2, 3, 4]) {
            let mut fleet = Fleet::new(configure).with(&NAMES[..count]);
            fleet.set_metric("a", 1.0);
            assert_eq!(fleet.leaders(), ["a"]);
            set_availability(&mut fleet, "a", Availability::Failed);
            for seconds in sample(1, [1, 60]) {
                fleet.run(seconds);
                assert_eq!(fleet.leaders(), ["b"], "set-up {setup}, {count} nodes");
            }
            let hands_back = fleet.world.node("b").config.hand_over.is_some();
            set_availability(&mut fleet, "a", Availability::Ready);
            fleet.run(20);
            assert_eq!(fleet.leaders(), [if hands_back { "a" } else { "b" }]);
        }
    }
}

#[test]
fn the_lead_goes_to_the_fittest_of_nodes_that_have_all_failed_and_rests() {
    let mut fleet = three(elect);
    for (who, next) in [("a", "b"), ("b", "c"), ("c", "c")] {
        set_availability(&mut fleet, who, Availability::Failed);
        fleet.run(1);
        assert_eq!(fleet.leaders(), [next]);
    }
    set_availability(&mut fleet, "b", Availability::SteppedDown);
    fleet.run(1);
    let taken = token(&fleet, "b");
    fleet.run(60);
    assert_eq!(token(&fleet, "b"), taken);
    set_availability(&mut fleet, "a", Availability::Ready);
    fleet.run(1);
    assert_eq!(fleet.leaders(), ["a"]);
}

fn set_interest(fleet: &mut Fleet, names: &[&str], interest: Interest) {
    for who in names {
        fleet
            .world
            .step(&name(who), vec![Input::SetInterest(interest)]);
    }
}

#[test]
fn an_idle_node_leads_only_while_no_other_has_work() {
    let mut fleet = three(elect);
    set_interest(&mut fleet, &NAMES[..3], Interest::Idle);
    for (who, interest, leader) in [
        ("a", Interest::Idle, "a"),
        ("c", Interest::Working, "c"),
        ("b", Interest::Watching, "b"),
        ("b", Interest::Idle, "c"),
        ("a", Interest::Working, "a"),
        ("a", Interest::Cancelled, "a"),
    ] {
        set_interest(&mut fleet, &[who], interest);
        fleet.run(10);
        assert_eq!(fleet.leaders(), [leader], "{who} is {interest:?}");
    }
    assert_eq!(
        fleet.world.node("a").replica.troubles(),
        [crate::Trouble::WorkCancelled { waiting: name("c") }]
    );
    fleet.world.kill("a");
    assert_eq!(fleet.first_leader(1_500), "c");
}

#[test]
fn the_only_node_with_work_leads_even_without_a_vote_or_a_metric() {
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let mut fleet = Fleet::electing().with(&names);
    set_interest(&mut fleet, &names, Interest::Idle);
    set_interest(&mut fleet, &["g"], Interest::Working);
    set_availability(&mut fleet, "g", Availability::BackingOff);
    fleet.run(3);
    assert_eq!(fleet.leaders(), ["g"]);
    set_interest(&mut fleet, &["f"], Interest::Working);
    fleet.run(3);
    assert_eq!(fleet.leaders(), ["f"]);
}

#[test]
fn stalled_work_is_waited_for() {
    let mut fleet = three(elect);
    fleet.world.nodes.get_mut("a").unwrap().holds_on = true;
    set_availability(&mut fleet, "a", Availability::Stalled);
    fleet.world.run(9 * SECOND);
    assert_eq!(fleet.leaders(), [""; 0]);
    fleet.world.step(&name("a"), vec![Input::Relinquished]);
    assert_eq!(fleet.first_leader(300), "b");
}

fn with_long_failover(config: &mut Config) {
    let failover = Failover::new(30 * SECOND).unwrap();
    (config.failover, config.raft) = (Some(failover), failover.options());
}

/// The broker shuts down as Mosquitto does: the first node's will still reaches the others.
fn stop_broker(fleet: &mut Fleet, names: &[&str]) {
    let first = fleet.world.node(names[0]);
    let will = first
        .replica
        .session_plan()
        .will(LinkSession::first(first.epoch));
    fleet.world.is_broker_down = true;
    for who in names {
        if *who != names[0] {
            fleet.world.inject(who, &will.topic, &will.payload);
            fleet.world.run(Duration::from_millis(1));
        }
        let closed = Input::Disconnected(Link::FIRST);
        fleet.world.step(&name(who), vec![closed]);
    }
}

#[test]
fn a_leader_with_a_long_lease_works_through_a_restart_of_the_broker() {
    let setups: [fn(&mut Config); 2] = [with_long_failover, |config| {
        elect(config);
        with_long_failover(config);
    }];
    for (setup, configure) in setups.into_iter().enumerate() {
        for (count, phase) in (1..=3).flat_map(|count| [0, 2, 4].map(|phase| (count, phase))) {
            let names = &NAMES[..count];
            let mut fleet = Fleet::new(configure);
            names.iter().for_each(|who| fleet.start(who));
            fleet.run(40 + phase);
            let before = token(&fleet, "a");
            let leads_for = |fleet: &mut Fleet, tenths| {
                for _ in 0..tenths {
                    fleet.world.run(SECOND / 10);
                    assert_eq!(fleet.leaders(), ["a"], "set-up {setup}, {count} nodes");
                }
            };
            stop_broker(&mut fleet, names);
            leads_for(&mut fleet, 50);
            fleet.world.is_broker_down = false;
            // The followers are back first in one case, and last in another.
            for who in names.iter().cycle().skip(phase as usize).take(count) {
                fleet.world.connect(&name(who));
                leads_for(&mut fleet, 7);
            }
            leads_for(&mut fleet, 400);
            assert_eq!(token(&fleet, "a"), before);
        }
    }
}

#[test]
fn a_leader_without_a_broker_stops_when_its_lease_ends() {
    for names in [&NAMES[..1], &NAMES[..3]] {
        let mut fleet = Fleet::new(|_| {}).with(names);
        stop_broker(&mut fleet, names);
        assert_eq!(fleet.leaders(), ["a"]);
        fleet.run(1);
        assert_eq!(fleet.leaders(), [""; 0]);
    }
}

#[test]
fn the_best_node_leads_again_after_each_long_outage() {
    let setups: [fn(&mut Config); 2] = [elect, |_| {}];
    for configure in setups {
        let mut fleet = three(configure);
        for outage in 0..5 {
            stop_broker(&mut fleet, &NAMES[..3]);
            fleet.run(5);
            fleet.world.is_broker_down = false;
            fleet.world.deaf_to = vec![("a", "b"), ("a", "c")];
            ["b", "c"]
                .iter()
                .for_each(|who| fleet.world.connect(&name(who)));
            fleet.run(7);
            assert_eq!(fleet.leaders().len(), 1);
            fleet.world.deaf_to.clear();
            fleet.world.connect(&name("a"));
            fleet.run(3);
            assert_eq!(
                fleet.leaders(),
                ["a"],
                "outage {outage}: {}",
                fleet.describe()
            );
            assert_eq!(voters(&fleet.world, "a").len(), 3);
        }
    }
}

#[test]
fn problems_of_the_disk_and_the_configuration_stay_apart() {
    let mut fleet = Fleet::electing().with(&["a"]);
    let problems = [("disk: full", "free space"), ("line 3", "correct it")]
        .map(|(summary, remedy)| crate::Problem::new(summary, remedy));
    let [disk, config] = problems.clone().map(Some);
    fleet.world.step(
        &name("a"),
        vec![Input::Disk(disk), Input::ConfigProblem(config)],
    );
    assert_eq!(
        fleet
            .world
            .node("a")
            .replica
            .facts()
            .report
            .unwrap()
            .problems,
        problems
    );
}
