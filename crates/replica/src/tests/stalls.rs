//! The lease outlasts stalls where they are likely, and no two nodes lead while it changes.

use std::time::Duration;

use raft::Settings;
use testsize::sample;

use super::fleet::{Fleet, NAMES, SECOND, elect};
use super::world::name;
use crate::failover::Failover;
use crate::presence::Interest;
use crate::{Config, Event, Input, LeaseReason};

const MS: Duration = Duration::from_millis(1);

/// Nodes with this round trip to the broker, of which `a` is the best.
fn start(configure: fn(&mut Config), count: usize, round_trip: u32) -> Fleet {
    let mut fleet = Fleet::new(configure);
    for (metric, who) in (1..).zip(&NAMES[..count]) {
        let round_trips = &mut fleet.world.delays.round_trips;
        round_trips.insert((*who).to_owned(), round_trip * MS);
        fleet.start(who);
        fleet.set_metric(who, f64::from(10 * metric));
    }
    fleet
}

fn settled(configure: fn(&mut Config), count: usize, round_trip: u32) -> Fleet {
    let mut fleet = start(configure, count, round_trip);
    fleet.run(30);
    assert_eq!(fleet.leaders(), ["a"]);
    fleet
}

fn lease(fleet: &Fleet) -> Duration {
    let leader = fleet.world.node(&fleet.leaders()[0]);
    leader.replica.members().settings.lease()
}

fn stall(fleet: &mut Fleet, names: &[&str], time: Duration) {
    let until = fleet.world.now + time;
    let stalls = names.iter().map(|who| ((*who).to_owned(), until));
    fleet.world.delays.stalled_until.extend(stalls);
}

/// Runs for this long, and returns whether `a` has led all the time.
fn keeps_leading(fleet: &mut Fleet, time: Duration) -> bool {
    let (end, mut has_led) = (fleet.world.now + time, true);
    while fleet.world.now < end {
        fleet.step();
        has_led &= fleet.leaders() == ["a"];
    }
    has_led
}

fn outlasts_stall(fleet: &mut Fleet, names: &[&str], time: Duration) -> bool {
    stall(fleet, names, time);
    // An odd time, so that the next stall begins at another point between two heartbeats.
    keeps_leading(fleet, 12_130 * MS)
}

fn outlasts_restart(fleet: &mut Fleet, time: Duration) -> bool {
    fleet.world.stop_broker();
    let has_led = keeps_leading(fleet, time);
    fleet.world.start_broker();
    keeps_leading(fleet, 12 * SECOND) && has_led
}

fn events(fleet: &Fleet) -> impl Iterator<Item = &Event> {
    fleet.world.nodes.values().flat_map(|node| &node.events)
}

fn reasons(fleet: &Fleet) -> Vec<LeaseReason> {
    let reason = |event: &Event| match event {
        Event::LeaseChanged { reason, .. } => Some(reason.clone()),
        _ => None,
    };
    events(fleet).filter_map(reason).collect()
}

fn with_failover(config: &mut Config, seconds: u32) {
    let failover = Failover::new(seconds * SECOND).unwrap();
    elect(config);
    (config.failover, config.raft) = (Some(failover), failover.options());
}

#[test]
fn over_a_distant_broker_the_work_outlasts_stalls_and_restarts_from_the_start() {
    for (count, round_trip) in sample(3, [(2, 300), (3, 80), (1, 80), (1, 300), (2, 80), (3, 300)])
    {
        let mut fleet = start(elect, count, round_trip);
        fleet.first_leader(7_000);
        assert_eq!(lease(&fleet), Settings::LONG_LEASE);
        fleet.run(20);
        for names in [&NAMES[..count], &["a"]] {
            for _ in 0..3 {
                let outlasts = outlasts_stall(&mut fleet, names, 2 * SECOND);
                assert!(
                    outlasts,
                    "{count} nodes at {round_trip} ms, {names:?} stalled"
                );
            }
        }
        assert!(
            outlasts_restart(&mut fleet, 3 * SECOND),
            "{count} nodes at {round_trip} ms"
        );
        assert!(matches!(
            reasons(&fleet)[..],
            [LeaseReason::DistantBroker(_)]
        ));
        if count > 1 {
            fleet.world.kill("a");
            assert_eq!(
                fleet.first_leader(if round_trip == 80 { 6_000 } else { 7_500 }),
                "b"
            );
        }
    }
}

#[test]
fn a_leader_keeps_its_term_through_a_restart_that_just_outlasts_the_long_lease() {
    let mut fleet = settled(elect, 3, 300);
    let term = fleet.world.node("a").replica.term();
    assert!(!outlasts_restart(&mut fleet, 4_600 * MS));
    assert_eq!(fleet.leaders(), ["a"]);
    assert_eq!(fleet.world.node("a").replica.term(), term);
}

