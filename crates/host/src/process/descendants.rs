//! Finding and ending the descendants of this process.
//!
//! A process that is a *subreaper* becomes the parent of every descendant whose own parent has
//! died. So a process that leaves the process group, or even the session, of the command is still found:
//! it becomes a child at the latest when those between are dead. A child is signalled by its pid,
//! which is not given to another process before its parent has reaped it; any other descendant by a pidfd.

use std::collections::HashSet;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, WaitIdStatus, getpid, kill_process, pidfd_open,
    pidfd_send_signal, set_child_subreaper, waitid,
};

use super::conmon;
use crate::procfs::{self, Stat};

/// How often a kill looks for processes that were forked meanwhile. Limited, because a parent that may not
/// be signalled can fork for ever.
const KILL_ROUNDS: usize = 4;

/// A process as `/proc` shows it. Parent, group and session are `None` where they are outside our PID
/// namespace or hidden from us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    /// The process id.
    pub pid: Pid,
    parent: Option<Pid>,
    pub(crate) group: Option<Pid>,
    /// The id of its session.
    pub session: Option<Pid>,
    /// In clock ticks since the boot: tells this process from a later one with the same pid.
    started: u64,
}

/// The children that work for this process and are no part of the program. Each is listed until it is reaped.
pub fn helpers() -> MutexGuard<'static, Vec<Pid>> {
    static HELPERS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
    HELPERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A helper whose starter waits for its exit code. `reap` leaves it alone until this is dropped.
pub struct Awaited(Pid);

impl Awaited {
    /// Marks a child whose exit status its owner collects.
    pub fn new(pid: Pid) -> Awaited {
        helpers().push(pid);
        Awaited::all().push(pid);
        Awaited(pid)
    }

    fn all() -> MutexGuard<'static, Vec<Pid>> {
        static AWAITED: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
        AWAITED.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        helpers().retain(|pid| *pid != self.0);
        Awaited::all().retain(|pid| *pid != self.0);
    }
}

/// Makes every orphan below this process its child.
///
/// # Errors
/// On a kernel before Linux 3.4.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// All children, dead ones that are not reaped yet included. A list without a name on it means that
/// there was no descendant at all when the look began: a child stays in it until it is reaped, and
/// each descendant stands below one.
///
/// # Errors
/// When `/proc` cannot be read, so that a child could be missing.
pub fn children() -> io::Result<Vec<Process>> {
    // The kernel's list is quick however many processes there are, and has the children that `hidepid`
    // hides, such as ssh-agent. Orphans go to the first thread, which also starts all our children.
    let own = getpid();
    let Some(listed) = procfs::own_children() else {
        return search_children();
    };
    let child = |pid| {
        let hidden = Process {
            pid,
            parent: Some(own),
            group: None,
            session: None,
            started: 0,
        };
        Ok(Process::read(pid)?.unwrap_or(hidden))
    };
    listed.into_iter().map(child).collect()
}

/// For kernels that keep no list of children.
fn search_children() -> io::Result<Vec<Process>> {
    let mut children = processes()?;
    children.retain(Process::is_child);
    Ok(children)
}

/// All descendants, each parent before its children.
///
/// # Errors
/// As [`children`].
pub(crate) fn descendants() -> io::Result<Vec<Process>> {
    with_descendants(&children()?)
}

/// These processes and all below them.
///
/// # Errors
/// As [`children`].
pub fn with_descendants(roots: &[Process]) -> io::Result<Vec<Process>> {
    let (mut found, mut rest) = (roots.to_vec(), processes()?);
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.pid) {
        found.extend(rest.extract_if(.., |process| process.parent == Some(parent)));
        next += 1;
    }
    Ok(found)
}

/// The descendants of a process, each parent before its children.
///
/// # Errors
/// As [`children`].
pub fn below(root: Pid) -> io::Result<Vec<Process>> {
    let mut found = with_descendants(Process::read(root)?.as_slice())?;
    found.retain(|process| process.pid != root);
    Ok(found)
}

/// Whether a living process stands below this one.
pub fn is_descendant(pid: Pid) -> bool {
    let parent = |pid: &Pid| Process::read(*pid).ok()??.parent;
    std::iter::successors(parent(&pid), parent).any(|ancestor| ancestor == getpid())
}

/// This process.
pub(crate) fn own() -> Option<Process> {
    Process::read(getpid()).ok()?
}

/// Signals a descendant. The process may have ended, and one that has become another user may refuse.
pub fn signal(process: Process, signal: Signal) {
    if process.is_child() {
        let _ = kill_process(process.pid, signal);
        return;
    }
    // Opened before the check, a pidfd stands for the process that was checked. Linux has them since 5.3.
    let pidfd = pidfd_open(process.pid, PidfdFlags::empty());
    let now = Process::read(process.pid).ok().flatten();
    if now.is_some_and(|now| now.started == process.started) {
        let _ = match pidfd {
            Ok(pidfd) => pidfd_send_signal(pidfd, signal),
            Err(_) => kill_process(process.pid, signal),
        };
    }
}

/// Sends SIGKILL to these children and to all below them. Waiting for orphans is not enough: a process that
/// hangs in the kernel, or runs as another user, leaves none.
pub fn kill_with_descendants(children: &[Process]) {
    let monitors = kill_all_but(children, conmon::is_monitor);
    let pids: Vec<Pid> = monitors.iter().map(|monitor| monitor.pid).collect();
    conmon::await_end(&pids);
    kill_all_but(&monitors, |_| false);
}

