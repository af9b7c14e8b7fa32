//! One command and all that it starts: signalling those processes, and knowing when none is left.
//!
//! The watchdog runs one job at a time, so each of its children belongs to that job.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;

use raft_over_mqtt::coordination::Time;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, kill_process_group, pidfd_open};
use service::Limits;

use super::daemon::{Daemon, Left};
use super::exec;
use crate::process::descendants::{self, Process};
use crate::process::protocol::Report;

/// How many children are waited for by a pidfd; SIGCHLD tells of the others.
const MAX_AWAITED: usize = 16;

/// How a job is started.
#[derive(Default)]
pub(super) struct Setup<'a> {
    /// `None`: `/dev/null`.
    pub(super) stdin: Option<&'a OwnedFd>,
    /// `None`: that of the watchdog.
    pub(super) stderr: Option<&'a OwnedFd>,
    pub(super) stdout: Option<&'a OwnedFd>,
    pub(super) directory: Option<&'a Path>,
    /// A process group to join, whose other members must get no signal from here. `None`: a new group.
    pub(super) shared_group: Option<Pid>,
    /// A dead child that is not of this job, and must not be reaped.
    pub(super) foreign: Option<Pid>,
    /// The job goes on if its first process leaves a daemon.
    pub(super) follows_daemon: bool,
}

pub(super) struct Job {
    /// The first process, and the number of its group if it has its own. Never reaped here, so that no
    /// other process is given the number.
    leader: Pid,
    shared_group: Option<Pid>,
    foreign: Option<Pid>,
    leader_code: Option<u8>,
    daemon: Daemon,
    /// The exit code of the child that was reaped last: a daemon's, once that has ended.
    last_code: u8,
    /// Set once the leader has ended, and its daemon if there is one.
    exit_code: Option<u8>,
    stop: Option<Stop>,
    killed: bool,
    /// The processes beside the leader at the last scan.
    left: Left,
    /// A child in another session, if the last look found one.
    detached: Option<Pid>,
    awaited: Vec<OwnedFd>,
}

struct Stop {
    signal: Signal,
    kill_at: Time,
    /// The children outside the group that have had the signal.
    told: Vec<Pid>,
}

impl Job {
    pub(super) fn start(command: &[OsString], setup: Setup<'_>) -> io::Result<Job> {
        let stdin = setup.stdin.map(OwnedFd::try_clone).transpose()?;
        let output = |pipe: Option<&OwnedFd>| {
            pipe.map_or(Ok(Stdio::inherit()), |it| it.try_clone().map(Stdio::from))
        };
        let child = exec::stage(command, setup.directory)
            .stdin(stdin.map_or_else(Stdio::null, Stdio::from))
            .stdout(output(setup.stdout)?)
            .stderr(output(setup.stderr)?)
            .process_group(Pid::as_raw(setup.shared_group))
            .spawn()?;
        let leader = Pid::from_child(&child);
        Ok(Job {
            leader,
            shared_group: setup.shared_group,
            foreign: setup.foreign,
            leader_code: None,
            daemon: match setup.follows_daemon {
                true => Daemon::possible(raft_over_mqtt::coordination::now()),
                false => Daemon::No,
            },
            last_code: 0,
            exit_code: None,
            stop: None,
            killed: false,
            left: Left::Attached,
            detached: None,
            awaited: Vec::from_iter(pidfd_open(leader, PidfdFlags::empty())),
        })
    }

    pub(super) fn leader(&self) -> Pid {
        self.leader
    }

