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
fn the_signal_of_a_crash_is_named() {
    for (code, why) in [(139, "exit code 139, SIGSEGV"), (128, "exit code 128")] {
        let mut machine = holder(false);
        end_repeatedly(&mut machine, code, 1);
        assert_eq!(machine.placement.record().why.as_deref(), Some(why));
    }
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

fn paused() -> ServiceView {
    ServiceView {
        is_paused: true,
        ..ServiceView::default()
    }
}

fn stops(outputs: &[Output]) -> bool {
    matches!(
        outputs,
        [Output::Stop {
            signal: Signal::TERM,
            ..
        }]
    )
}

#[test]
fn an_order_restarts_the_program_once_and_is_no_failure() {
    let (mut machine, now) = (holder(false), Time(0));
    let order = |token| ServiceView {
        restart: Some((status::Restart { token }, 20)),
        ..ServiceView::default()
    };
    machine.place(&order(TOKEN - 1), Seat::Holding(TOKEN), now);
    assert_eq!(
        machine.step(Input::Tick, now),
        [],
        "meant for another claim"
    );

    machine.place(&order(TOKEN), Seat::Holding(TOKEN), now);
    assert!(stops(&machine.step(Input::Tick, now)));
    let restarted = |machine: &Machine| machine.placement.record().maintenance.unwrap().restarted;
    assert_eq!(machine.placement.record().health, Some(Health::Starting));
    assert_eq!(restarted(&machine), None);
    machine.step(Input::Exited(143), now);
    assert!(spawns(&machine.step(Input::Gone, now)));
    let record = machine.placement.record();
    assert_eq!((record.health, record.failures), (Some(Health::Running), 0));
    assert_eq!(restarted(&machine), Some(20));

    machine.place(&order(TOKEN), Seat::Holding(TOKEN), now);
    assert_eq!(machine.step(Input::Tick, now), []);
}

#[test]
fn a_pause_ignores_checks_until_it_ends() {
    let (mut machine, now) = (holder(false), Time(0));
    machine.place(&paused(), Seat::Holding(TOKEN), now);
    for verdict in [
        Verdict::Unhealthy("no answer".into()),
        Verdict::Unfit("no adapter".into()),
    ] {
        assert_eq!(machine.step(Input::Checked(verdict), now), []);
    }
    assert_eq!(
        machine.place(&paused(), Seat::Holding(TOKEN), now),
        Decision::Stay
    );
    assert_eq!(machine.placement.record().failures, 0);

    let resumed = machine.place(&ServiceView::default(), Seat::Holding(TOKEN), now);
    assert_eq!(resumed, Decision::GiveWay(crate::MoveReason::Unfit));
    assert_eq!(machine.step(Input::Tick, now), [Output::RestartChecks]);
}

#[test]
fn a_program_that_ends_in_a_pause_stays_down_under_the_next_claim_too() {
    let mut machine = holder(false);
    machine.place(&paused(), Seat::Holding(TOKEN), Time(0));
    end_repeatedly(&mut machine, 1, 1);
    let now = Time(60_000_000);
    assert_eq!(machine.step(Input::Tick, now), []);

    machine.step(Input::Lost, now);
    machine.placement.begin_session(now);
    machine.place(&paused(), Seat::Outside, now);
    machine.placement.start(&paused(), TOKEN + 1, now, 0);
    let grant = Grant {
        token: TOKEN + 1,
        term: 1,
        until: UNTIL,
    };
    assert_eq!(machine.step(Input::Granted(grant), now), []);
    let record = machine.placement.record();
    assert_eq!(
        (record.health, record.failures),
        (Some(Health::Starting), 0)
    );

    machine.place(&ServiceView::default(), Seat::Holding(TOKEN + 1), now);
    assert!(spawns(&machine.step(Input::Tick, now)));
    assert_eq!(machine.placement.record().health, Some(Health::Running));
}

#[test]
fn the_claim_ends_a_paused_program() {
    let mut machine = holder(false);
    machine.place(&paused(), Seat::Holding(TOKEN), Time(0));
    let late = machine.deadline(Time(0)).unwrap();
    assert!(stops(&machine.step(Input::Tick, late)));
    assert_eq!(machine.step(Input::Lost, late), [Output::Kill]);
}

#[test]
fn a_program_that_flaps_is_told_once_and_so_is_its_recovery() {
    let mut machine = holder(false);
    let ended = end_repeatedly(&mut machine, 1, 6);
    let restart = machine.deadline(ended).unwrap();
    assert!(spawns(&machine.step(Input::Tick, restart)));
    let mut told = |now| {
        machine.place(&ServiceView::default(), Seat::Holding(TOKEN), now);
        let news = machine.placement.take_news(now, 0).into_iter();
        news.map(|event| (event.text, event.down_ms))
            .collect::<Vec<_>>()
    };
    let failure = "failed on gw-1: exit code 1".to_owned();
    assert_eq!(
        told(restart),
        [("started on gw-1".to_owned(), None), (failure, None)]
    );
    let recovery = ("works again on gw-1".to_owned(), Some(restart.0 / 1_000));
    assert_eq!(told(restart + Duration::from_secs(5)), [recovery]);
}
