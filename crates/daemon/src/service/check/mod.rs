//! Runs health checks on the program (`--check`, `sd_notify`) and on the machine (`--requires`).
//!
//! ```text
//!  shell.rs ─ helper.rs ─ sh ─┐
//!  network.rs ────────────────┼─▶ repeat.rs (a Tally each) ─┬─▶ Monitor ── Verdict ──▶ the runner
//!  the library's TopicWatch ──┘                             │
//!  notify.rs ───────────────────▶ Pulse ────────────────────┘
//! ```
//!
//! This module performs the probes. `Tally` and `Pulse`, in `crates/service`, decide when their
//! results amount to a failure. `args.rs` defines the flags, `spec.rs` parses the kinds of check,
//! and `leftovers.rs` tracks the processes that a shell check leaves behind.

mod args;
mod helper;
mod leftovers;
mod network;
mod notify;
mod repeat;
mod shell;
mod spec;

use std::time::Duration;

use raft_over_mqtt::coordination::{Time, now, sleep_until};
use service::{CheckRules, Finding, Pulse, Verdict};

pub(crate) use args::{CheckArgs, Checks};
pub use helper::HelperArgs;
pub(super) use notify::NotifySocket;
use repeat::Repeated;
pub(super) use shell::{Environment, Shell};
pub(super) use spec::without_arguments;
use spec::{Spec, Subject};

fn log_verdict(verdict: &Verdict) {
    match verdict {
        Verdict::Healthy => tracing::info!("program is healthy"),
        Verdict::Unhealthy(why) => tracing::warn!("program is unhealthy: {why}"),
        Verdict::Fit => tracing::info!("this machine is fit: its requirements are met"),
        Verdict::Unfit(why) => tracing::warn!("this machine is unfit: {why}"),
    }
}

/// Runs the checks of a service.
pub(super) struct Monitor {
    checks: Checks,
    machine: Repeated,
    fitness: Finding,
    socket: Option<NotifySocket>,
    program: Option<Program>,
    /// The program is ending: what it says is read, so that it does not wait, and ignored.
    is_ending: bool,
}

/// The checks of one run of the program.
struct Program {
    started: Time,
    repeated: Repeated,
    pulse: Pulse,
    health: Finding,
    /// The checks were replaced while it ran, and the new ones have had no verdict.
    has_new_checks: bool,
}

impl Monitor {
    /// Begins to check the requirements, whose commands get `environment`.
    pub(super) fn start(checks: Checks, environment: &Environment) -> Monitor {
        let socket = checks.hears_program.then(NotifySocket::open).transpose();
        let socket = socket.unwrap_or_else(|error| {
            tracing::warn!("the program cannot report through sd_notify: no socket: {error}");
            None
        });
        Monitor {
            machine: Repeated::start(&checks.of_machine, Subject::Machine, environment, now()),
            fitness: Finding::Pending,
            checks,
            socket,
            program: None,
            is_ending: false,
        }
    }

    /// The variables by which the program finds its socket for `sd_notify`.
    pub(super) fn variables(&self) -> Environment {
        let Some(socket) = &self.socket else {
            return Vec::new();
        };
        let limit = self.notify_rules().map(|rules| rules.silence());
        let limit = limit.or_else(inherited_limit);
        let limit = limit.map(|limit| ("WATCHDOG_USEC", limit.as_micros().to_string()));
        let socket = ("NOTIFY_SOCKET", socket.address().to_owned());
        [socket].into_iter().chain(limit).collect()
    }

    /// Begins to check the program. Commands get `environment`.
    pub(super) fn program_started(&mut self, environment: &Environment) {
        self.is_ending = false;
        self.program = Some(Program {
            started: now(),
            repeated: Repeated::start(
                &self.checks.of_program,
                Subject::Program,
                environment,
                now(),
            ),
            pulse: match self.notify_rules() {
                Some(rules) => Pulse::required(rules, now()),
                None => Pulse::optional(inherited_limit()),
            },
            health: Finding::Pending,
            has_new_checks: false,
        });
    }

