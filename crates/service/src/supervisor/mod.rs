//! Decides when to start and stop a service's program, and when to release its claim.
//!
//! The supervisor takes changes of the claim, process events, signals and the time as inputs, and
//! returns actions for its caller to carry out. It never blocks or does I/O, so tests can try every
//! interleaving. It guarantees the following:
//!
//! - The program starts only under a valid claim that leaves enough time to stop it.
//! - The program is asked to stop, and then killed, before the claim expires (see [`Limits`]). It
//!   is killed at once if the claim is known to be lost.
//! - Demotion (`--on-demote`) begins as soon as all of the program's processes have exited and the
//!   claim is expiring, lost or about to be released.
//! - The claim is released only after those processes have exited and demotion has finished,
//!   because the next holder may start immediately.
//!
//! The watchdog process enforces the same deadlines independently, so they are met even if the
//! supervisor runs late.

use std::time::Duration;

use raft::Time;

use crate::health::Verdict;
use crate::interface::{Grant, Input, Output, Repeat, Rules};
use crate::placement::Placement;
use crate::signal::Signal;
use crate::timing::Limits;

#[cfg(test)]
mod tests;

/// The exit code of a program that was killed without a report: 128 and SIGKILL.
const KILLED: u8 = 137;

/// Decides when one program is started and ended.
#[derive(Clone, Debug)]
pub(crate) struct Supervisor {
    rules: Rules,
    claim: Option<Grant>,
    program: Option<Program>,
    /// The claim under which the program was started last, until its demotion is begun.
    promoted: Option<Grant>,
    demoting: bool,
    /// The token of the claim under which the program has last ended with exit code 0, if it has not failed since.
    repeats: Option<u64>,
    /// The program's last run under this claim has ended by itself or failed. In a pause no other follows.
    has_ended: bool,
    gives_way: Option<u64>,
    ending: Option<Ending>,
    /// A signal has told us to end: the next one kills.
    is_signalled: bool,
    over: bool,
}

/// A program that was started and of which something may be left.
#[derive(Clone, Debug)]
struct Program {
    since: Time,
    stop: Option<Stop>,
    exited: Option<u8>,
    /// The message of the step that has failed.
    failed_step: Option<String>,
    has_ended_by_itself: bool,
}

#[derive(Clone, Debug)]
struct Stop {
    kill_at: Time,
    killed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Ending {
    code: u8,
}

impl Supervisor {
    /// A supervisor without a claim.
    pub(crate) fn new(rules: Rules) -> Supervisor {
        Supervisor {
            rules,
            claim: None,
            program: None,
            promoted: None,
            demoting: false,
            repeats: None,
            has_ended: false,
            gives_way: None,
            ending: None,
            is_signalled: false,
            over: false,
        }
    }

    /// Takes in what happened, and decides. Starts and failures are recorded in `placement`, which has the back-off.
    pub(crate) fn step(
        &mut self,
        input: Input,
        placement: &mut Placement,
        now: Time,
    ) -> Vec<Output> {
        let mut outputs = Vec::new();
        if self.over {
            return outputs;
        }
        self.take(input, placement, now, &mut outputs);
        if placement.take_restart() {
            self.restart(placement, now, &mut outputs);
        }
        if placement.take_ignored_check() && self.program.is_some() && !self.stops_program() {
            outputs.push(Output::RestartChecks);
        }
        match &self.program {
            Some(_) => self.hold_to_limits(now, &mut outputs),
            None => self.decide(placement, now, &mut outputs),
        }
        outputs
    }

