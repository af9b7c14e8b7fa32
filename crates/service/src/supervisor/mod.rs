//! When a program that only one machine may run is started, stopped and given up: pure.
//!
//! The claim comes and goes, the program starts and ends, signals arrive and time passes; out come
//! the orders. Nothing here waits or acts, so that every interleaving can be tested. What it promises:
//!
//! - nothing is started but under a claim that is live and long enough to stop it in time;
//! - what runs is told to end and killed before the claim ends, as [`Limits`] say, and killed at once
//!   when the claim is known to be lost;
//! - the demotion begins as soon as nothing of the program is left and the claim is ending, lost or to be
//!   given up;
//! - the claim is given up only when nothing of the program is left and the command for the demotion
//!   is through: the next holder may start the moment after.
//!
//! The watchdog carries out the same limits by its own clock, so what this file decides late is done
//! in time all the same.

use std::time::Duration;

use raft::Time;

use crate::signal::Signal;
use crate::timing::{Limits, Timing};

#[cfg(test)]
mod tests;

/// The first wait before a program that ended by itself is started again; doubled each time.
const FIRST_BACK_OFF: Duration = Duration::from_millis(100);

/// The longest such wait.
const LONGEST_BACK_OFF: Duration = Duration::from_secs(30);

/// A program that ran for so long has started well: the next wait is the first one again.
const STARTED_WELL: Duration = Duration::from_secs(60);

/// The exit code of a program that was killed without a report: 128 and SIGKILL.
const KILLED: u8 = 137;

/// A claim, as it was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Greater than that of every claim before: what the program shows to whatever it changes.
    pub token: u64,
    /// The term of the leader that granted it.
    pub term: u64,
    /// No other machine may start before.
    pub until: Time,
}

/// An event that the supervisor reacts to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Input {
    /// The claim is ours.
    Granted(Grant),
    /// The claim was extended.
    Renewed { until: Time },
    /// The claim is lost; another machine may hold it.
    Lost,
    /// Another machine is to have the service: the program is to end in order, and the claim with this token to be vacated.
    GiveWay(u64),
    /// The program has failed its check.
    Unhealthy,
    /// The program itself has ended; others of its group may be left.
    Exited(u8),
    /// The watchdog has begun to end the program by its own clock.
    Overdue,
    /// Nothing of the program is left.
    Gone,
    /// The program could not be started: too late, or the machine did not let us.
    NotStarted,
    /// The watchdog has begun the demotion, on order or by its own clock, and starts no program any more.
    Demoting,
    /// Nothing of the command for the demotion is left.
    DemotionOver,
    /// A signal for the program; SIGINT, SIGTERM and SIGQUIT end us too.
    Signal(Signal),
    /// We have to end, and the program with us: as SIGTERM, but saying it again is not a second signal.
    End,
    /// Time has passed.
    Tick,
}

/// An action that the supervisor orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Output {
    /// Start the program under these limits.
    Spawn { grant: Grant, limits: Limits },
    /// Tell the watchdog the new limits.
    Limits(Limits),
    /// Pass a signal on.
    Signal(Signal),
    /// End the program: this signal now, SIGKILL then.
    Stop { signal: Signal, kill_at: Time },
    /// Kill the program.
    Kill,
    /// Run the command for the demotion, for the grace at most.
    Demote,
    /// Kill the command for the demotion.
    KillDemotion,
    /// Give up the claim that [`Input::GiveWay`] named, and wait for the next one.
    Vacate(u64),
    /// Give the claim up.
    Release,
    /// End with this exit code. The last output.
    Exit(u8),
}

/// The supervisor's fixed settings.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The deadlines.
    pub timing: Timing,
    /// How often the program runs.
    pub repeat: Repeat,
    /// There is a command for the demotion.
    pub on_demote: bool,
    /// The demotion follows each run of the program, also one after which it is started again.
    pub demotes_each_run: bool,
}

