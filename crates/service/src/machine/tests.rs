//! Cases in which placement and supervision act on each other.

use super::*;
use crate::{Fitness, GRACE, Health, Repeat, Signal, Timing, Verdict};

const TOKEN: u64 = 7;
const UNTIL: Time = Time(1_000_000_000);

/// A machine that has started its program at time 0.
fn holder(keeps_running: bool) -> Machine {
    let candidacy = Candidacy {
        keeps_running,
        ..Candidacy::new("gw-1")
    };
    let rules = Rules {
        timing: Timing::new(GRACE, None, 0).unwrap(),
        repeat: Repeat::Always,
        on_demote: false,
        demotes_each_run: false,
    };
    let (mut machine, view) = (Machine::new(candidacy, Some(rules)), ServiceView::default());
    machine.place(&view, Seat::Outside, Time(0));
    machine.placement.start(&view, TOKEN, Time(0), 0);
    let grant = Grant {
        token: TOKEN,
        term: 1,
        until: UNTIL,
    };
    assert!(spawns(&machine.step(Input::Granted(grant), Time(0))));
    machine
}

fn spawns(outputs: &[Output]) -> bool {
    matches!(outputs, [Output::Spawn { .. }])
}

/// Lets the program end at once, so many times. Returns the time of its last end.
fn end_repeatedly(machine: &mut Machine, code: u8, times: u32) -> Time {
    let mut now = Time(0);
    for run in 0..times {
        if run > 0 {
            now = machine.deadline(now).unwrap();
            assert!(spawns(&machine.step(Input::Tick, now)));
        }
        machine.step(Input::Exited(code), now);
        assert_eq!(machine.step(Input::Gone, now), []);
    }
    now
}

#[test]
fn the_third_crash_fails_the_machine() {
    for (crashes, fitness) in [(2, Fitness::Fit), (3, Fitness::Failed)] {
        let mut machine = holder(false);
        end_repeatedly(&mut machine, 9, crashes);
        let record = machine.placement.record();
        assert_eq!(
            (record.fitness, record.why.as_deref()),
            (fitness, Some("exit code 9"))
        );
    }
}

#[test]
fn a_failed_check_ends_the_program_and_counts_once() {
    let mut machine = holder(false);
    let outputs = machine.step(
        Input::Checked(Verdict::Unhealthy("no answer".into())),
        Time(0),
    );
    assert!(matches!(
        outputs[..],
        [Output::Stop {
            signal: Signal::TERM,
            ..
        }]
    ));
    end_repeatedly(&mut machine, 143, 1);
    let record = machine.placement.record();
    assert_eq!((record.health, record.failures), (Some(Health::Failing), 1));
    assert_eq!(record.why.as_deref(), Some("no answer"));
}

#[test]
fn an_order_ends_the_delay_of_a_restart() {
    let mut machine = holder(false);
    let now = end_repeatedly(&mut machine, 1, 10);
    assert_eq!(machine.deadline(now), Some(now + Duration::from_secs(30)));
    let ordered = ServiceView {
        order_revision: 20,
        ..ServiceView::default()
    };
    machine.place(&ordered, Seat::Holding(TOKEN), now);
    assert!(spawns(&machine.step(Input::Tick, now)));
}

#[test]
fn an_order_to_stop_does_not_start_the_program_first() {
    let mut machine = holder(false);
    let now = end_repeatedly(&mut machine, 1, 10);
    let mut stopped = ServiceView {
        order_revision: 20,
        ..ServiceView::default()
    };
    stopped.order.stopped = true;
    machine.place(&stopped, Seat::Holding(TOKEN), now);
    assert_eq!(machine.step(Input::Tick, now), []);
    assert_eq!(
        machine.step(Input::GiveWay(TOKEN), now),
        [Output::Vacate(TOKEN)]
    );
}

#[test]
fn a_kept_program_runs_until_it_is_superseded() {
    assert!(!holder(false).outlasts_claim(TOKEN));
    let mut machine = holder(true);
    assert!(machine.outlasts_claim(TOKEN));
    let mut view = ServiceView::default();
    machine.place(&view, Seat::Outside, UNTIL);
    assert_eq!(machine.step(Input::Tick, UNTIL), []);
    view.order.stopped = true;
    machine.place(&view, Seat::Outside, UNTIL);
    assert_eq!(machine.step(Input::Tick, UNTIL), [Output::Kill]);
    assert!(!machine.resumes());
}

#[test]
fn an_outage_does_not_cut_the_grace_of_a_kept_program_short() {
    let mut machine = holder(true);
    machine.step(Input::Signal(Signal::TERM), UNTIL);
    assert!(machine.outlasts_claim(TOKEN));
    assert_eq!(machine.step(Input::Tick, UNTIL), []);
}

#[test]
fn a_program_that_gives_way_is_not_kept() {
    let mut machine = holder(true);
    machine.step(Input::GiveWay(TOKEN), UNTIL);
    assert!(!machine.outlasts_claim(TOKEN));
    // The claim outlasts the program while the last files are stored.
    machine.step(Input::Gone, UNTIL);
    assert!(!machine.outlasts_claim(TOKEN));

    let mut machine = holder(true);
    assert!(machine.outlasts_claim(TOKEN));
    machine.step(Input::GiveWay(TOKEN), UNTIL);
    assert_eq!(machine.step(Input::Gone, UNTIL), [Output::Vacate(TOKEN)]);
    assert!(!machine.resumes());
}
