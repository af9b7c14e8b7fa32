//! The lead of a pair follows its services.

use protocol::state::store::Store;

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
