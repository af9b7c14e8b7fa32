//! The preferred machine `b` crashes with its candidate, and `a` is healthy.

use super::*;

impl Plant {
    /// `b` has just taken the service from `a`.
    fn after_failback() -> Plant {
        let mut plant = Plant::of(&["a"]);
        plant.boot_b();
        assert_eq!(plant.seconds_to_failback(), 1);
        plant
    }

    fn boot_b(&mut self) {
        self.boot("b", preferred(Some(SECOND)));
    }

    fn reboot_b(&mut self) -> u32 {
        self.power_off("b");
        self.boot_b();
        self.seconds_to_failback()
    }

    fn seconds_to_failback(&mut self) -> u32 {
        let has_moved = |_: &u32| {
            self.run(SECOND);
            self.status().machine.as_deref() == Some("b")
        };
        (1..3_600).find(has_moved).expect("a failback")
    }
}

#[test]
fn one_reboot_delays_no_failback_and_each_further_crash_doubles_the_pause() {
    let mut plant = Plant::after_failback();
    let waits = [(); 8].map(|()| plant.reboot_b());
    assert_eq!(waits, [1, 61, 121, 241, 481, 961, 1_921, 1_921]);
}

#[test]
fn a_run_of_ten_minutes_ends_the_streak() {
    let mut plant = Plant::after_failback();
    let waits = [0, 599, 600, 0].map(|run| {
        plant.run(run * SECOND);
        plant.reboot_b()
    });
    assert_eq!(waits, [1, 61, 1, 61]);
}

#[test]
fn a_shutdown_counts_only_after_a_failure_or_right_after_the_start() {
    for (run, has_failed, wait) in [(20, false, 1), (20, true, 61), (1, false, 61)] {
        let mut plant = Plant::after_failback();
        let waits = [(); 2].map(|()| {
            plant.run(run * SECOND);
            plant.tell("b", |placement, now| {
                if has_failed {
                    placement.crashed("it threw", now);
                }
                placement.shut_down_at(now);
            });
            assert_eq!(plant.last_move().ends_with("it threw"), has_failed);
            plant.reboot_b()
        });
        assert_eq!(waits, [1, wait], "{run} s, failed: {has_failed}");
    }
}

#[test]
fn a_holder_that_was_cut_off_has_not_crashed() {
    let mut plant = Plant::after_failback();
    for _ in 0..3 {
        let b = plant.end_session("b");
        plant.settle();
        plant.begin_session("b", b);
        plant.settle();
        assert_eq!(plant.seconds_to_failback(), 1);
    }
    assert_eq!(plant.reboot_b(), 1);
}

#[test]
fn a_machine_in_a_crash_loop_takes_a_free_service_and_an_order_forgives_it() {
    let helps: [fn(&mut Plant); 2] = [|it| it.power_off("a"), |it| it.order(false, None)];
    for help in helps {
        let mut plant = Plant::after_failback();
        plant.reboot_b();
        plant.power_off("b");
        plant.boot_b();
        let standby = plant.status().standbys[0].in_words();
        assert_eq!(standby, "b is ready (its last 2 runs ended early)");
        help(&mut plant);
        assert_eq!(plant.seconds_to_failback(), 1);
    }
}

#[test]
fn a_process_that_is_back_before_its_old_claim_has_ended_does_not_keep_the_service() {
    let mut plant = Plant::after_failback();
    for _ in 0..3 {
        let dead = plant.machines.remove("b").unwrap();
        plant.boot_b();
        plant.machines.insert("dead", dead);
        plant.power_off("dead");
    }
    plant.run(59 * SECOND);
    assert_eq!(plant.starts, "abbba");
}

#[test]
fn a_crash_counts_although_no_other_machine_saw_the_start() {
    let mut plant = Plant::of(&["a"]);
    for _ in 0..2 {
        plant.boot_b();
        plant.now = plant.now + SECOND;
        assert_eq!(plant.step("a"), Decision::GiveWay(MoveReason::Failback));
        let a = plant.end_session("a");
        plant.end_session("b");
        plant.begin_session("a", a);
        plant.settle();
        assert_eq!(
            plant.last_move(),
            "a gave way to a higher priority: then b went down, hung or lost its connection"
        );
    }
    plant.boot_b();
    assert_eq!(plant.seconds_to_failback(), 61);
    assert_eq!(plant.last_move(), "a gave way to a higher priority");
}

#[test]
fn a_move_says_that_its_target_vanished_before_it_recorded_its_start() {
    let mut plant = Plant::of(&["a", "b", "c"]);
    let b = plant.machines.remove("b").unwrap();
    plant.order(false, Some("b"));
    plant.machines.insert("b", b);
    plant.power_off("b");
    assert_eq!(
        (&*plant.starts, &*plant.last_move()),
        (
            "ac",
            "an operator moved it from a: then b went down, hung or lost its connection"
        )
    );
}

#[test]
fn only_the_latest_machines_are_remembered_and_none_without_a_record() {
    for (has_record, remembered) in [(true, 16), (false, 0)] {
        let mut plant = Plant::of(&["a"]);
        plant.tell("a", |placement, _| placement.set_unfit(Some("no adapter")));
        for lease in (1_000_000..1_000_020).map(LeaseId) {
            let record = CandidateRecord {
                machine: lease.to_string(),
                ..CandidateRecord::default()
            };
            let keys = [ServiceKey::Candidate(lease).of(NAME), entry(lease)];
            for key in keys.clone().into_iter().skip(usize::from(!has_record)) {
                plant.put(key, &record, lease);
            }
            plant.settle();
            keys.into_iter().for_each(|key| plant.delete(key));
            plant.settle();
        }
        let known = plant.machines["a"].placement.record().streaks;
        assert_eq!(known.keys().filter(|name| *name != "a").count(), remembered);
    }
}

#[test]
fn a_drill_tries_a_ready_standby_that_has_crashed_or_stalled_before() {
    let mut plant = Plant::after_failback();
    plant.reboot_b();
    plant.power_off("b");
    plant.boot_b();
    (0..2).for_each(|_| plant.tell("b", Placement::stalled));
    plant.boot("c", |_| {});
    plant.starts.clear();
    assert_eq!(plant.drill(), "has passed");
    assert!(plant.starts.starts_with("cba"), "{}", plant.starts);
}