/// Returns the processes that were spared.
fn kill_all_but(children: &[Process], is_spared: fn(Pid) -> bool) -> Vec<Process> {
    let mut spared = Vec::new();
    if children.is_empty() {
        return spared;
    }
    let mut killed = HashSet::new();
    for _ in 0..KILL_ROUNDS {
        let mut found = with_descendants(children).unwrap_or_else(|_| children.to_vec());
        found.retain(|process| killed.insert(process.pid));
        if found.is_empty() {
            break;
        }
        for process in found {
            match is_spared(process.pid) {
                true => spared.push(process),
                false => signal(process, Signal::KILL),
            }
        }
    }
    spared
}

/// How a child ended, once it has; it is not reaped.
pub(crate) fn exited(pid: Pid) -> Option<u8> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let status = waitid(WaitId::Pid(pid), options).ok()??;
    Some(code(&status))
}

/// Whether any child has ended and is not reaped yet.
pub(crate) fn any_exited() -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    matches!(waitid(WaitId::All, options), Ok(Some(_)))
}

/// Reaps a child and returns its exit code; `None` if the child has not ended.
pub(crate) fn reap(pid: Pid) -> Option<u8> {
    if Awaited::all().contains(&pid) {
        return None;
    }
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
    let status = waitid(WaitId::Pid(pid), options).ok()??;
    helpers().retain(|helper| *helper != pid);
    Some(code(&status))
}

/// Reaps the children that have ended, but for those to `keep`, and returns their pids. As process 1 of a
/// container, this process inherits the orphans of health checks and of `docker exec`.
pub fn reap_orphans(keep: &[Pid]) -> Vec<Pid> {
    if !any_exited() {
        return Vec::new();
    }
    let children = children()
        .unwrap_or_default()
        .into_iter()
        .map(|child| child.pid);
    children
        .filter(|pid| !keep.contains(pid) && reap(*pid).is_some())
        .collect()
}

/// As a shell says it: the exit code, or 128 and the number of the signal.
fn code(status: &WaitIdStatus) -> u8 {
    let code = match status.terminating_signal() {
        Some(signal) => 128 + signal,
        None => status.exit_status().unwrap_or_default(),
    };
    u8::try_from(code).unwrap_or(u8::MAX)
}

/// Every process that we can see.
pub fn processes() -> io::Result<Vec<Process>> {
    let mut processes = Vec::new();
    for pid in procfs::pids()? {
        processes.extend(Process::read(pid)?);
    }
    Ok(processes)
}

impl Process {
    fn is_child(&self) -> bool {
        self.parent == Some(getpid())
    }

    /// `None` for a process that has been reaped or is hidden.
    fn read(pid: Pid) -> io::Result<Option<Process>> {
        Ok(procfs::stat(pid)?.map(|stat| Process::new(pid, &stat)))
    }

    fn new(pid: Pid, stat: &Stat) -> Process {
        Process {
            pid,
            parent: procfs::pid_of(stat.ppid),
            group: procfs::pid_of(stat.pgrp),
            session: procfs::pid_of(stat.session),
            started: stat.starttime,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use super::*;

    fn parse(start: &[u8]) -> Process {
        let stat = procfs::tests::stat_beginning(&[start, b" 43 0 -1"].concat());
        Process::new(getpid(), &stat)
    }

    #[test]
    fn the_parent_stands_behind_any_name() {
        for name in [&b"sleep"[..], b"a) S 1 (b", b"\xd0\xba\xd0", b"a\nb", b""] {
            let process = parse(&[b"7 (", name, b") R 41 42"].concat());
            assert_eq!(process.parent, Pid::from_raw(41), "{name:?}");
            assert_eq!(process.group, Pid::from_raw(42), "{name:?}");
            assert_eq!(process.started, 777, "{name:?}");
        }
    }

    #[test]
    fn a_child_is_found_without_the_list_of_the_kernel() {
        let mut child = Command::new("true").spawn().expect("it starts");
        let found = search_children().expect("/proc is there");
        assert!(
            found
                .iter()
                .any(|process| process.pid == Pid::from_child(&child))
        );
        assert!(found.iter().all(|process| process.pid != getpid()));
        child.wait().expect("it ends");
    }

    /// The test adopts no orphan, so only the kill itself can reach the worker.
    #[test]
    fn a_kill_reaches_a_worker_in_another_session() {
        let mut shell = Command::new("sh")
            .args(["-c", "setsid sh -c 'echo ready; exec sleep 60' & wait"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut lines = BufReader::new(shell.stdout.take().expect("a pipe")).lines();
        assert_eq!(lines.next().expect("a line").expect("text"), "ready");
        let child = Process::read(Pid::from_child(&shell)).expect("/proc is there");
        kill_with_descendants(&[child.expect("it runs")]);
        shell.wait().expect("it ends");
        let reader = std::thread::spawn(move || lines.next());
        let is_closed = || reader.is_finished();
        assert!(testkit::wait_for(Duration::from_secs(30), is_closed));
    }

    #[test]
    fn a_child_is_found_whose_group_is_in_another_namespace() {
        let process = parse(b"7 (sleep) Z 1 0");
        assert_eq!((process.parent, process.group), (Pid::from_raw(1), None));
    }
}
