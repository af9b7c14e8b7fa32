//! Ends the process if exclusive work cannot be stopped. [`OverrunTimer`] has the rules.
//!
//! The watchdog polls on its own thread, because the work may be blocking the node's runtime.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, Weak, mpsc};
use std::time::Duration;

use mqtt::rt;
use replica::{HANG_GRACE, Overrun, OverrunTimer, WorkState};
use tokio::sync::Notify;

use crate::boxed::boxed;
use crate::log::Log;
use crate::mutex::lock;
use crate::sys;

/// The exit code of a process whose work could not be stopped. It is `EX_SOFTWARE` of `sysexits.h`.
pub const STUCK_EXIT_CODE: i32 = 70;

/// How often the watchdog looks within one stall timeout.
const LOOKS: u32 = 8;
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);

/// How long the last line may take to log. The work may hold a lock that the logger needs.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);

/// The process is about to end, so all work is awaited.
static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// Declares that a signal is waiting to end the process.
pub fn on_process_ending() {
    IS_ENDING.store(true, Ordering::Relaxed);
}

/// Exclusive work, as the watchdog sees it.
pub trait Watched: Send + Sync {
    /// Returns its state at this moment.
    fn state(&self) -> WorkState;

    /// Is called just before the process ends.
    fn on_overrun(&self) {}
}

impl<F: Fn() -> WorkState + Send + Sync> Watched for F {
    fn state(&self) -> WorkState {
        self()
    }
}

/// Tracks work that is running and cannot be cancelled.
#[derive(Clone)]
pub struct Watchdog(Arc<Inner>);

struct Inner {
    /// `None` never ends the process.
    stall_timeout: Option<Duration>,
    log: Log,
    runs: Mutex<Runs>,
    returned: Notify,
    started: Once,
}

#[derive(Default)]
struct Runs {
    last_number: u64,
    all: Vec<Run>,
    /// How many of the work's requests are pending.
    requests: usize,
    /// Whether some were at the last look, and none has ended since.
    is_waiting: bool,
}

struct Run {
    number: u64,
    work: Arc<dyn Watched>,
    timer: OverrunTimer,
}

/// Work that runs until this is dropped.
#[derive(Debug)]
pub struct Running(Watchdog, u64);

/// A request of the work, which is pending until this is dropped.
#[derive(Debug)]
pub struct Waiting(Watchdog);

impl Watchdog {
    pub(crate) fn new(stall_timeout: Option<Duration>, log: Log) -> Watchdog {
        Watchdog(Arc::new(Inner {
            stall_timeout,
            log,
            runs: Mutex::default(),
            returned: Notify::new(),
            started: Once::new(),
        }))
    }

    /// Watches `work` until the result is dropped.
    pub fn watch(&self, work: Arc<dyn Watched>) -> Running {
        self.0.started.call_once(|| self.start());
        let mut runs = lock(&self.0.runs);
        runs.last_number += 1;
        let (number, timer) = (runs.last_number, OverrunTimer::default());
        runs.all.push(Run {
            number,
            work,
            timer,
        });
        Running(self.clone(), number)
    }

    /// Returns whether any work is running.
    pub fn is_busy(&self) -> bool {
        !lock(&self.0.runs).all.is_empty()
    }

    /// Waits until some work has returned since the last call. Only one task may wait.
    pub async fn returned(&self) {
        self.0.returned.notified().await;
    }

    /// Declares that the work waits for the cluster or the broker. Work does not outlast its lease meanwhile, since the
    /// outage that has ended the lease also delays the requests of its clean-up.
    pub fn waiting(&self) -> Waiting {
        lock(&self.0.runs).requests += 1;
        Waiting(self.clone())
    }

    /// Forgets the work that is running, because it has asked for a shutdown and waits for that.
    pub fn forget_all(&self) {
        let forgotten = std::mem::take(&mut lock(&self.0.runs).all);
        drop(forgotten);
        self.0.returned.notify_one();
    }