    /// When to look again if nothing happens before.
    pub(crate) fn deadline(&self, placement: &Placement, now: Time) -> Option<Time> {
        if self.over {
            return None;
        }
        let claim = self.claim.map(|claim| claim.until);
        let times = match (&self.program, self.limits()) {
            (Some(program), limits) => [
                limits.map(|limits| limits.term_at),
                limits.map(|limits| limits.kill_at),
                program.stop.as_ref().map(|stop| stop.kill_at),
            ],
            (None, limits) => [
                claim,
                claim.map(|_| placement.back_off.restart_at),
                limits.map(|limits| limits.term_at),
            ],
        };
        times.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Whether this process is about to end.
    pub(crate) fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    /// Whether there is a claim that is not being vacated for another machine.
    pub(crate) fn may_be_kept(&self) -> bool {
        self.claim.is_some() && self.gives_way.is_none()
    }

    /// Whether the program's checks go on between its runs.
    pub(crate) fn keeps_checking(&self) -> bool {
        self.claim
            .is_some_and(|claim| self.repeats == Some(claim.token))
            && self.gives_way.is_none()
            && !self.is_ending()
    }

    /// Forgets the claim. The next step kills the program.
    pub(crate) fn lose_claim(&mut self) {
        self.claim = None;
    }

    /// Whether the program was told to end.
    pub(crate) fn stops_program(&self) -> bool {
        let program = self.program.as_ref();
        program.is_some_and(|program| program.stop.is_some())
    }

    /// The present state in words; `claim` is the claim's name in messages.
    pub(crate) fn in_words(&self, claim: &str) -> String {
        let is_stopped = self.program.as_ref().map(|program| program.stop.is_some());
        match (is_stopped, self.claim) {
            (Some(false), Some(grant)) => {
                format!("program runs under {claim}, fencing token {}", grant.token)
            }
            (Some(_), _) => "ending the program".to_owned(),
            (None, _) if self.is_ending() => "program has ended".to_owned(),
            (None, Some(_)) => format!("program does not run, starting it again under {claim}"),
            (None, None) => format!("waiting for {claim}"),
        }
    }

    fn take(
        &mut self,
        input: Input,
        placement: &mut Placement,
        now: Time,
        outputs: &mut Vec<Output>,
    ) {
        match input {
            Input::Granted(grant) => {
                // The running program has an older token: its claim was lost in between.
                if self.promoted.is_some_and(|old| old.token != grant.token) {
                    self.kill(outputs);
                }
                (self.claim, self.gives_way) = (Some(grant), None);
                self.has_ended = placement.is_idle();
                self.send_limits(outputs);
            }
            Input::Renewed { until } => {
                if let Some(claim) = &mut self.claim {
                    claim.until = claim.until.max(until);
                    self.send_limits(outputs);
                }
            }
            Input::Lost => self.lose_claim(),
            Input::GiveWay(token) => {
                self.gives_way = Some(token);
                self.stop(Signal::TERM, self.rules.timing.grace, now, outputs);
            }
            Input::Checked(Verdict::Healthy) => placement.healthy(now),
            Input::Checked(Verdict::Unhealthy(why)) if placement.is_paused() => {
                placement.ignores_check(&why, now)
            }
            Input::Checked(Verdict::Unhealthy(_)) if placement.excuses_check(now) => {
                outputs.push(Output::RestartChecks)
            }
            Input::Checked(Verdict::Unhealthy(why)) => {
                self.unhealthy(&why, placement, now, outputs)
            }
            Input::Checked(Verdict::Fit) => placement.set_unfit(None),
            Input::Checked(Verdict::Unfit(why)) => placement.set_unfit(Some(&why)),
            Input::Examined(obstacle) => placement.set_obstacle(obstacle),
            Input::ProgramChanged => placement.program_changed(now),
            Input::Promoted => placement.promoted(now),
            Input::StepFailed(why) => {
                if let Some(program) = &mut self.program {
                    program.failed_step = Some(why);
                }
            }
            Input::Exited(code) => self.exited(code, placement, now, outputs),
            Input::Overdue => self.overdue(now),
            Input::Gone => self.gone(placement, now),
            Input::NotStarted => self.not_started(placement, now),
            Input::Demoting => self.demotion_begun(),
            Input::DemotionOver => self.demoting = false,
            Input::Signal(signal) if !signal.ends_us() => {
                if self.program.is_some() {
                    outputs.push(Output::Signal(signal));
                }
            }
            Input::Signal(_) if self.is_signalled => self.kill(outputs),
            Input::Signal(signal) => {
                self.is_signalled = true;
                self.end(signal, now, outputs);
            }
            Input::End => self.end(Signal::TERM, now, outputs),
            Input::Tick => {}
        }
    }

    fn restart(&mut self, placement: &mut Placement, now: Time, outputs: &mut Vec<Output>) {
        if self.may_be_kept() && !self.is_ending() {
            (self.repeats, self.has_ended) = (None, false);
            if let Some(program) = &self.program {
                placement.has_lasted(now.since(program.since));
            }
            placement.restarts_in_place(now);
            self.stop(Signal::TERM, self.rules.timing.grace, now, outputs);
        }
    }

    fn limits(&self) -> Option<Limits> {
        Some(self.rules.timing.limits(self.claim?.until))
    }

    fn send_limits(&self, outputs: &mut Vec<Output>) {
        let owes_demotion = self.rules.on_demote && self.promoted.is_some();
        if let Some(limits) = self.limits()
            && (self.program.is_some() || owes_demotion)
        {
            outputs.push(Output::Limits(limits));
        }
    }

    /// Processes that the program left behind end with it.
    fn exited(
        &mut self,
        code: u8,
        placement: &mut Placement,
        now: Time,
        outputs: &mut Vec<Output>,
    ) {
        let Some(program) = &mut self.program else {
            return;
        };
        program.exited = Some(code);
        if program.stop.is_none() {
            self.ended_by_itself(placement, now);
            self.stop(Signal::TERM, self.rules.timing.urgent_grace, now, outputs);
        }
    }

    fn unhealthy(
        &mut self,
        why: &str,
        placement: &mut Placement,
        now: Time,
        outputs: &mut Vec<Output>,
    ) {
        placement.unhealthy(why, now);
        (self.repeats, self.has_ended) = (None, true);
        if let Some(Program {
            since, stop: None, ..
        }) = self.program
        {
            placement.back_off.delay_restart(now.since(since), now);
            self.stop(Signal::TERM, self.rules.timing.urgent_grace, now, outputs);
        }
    }

    fn ended_by_itself(&mut self, placement: &mut Placement, now: Time) {
        let Some(program) = &mut self.program else {
            return;
        };
        program.has_ended_by_itself = program.exited.is_some();
        let code = program.exited.unwrap_or(KILLED);
        if self.rules.repeat == Repeat::UntilItEnds {
            self.ending.get_or_insert(Ending { code });
        }
        (self.repeats, self.has_ended) = (None, true);
        if placement.is_paused() {
            placement.has_lasted(now.since(program.since));
            return placement.rests(now);
        }
        match program.exited {
            Some(0) if self.rules.repeat == Repeat::Always => {
                let goes_on = placement.ended_cleanly(now.since(program.since), now);
                self.repeats = self.claim.filter(|_| goes_on).map(|claim| claim.token);
            }
            // A program that died with its watchdog has no exit code, and is not at fault.
            Some(0) | None => {}
            Some(code) => {
                let why = program.failed_step.take();
                placement.crashed(&why.unwrap_or_else(|| describe_exit(code)), now);
            }
        }
        placement
            .back_off
            .delay_restart(now.since(program.since), now);
        // The pause of a job must not fail a check that waits for its messages.
        if let Some(silence) = self.repeats.and(placement.candidacy().silence) {
            placement.back_off.restart_at = placement.back_off.restart_at.min(now + silence / 2);
        }
    }

    fn overdue(&mut self, now: Time) {
        let kill_at = self.limits().map_or(now, |limits| limits.kill_at);
        if let Some(program) = &mut self.program {
            let killed = false;
            program.stop.get_or_insert(Stop { kill_at, killed });
        }
    }

    fn gone(&mut self, placement: &mut Placement, now: Time) {
        let was_told = self.stops_program();
        if self.program.is_some() && !was_told {
            self.ended_by_itself(placement, now);
        }
        if self
            .program
            .as_ref()
            .is_some_and(|p| !p.has_ended_by_itself)
            && !self.is_ending()
        {
            self.repeats = None;
            placement.interrupted(now);
            if was_told {
                placement.was_overdue();
                placement.note_mishap("its claim was not renewed in time", now);
            } else {
                placement.note_mishap("its watchdog was killed", now);
            }
        }
        let code = self.program.take().map(|p| p.exited.unwrap_or(KILLED));
        if let (Repeat::Never, Some(code)) = (self.rules.repeat, code) {
            self.ending.get_or_insert(Ending { code });
        }
        if let (Some(ending), Some(code)) = (&mut self.ending, code) {
            ending.code = code;
        }
    }

    fn not_started(&mut self, placement: &mut Placement, now: Time) {
        if !self.stops_program() {
            placement.crashed("the program could not be started", now);
        }
        (self.program, self.repeats) = (None, None);
        placement.back_off.delay_restart(Duration::ZERO, now);
    }

    /// An order to start the program may have crossed the report: then the program was not started.
    fn demotion_begun(&mut self) {
        self.program = None;
        self.promoted = None;
        self.demoting = true;
    }

    fn end(&mut self, signal: Signal, now: Time, outputs: &mut Vec<Output>) {
        let code = self.rules.repeat.code_of_nothing(signal);
        self.ending.get_or_insert(Ending { code });
        self.stop(signal, self.rules.timing.grace, now, outputs);
    }

    fn stop(&mut self, signal: Signal, grace: Duration, now: Time, outputs: &mut Vec<Output>) {
        let kill_at = match self.limits() {
            // A short claim is renewed meanwhile; if not, its limits kill earlier.
            Some(_) if grace > self.rules.timing.urgent_grace => now + grace,
            Some(limits) => limits.kill_at.min(now + grace),
            None => now,
        };
        let Some(program) = &mut self.program else {
            return;
        };
        if program.stop.is_none() {
            let killed = false;
            program.stop = Some(Stop { kill_at, killed });
            outputs.push(Output::Stop { signal, kill_at });
        }
    }

    fn kill(&mut self, outputs: &mut Vec<Output>) {
        match &mut self.program {
            Some(program) => {
                let kill_at = Time(0);
                let killed = false;
                let stop = program.stop.get_or_insert(Stop { kill_at, killed });
                if !stop.killed {
                    stop.killed = true;
                    outputs.push(Output::Kill);
                }
            }
            None if self.demoting => outputs.push(Output::KillDemotion),
            None => {}
        }
    }

    /// The program runs: does it have to end?
    fn hold_to_limits(&mut self, now: Time, outputs: &mut Vec<Output>) {
        let stop = self.program.as_ref().and_then(|p| p.stop.as_ref());
        let out_of_grace = stop.is_some_and(|stop| now >= stop.kill_at);
        // Without a claim another may run already: no grace.
        let limits = self.limits();
        let over = limits.is_none_or(|limits| now >= limits.kill_at);
        if over || out_of_grace {
            self.kill(outputs);
        } else if limits.is_some_and(|limits| now >= limits.term_at) {
            self.stop(Signal::TERM, self.rules.timing.urgent_grace, now, outputs);
        }
    }

    /// Nothing of the program is left: what now?
    fn decide(&mut self, placement: &mut Placement, now: Time, outputs: &mut Vec<Output>) {
        // A claim without the time to stop a program is as good as over.
        let timing = self.rules.timing;
        let live = self
            .claim
            .filter(|claim| now < timing.limits(claim.until).term_at && self.gives_way.is_none());
        let token = live.map(|claim| claim.token);
        if let Some(grant) = self.promoted
            && (self.ending.is_some() || token != Some(grant.token) || self.rules.demotes_each_run)
        {
            self.promoted = None;
            self.demote(outputs);
        }
        if self.demoting {
            return;
        }
        if let Some(Ending { code }) = self.ending {
            if self.claim.take().is_some() {
                outputs.push(Output::Release);
            }
            self.over = true;
            outputs.push(Output::Exit(code));
        } else if let Some(token) = self.gives_way.take() {
            self.claim = None;
            placement.back_off.clear_restart_delay();
            outputs.push(Output::Vacate(token));
        } else if let Some(grant) = live {
            self.start(grant, placement, now, outputs);
        }
    }

    fn demote(&mut self, outputs: &mut Vec<Output>) {
        if self.rules.on_demote {
            self.demoting = true;
            outputs.push(Output::Demote);
        }
    }

    /// Starts the program, unless it has to wait after its last end, is paused, or is about to move.
    fn start(
        &mut self,
        grant: Grant,
        placement: &mut Placement,
        now: Time,
        outputs: &mut Vec<Output>,
    ) {
        let limits = self.rules.timing.limits(grant.until);
        if self.has_ended && placement.is_paused() {
            self.repeats = None;
            return placement.rests(now);
        }
        if now < placement.back_off.restart_at || placement.is_leaving() {
            return;
        }
        self.has_ended = false;
        placement.restarted(now);
        self.promoted = Some(grant);
        self.program = Some(Program {
            since: now,
            stop: None,
            exited: None,
            failed_step: None,
            has_ended_by_itself: false,
        });
        outputs.push(Output::Spawn { grant, limits });
    }
}

/// Describes an exit code, with the signal that it usually stands for. Linux numbers these alike on x86 and ARM.
fn describe_exit(code: u8) -> String {
    let signal = match code.saturating_sub(128) {
        1 => "SIGHUP",
        2 => "SIGINT",
        3 => "SIGQUIT",
        4 => "SIGILL",
        6 => "SIGABRT",
        7 => "SIGBUS",
        8 => "SIGFPE",
        9 => "SIGKILL",
        11 => "SIGSEGV",
        13 => "SIGPIPE",
        15 => "SIGTERM",
        _ => return format!("exit code {code}"),
    };
    format!("exit code {code}, {signal}")
}
