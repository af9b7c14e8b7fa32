//! The watchdog process, which stops the program and runs `--on-demote` even if mqraft fails.
//!
//! The watchdog is the program's parent, and depends on no other process. It tracks the claim's
//! deadline on a clock that keeps running during suspend. If mqraft stops extending the deadline,
//! because it is paused, swapped out or disconnected, the program gets SIGTERM, and SIGKILL after
//! its grace period. If mqraft dies, the program gets SIGKILL at once.
//!
//! `--on-demote` runs as soon as all of the program's processes have exited. A watchdog that still
//! has to run it stays alive across restarts of the program. Until its work is done, the watchdog
//! waits only on its file descriptors, and never on a lock, a log or the network.
//!
//! ```text
//!  mqraft ──▶ watchdog ──▶ exec stage = program ──▶ whatever the program starts
//!    │           │                │
//!    │           │                └ has the parent-death signal: SIGKILL if the watchdog dies
//!    │           └ adopts every orphan below it: leaving the process group is no way out
//!    └ adopts what is left if the watchdog dies, and kills it
//! ```
//!
//! If mqraft and the watchdog die at the same moment, the program dies too, but its children keep
//! running. A service manager that kills the whole control group covers that case.
//!
//! This file makes the decisions. `job.rs` tracks a command's processes, `control.rs` talks to
//! mqraft, and `alarm.rs` waits for the next event. `exec.rs` is the exec stage, `daemon.rs`
//! handles programs that fork, and `releaser.rs` releases the claim after mqraft was killed.

mod alarm;
mod args;
mod control;
mod daemon;
mod exec;
mod job;
mod releaser;
mod stderr;

use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::time::Duration;

use raft_over_mqtt::coordination::Time;
use rustix::process::{Pid, Signal};
use service::Limits;

use super::descendants;
use super::protocol::{Instruction, Report};
use alarm::Alarm;
use control::Control;
use exec::CANNOT_RUN;
use job::{Job, Setup};
use releaser::Releaser;

pub use args::{ExecArgs, WatchdogArgs};
pub use exec::exec;
pub use stderr::log_line;

/// The exit code of a command that SIGTERM has ended.
const TERMINATED: u8 = 143;

/// Carries out the orders that come over stdin, which is a socket. Returns when mqraft has closed
/// the socket, nothing of the program is left and the demotion is over.
pub fn run(args: WatchdogArgs) -> ExitCode {
    match Watchdog::new(args) {
        Ok(watchdog) => {
            watchdog.watch();
            ExitCode::SUCCESS
        }
        Err(error) => {
            log_line(&format!("cannot watch over the command: {error}"));
            ExitCode::FAILURE
        }
    }
}

struct Watchdog {
    args: WatchdogArgs,
    control: Control,
    alarm: Alarm,
    /// For every run of the program; `None`: `/dev/null`.
    stdin: Option<OwnedFd>,
    /// Likewise its stderr and its stdout, if they are not ours.
    outputs: Vec<OwnedFd>,
    limits: Limits,
    phase: Phase,
    /// The first process of the last run. mqraft may signal its group until it has read `Gone`, so the
    /// pid stays taken until the next `Start`.
    unreaped: Option<Pid>,
    /// For stderr at the very end: a write can block, or stop a process in the background.
    last_words: Vec<String>,
    releaser: Option<Releaser>,
    demotion_code: u8,
}

enum Phase {
    /// Before the program, or between two runs.
    Idle,
    Program(Job),
    Demotion(Demotion),
    /// The program is not started again by this watchdog.
    Demoted,
}

struct Demotion {
    job: Job,
    kill_at: Time,
    is_first_try: bool,
}

impl Watchdog {
    fn new(args: WatchdogArgs) -> io::Result<Watchdog> {
        let alarm = Alarm::new()?;
        descendants::adopt_orphans()?;
        let (control, limits, mut outputs) = Control::accept()?;
        let stdin = outputs.split_off(args.outputs.min(outputs.len())).pop();
        Ok(Watchdog {
            releaser: args.release.and_then(Releaser::of_parent),
            demotion_code: 0,
            args,
            control,
            alarm,
            stdin,
            outputs,
            limits,
            phase: Phase::Idle,
            unreaped: None,
            last_words: Vec::new(),
        })
    }

