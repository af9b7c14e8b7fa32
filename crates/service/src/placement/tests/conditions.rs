//! Conditions of the active machine `a`, and when they move the service.

use super::*;
use crate::files::FilesReport;

fn missing() -> Option<Obstacle> {
    Some(Obstacle::Likely("gone".into()))
}

impl Plant {
    /// The program is stopped for lack of a renewal, and started again under the same claim.
    fn interrupt(&mut self, name: &str) {
        self.run(5 * SECOND);
        self.tell(name, |it, now| {
            it.interrupted(now);
            it.was_overdue();
            it.restarted(now);
        });
    }

    /// The claim of `a` runs out, and `a` is back before the standby.
    fn lapse(&mut self, has_stalled: bool) {
        self.run(5 * SECOND);
        let (mut a, b) = (self.end_session("a"), self.end_session("b"));
        if has_stalled {
            a.stalled(self.now);
        }
        self.return_from_outage("a", a);
        self.return_from_outage("b", b);
    }
}

#[test]
fn each_lasting_obstacle_of_the_holder_is_reported_and_moves_the_service() {
    let faults: [fn(&mut Placement, Time); 4] = [
        |it, _| it.set_obstacle(Some(Obstacle::Certain("gone".into()))),
        |it, _| it.set_obstacle(missing()),
        |it, _| it.set_obstacle(Some(Obstacle::Check("gone".into()))),
        |it, _| {
            it.set_files(FilesReport {
                unwritable: Some("gone".into()),
                ..FilesReport::default()
            })
        },
    ];
    for fault in faults {
        let mut plant = Plant::of(&["a", "b"]);
        plant.order(false, Some("a"));
        plant.tell("a", fault);
        plant.run(4 * SECOND);
        assert_eq!(
            plant.status().problems,
            ["might not start again on a: gone"]
        );
        plant.run(3_600 * SECOND);
        assert_eq!(
            (&*plant.starts, &*plant.last_move()),
            ("ab", "a became unfit: gone")
        );
    }
}

#[test]
fn a_working_program_stays_unless_a_standby_is_really_better() {
    let reasons: [fn(&mut Plant); 7] = [
        |it| it.tell("a", |it, _| it.set_obstacle(None)),
        |it| it.tell("b", |it, _| it.set_obstacle(missing())),
        |it| it.tell("a", |it, _| it.set_files_fault(Some("too large"))),
        |it| {
            it.put(ServiceKey::Pause.of(NAME), &0, LeaseId::NONE);
            it.settle();
        },
        |it| {
            it.tell("b", |it, _| {
                (it.back_off.failed_token, it.candidacy.failback) = (Some(1), Some(3_600 * SECOND));
                it.candidacy.priority = 150;
            })
        },
        |it| {
            for name in ["a", "b"] {
                let mut definition = Definition::default();
                definition.set("command", &[format!("collect-{name}")], "gw");
                it.tell(name, |it, _| it.candidacy.definition = Some(definition));
            }
        },
        |it| {
            let b = it.machines.remove("b").unwrap();
            it.delete(ServiceKey::Candidate(b.lease).of(NAME));
            it.settle();
        },
    ];
    for (number, reason) in reasons.into_iter().enumerate() {
        let mut plant = Plant::of(&["a", "b"]);
        plant.tell("a", |it, _| it.set_obstacle(missing()));
        plant.run(4 * SECOND);
        reason(&mut plant);
        plant.run(600 * SECOND);
        assert_eq!(
            (&*plant.starts, &*plant.status().machine.unwrap()),
            ("a", "a"),
            "{number}"
        );
    }
}

#[test]
fn an_obstacle_that_follows_the_service_moves_it_ever_more_rarely() {
    let mut plant = Plant::of(&["a", "b"]);
    let stays = ["a", "b", "a", "b", "a"].map(|name| {
        let (since, starts) = (plant.now, plant.starts.len());
        plant.tell(name, |it, _| it.set_obstacle(missing()));
        while plant.starts.len() == starts && plant.now < since + 60 * SECOND {
            plant.run(SECOND);
        }
        plant.tell(name, |it, _| it.set_obstacle(None));
        plant.now.since(since).as_secs()
    });
    assert_eq!(stays, [5, 5, 10, 10, 20]);
}

