//! Candidates whose directories differ.

use super::*;
use crate::StandbyState;
use crate::files::{Behind, OwnFiles};

impl Plant {
    /// `a` holds the service, and has written this record.
    fn with_custody(behind: Option<Behind>) -> Plant {
        let mut plant = Plant::of(&["a", "b"]);
        ["a", "b"]
            .iter()
            .for_each(|name| plant.report(name, |_| {}));
        plant.record_custody(behind);
        plant
    }

    fn record_custody(&mut self, behind: Option<Behind>) {
        let custody = Custody {
            machine: "a".into(),
            is_open: true,
            behind,
            ..Custody::default()
        };
        self.put(ServiceKey::Custody.of(NAME), &custody, LeaseId::NONE);
        self.run(SETTLE);
        self.settle();
    }

    fn report(&mut self, name: &str, set: impl FnOnce(&mut FilesReport)) {
        let mut report = FilesReport::default();
        set(&mut report);
        self.tell(name, |placement, _| placement.set_files(report));
    }

    fn holder_after_stop(&mut self, meanwhile: impl FnOnce(&mut Plant)) -> Option<String> {
        self.order(true, None);
        meanwhile(self);
        self.order(false, Some("b"));
        self.run(SETTLE);
        self.status().machine
    }
}

#[test]
fn a_service_whose_copy_is_behind_outstays_a_drain_and_waits_for_its_machine() {
    let mut plant = Plant::with_custody(Some(Behind::default()));
    plant.put(ServiceKey::drain("a"), &"", LeaseId::NONE);
    plant.settle();
    assert_eq!(plant.status().state, ServiceState::Running);
    plant.power_off("a");
    plant.run(60 * SECOND);
    assert_eq!(plant.status().state, ServiceState::Down);
    plant.record_custody(Some(Behind {
        accepted: true,
        ..Behind::default()
    }));
    assert_eq!(plant.status().machine.unwrap(), "b");
}

#[test]
fn the_machine_that_may_have_the_last_writes_comes_first() {
    let mut plant = Plant::with_custody(None);
    plant.holder_after_stop(|_| {});
    assert!(
        plant.starts.replace(' ', "").starts_with("aa"),
        "{}",
        plant.starts
    );
}

#[test]
fn without_a_copy_no_empty_machine_starts_while_another_has_files() {
    let holder = Plant::of(&["a", "b"]).holder_after_stop(|plant| {
        plant.report("a", |it| {
            (it.record.is_ahead, it.obstacle) = (true, Some("read-only".into()))
        });
        plant.report("b", |it| it.lacks_copy = true);
    });
    assert_eq!(holder, None);
}

#[test]
fn a_standby_that_could_not_restore_the_files_is_unfit() {
    let mut plant = Plant::with_custody(None);
    plant.report("b", |it| it.obstacle = Some("no space".into()));
    assert_eq!(plant.status().standbys[0].state, StandbyState::Unfit);
}

#[test]
fn a_standby_records_the_fault_of_a_holder_without_a_directory_and_its_end() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.report("b", |_| {});
    let owed = |plant: &Plant| {
        plant.machines["b"]
            .placement
            .custody_for_holder(&plant.keys.view(NAME))
    };
    for (fault, pinned) in [(Some("too large"), Some("a")), (None, None)] {
        assert_eq!(owed(&plant), None);
        plant.tell("a", |placement, _| placement.set_files_fault(fault));
        let custody = owed(&plant).unwrap();
        assert_eq!(custody.pins(), pinned);
        plant.put(ServiceKey::Custody.of(NAME), &custody, LeaseId::NONE);
    }
}

#[test]
fn the_status_names_a_machine_with_unsaved_changes() {
    let mut plant = Plant::of(&["a", "b"]);
    assert!(plant.status().files_warnings.is_empty());
    plant.report("a", |_| {});
    plant.report("b", |it| it.record.has_unsaved = true);
    assert!(plant.status().files_warnings[0].contains("changes that only b has"));
}