#[test]
fn over_a_nearby_broker_only_the_first_stall_interrupts() {
    for (count, stalled) in sample(3, [(3, 1), (2, 2), (1, 1), (2, 1), (3, 3)]) {
        let mut fleet = settled(elect, count, 1);
        assert_eq!(lease(&fleet), SECOND);
        let names = &NAMES[..stalled];
        assert!(!outlasts_stall(&mut fleet, names, 1_500 * MS));
        assert!(
            matches!(reasons(&fleet)[..], [LeaseReason::Stall(Some(_))]),
            "{stalled} of {count}: {:?}",
            reasons(&fleet)
        );
        fleet.run(10);
        for _ in 0..3 {
            assert!(
                outlasts_stall(&mut fleet, names, 2 * SECOND),
                "{stalled} of {count}"
            );
        }
    }
}

#[test]
fn the_lease_shrinks_ten_minutes_after_the_last_stall_whichever_node_leads() {
    let mut fleet = settled(elect, 2, 1);
    outlasts_stall(&mut fleet, &["a", "b"], 2 * SECOND);
    fleet.world.run(300 * SECOND);
    assert!(outlasts_stall(&mut fleet, &["a", "b"], 2 * SECOND));
    fleet.set_metric("b", 1.0);
    fleet.world.run(580 * SECOND);
    assert_eq!(
        (fleet.leaders(), lease(&fleet)),
        (vec!["b".to_owned()], Settings::LONG_LEASE)
    );
    fleet.world.run(50 * SECOND);
    assert_eq!(lease(&fleet), SECOND);
    fleet.world.kill("b");
    assert_eq!(fleet.first_leader(1_400), "a");
}

#[test]
fn a_death_a_hand_over_and_a_long_outage_leave_the_lease_short() {
    let mut fleet = settled(elect, 3, 1);
    fleet.world.vanish("a");
    assert_eq!(fleet.first_leader(2_200), "b");
    fleet.world.restart("a");
    fleet.run(15);
    assert_eq!(fleet.leaders(), ["a"]);
    assert!(!outlasts_restart(&mut fleet, 20 * SECOND));
    assert_eq!(reasons(&fleet), []);
}

#[test]
fn a_leader_resumes_at_once_after_a_lapse_that_is_shorter_than_a_founders_wait() {
    let mut fleet = settled(elect, 1, 1);
    stall(&mut fleet, &["a"], 3 * SECOND);
    assert!(!keeps_leading(&mut fleet, 3 * SECOND));
    assert_eq!(fleet.first_leader(100), "a");
}

#[test]
fn a_sole_voter_leads_again_after_its_link_has_become_very_slow() {
    let mut fleet = settled(elect, 1, 1);
    let round_trips = &mut fleet.world.delays.round_trips;
    round_trips.insert("a".to_owned(), 2_500 * MS);
    fleet.run(30);
    assert!(keeps_leading(&mut fleet, 30 * SECOND));
}

#[test]
fn a_member_that_has_just_joined_takes_over_within_the_short_lease() {
    let mut fleet = settled(elect, 1, 1);
    fleet.start("b");
    fleet.run(2);
    fleet.world.kill("a");
    assert_eq!(fleet.first_leader(1_400), "b");
}

/// `Fleet` fails as soon as two nodes lead.
#[test]
fn a_new_node_beside_a_broker_without_retained_messages_waits_out_the_long_lease() {
    for count in [1, 3] {
        let mut fleet = settled(elect, count, 80);
        fleet.world.stop_broker();
        fleet.world.forget_retained();
        fleet.world.start_broker_for_new_nodes();
        fleet.start("z");
        assert!(keeps_leading(&mut fleet, 4 * SECOND));
        fleet.run(2);
        assert_eq!(fleet.leaders(), ["z"]);
    }
}

#[test]
fn a_new_node_listens_again_after_it_has_heard_a_leader_that_does_not_answer() {
    let mut fleet = settled(elect, 1, 80);
    fleet.world.forget_retained();
    fleet.world.deaf_to = vec![("a", "z")];
    fleet.start("z");
    fleet.run(3);
    stall(&mut fleet, &["a"], 60 * SECOND);
    fleet.run(7);
    assert_eq!(fleet.leaders(), ["z"]);
}

