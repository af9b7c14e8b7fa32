//! The lead of a pair follows its services, and its standby has a vote while it keeps up.

use std::time::Duration;

use protocol::state::store::Store;

use super::failover::failover;
use super::plant::{Plant, SECOND};
use super::world::name;
use crate::{Name, Tiebreaker};

/// The same pair boots twice, and each machine is once the active one. So once the standby is elected.
#[test]
fn the_lead_stays_while_claims_from_before_a_power_cut_run_out() {
    let on_a: fn(&Store, &Name) -> usize = |_, machine| usize::from(machine.as_str() == "a");
    let on_b: fn(&Store, &Name) -> usize = |_, machine| usize::from(machine.as_str() == "b");
    let first_leaders = [("a", on_a), ("b", on_b)].map(|(active, count_services)| {
        let mut plant = Plant::empty();
        for who in ["a", "b"] {
            let disk = plant.empty_disk(who, |config| config.tiebreaker = Some(Tiebreaker::Broker));
            plant.boot_from(disk);
        }
        plant.run(10 * SECOND);
        plant.cut_power();
        for who in ["a", "b"] {
            let mut disk = plant.disk(who);
            disk.config.services.count = count_services;
            plant.boot_from(disk);
        }
        plant.run(12 * SECOND);
        let first_leader = plant.world.leader().expect("a leader");
        plant.run(12 * SECOND);
        assert_eq!(plant.world.leader(), Some(name(active)));
        first_leader
    });
    assert_eq!(first_leaders[0], first_leaders[1]);
}

/// A pair with this failover time, whose program runs on `a`.
fn pair_with_failover(seconds: u64) -> Plant {
    let failover = failover(seconds);
    let mut plant = Plant::empty();
    plant.ttl = failover.claim_ttl();
    for who in ["a", "b"] {
        let disk = plant.empty_disk(who, |config| {
            config.tiebreaker = Some(Tiebreaker::Broker);
            (config.raft, config.failover) = (failover.options(), Some(failover));
            config.services.count = |_, machine| usize::from(machine.as_str() == "a");
        });
        plant.boot_from(disk);
    }
    plant.stop_program("b");
    plant.run(10 * SECOND);
    plant
}

fn set_round_trips(plant: &mut Plant, [a, b]: [u64; 2]) {
    let round_trips = [("a", a), ("b", b)].map(|(who, ms)| (who.into(), Duration::from_millis(ms)));
    plant.world.delays.round_trips.extend(round_trips);
}

/// Restarts the standby, and changes the round trips to the broker while it is away.
fn restart_standby(plant: &mut Plant, round_trips: [u64; 2]) {
    plant.kill("b");
    plant.run(3 * SECOND);
    assert!(!is_ready(plant));
    set_round_trips(plant, round_trips);
    plant.boot("b");
    plant.stop_program("b");
}

fn is_ready(plant: &Plant) -> bool {
    let status = plant.world.node("a").replica.pair_status();
    status.expect("a tiebreaker").is_ready
}

#[test]
fn a_standby_gets_its_vote_back_under_a_lease_that_was_extended_for_the_link() {
    let mut plant = pair_with_failover(2);
    set_round_trips(&mut plant, [110, 110]);
    plant.run(30 * SECOND);
    restart_standby(&mut plant, [110, 110]);
    plant.run(10 * SECOND);
    let lease = plant.world.node("a").replica.members().settings.lease();
    assert_eq!(lease, Duration::from_millis(2_048));
    assert!(is_ready(&plant));
    assert_eq!(plant.starts.len(), 1);
}

#[test]
fn a_standby_gets_its_vote_back_if_the_broker_became_distant_while_it_was_away() {
    let mut plant = pair_with_failover(2);
    restart_standby(&mut plant, [200, 200]);
    plant.run(20 * SECOND);
    assert!(is_ready(&plant));
    assert_eq!((plant.sole_runner(), plant.starts.len()), ("a".into(), 1));
}

/// In the first case the standby is slow, and in the second the link is too slow for the failover time.
#[test]
fn a_standby_whose_vote_would_end_the_program_gets_it_once_the_link_is_quick() {
    for round_trips in [[1, 400], [800, 800]] {
        let mut plant = pair_with_failover(2);
        restart_standby(&mut plant, round_trips);
        for _ in 0..60 {
            plant.run(SECOND);
            assert!(!is_ready(&plant), "{round_trips:?}");
        }
        set_round_trips(&mut plant, [1, 1]);
        plant.run(10 * SECOND);
        assert!(is_ready(&plant), "{round_trips:?}");
        assert_eq!((plant.sole_runner(), plant.starts.len()), ("a".into(), 1));
    }
}
