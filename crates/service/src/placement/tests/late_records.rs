//! Entries whose records arrive later, or go earlier, than they do.

use super::outage::TTL;
use super::*;
use crate::placement::late_records::RECORD_LAG;

const STRAY: LeaseId = LeaseId(1_000);

impl Plant {
    /// An entry of this machine, of which no record is to be seen.
    fn enter_without_record(&mut self, name: &'static str) {
        self.put_bytes(entry(STRAY), name.into(), STRAY);
        self.settle();
    }
}

#[test]
fn a_standbys_old_entry_is_not_taken_for_the_holder_after_an_outage() {
    let mut plant = Plant::of(&["a", "b"]);
    let (a, b) = (plant.end_session("a"), plant.end_session("b"));
    plant.enter_without_record("b");
    plant.return_from_outage("b", b);
    plant.delete(entry(STRAY));
    plant.settle();
    plant.return_from_outage("a", a);
    assert_eq!(plant.starts, "aa");
}

#[test]
fn a_planned_move_is_no_crash_even_if_the_successor_misses_the_last_record() {
    for is_missed in [false, true] {
        let mut plant = Plant::default();
        plant.boot("a", |candidacy| candidacy.is_permanent = true);
        plant.boot("b", |candidacy| candidacy.is_permanent = true);
        plant.run(SETTLE);
        let order = ServiceOrder {
            target: Some("b".to_owned()),
            ..ServiceOrder::default()
        };
        plant.put(ServiceKey::Order.of(NAME), &order, LeaseId::NONE);
        if is_missed {
            assert_eq!(plant.step("a"), Decision::GiveWay(MoveReason::Moved));
            plant.step("a");
        }
        plant.settle();
        assert_eq!(plant.starts, "ab");
        let notes = plant.machines["a"].placement.notes().into_iter();
        let ends = notes.filter(|note| note.event.kind == crate::EventKind::Stopped);
        assert_eq!(
            Vec::from_iter(ends.map(|note| note.event.reason)),
            Vec::from_iter(is_missed.then_some(Some(MoveReason::Moved)))
        );
        plant.tell("a", |placement, now| {
            let news = placement.take_news(now, 0);
            assert!(news.iter().all(|it| it.kind != crate::EventKind::Stopped));
        });
    }
}

#[test]
fn a_returning_holder_is_awaited_until_its_record_has_arrived() {
    let mut plant = Plant::of(&["a", "b"]);
    let (_, b) = (plant.end_session("a"), plant.end_session("b"));
    plant.return_from_outage("b", b);
    plant.enter_without_record("a");
    assert_eq!(plant.starts, "a");
    plant.run(TTL / 2);
    assert_eq!(plant.starts, "ab", "a record that never comes");
}

#[test]
fn a_better_machine_is_awaited_until_its_record_has_arrived() {
    let mut plant = Plant::default();
    plant.put(ServiceKey::Machine("a").of(NAME), &150, LeaseId::NONE);
    plant.boot("b", |_| {});
    plant.enter_without_record("a");
    assert_eq!(plant.starts, "");
}

#[test]
fn only_an_entry_that_stays_without_a_record_supersedes_a_kept_program() {
    let mut plant = Plant::default();
    plant.boot("a", |it| it.keeps_running = true);
    let token = plant.status().token;
    let mut a = plant.end_session("a");
    a.set_kept(token);
    plant.enter_without_record("b");
    plant.begin_session("a", a);
    plant.settle();
    let is_superseded = |plant: &Plant| {
        let placement = &plant.machines["a"].placement;
        placement.is_superseded(&plant.keys.view(NAME))
    };
    assert!(!is_superseded(&plant));
    plant.run(RECORD_LAG);
    assert!(is_superseded(&plant));
}

/// A holder whose priority is below the default one.
fn with_modest_holder(failback: Duration) -> Plant {
    let mut plant = Plant::default();
    plant.boot("a", |it| (it.priority, it.failback) = (50, Some(failback)));
    plant.run(SETTLE);
    assert_eq!(plant.starts, "a");
    plant
}

#[test]
fn a_failback_waits_for_the_record_of_a_new_entry() {
    let mut plant = with_modest_holder(Duration::ZERO);
    plant.put_bytes(entry(STRAY), "b".into(), STRAY);
    assert_eq!(plant.step("a"), Decision::Stay);
    plant.now = plant.now + RECORD_LAG;
    let failback = Decision::GiveWay(MoveReason::Failback);
    assert_eq!(plant.step("a"), failback, "a record that never comes");
}

#[test]
fn a_standby_whose_record_goes_before_its_entry_causes_no_failback() {
    let mut plant = with_modest_holder(30 * SECOND);
    plant.boot("b", |it| it.priority = 10);
    plant.run(60 * SECOND);
    let standby = plant.machines.remove("b").unwrap();
    plant.delete(ServiceKey::Candidate(standby.lease).of(NAME));
    assert_eq!(plant.step("a"), Decision::Stay);
}