#[test]
fn a_machine_without_a_directory_is_unfit_until_the_last_holder_has_none_either() {
    for is_drained in [false, true] {
        let mut plant = Plant::with_custody(None);
        plant.power_off("b");
        plant.boot("b", |it| it.lacks_directory = true);
        assert_eq!(plant.status().standbys[0].state, StandbyState::Unfit);
        plant.power_off("a");
        plant.run(60 * SECOND);
        assert_eq!(plant.status().state, ServiceState::Down);
        if is_drained {
            plant.put(ServiceKey::drain("a"), &"", LeaseId::NONE);
        }
        plant.boot("a", |it| it.lacks_directory = true);
        plant.run(SETTLE);
        assert_eq!(
            plant.status().machine.unwrap(),
            if is_drained { "b" } else { "a" }
        );
    }
}

#[test]
fn an_empty_directory_is_a_problem_unless_the_service_has_only_one_machine() {
    let mut plant = Plant::of(&["a"]);
    plant.report("a", |it| it.record.is_empty = true);
    assert!(plant.status().is_ok());
    assert!(plant.status().files_warnings[0].contains("has never held a file"));
    plant.boot("b", |_| {});
    assert!(plant.status().problems[0].contains("the sync-dir on a has never held a file"));
    assert_eq!(plant.status().survives, 0);
}

#[test]
fn newer_files_on_a_standby_are_a_problem() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.report("b", |it| it.is_left_behind = true);
    assert!(
        plant.status().problems[0].starts_with("has trouble on b: newer files were left behind")
    );
}

#[test]
fn a_drill_fails_and_returns_if_the_files_did_not_arrive() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    for name in ["a", "b", "c"] {
        plant.report(name, |it| it.shortfall = Some("no files"));
    }
    assert_eq!(
        plant.drill(),
        "has failed: the service did not work on b: no files"
    );
    assert_eq!(plant.starts, "aba");
    assert_eq!(plant.status().drill.unwrap().legs[1].failure, None);
}

#[test]
fn a_choice_is_planned_only_if_it_can_take_effect_now() {
    let plan = |plant: &Plant, machine, wants_own| {
        let planned = crate::files::plan_choice(&plant.keys.view(NAME), machine, wants_own);
        planned.map(|(choice, _)| (choice.machine, choice.keeps_own))
    };
    let mut plant = Plant::with_custody(None);
    assert!(plan(&plant, "b", true).is_err() && plan(&plant, "b", false).is_err());
    plant.report("b", |it| {
        it.obstacle = Some("other files".into());
        it.record.own_files = Some(OwnFiles {
            awaits_choice: true,
            ..OwnFiles::default()
        });
    });
    assert_eq!(
        plant.status().problems,
        ["has no ready standby: b is unfit (other files)"]
    );
    assert_eq!(plan(&plant, "b", true), Ok(("b".into(), true)));
    for (machine, wants_own) in [("a", true), ("a", false), ("b", false), ("laptop", false)] {
        assert_eq!(plan(&plant, machine, wants_own), Ok(("b".into(), false)));
    }
    let refusal = |plant: &Plant, machine| plan(plant, machine, true).unwrap_err();
    assert!(refusal(&plant, "laptop").contains("--machine b"));
    plant.record_custody(Some(Behind::default()));
    assert!(refusal(&plant, "b").contains("accept-copy"));
    plant.put(ServiceKey::drain("b"), &"", LeaseId::NONE);
    plant.settle();
    assert!(refusal(&plant, "b").contains("undrain"));
    plant.order(true, None);
    assert!(refusal(&plant, "b").contains("start it"));
}

#[test]
fn a_standby_that_lacks_code_is_unfit_but_remains_the_last_resort() {
    let mut plant = Plant::with_custody(None);
    plant.report("b", |it| it.missing_code = Some("no add-on".into()));
    assert_eq!(plant.status().standbys[0].state, StandbyState::Unfit);
    assert!(crate::plan_drill(&plant.keys.view(NAME), 0).is_err());
    plant.power_off("a");
    plant.run(60 * SECOND);
    assert_eq!(plant.status().machine.unwrap(), "b");
    assert!(plant.status().problems.concat().contains("no add-on"));
}