    pub(super) fn exit_code(&self) -> Option<u8> {
        self.exit_code
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    pub(super) fn is_killed(&self) -> bool {
        self.killed
    }

    /// Whether no process was left at the last call of [`Job::news`].
    pub(super) fn is_gone(&self) -> bool {
        self.exit_code.is_some() && self.left == Left::Nothing
    }

    /// Descriptors that become readable when a child ends.
    pub(super) fn awaited(&self) -> &[OwnedFd] {
        &self.awaited
    }

    /// When the next signal is due: SIGTERM, or after a stop SIGKILL. `None` once the job is killed.
    pub(super) fn next_limit(&self, limits: Limits) -> Option<Time> {
        let next = self.stop.as_ref().map(|stop| stop.kill_at);
        (!self.killed).then(|| next.unwrap_or(limits.term_at).min(limits.kill_at))
    }

    /// When to look at the processes even if none ends.
    pub(super) fn next_look(&self) -> Option<Time> {
        self.daemon.deadline()
    }

    /// Passes a signal on: to the job's process group, and to its daemon.
    pub(super) fn signal(&self, signal: Signal) {
        self.signal_group(signal);
        if self.leader_code.is_some() && self.exit_code.is_none() {
            for child in descendants::children().unwrap_or_default() {
                if !self.is_in_group(child) {
                    descendants::signal(child, signal);
                }
            }
        }
    }

    fn signal_group(&self, signal: Signal) {
        self.signal_own_group(signal);
        let Some(shared) = self.shared_group else {
            return;
        };
        for process in descendants::descendants().unwrap_or_default() {
            if process.group == Some(shared) {
                descendants::signal(process, signal);
            }
        }
    }

    /// The group may be empty. Where a group is shared, the leader may still have made its own, as shells do.
    fn signal_own_group(&self, signal: Signal) {
        let _ = kill_process_group(self.leader, signal);
    }

    /// Asks every process to end.
    pub(super) fn stop(&mut self, signal: Signal, kill_at: Time) {
        self.signal_group(signal);
        self.begin_stop(signal, kill_at);
    }

    /// Asks those processes to end that the terminal's signal to the shared group has not reached.
    pub(super) fn interrupted(&mut self, signal: Signal, kill_at: Time) {
        self.signal_own_group(signal);
        self.begin_stop(signal, kill_at);
    }

    fn begin_stop(&mut self, signal: Signal, kill_at: Time) {
        let earlier = self.stop.as_ref().map_or(kill_at, |stop| stop.kill_at);
        self.stop = Some(Stop {
            signal,
            kill_at: kill_at.min(earlier),
            told: Vec::new(),
        });
        // A stopped process would not see the signal.
        self.signal_group(Signal::CONT);
        // Also those that have left the group and whose parents live.
        let mut children = descendants::children().unwrap_or_default();
        children.retain(|child| Some(child.pid) != self.foreign);
        for process in descendants::with_descendants(&children).unwrap_or_default() {
            self.stop_child(process);
        }
        self.sweep();
    }

    pub(super) fn kill(&mut self) {
        self.killed = true;
        // First what needs no look at `/proc`.
        self.signal_own_group(Signal::KILL);
        // The leader too can leave its group.
        let _ = kill_process(self.leader, Signal::KILL);
        descendants::kill_with_descendants(&descendants::children().unwrap_or_default());
        self.sweep();
    }

    /// Reaps the children that have ended. Returns what mqraft has not been told yet.
    pub(super) fn news(&mut self) -> Option<Report> {
        self.leader_code = descendants::exited(self.leader);
        if self.leader_code.is_some() || descendants::any_exited() {
            self.sweep();
        }
        let leader_code = self.leader_code.filter(|_| self.exit_code.is_none())?;
        let was_daemon = self.daemon == Daemon::Running;
        self.daemon = match (self.is_stopping() || self.killed) && !was_daemon {
            true => Daemon::No,
            false => self
                .daemon
                .step(leader_code, self.left, raft_over_mqtt::coordination::now()),
        };
        if self.daemon != Daemon::No {
            let is_new = self.daemon == Daemon::Running && !was_daemon;
            return self.detached.filter(|_| is_new).map(Report::Detached);
        }
        let code = if was_daemon {
            self.last_code
        } else {
            leader_code
        };
        self.exit_code = Some(code);
        let left_behind = self.left != Left::Nothing;
        Some(Report::Exited { code, left_behind })
    }

    /// Reaps dead children, and passes a stop or a kill on to living ones: also to those that were adopted
    /// since, because their parents have ended.
    fn sweep(&mut self) {
        let Ok(living) = self.living_children() else {
            // Nothing is known to be gone. Without descriptors to wait on, the next look comes soon.
            self.left = if self.left == Left::Detached {
                Left::Detached
            } else {
                Left::Attached
            };
            return self.awaited.clear();
        };
        self.detached = find_detached(&living);
        self.left = match self.detached {
            Some(_) => Left::Detached,
            None if living.is_empty() => Left::Nothing,
            None => Left::Attached,
        };
        match self.killed {
            true => descendants::kill_with_descendants(&living),
            false => living.iter().for_each(|child| self.stop_child(*child)),
        }
        let leader = self.leader_code.is_none().then_some(self.leader);
        let pids = living.iter().map(|child| child.pid);
        let awaited = leader.into_iter().chain(pids).take(MAX_AWAITED);
        self.awaited = awaited
            .flat_map(|pid| pidfd_open(pid, PidfdFlags::empty()))
            .collect();
    }

    /// The children but for the leader. A child that died during the look may have left orphans that the
    /// look has missed, so only a look that reaps nothing can find that none is left.
    fn living_children(&mut self) -> io::Result<Vec<Process>> {
        loop {
            let mut children = descendants::children()?;
            children.retain(|child| child.pid != self.leader && Some(child.pid) != self.foreign);
            let count = children.len();
            children.retain(|child| !self.reap(child.pid));
            if count == 0 || !children.is_empty() {
                return Ok(children);
            }
        }
    }

    /// Whether the child has ended; its pid may then be given to another.
    fn reap(&mut self, child: Pid) -> bool {
        let Some(code) = descendants::reap(child) else {
            return false;
        };
        self.last_code = code;
        if let Some(stop) = &mut self.stop {
            stop.told.retain(|pid| *pid != child);
        }
        true
    }

    fn is_in_group(&self, process: Process) -> bool {
        process
            .group
            .is_some_and(|group| group == self.leader || Some(group) == self.shared_group)
    }

    fn stop_child(&mut self, child: Process) {
        if !self.is_in_group(child)
            && let Some(stop) = &mut self.stop
            && !stop.told.contains(&child.pid)
        {
            stop.told.push(child.pid);
            descendants::signal(child, stop.signal);
            descendants::signal(child, Signal::CONT);
        }
    }
}

fn find_detached(living: &[Process]) -> Option<Pid> {
    let session = descendants::own().and_then(|own| own.session);
    let is_detached = |child: &&Process| child.session.is_some() && child.session != session;
    living.iter().find(is_detached).map(|child| child.pid)
}