    fn start(&self) {
        let Some(stall_timeout) = self.0.stall_timeout else {
            return;
        };
        let interval = (stall_timeout / LOOKS).min(LONGEST_INTERVAL);
        let inner = Arc::downgrade(&self.0);
        let goes_on = move || {
            let inner = Weak::upgrade(&inner);
            inner.map(|it| it.look(interval, stall_timeout)).is_some()
        };
        if rt::is_simulated() {
            rt::spawn(boxed(async move {
                while goes_on() {
                    tokio::time::sleep(interval).await;
                }
            }));
            return;
        }
        let thread = std::thread::Builder::new().name("mqraft-watchdog".to_owned());
        let started = thread.spawn(move || {
            while goes_on() {
                std::thread::sleep(interval);
            }
        });
        if let Err(error) = started {
            let line = format!("no thread can watch for work that hangs: {error}");
            self.0.log.warn(&line);
        }
    }
}

impl Inner {
    fn look(&self, interval: Duration, stall_timeout: Duration) {
        let mut runs = lock(&self.runs);
        let has_requests = runs.requests > 0;
        let is_waiting = std::mem::replace(&mut runs.is_waiting, has_requests);
        let is_ending = IS_ENDING.load(Ordering::Relaxed);
        let found = runs.all.iter_mut().find_map(|run| {
            let mut state = run.work.state();
            match &mut state {
                WorkState::Covered { is_awaited, .. } => *is_awaited |= is_ending,
                WorkState::Uncovered if is_waiting && !is_ending => return None,
                WorkState::Uncovered => {}
            }
            let overrun = run.timer.look(state, interval, stall_timeout)?;
            Some((Arc::clone(&run.work), overrun))
        });
        drop(runs);
        if let Some((work, overrun)) = found {
            self.exit(work, reason(overrun, stall_timeout));
        }
    }

    fn exit(&self, work: Arc<dyn Watched>, reason: String) {
        let log = self.log.clone();
        if rt::is_simulated() {
            work.on_overrun();
            log.error(&reason);
            return rt::kill_simulated_process();
        }
        let (done, logged) = mpsc::channel::<()>();
        let _ = std::thread::Builder::new().spawn(move || {
            // A package's logger runs in the event loop, which may be what hangs.
            log.stderr.set_on(false);
            eprintln!("raft-over-mqtt: {}: {reason}", log.node);
            work.on_overrun();
            log.error(&reason);
            drop(done);
        });
        let _ = logged.recv_timeout(LOG_TIMEOUT);
        sys::exit_at_once(STUCK_EXIT_CODE)
    }
}

fn reason(overrun: Overrun, stall_timeout: Duration) -> String {
    let cause = match overrun {
        Overrun::Hung => format!(
            "has kept a successor or a shutdown waiting, and has not returned in {:?}",
            stall_timeout + HANG_GRACE
        ),
        Overrun::Outlasted => format!(
            "still runs {stall_timeout:?} after its lease has ended, so another node may be working too"
        ),
    };
    format!(
        "this process exits with code {STUCK_EXIT_CODE}, because its work {cause}. \
         Make the work return when it is told to stop, or raise `stall_timeout` (`stallTimeout` in JavaScript)"
    )
}

impl Default for Watchdog {
    fn default() -> Watchdog {
        Watchdog::new(None, Log::default())
    }
}

impl fmt::Debug for Watchdog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watchdog").finish_non_exhaustive()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let inner = &self.0.0;
        let mut runs = lock(&inner.runs);
        let index = runs.all.iter().position(|run| run.number == self.1);
        let run = index.map(|index| runs.all.swap_remove(index));
        drop(runs);
        drop(run);
        inner.returned.notify_one();
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut runs = lock(&self.0.0.runs);
        runs.requests -= 1;
        runs.is_waiting = false;
    }
}
