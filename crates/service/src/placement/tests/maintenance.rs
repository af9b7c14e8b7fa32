//! Pauses, drills, and the events that an operator is told of.

use super::*;

#[test]
fn a_program_that_fails_its_check_in_a_pause_is_failing_until_it_passes() {
    let mut plant = Plant::default();
    plant.boot("a", |it| it.has_check = true);
    plant.tell("a", Placement::healthy);
    plant.put(ServiceKey::Pause.of(NAME), &0, LeaseId::NONE);
    plant.settle();
    plant.tell("a", |it, now| it.ignores_check("no answer", now));
    assert_eq!(
        plant.status().fault().as_deref(),
        Some("is failing on a: no answer")
    );
    plant.tell("a", Placement::healthy);
    assert_eq!(plant.status().state, ServiceState::Healthy);
}

#[test]
fn a_drill_is_a_trial_also_after_an_earlier_order() {
    let mut plant = Plant::of(&["a"]);
    plant.boot("b", |it| it.has_trial = true);
    plant.order(false, None);
    let (drill, _) = crate::plan_drill(&plant.keys.view(NAME), 0).unwrap();
    plant.put(ServiceKey::Drill.of(NAME), &drill, LeaseId::NONE);
    plant.settle();
    assert_eq!(plant.starts, "ab");
    assert!(plant.machines["b"].placement.is_on_trial);
}

#[test]
fn a_standby_tells_once_of_a_service_that_no_machine_can_take() {
    let mut plant = Plant::of(&["a", "b"]);
    let told_after = |plant: &mut Plant, seconds| {
        plant.run(Duration::from_secs(seconds));
        let standby = &mut plant.machines.get_mut("b").unwrap().placement;
        let news = standby.take_news(plant.now, 0);
        Vec::from_iter(news.into_iter().map(|event| event.text))
    };
    plant.tell("b", |it, _| it.set_unfit(Some("no adapter")));
    assert!(told_after(&mut plant, 60).is_empty());
    plant.power_off("a");
    assert!(told_after(&mut plant, 9).is_empty());
    let text = "failed on b: the service runs nowhere: no adapter";
    assert_eq!(told_after(&mut plant, 2), [text]);
    assert!(told_after(&mut plant, 600).is_empty());
}
