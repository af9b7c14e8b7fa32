//! The processes that the command of a check leaves behind, as the helper sees them.
//!
//! A requirement concerns the machine, so a daemon that it starts stays, as it would at a prompt. A check of the program
//! runs under the claim, and no watchdog would end its daemon in time, so that is killed.

use std::time::Duration;

use host::process::descendants::{self, Process};
use host::process::watchdog::log_line;
use host::procfs;
use raft_over_mqtt::__private::short_line;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// So many processes may stay, so that a command that leaves one each time does not fill the machine.
pub(super) const MAX_KEPT: usize = 32;

/// How long a process that has stayed may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// How often, and at what interval, to poll whether processes have ended.
const POLLS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The length of a list of processes, in characters.
const LISTED: usize = 120;

/// What was done with the processes of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Fate {
    Kept,
    KilledAtTimeout,
    KilledUnderClaim,
    KilledAsTooMany,
}

#[derive(Default)]
pub(super) struct Leftovers {
    /// The children from before the present attempt.
    earlier: Vec<Pid>,
    /// Those of them that have outlived SIGKILL.
    stuck: Vec<Pid>,
}

impl Leftovers {
    /// To be called before an attempt. Returns how many processes cannot be killed.
    pub(super) fn begin_attempt(&mut self) -> usize {
        self.earlier = pids(&living());
        self.stuck.retain(|pid| self.earlier.contains(pid));
        self.stuck.len()
    }

    /// Keeps or kills the processes of the attempt. Returns their fate and their names, if there are any.
    pub(super) async fn end_attempt(&mut self, fate: Fate) -> Option<(Fate, String)> {
        if fate != Fate::KilledAtTimeout {
            // The end of a pipeline may lag behind its shell.
            wait_until(POLLS * POLL_INTERVAL, || self.of_attempt().is_empty()).await;
        }
        let left = Some(self.of_attempt()).filter(|left| !left.is_empty())?;
        let names = in_words(&left);
        let fate = match fate {
            Fate::Kept if self.earlier.len() + left.len() > MAX_KEPT => Fate::KilledAsTooMany,
            fate => fate,
        };
        if fate != Fate::Kept {
            self.kill().await;
        }
        Some((fate, names))
    }

    /// Ends all processes, those that have stayed in good order.
    pub(super) async fn end_all(mut self) {
        let kept = living();
        if kept.is_empty() {
            return;
        }
        let names = in_words(&kept);
        log_line(&format!(
            "a check ends, and with it what it has started: {names}"
        ));
        for process in descendants::with_descendants(&kept).unwrap_or(kept) {
            descendants::signal(process, Signal::TERM);
        }
        wait_until(GRACE, || living().is_empty()).await;
        self.earlier.clear();
        self.kill().await;
    }

    /// Kills the processes of the present attempt.
    pub(super) async fn kill(&mut self) {
        for _ in 0..POLLS {
            let left = self.of_attempt();
            if left.is_empty() {
                return;
            }
            descendants::kill_with_descendants(&left);
            sleep(POLL_INTERVAL).await;
        }
        self.stuck.extend(pids(&self.of_attempt()));
    }

    fn of_attempt(&self) -> Vec<Process> {
        let mut children = living();
        children.retain(|child| !self.earlier.contains(&child.pid));
        children
    }
}

fn living() -> Vec<Process> {
    descendants::reap_orphans(&[]);
    descendants::children().unwrap_or_default()
}

fn pids(processes: &[Process]) -> Vec<Pid> {
    processes.iter().map(|process| process.pid).collect()
}

async fn wait_until(limit: Duration, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !is_done() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

/// Names only the topmost processes: a search of `/proc` would delay the verdict on a hang.
fn in_words(children: &[Process]) -> String {
    let name = |pid| format!("{} (process {pid})", procfs::name(pid).unwrap_or_default());
    let names: Vec<String> = pids(children).into_iter().map(name).collect();
    short_line(&names.join(", "), LISTED)
}
