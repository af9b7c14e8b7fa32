//! mqraft's side of a command that runs under a watchdog.
//!
//! [`Guarded`] starts the watchdog, passes it limits and orders, and says what became of the command.
//! It relies on the watchdog for every signal but one: where the group has to be killed, mqraft kills
//! it as well, so that a watchdog that is itself stopped delays nothing. If the watchdog dies, its
//! orphans become children of this process, which must be a subreaper, and are killed here.

use std::ffi::OsString;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use service::Limits;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use super::attachment::Attachment;
use super::descendants;
use super::protocol::{Instruction, RECORD, Report};
use super::surroundings::Surroundings;
use crate::arguments;
use crate::process::SYSTEMD_VARIABLES;
use crate::process::reexec::WATCHDOG;

/// How long the watchdog may take to report the end of what was killed; then it is killed itself,
/// and its orphans are looked after here. Half of the margin between SIGKILL and the end of a claim.
const PATIENCE: Duration = Duration::from_millis(500);

/// How often to look whether orphans have died.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// A change in the state of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The watchdog has reported it.
    Reported(Report),
    /// The watchdog has died or did not answer, and all that ran below it is dead. The last event.
    WatchdogLost,
}

/// The commands that a watchdog runs.
pub struct Launch {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// A daemon that the command leaves behind counts as the command.
    pub follows_daemon: bool,
    /// The shell line of the demotion.
    pub on_demote: Option<OsString>,
    /// The command that wraps that line.
    pub before_demotion: Vec<String>,
    /// The time limit of the demotion.
    pub grace: Duration,
    /// The fencing token of the claim to release if mqraft dies.
    pub release: Option<u64>,
    /// The command's stderr, and then its stdout. It shares ours for each that is missing, as the demotion always does.
    pub outputs: Arc<Vec<OwnedFd>>,
    /// Whether the watchdog gets our stderr as its stdout, because our own stdout is not for output.
    pub redirects_stdout: bool,
}

impl Launch {
    fn into_arguments(self, attachment: Attachment, surroundings: &Surroundings) -> Vec<OsString> {
        let mut words = vec![OsString::from(WATCHDOG)];
        words.extend(surroundings.directory_flag());
        if let Some(line) = self.on_demote {
            let grace_us = format!("--grace-us={}", self.grace.as_micros());
            words.extend([grace_us.into(), "--on-demote".into(), line]);
            let before = self.before_demotion.into_iter();
            words.extend(before.map(|word| format!("--before-demotion={word}").into()));
        }
        let flags = [
            Some(format!("--outputs={}", self.outputs.len())),
            self.release.map(|token| format!("--release={token}")),
            self.follows_daemon.then(|| "--follow-daemon".to_owned()),
            attachment
                .shared_group
                .map(|group| format!("--group={group}")),
        ];
        words.extend(flags.into_iter().flatten().map(OsString::from));
        [words, vec!["--".into()], self.command].concat()
    }
}

/// A command under a watchdog. Dropped, it is killed.
pub struct Guarded {
    /// `None` once the watchdog is not to be relied on: closing it makes a living one kill.
    control: Option<UnixStream>,
    received: Vec<u8>,
    watchdog: Child,
    group: Option<Pid>,
    /// When the watchdog has had its time to kill or to demote.
    give_up_at: Option<Instant>,
    /// A take-over is begun anew each time that `next` is cancelled, but logged once.
    is_taking_over: bool,
    /// Children of this process that were there before.
    earlier_children: Vec<Pid>,
    /// The surroundings that the running watchdog was started with.
    surroundings: Surroundings,
}