#[test]
fn a_stalling_holder_gives_way_at_its_second_restart_and_takes_nothing_back_for_ten_minutes() {
    let mut plant = Plant::default();
    plant.boot("a", preferred(Some(SECOND)));
    plant.boot("b", |_| {});
    for starts in ["a", "ab"] {
        plant.tell("a", Placement::stalled);
        plant.interrupt("a");
        assert_eq!(plant.starts, starts);
    }
    let cause = "a became unfit: the program had to be restarted 2 times because the machine keeps stalling";
    assert!(
        plant.last_move().starts_with(cause),
        "{}",
        plant.last_move()
    );
    assert!(plant.status().is_ok(), "{:?}", plant.status());
    plant.run(599 * SECOND);
    assert_eq!(plant.starts, "ab");
    plant.run(2 * SECOND);
    assert_eq!(plant.starts, "aba");
}

#[test]
fn claims_that_run_out_move_the_service_after_stalls_but_not_after_outages() {
    for (has_stalled, holder) in [(true, "b"), (false, "a")] {
        let mut plant = Plant::of(&["a", "b"]);
        (0..4).for_each(|_| {
            if plant.starts.ends_with('a') {
                plant.lapse(has_stalled);
            }
        });
        assert_eq!(plant.status().machine.unwrap(), holder);
        assert!(plant.status().is_ok(), "{:?}", plant.status());
    }
}

#[test]
fn restarts_that_a_stalling_standby_causes_are_reported_and_move_nothing() {
    let mut plant = Plant::of(&["a", "b"]);
    for _ in 0..3 {
        assert!(plant.status().is_ok());
        plant.tell("b", Placement::stalled);
        plant.interrupt("a");
    }
    let status = plant.status();
    assert!(
        status.problems[0].starts_with("has trouble on a: the program had to be restarted 3 times")
    );
    assert!(
        status.standbys[0]
            .in_words()
            .starts_with("b is ready (it has stalled 3 times")
    );
    plant.run(60 * SECOND);
    assert!(plant.status().is_ok());
    plant.run(3_600 * SECOND);
    assert_eq!(plant.starts, "a");
}

#[test]
fn rare_restarts_do_not_add_up_and_an_order_forgives_frequent_ones() {
    let mut plant = Plant::of(&["a", "b"]);
    for _ in 0..5 {
        plant.run(600 * SECOND);
        plant.interrupt("a");
    }
    assert_eq!(plant.starts, "a");
    (0..2).for_each(|_| plant.interrupt("a"));
    assert_eq!(plant.starts, "ab");
    plant.order(false, Some("a"));
    assert_eq!(plant.starts, "aba");
}

#[test]
fn a_program_runs_only_once_it_was_started_and_the_status_says_when() {
    let mut plant = Plant::default();
    plant.begin_session("a", Placement::new(Candidacy::new("a")).supervised(true));
    plant.settle();
    for since_ms in [7_000, 14_000] {
        plant.run(7 * SECOND);
        assert_eq!(plant.status().state, ServiceState::Starting);
        plant.tell("a", Placement::restarted);
        let status = plant.status();
        assert_eq!(
            (status.state, status.since_ms),
            (ServiceState::Running, Some(since_ms))
        );
        plant.tell("a", Placement::interrupted);
    }
}

#[test]
fn an_entry_that_its_machine_no_longer_confirms_is_not_running() {
    let mut plant = Plant::of(&["a"]);
    let old = plant.machines.remove("a").unwrap();
    plant.begin_session("a", old.placement);
    plant.settle();
    assert_eq!(plant.status().state, ServiceState::Stopping);
    plant.end_session("a");
    plant.delete(ServiceKey::Candidate(old.lease).of(NAME));
    assert_eq!(plant.status().state, ServiceState::Starting);
}