    /// Replaces the checks that differ. The last verdicts hold until the new checks have results.
    pub(super) fn change(
        &mut self,
        new: Checks,
        of_machine: &Environment,
        of_program: &Environment,
    ) {
        if new.of_machine != self.checks.of_machine {
            self.machine = Repeated::start(&new.of_machine, Subject::Machine, of_machine, now());
        }
        if let Some(program) = &mut self.program
            && new.of_program != self.checks.of_program
        {
            program.repeated = Repeated::start(
                &new.of_program,
                Subject::Program,
                of_program,
                program.started,
            );
            program.has_new_checks = !program.repeated.findings().is_empty();
        }
        self.checks = new;
    }

    /// Whether the last verdict on the program comes from checks that have been replaced.
    pub(super) fn awaits_new_checks(&self) -> bool {
        self.program.as_ref().is_some_and(|it| it.has_new_checks)
    }

    /// Ends the checks of a program that has been told to end.
    pub(super) fn program_ending(&mut self) {
        self.is_ending |= self.program.take().is_some();
    }

    /// Ends the checks of the program. What arrives on the socket from now on is from its next run.
    pub(super) fn program_gone(&mut self) {
        (self.program, self.is_ending) = (None, false);
        drop(self.socket.as_ref().map(NotifySocket::waiting));
    }

    /// The next change. Safe to cancel.
    pub(super) async fn next(&mut self) -> Verdict {
        loop {
            if let Some(verdict) = self.verdict() {
                log_verdict(&verdict);
                return verdict;
            }
            let socket = self.socket.as_ref();
            let program = async {
                match (&mut self.program, socket) {
                    (Some(program), _) => program.changed(socket).await,
                    (None, Some(socket)) if self.is_ending => drop(socket.next().await),
                    (None, _) => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.machine.changed() => {}
                () = program => {}
            }
        }
    }

    fn verdict(&mut self) -> Option<Verdict> {
        match change(&mut self.fitness, Finding::of_all(self.machine.findings())) {
            Finding::Passing => return Some(Verdict::Fit),
            Finding::Failing(why) => return Some(Verdict::Unfit(why)),
            Finding::Pending => {}
        }
        let program = self.program.as_mut()?;
        let findings = program.repeated.findings().iter();
        let health = Finding::of_all(findings.chain(program.pulse.finding()));
        program.has_new_checks &= health == Finding::Pending;
        match change(&mut program.health, health) {
            Finding::Passing => Some(Verdict::Healthy),
            Finding::Failing(why) => Some(Verdict::Unhealthy(why)),
            Finding::Pending => None,
        }
    }

    /// The rules of `--check notify`.
    fn notify_rules(&self) -> Option<CheckRules> {
        let mut checks = self.checks.of_program.iter();
        let check = checks.find(|check| check.spec == Spec::Notify)?;
        Some(check.rules)
    }
}

impl Program {
    /// Waits for anything that may change a finding. Safe to cancel.
    async fn changed(&mut self, socket: Option<&NotifySocket>) {
        let deadline = self.pulse.deadline();
        let silence = async {
            match deadline {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let message = async {
            match socket {
                Some(socket) => socket.next().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.repeated.changed() => {}
            message = message => self.pulse.heard(&message, now()),
            () = silence => {
                for message in socket.map(NotifySocket::waiting).unwrap_or_default() {
                    self.pulse.heard(&message, now());
                }
                self.pulse.tick(now());
            }
        }
    }
}

/// `found` if it differs from the `previous` finding, which it replaces; otherwise pending.
fn change(previous: &mut Finding, found: Finding) -> Finding {
    match std::mem::replace(previous, found.clone()) == found {
        true => Finding::Pending,
        false => found,
    }
}

/// `WatchdogSec=` of the unit that this process runs in.
fn inherited_limit() -> Option<Duration> {
    sd_notify::watchdog_enabled().filter(|limit| !limit.is_zero())
}