    fn watch(mut self) {
        loop {
            // Orders first: a renewal that arrived while this process was held up still counts.
            let mut orders = self.control.orders().into_iter().peekable();
            while let Some(order) = orders.next() {
                // Also for a start: on a slow machine the first limits are over before this process is up.
                let is_renewal = |next: &Instruction| {
                    matches!((order, next), (Instruction::Start, Instruction::Limits(_)))
                };
                while let Some(renewal) = orders.next_if(is_renewal) {
                    self.obey(renewal);
                }
                self.obey(order);
            }
            self.watch_program();
            if self.control.is_closed()
                || raft_over_mqtt::coordination::now() >= self.limits.term_at
            {
                self.demote(
                    raft_over_mqtt::coordination::now() + Duration::from_micros(self.args.grace_us),
                );
            }
            self.watch_demotion();
            if self.control.is_closed() && self.job().is_none() {
                break;
            }
            self.wait();
        }
        self.release_pid();
        self.last_words.iter().for_each(|words| log_line(words));
        if let Some(releaser) = self.releaser {
            releaser.release(self.demotion_code);
        }
    }

    /// An order for another phase has crossed the report of its end, and is ignored.
    fn obey(&mut self, order: Instruction) {
        match (order, &mut self.phase) {
            (Instruction::Limits(limits), _) => self.limits = limits,
            (Instruction::Dismiss, _) => self.releaser = None,
            (Instruction::Start, Phase::Idle) => self.start(),
            (Instruction::Signal(signal), Phase::Program(job)) => job.signal(signal),
            (Instruction::Stop { signal, kill_at }, Phase::Program(job)) => {
                job.stop(signal, kill_at)
            }
            (Instruction::Interrupted { signal, kill_at }, Phase::Program(job)) => {
                job.interrupted(signal, kill_at)
            }
            (Instruction::Kill, Phase::Program(job)) => job.kill(),
            (Instruction::Demote { kill_at }, Phase::Demotion(demotion)) => {
                demotion.kill_at = demotion.kill_at.min(kill_at);
            }
            (Instruction::Demote { kill_at }, _) => self.demote(kill_at),
            (Instruction::KillDemotion, Phase::Demotion(demotion)) => demotion.job.kill(),
            _ => {}
        }
    }

    fn start(&mut self) {
        self.release_pid();
        self.last_words.clear();
        let is_in_time =
            !self.control.is_closed() && raft_over_mqtt::coordination::now() < self.limits.term_at;
        let setup = Setup {
            stdin: self.stdin.as_ref(),
            stderr: self.outputs.first(),
            stdout: self.outputs.get(1),
            directory: self.args.directory.as_deref(),
            shared_group: self.args.group.and_then(Pid::from_raw),
            foreign: None,
            follows_daemon: self.args.follow_daemon,
        };
        let job = match is_in_time {
            true => Job::start(&self.args.command, setup),
            false => Err(io::Error::other("its claim ends too soon")),
        };
        match job {
            Ok(job) => {
                self.control.report(Report::Started(job.leader()));
                self.phase = Phase::Program(job);
            }
            Err(error) => {
                self.control.report(Report::Gone);
                let words = format!("the command was not started: {error}");
                self.last_words.push(words);
            }
        }
    }

    fn release_pid(&mut self) {
        if let Some(pid) = self.unreaped.take() {
            descendants::reap(pid);
        }
    }

    fn watch_program(&mut self) {
        self.enforce_limits();
        let Phase::Program(job) = &mut self.phase else {
            return;
        };
        if let Some(report) = job.news() {
            self.control.report(report);
        }
        if job.is_gone() {
            self.control.report(Report::Gone);
            self.unreaped = Some(job.leader());
            self.phase = Phase::Idle;
        }
    }