/// How often the program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Until a signal ends it.
    Always,
    /// Until it has come to its own end; where a claim was over before, under the next one again.
    UntilItEnds,
    /// Once, whatever ends it.
    Never,
}

impl Repeat {
    /// The exit code when a signal comes while nothing runs: a failure where one run was asked for and did
    /// not happen, and success where mqraft only waits for its turn.
    pub fn code_of_nothing(self, signal: Signal) -> u8 {
        match self {
            Repeat::Never => u8::try_from(128 + signal.0).unwrap_or(u8::MAX),
            Repeat::Always | Repeat::UntilItEnds => 0,
        }
    }
}

/// Decides when one program is started and ended.
#[derive(Clone, Debug)]
pub struct Supervisor {
    rules: Rules,
    claim: Option<Grant>,
    program: Option<Program>,
    /// The claim under which the program was started last, until its demotion is begun.
    promoted: Option<Grant>,
    demoting: bool,
    gives_way: Option<u64>,
    ending: Option<Ending>,
    /// A signal has told us to end: the next one kills.
    told_to_end: bool,
    back_off: Duration,
    start_at: Time,
    over: bool,
}

/// A program that was started and of which something may be left.
#[derive(Clone, Debug)]
struct Program {
    since: Time,
    stop: Option<Stop>,
    exited: Option<u8>,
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
    pub fn new(rules: Rules) -> Supervisor {
        Supervisor {
            rules,
            claim: None,
            program: None,
            promoted: None,
            demoting: false,
            gives_way: None,
            ending: None,
            told_to_end: false,
            back_off: FIRST_BACK_OFF,
            start_at: Time(0),
            over: false,
        }
    }

    /// Takes in what happened, and decides.
    pub fn step(&mut self, input: Input, now: Time) -> Vec<Output> {
        let mut outputs = Vec::new();
        if self.over {
            return outputs;
        }
        self.take(input, now, &mut outputs);
        match &self.program {
            Some(_) => self.hold_to_limits(now, &mut outputs),
            None => self.decide(now, &mut outputs),
        }
        outputs
    }

