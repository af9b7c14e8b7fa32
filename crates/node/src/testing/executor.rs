//! Runs the tasks of one node, or of the network, so that they can be killed together.

use std::sync::Arc;

use mqtt::rt::{Process, Simulation};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::background::Background;

/// A set of tasks. Dropping it kills them.
pub(super) enum Executor {
    /// In real time, the tasks have a runtime and a thread of their own.
    Thread(Background),
    /// On the paused clock, they run on the test's runtime.
    Simulated(Process),
}

impl Executor {
    pub(super) fn new(simulation: Option<&Arc<Simulation>>, name: String, boot_id: u64) -> Self {
        match simulation {
            Some(simulation) => Executor::Simulated(Process::new(simulation.clone(), boot_id)),
            None => Executor::Thread(Background::start(name).expect("cannot start a thread")),
        }
    }

    pub(super) fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match self {
            Executor::Thread(runtime) => runtime.handle().spawn(future),
            Executor::Simulated(process) => process.spawn(future),
        }
    }

    /// Returns the process whose tasks still have to be awaited after a drop. A thread is joined by the drop itself.
    pub(super) fn process(&self) -> Option<Process> {
        match self {
            Executor::Thread(_) => None,
            Executor::Simulated(process) => Some(process.clone()),
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        if let Executor::Simulated(process) = self {
            process.kill();
        }
    }
}

/// Returns whether tokio's clock is paused, without needing tokio's feature `test-util`.
pub(super) fn is_clock_paused() -> bool {
    let (before, real) = (Instant::now(), std::time::Instant::now());
    while std::time::Instant::now() == real {
        std::hint::spin_loop();
    }
    Instant::now() == before
}
