//! The calls through which a node spawns tasks and draws random numbers.
//!
//! In a normal build they forward to tokio and fastrand. With the feature `simulation`, a test can put a `Simulation`
//! behind them, which also provides the clock and the streams to a broker.

#[cfg(feature = "simulation")]
mod simulation;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

#[cfg(feature = "simulation")]
pub use self::simulation::{Connecting, Process, Simulation};

/// Like [`tokio::spawn`]. In a simulation, the task ends when the calling process is killed.
///
/// Tasks in a `JoinSet` do not need this, because they end with their owner.
#[track_caller]
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    spawn_on(&Handle::current(), future)
}

/// Like [`spawn`], on the given runtime.
#[track_caller]
pub fn spawn_on<F>(runtime: &Handle, future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        return process.spawn(future);
    }
    runtime.spawn(future)
}

/// Like [`tokio::task::spawn_blocking`]. A simulation runs `work` on the test's thread, so that the order of events
/// does not depend on the system's scheduler.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[cfg(feature = "simulation")]
    if is_simulated() {
        return spawn(async { work() });
    }
    tokio::task::spawn_blocking(work)
}

/// Returns whether this thread runs a simulation.
#[inline]
pub fn is_simulated() -> bool {
    #[cfg(feature = "simulation")]
    return Simulation::current().is_some();
    #[cfg(not(feature = "simulation"))]
    false
}

/// Returns whether the calling task's process is simulated, and its writes to the disk must never finish.
pub fn is_disk_stalled() -> bool {
    #[cfg(feature = "simulation")]
    return Process::current().is_some_and(|it| it.is_disk_stalled());
    #[cfg(not(feature = "simulation"))]
    false
}

/// Ends all tasks of the calling task's process, if that is simulated.
pub fn kill_simulated_process() {
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        process.kill();
    }
}

/// Returns a generator for jitter and names. It is not suitable for secrets.
pub(crate) fn rng() -> fastrand::Rng {
    #[cfg(feature = "simulation")]
    if let Some(simulation) = Simulation::current() {
        return simulation.rng();
    }
    fastrand::Rng::new()
}
