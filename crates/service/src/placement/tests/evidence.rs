//! Stories in which "healthy" and "ready" need evidence.

use super::*;

fn checked(priority: u32) -> impl FnOnce(&mut Candidacy) {
    move |it| {
        (it.priority, it.failback, it.has_check, it.has_trial) =
            (priority, Some(SECOND), true, true)
    }
}

impl Plant {
    /// The seconds until the service next starts somewhere.
    fn seconds_until_move(&mut self) -> u32 {
        let starts = self.starts.len();
        let has_moved = |_: &u32| {
            self.run(SECOND);
            self.starts.len() > starts
        };
        (1..10_000).find(has_moved).expect("a move")
    }
}

#[test]
fn a_failback_to_a_program_that_never_gets_ready_is_short_and_ever_rarer() {
    for (has_been_ready, trials) in [(true, [10, 10, 10]), (false, [10, 20, 40])] {
        let mut plant = Plant::default();
        plant.boot("b", checked(100));
        plant.boot("a", checked(150));
        plant.tell("a", |it, _| it.ready_in = has_been_ready.then_some(SECOND));
        for (pause, trial) in [1, 61, 121].into_iter().zip(trials) {
            plant.tell("b", Placement::healthy);
            assert_eq!(
                (plant.seconds_until_move(), plant.seconds_until_move()),
                (pause, trial)
            );
        }
    }
}

#[test]
fn a_job_on_trial_has_time_for_its_runs() {
    let mut plant = Plant::default();
    plant.boot("b", checked(100));
    plant.tell("b", Placement::healthy);
    plant.tell("b", |it, now| assert!(it.ended_cleanly(15 * SECOND, now)));
    plant.boot("a", checked(150));
    assert_eq!(
        (plant.seconds_until_move(), plant.seconds_until_move()),
        (1, 75)
    );
}

#[test]
fn a_check_that_cannot_run_ends_the_program_only_for_a_fit_standby() {
    let mut plant = Plant::default();
    plant.boot("a", checked(100));
    plant.boot("b", checked(100));
    plant.tell("a", Placement::healthy);
    for (name, is_excused) in [("a", false), ("b", true)] {
        plant.tell(name, |it, _| {
            it.set_obstacle(Some(Obstacle::Check("gone".into())))
        });
        plant.tell("a", |it, now| assert_eq!(it.excuses_check(now), is_excused));
    }
    assert_eq!(plant.status().problems, ["is starting on a: gone"]);
}

#[test]
fn after_a_loss_a_sound_standby_comes_before_a_failed_one_that_waits_for_its_failback() {
    let mut plant = Plant::default();
    plant.boot("a", preferred(Some(600 * SECOND)));
    plant.boot("b", |_| {});
    plant.boot("c", |_| {});
    plant.run(SETTLE);
    plant.crash("a", 3, Duration::ZERO);
    plant.run(100 * SECOND);
    assert_eq!(plant.status().standbys[0].machine, "a");
    plant.power_off("b");
    assert_eq!(plant.starts, "abc");
}

#[test]
fn a_start_after_a_loss_gets_its_whole_time() {
    let mut plant = Plant::default();
    plant.boot("a", checked(100));
    plant.boot("b", checked(100));
    plant.tell("a", Placement::healthy);
    let a = plant.end_session("a");
    plant.settle();
    plant.run(SETTLE);
    plant.begin_session("a", a);
    plant.settle();
    plant.run(80 * SECOND);
    assert_eq!(plant.status().problems, ["is starting on b"]);
}

#[test]
fn a_machine_that_failed_is_not_ready_until_it_is_repaired() {
    let mut plant = Plant::of(&["a", "b"]);
    plant.crash("a", 3, Duration::ZERO);
    plant.run(3_600 * SECOND);
    assert_eq!(
        plant.status().problems,
        ["has no ready standby: a has failed (exit code 1)"]
    );
    assert_eq!(plant.status().survives, 0);
    plant.order(false, Some("b"));
    assert!(!plant.status().is_ok(), "an order for another machine");
    plant.tell("a", Placement::program_changed);
    assert_eq!((plant.status().is_ok(), plant.status().survives), (true, 1));
}

#[test]
fn slow_failures_of_preferred_machines_do_not_keep_a_repaired_one_waiting() {
    let mut plant = Plant::default();
    for (name, priority) in [("c", 100), ("a", 150), ("b", 150)] {
        plant.boot(name, |it| (it.priority, it.has_check) = (priority, true));
    }
    for _ in 0..6 {
        plant.run(90 * SECOND);
        let holder = plant.status().machine.unwrap();
        plant.tell(&holder, |it, now| it.unhealthy("no answer", now));
    }
    assert_eq!(plant.starts, "cabcabc");
}

#[test]
fn a_program_that_mostly_starts_and_hardly_works_gives_way() {
    let mut plant = Plant::default();
    plant.boot("a", checked(100));
    plant.boot("b", checked(100));
    for _ in 0..3 {
        plant.tell("a", Placement::restarted);
        plant.run(60 * SECOND);
        plant.tell("a", Placement::healthy);
        // As a promotion does that copies the program.
        plant.tell("a", Placement::program_changed);
        plant.crash("a", 1, 10 * SECOND);
    }
    assert_eq!(plant.starts, "ab");
}

#[test]
fn an_obstacle_ends_no_working_program_and_only_a_certain_one_bars_a_start() {
    for (obstacle, starts) in [
        (Obstacle::Certain("gone".into()), "a"),
        (Obstacle::Likely("gone".into()), "ab"),
    ] {
        let mut plant = Plant::of(&["a", "b"]);
        for name in ["a", "b"] {
            plant.tell(name, |it, _| it.set_obstacle(Some(obstacle.clone())));
        }
        assert_eq!(
            plant.status().problems,
            [
                "has no ready standby: b is unfit (gone)",
                "might not start again on a: gone"
            ]
        );
        plant.crash("a", 3, Duration::ZERO);
        assert_eq!(plant.starts, starts);
    }
}

#[test]
fn a_program_that_restarts_itself_gets_a_new_start_period_and_one_that_keeps_ending_does_not() {
    let mut plant = Plant::default();
    plant.boot("a", checked(100));
    plant.boot("b", checked(100));
    plant.tell("a", Placement::healthy);
    plant.run(60 * SECOND);
    plant.tell("a", |it, now| {
        assert!(it.ended_cleanly(60 * SECOND, now) && it.excuses_check(now))
    });
    assert_eq!(plant.status().state, ServiceState::Starting);
    for goes_on in [true, true, false] {
        plant.run(6 * SECOND);
        plant.tell("a", |it, now| {
            assert_eq!(
                (it.ended_cleanly(6 * SECOND, now), it.excuses_check(now)),
                (goes_on, false)
            )
        });
    }
    assert_eq!(plant.starts, "ab");
}

#[test]
fn a_check_that_passes_during_the_promotion_is_no_health_yet() {
    let mut plant = Plant::default();
    plant.boot("a", |it| (it.has_check, it.promotes) = (true, true));
    plant.tell("a", Placement::healthy);
    assert_eq!(plant.status().state, ServiceState::Starting);
    plant.tell("a", Placement::promoted);
    assert_eq!(plant.status().state, ServiceState::Healthy);
}