    /// When to look again if nothing happens before.
    pub fn deadline(&self, now: Time) -> Option<Time> {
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
                claim.map(|_| self.start_at),
                limits.map(|limits| limits.term_at),
            ],
        };
        times.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Whether this process is about to end.
    pub fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    /// Whether the program was told to end.
    pub fn stops_program(&self) -> bool {
        let program = self.program.as_ref();
        program.is_some_and(|program| program.stop.is_some())
    }

    /// The present state in words; `claim` is the claim's name in messages.
    pub fn in_words(&self, claim: &str) -> String {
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

    fn take(&mut self, input: Input, now: Time, outputs: &mut Vec<Output>) {
        match input {
            Input::Granted(grant) => {
                // The running program has an older token: its claim was lost in between.
                if self.promoted.is_some_and(|old| old.token != grant.token) {
                    self.kill(outputs);
                }
                (self.claim, self.gives_way) = (Some(grant), None);
                self.tell_limits(outputs);
            }
            Input::Renewed { until } => {
                if let Some(claim) = &mut self.claim {
                    claim.until = claim.until.max(until);
                    self.tell_limits(outputs);
                }
            }
            Input::Lost => self.claim = None,
            Input::GiveWay(token) => {
                self.gives_way = Some(token);
                self.stop(Signal::TERM, self.rules.timing.grace, now, outputs);
            }
            Input::Unhealthy => self.unhealthy(now, outputs),
            Input::Exited(code) => self.exited(code, now, outputs),
            Input::Overdue => self.overdue(now),
            Input::Gone => self.gone(now),
            Input::NotStarted => self.not_started(now),
            Input::Demoting => self.demotion_begun(),
            Input::DemotionOver => self.demoting = false,
            Input::Signal(signal) if !signal.ends_us() => {
                if self.program.is_some() {
                    outputs.push(Output::Signal(signal));
                }
            }
            Input::Signal(_) if self.told_to_end => self.kill(outputs),
            Input::Signal(signal) => {
                self.told_to_end = true;
                self.end(signal, now, outputs);
            }
            Input::End => self.end(Signal::TERM, now, outputs),
            Input::Tick => {}
        }
    }

    fn limits(&self) -> Option<Limits> {
        Some(self.rules.timing.limits(self.claim?.until))
    }

    fn tell_limits(&self, outputs: &mut Vec<Output>) {
        let owes_demotion = self.rules.on_demote && self.promoted.is_some();
        if let Some(limits) = self.limits()
            && (self.program.is_some() || owes_demotion)
        {
            outputs.push(Output::Limits(limits));
        }
    }

    /// Processes that the program left behind end with it.
    fn exited(&mut self, code: u8, now: Time, outputs: &mut Vec<Output>) {
        let Some(program) = &mut self.program else {
            return;
        };
        program.exited = Some(code);
        if program.stop.is_none() {
            self.ended_by_itself(now);
            self.stop(Signal::TERM, self.rules.timing.urgent_grace, now, outputs);
        }
    }

    fn unhealthy(&mut self, now: Time, outputs: &mut Vec<Output>) {
        if let Some(Program {
            since, stop: None, ..
        }) = self.program
        {
            self.wait_after_run(since, now);
            self.stop(Signal::TERM, self.rules.timing.urgent_grace, now, outputs);
        }
    }

    fn ended_by_itself(&mut self, now: Time) {
        let Some(program) = &self.program else { return };
        let code = program.exited.unwrap_or(KILLED);
        if self.rules.repeat == Repeat::UntilItEnds {
            self.ending.get_or_insert(Ending { code });
        }
        self.wait_after_run(program.since, now);
    }

    fn wait_after_run(&mut self, since: Time, now: Time) {
        if now.since(since) >= STARTED_WELL {
            self.back_off = FIRST_BACK_OFF;
        }
        self.wait_before_next(now);
    }

    fn wait_before_next(&mut self, now: Time) {
        self.start_at = now + self.back_off;
        self.back_off = (self.back_off * 2).min(LONGEST_BACK_OFF);
    }

    fn overdue(&mut self, now: Time) {
        let kill_at = self.limits().map_or(now, |limits| limits.kill_at);
        if let Some(program) = &mut self.program {
            let killed = false;
            program.stop.get_or_insert(Stop { kill_at, killed });
        }
    }

    fn gone(&mut self, now: Time) {
        if self.program.as_ref().is_some_and(|p| p.stop.is_none()) {
            self.ended_by_itself(now);
        }
        let code = self.program.take().map(|p| p.exited.unwrap_or(KILLED));
        if let (Repeat::Never, Some(code)) = (self.rules.repeat, code) {
            self.ending.get_or_insert(Ending { code });
        }
        if let (Some(ending), Some(code)) = (&mut self.ending, code) {
            ending.code = code;
        }
    }

    fn not_started(&mut self, now: Time) {
        self.program = None;
        self.wait_before_next(now);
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
    fn decide(&mut self, now: Time, outputs: &mut Vec<Output>) {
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
            (self.back_off, self.start_at) = (FIRST_BACK_OFF, now);
            outputs.push(Output::Vacate(token));
        } else if let Some(grant) = live {
            self.start(grant, now, outputs);
        }
    }

    fn demote(&mut self, outputs: &mut Vec<Output>) {
        if self.rules.on_demote {
            self.demoting = true;
            outputs.push(Output::Demote);
        }
    }

    /// Starts the program, unless it has to wait after its last end.
    fn start(&mut self, grant: Grant, now: Time, outputs: &mut Vec<Output>) {
        let limits = self.rules.timing.limits(grant.until);
        if now < self.start_at {
            return;
        }
        self.promoted = Some(grant);
        self.program = Some(Program {
            since: now,
            stop: None,
            exited: None,
        });
        outputs.push(Output::Spawn { grant, limits });
    }
}