    fn enforce_limits(&mut self) {
        let Phase::Program(job) = &mut self.phase else {
            return;
        };
        let now = raft_over_mqtt::coordination::now();
        let Some(due) = job.next_limit(self.limits) else {
            return;
        };
        if now >= due && !job.is_stopping() && !self.control.is_closed() {
            self.control.report(Report::Overdue);
            if now < self.limits.kill_at {
                return job.stop(Signal::TERM, self.limits.kill_at);
            }
        }
        let why = match self.control.is_closed() {
            true => "mqraft has ended",
            false if now >= due => "its time is over",
            false => return,
        };
        job.kill();
        let words = format!("killed the program, process {}: {why}", job.leader());
        self.last_words.push(words);
    }

    /// Begins the demotion, if one is owed and nothing of the program is left.
    fn demote(&mut self, kill_at: Time) {
        if self.owes_demotion() {
            self.control.report(Report::Demoting { kill_at });
            self.start_demotion(kill_at, true);
        }
    }

    fn owes_demotion(&self) -> bool {
        matches!(self.phase, Phase::Idle) && self.args.on_demote.is_some()
    }

    fn start_demotion(&mut self, kill_at: Time, is_first_try: bool) {
        let line = self.args.on_demote.clone().unwrap_or_default();
        let setup = Setup {
            directory: self.args.directory.as_deref(),
            foreign: self.unreaped,
            ..Setup::default()
        };
        let mut command = self.args.before_demotion.clone();
        command.extend(["sh".into(), "-c".into(), line]);
        match Job::start(&command, setup) {
            Ok(job) => {
                self.phase = Phase::Demotion(Demotion {
                    job,
                    kill_at,
                    is_first_try,
                });
            }
            Err(error) => {
                let words = format!("cannot run the --on-demote command: {error}");
                self.last_words.push(words);
                self.end_demotion(CANNOT_RUN);
            }
        }
    }

    fn watch_demotion(&mut self) {
        let Phase::Demotion(demotion) = &mut self.phase else {
            return;
        };
        let Demotion { job, kill_at, .. } = demotion;
        if raft_over_mqtt::coordination::now() >= *kill_at && !job.is_killed() {
            job.kill();
            let words = "killed the --on-demote command: it took longer than --grace";
            self.last_words.push(words.to_owned());
        }
        job.news();
        let Some(code) = job.exit_code().filter(|_| job.is_gone()) else {
            return;
        };
        descendants::reap(job.leader());
        // When mqraft dies, a service manager sends SIGTERM to all that is left, just as the command begins.
        if code == TERMINATED && demotion.is_first_try && !demotion.job.is_killed() {
            let kill_at = demotion.kill_at;
            self.start_demotion(kill_at, false);
        } else {
            self.end_demotion(code);
        }
    }

    fn end_demotion(&mut self, code: u8) {
        self.phase = Phase::Demoted;
        self.demotion_code = code;
        self.control.report(Report::Demoted(code));
        if code != 0 && self.control.is_closed() {
            let words = format!("--on-demote command ended with exit code {code}");
            self.last_words.push(words);
        }
    }

    fn job(&self) -> Option<&Job> {
        match &self.phase {
            Phase::Program(job) | Phase::Demotion(Demotion { job, .. }) => Some(job),
            Phase::Idle | Phase::Demoted => None,
        }
    }

    /// Until an order, the next limit, or the end of a child.
    fn wait(&self) {
        let deadline = match &self.phase {
            Phase::Program(job) => job
                .next_limit(self.limits)
                .into_iter()
                .chain(job.next_look())
                .min(),
            Phase::Demotion(Demotion { job, kill_at, .. }) => {
                (!job.is_killed()).then_some(*kill_at)
            }
            Phase::Idle | Phase::Demoted => self.owes_demotion().then_some(self.limits.term_at),
        };
        let children = self.job().map(Job::awaited);
        self.alarm.wait(deadline, self.control.socket(), children);
    }
}