impl Guarded {
    /// Starts a watchdog, which waits for [`Instruction::Start`]. The command gets `env` beside our own
    /// environment, and ends as the limits say, whatever becomes of this process.
    ///
    /// # Errors
    /// When the watchdog cannot be started.
    pub fn spawn(
        launch: Launch,
        attachment: Attachment,
        env: &[(&str, String)],
        limits: Limits,
    ) -> io::Result<Guarded> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        send_first_limits(&ours, limits, &launch.outputs, attachment.has_stdin)?;
        let earlier_children = descendants::children()?;
        let surroundings = Surroundings::current().clone();
        let redirects_stdout = launch.redirects_stdout;
        let mut watchdog = Command::from(arguments::hidden(
            &launch.into_arguments(attachment, &surroundings),
        ));
        surroundings.set_variables(watchdog.as_std_mut());
        if redirects_stdout {
            watchdog.stdout(io::stderr());
        }
        for variable in SYSTEMD_VARIABLES {
            watchdog.env_remove(variable);
        }
        let watchdog = watchdog
            .envs(env.iter().map(|(name, value)| (name, value)))
            // A group of its own: what the terminal sends is for mqraft to pass on.
            .process_group(0)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .spawn()?;
        Ok(Guarded {
            control: Some(UnixStream::from_std(ours)?),
            received: Vec::new(),
            watchdog,
            surroundings,
            group: None,
            give_up_at: None,
            is_taking_over: false,
            earlier_children: earlier_children
                .into_iter()
                .map(|child| child.pid)
                .collect(),
        })
    }

    /// Tells the watchdog. A kill is carried out here as well.
    pub fn order(&mut self, order: Instruction) {
        let record = order.to_record();
        // Past the runtime, which would first want to have been told that there is room.
        let control = self.control.as_ref();
        let sent = control.map(|control| rustix::io::write(control, &record));
        // A watchdog that has not read hundreds of orders is not one that will kill in time.
        if sent.is_some_and(|sent| !sent.is_ok_and(|count| count == RECORD)) {
            self.control = None;
        }
        match order {
            Instruction::Start => self.wake_watchdog(),
            Instruction::Demote { kill_at } => {
                self.wake_watchdog();
                self.expect_report_within(kill_at.since(raft_over_mqtt::coordination::now()));
            }
            Instruction::Kill => {
                self.kill_group();
                self.expect_report_within(Duration::ZERO);
            }
            Instruction::KillDemotion => self.expect_report_within(Duration::ZERO),
            _ => {}
        }
    }

    /// The next event. Safe to cancel; not to be called after [`Event::WatchdogLost`].
    pub async fn next(&mut self) -> Event {
        while self.control.is_some() {
            match self.take_report() {
                Some(Some(report)) => return self.on_report(report),
                Some(None) => self.control = None,
                None => self.read().await,
            }
        }
        self.take_over().await;
        Event::WatchdogLost
    }

    /// Reaps the dead children of this process, but for the two whose pids may still be signalled.
    pub fn reap_orphans(&mut self) {
        let keep: Vec<Pid> = self.watchdog_pid().into_iter().chain(self.group).collect();
        let reaped = descendants::reap_orphans(&keep);
        self.earlier_children.retain(|pid| !reaped.contains(pid));
    }

    /// Ends a watchdog that has nothing left to do.
    pub async fn close(mut self) {
        self.order(Instruction::Dismiss);
        self.control = None;
        let ended = tokio::time::timeout(PATIENCE, self.watchdog.wait()).await;
        if ended.is_err() {
            let _ = self.watchdog.kill().await;
        }
    }

    /// Whether a command that it starts would get outdated variables.
    pub fn is_outdated(&self) -> bool {
        self.surroundings != *Surroundings::current()
    }

    /// Kills an idle watchdog, so that it runs no demotion. The caller starts another in its place.
    pub async fn discard(mut self) {
        self.is_taking_over = true;
        self.take_over().await;
    }

    fn on_report(&mut self, report: Report) -> Event {
        match report {
            Report::Started(group) => self.group = Some(group),
            Report::Gone => (self.group, self.give_up_at) = (None, None),
            Report::Demoting { kill_at } => {
                self.give_up_at = None;
                self.expect_report_within(kill_at.since(raft_over_mqtt::coordination::now()));
            }
            _ => {}
        }
        Event::Reported(report)
    }

    fn expect_report_within(&mut self, span: Duration) {
        let at = Instant::now() + span + PATIENCE;
        self.give_up_at = Some(self.give_up_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// A watchdog that was stopped between two runs would hold up the next one.
    fn wake_watchdog(&self) {
        if let Some(pid) = self.watchdog_pid() {
            let _ = kill_process(pid, Signal::CONT);
        }
    }

    /// `None` once the watchdog is reaped.
    pub fn watchdog_pid(&self) -> Option<Pid> {
        Pid::from_raw(self.watchdog.id()?.try_into().ok()?)
    }

    /// The leader is not reaped before we have read `Gone`: the group is still ours.
    fn kill_group(&self) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL);
            // In a group that is shared with this process, only the leader is reached from here.
            let _ = kill_process(group, Signal::KILL);
        }
    }

    /// A whole record, if there is one; `Some(None)` if it is none that we know.
    fn take_report(&mut self) -> Option<Option<Report>> {
        let record = self.received.first_chunk::<RECORD>().copied()?;
        self.received.drain(..RECORD);
        Some(Report::from_record(&record))
    }

    async fn read(&mut self) {
        let Some(control) = &self.control else { return };
        let patience = async {
            match self.give_up_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            readable = control.readable() => {
                let mut buffer = [0; 8 * RECORD];
                match readable.and_then(|()| control.try_read(&mut buffer)) {
                    Ok(0) => self.control = None,
                    Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => self.control = None,
                }
            }
            () = patience => self.control = None,
        }
    }

    /// Without a watchdog: its end first, since only then are its orphans ours.
    async fn take_over(&mut self) {
        if !std::mem::replace(&mut self.is_taking_over, true) {
            tracing::warn!("watchdog ended or does not answer: killing the program");
        }
        self.kill_group();
        self.group = None;
        let _ = self.watchdog.start_kill();
        let _ = self.watchdog.wait().await;
        loop {
            match self.kill_orphans() {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) => tracing::error!("cannot look for orphans: {error}"),
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// How many there were.
    fn kill_orphans(&self) -> io::Result<usize> {
        let mut orphans = descendants::children()?;
        orphans.retain(|child| !self.earlier_children.contains(&child.pid));
        orphans.retain(|child| !descendants::helpers().contains(&child.pid));
        // The program may end because the peer is missing, while this node's fence command runs.
        let fence = raft_over_mqtt::__private::fence_process_group()
            .and_then(|id| Pid::from_raw(id as i32));
        orphans.retain(|child| fence.is_none() || child.group != fence);
        descendants::kill_with_descendants(&orphans);
        for orphan in &orphans {
            descendants::reap(orphan.pid);
        }
        Ok(orphans.len())
    }
}

/// The watchdog's own stdin is the socket, so ours travels with the first record, after the command's outputs.
fn send_first_limits(
    control: impl AsFd,
    limits: Limits,
    outputs: &[OwnedFd],
    with_stdin: bool,
) -> io::Result<()> {
    let stdin = io::stdin();
    let descriptors = Vec::from_iter(
        outputs
            .iter()
            .map(AsFd::as_fd)
            .chain(with_stdin.then(|| stdin.as_fd())),
    );
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        let fits = attached.push(SendAncillaryMessage::ScmRights(&descriptors));
        assert!(fits, "the buffer was made for three descriptors");
    }
    let record = Instruction::Limits(limits).to_record();
    sendmsg(
        control,
        &[IoSlice::new(&record)],
        &mut attached,
        SendFlags::empty(),
    )?;
    Ok(())
}
