//! A changed configuration does not move the service.

use super::*;

const RETURN: Duration = Duration::from_secs(10);

/// `a` holds the service, and `b` and `c` would come before it.
fn plant() -> Plant {
    let mut plant = Plant::of(&["a"]);
    plant.boot("b", |it| it.priority = 200);
    plant.boot("c", |it| it.priority = 150);
    plant.run(SETTLE);
    plant
}

fn end_for_a_change(plant: &mut Plant, name: &str) {
    let view = plant.keys.view(NAME);
    let placement = &mut plant.machines.get_mut(name).unwrap().placement;
    placement.announce_return(RETURN);
    if let Some(start) = placement.take_return(&view) {
        plant.put(ServiceKey::Start.of(NAME), &start, LeaseId::NONE);
    }
    plant.power_off(name);
}

#[test]
fn the_holder_comes_first_once_even_for_a_standby_that_was_replaced_too() {
    let mut plant = plant();
    end_for_a_change(&mut plant, "b");
    end_for_a_change(&mut plant, "a");
    plant.boot("b", |it| it.priority = 200);
    plant.run(RETURN - SECOND);
    assert_eq!(plant.starts, "a");
    plant.boot("a", |_| {});
    assert_eq!(plant.starts, "aa");
    plant.power_off("a");
    assert_eq!(plant.starts, "aab");
}

/// Each end counts as a crash here, since the holder does not say that it leaves.
#[test]
fn earlier_crashes_do_not_keep_the_holder_from_returning() {
    let mut plant = plant();
    for _ in 0..3 {
        end_for_a_change(&mut plant, "a");
        plant.boot("a", |_| {});
        plant.run(SETTLE);
    }
    assert_eq!(plant.starts, "aaaa");
}

#[test]
fn a_holder_that_does_not_return_is_replaced() {
    let mut plant = plant();
    end_for_a_change(&mut plant, "a");
    plant.run(RETURN);
    assert_eq!(plant.starts, "ab");
}

#[test]
fn a_new_priority_sorts_the_standbys_and_a_new_failback_counts() {
    let mut plant = plant();
    let mut new = Candidacy::new("c");
    new.priority = 250;
    plant.tell("c", |it, now| it.reconfigure(&new, now));
    plant.run(60 * SECOND);
    assert_eq!(plant.starts, "a");
    new.failback = Some(SECOND);
    plant.tell("c", |it, now| it.reconfigure(&new, now));
    plant.run(SETTLE);
    assert_eq!(plant.starts, "ac");
}

#[test]
fn a_program_whose_check_is_removed_no_longer_waits_for_it() {
    let mut plant = Plant::default();
    plant.boot("a", |it| it.has_check = true);
    let health = |plant: &Plant| plant.machines["a"].placement.record().health;
    assert_eq!(health(&plant), Some(Health::Starting));
    plant.tell("a", |it, now| it.reconfigure(&Candidacy::new("a"), now));
    assert_eq!(health(&plant), Some(Health::Running));
}
