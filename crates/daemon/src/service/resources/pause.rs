//! Pausing the program while its files are read.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use host::process::descendants::{self, Process};
use host::procfs;
use raft_over_mqtt::__private::{Pause, Program};
use rustix::process::{Pid, Signal};
use tokio::sync::watch;

use crate::service::kind::Members;

/// After this time the program goes on, whether or not its files have been read. The rest of 100 ms is for a late timer.
const LONGEST: Duration = Duration::from_millis(70);

/// How long its threads are given to stop. One that waits for a disk stops only afterwards.
const STOPPING: Duration = Duration::from_millis(10);

/// The program on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// No process of it is left, and no demotion is owed.
    Over,
    /// The program may be running, below this watchdog.
    Promoted(Option<Pid>),
}

/// The processes of the program.
pub(super) struct Processes {
    pub(super) activity: watch::Receiver<Activity>,
    /// Of a unit or a container.
    pub(super) members: Option<Members>,
}

impl Processes {
    fn list(&self) -> Vec<Process> {
        let activity = *self.activity.borrow();
        let found = match (&self.members, activity) {
            (Some(members), _) => Ok(members.processes()),
            (None, Activity::Promoted(Some(watchdog))) => descendants::below(watchdog),
            (None, _) => Ok(Vec::new()),
        };
        found.unwrap_or_default()
    }
}

impl Program for Processes {
    fn mapped_inodes(&self) -> BTreeSet<u64> {
        let inode = |line: &str| {
            let mut fields = line.split_ascii_whitespace();
            fields
                .nth(1)
                .filter(|rights| rights.contains('w') && rights.ends_with('s'))?;
            fields.nth(2)?.parse().ok()
        };
        let maps: String = self
            .list()
            .iter()
            .map(|process| procfs::maps(process.pid))
            .collect();
        maps.lines().filter_map(inode).collect()
    }

    fn pause(&self) -> Option<Box<dyn Pause>> {
        let mut running = self.list();
        // A process that an operator has stopped stays so.
        running.retain(|process| !stands_still(process.pid));
        running.first()?;
        let (is_complete, (end, ended), (stopped, has_stopped)) = (
            Arc::<AtomicBool>::default(),
            mpsc::channel(),
            mpsc::channel(),
        );
        let flag = Arc::clone(&is_complete);
        // A thread of its own ends the pause in time, also if the reader hangs on the disk.
        let thread = std::thread::Builder::new().spawn(move || {
            let begun = Instant::now();
            flag.store(stop(&running), Ordering::SeqCst);
            let _ = stopped.send(());
            let _ = ended.recv_timeout(LONGEST.saturating_sub(begun.elapsed()));
            flag.store(false, Ordering::SeqCst);
            // Parents stop first and go on last, so that none sees a child stopped.
            running
                .iter()
                .rev()
                .for_each(|process| descendants::signal(*process, Signal::CONT));
            tracing::debug!("paused the program for {} µs", begun.elapsed().as_micros());
        });
        let paused = Paused {
            is_complete,
            end,
            thread: Some(thread.ok()?),
        };
        has_stopped.recv().ok()?;
        Some(Box::new(paused))
    }
}

struct Paused {
    is_complete: Arc<AtomicBool>,
    end: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Pause for Paused {
    fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        let _ = self.end.send(());
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Returns whether all have stopped.
fn stop(processes: &[Process]) -> bool {
    let give_up_at = Instant::now() + STOPPING;
    processes
        .iter()
        .for_each(|process| descendants::signal(*process, Signal::STOP));
    while !processes.iter().all(|process| stands_still(process.pid)) {
        if Instant::now() >= give_up_at {
            return false;
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    true
}

/// Whether every thread of a process is stopped or dead.
fn stands_still(pid: Pid) -> bool {
    procfs::threads(pid).all(|thread| matches!(thread.state, 'T' | 't' | 'Z' | 'X'))
}