#[test]
fn a_member_with_a_shorter_failover_time_is_named_and_never_leads_beside_a_stalled_leader() {
    let configure = |config: &mut Config| match config.name.as_str() {
        "a" => with_failover(config, 30),
        _ => elect(config),
    };
    let mut fleet = settled(configure, 2, 1);
    fleet.world.kill("b");
    fleet.run(20);
    assert_eq!(fleet.leaders(), ["a"]);
    let is_warning = |it: &&Event| matches!(it, Event::ShorterFailover { node } if node == "b");
    assert_eq!(events(&fleet).filter(is_warning).count(), 1);
    assert_eq!(lease(&fleet), Settings::LONG_LEASE);
    stall(&mut fleet, &["a"], 17 * SECOND);
    fleet.run(6);
    fleet.world.forget_retained();
    fleet.start("b");
    fleet.run(10);
    assert_eq!(fleet.leaders(), ["b"]);
    fleet.run(60);
    assert_eq!(fleet.leaders().len(), 1);
}

#[test]
fn a_stopped_member_with_a_shorter_failover_time_limits_the_lease_for_ten_minutes() {
    let configure = |config: &mut Config| match config.name.as_str() {
        "a" => with_failover(config, 30),
        _ => elect(config),
    };
    let mut fleet = settled(configure, 2, 1);
    let b = crate::Name::new("b").unwrap();
    fleet.world.step(&b, vec![crate::Input::Leave]);
    fleet.run(3);
    fleet.world.kill("b");
    fleet.run(580);
    assert_eq!(lease(&fleet), Settings::LONG_LEASE);
    fleet.run(40);
    assert!(lease(&fleet) > Settings::LONG_LEASE);
}

/// It would otherwise renew locks that the other node's new cluster grants again.
#[test]
fn the_last_node_of_two_without_keys_outlasts_a_restart_but_serves_nothing_offline() {
    let mut fleet = settled(elect, 2, 80);
    fleet.world.kill("b");
    fleet.run(10);
    assert!(outlasts_restart(&mut fleet, 3 * SECOND));
    fleet.world.stop_broker();
    fleet.run(1);
    assert!(!fleet.world.node("a").replica.may_work_offline());
}

#[test]
fn a_failover_time_is_used_for_the_lease_on_a_distant_link_and_is_kept() {
    for (count, round_trip) in sample(2, [(3, 300), (2, 80), (3, 80), (2, 300)]) {
        let mut fleet = settled(|config| with_failover(config, 10), count, round_trip);
        assert!(lease(&fleet) > if round_trip == 80 { 5_900 } else { 3_900 } * MS);
        for names in [&NAMES[..count], &["a"]] {
            for _ in 0..3 {
                let outlasts = outlasts_stall(&mut fleet, names, 2 * SECOND);
                assert!(
                    outlasts,
                    "{count} nodes at {round_trip} ms, {names:?} stalled"
                );
            }
        }
        fleet.run(10);
        fleet.world.vanish("a");
        fleet.first_leader(10_000);
    }
    let nearby = settled(|config| with_failover(config, 10), 3, 1);
    assert_eq!(lease(&nearby), 2_787 * MS);
    let nearby = settled(|config| with_failover(config, 3), 3, 1);
    assert_eq!(lease(&nearby), 737 * MS);
}

#[test]
fn a_failover_time_that_is_too_short_for_the_stalls_is_named_once() {
    let mut fleet = settled(|config| with_failover(config, 3), 3, 30);
    for _ in 0..2 {
        assert!(!outlasts_stall(&mut fleet, &NAMES[..3], 2 * SECOND));
    }
    assert!(lease(&fleet) < 2 * SECOND);
    let advice = fleet
        .world
        .node("a")
        .events
        .iter()
        .filter_map(|event| match event {
            Event::LeaseLapsed { failover, .. } => *failover,
            _ => None,
        });
    assert!(matches!(Vec::from_iter(advice)[..], [time] if time >= 10 * SECOND));
}

#[test]
fn without_elect_the_lease_grows_only_for_a_program_that_uses_it() {
    let mut fleet = settled(|config| config.has_leader_work = false, 3, 80);
    let watches = Input::SetInterest(Interest::Watching);
    fleet.world.step(&name("a"), vec![watches]);
    fleet.run(1);
    assert_eq!(lease(&fleet), SECOND);

    let mut fleet = settled(|_| {}, 3, 80);
    assert_eq!(lease(&fleet), SECOND);
    let works = Input::SetInterest(Interest::Working);
    fleet.world.step(&name("a"), vec![works]);
    fleet.run(1);
    assert!(outlasts_stall(&mut fleet, &["a"], 2 * SECOND));
    assert!(outlasts_restart(&mut fleet, 3 * SECOND));
}
