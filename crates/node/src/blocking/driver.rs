//! Owns the node's thread, and waits for futures on the caller's thread.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::background::Background;
use crate::error::{Error, Result};
use crate::node::RaftNode;
use crate::node::builder::NodeBuilder;
use crate::tenure::Tenure;

/// A node and the runtime of its tasks. Dropping it shuts the node down.
#[derive(Debug)]
pub(super) struct Driver {
    pub(super) node: RaftNode,
    pub(super) runtime: Arc<Runtime>,
}

impl Driver {
    pub(super) fn start(builder: NodeBuilder) -> Result<Driver> {
        let runtime = Runtime::start()?;
        let node = runtime.block_on(builder.start())?;
        Ok(Driver { node, runtime })
    }
}

/// A thread that runs tasks and timers for blocking calls.
#[derive(Debug)]
pub(super) struct Runtime(Background);

impl Runtime {
    pub(super) fn start() -> Result<Arc<Runtime>> {
        let thread = Background::start("raft-over-mqtt".to_owned()).map_err(Error::Thread)?;
        Ok(Arc::new(Runtime(thread)))
    }

    /// Waits for a request.
    pub(super) fn block_on<F: Future>(&self, future: F) -> F::Output {
        let _waiting = Tenure::waiting();
        self.block_until(future)
    }

    /// Waits for an event. Unlike a request, that does not excuse work that goes on after its lease.
    pub(super) fn block_until<F: Future>(&self, future: F) -> F::Output {
        assert!(
            !self.0.is_current_thread(),
            "a blocking call on the node's own thread would deadlock: do not make one in a log function"
        );
        block_on(self.0.handle(), future)
    }

    /// Returns `None` if the future is not ready within `timeout`.
    pub(super) fn block_for<F: Future>(&self, timeout: Duration, future: F) -> Option<F::Output> {
        self.block_until(async { tokio::time::timeout(timeout, future).await.ok() })
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if thread::panicking() {
            self.node.messaging().report_failure();
        }
        if !self.runtime.0.is_current_thread() {
            // An error means that the node has already stopped.
            let _ = self.runtime.block_on(self.node.shutdown());
        }
    }
}

/// Polls a future on this thread, while `runtime` drives its timers and tasks.
///
/// Unlike [`Handle::block_on`], this does not panic inside another runtime, so a node can be dropped anywhere.
fn block_on<F: Future>(runtime: &Handle, future: F) -> F::Output {
    let _context = runtime.enter();
    // The budget of a surrounding task would only be refilled after this call.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    let signal = Arc::new(Signal {
        thread: thread::current(),
        is_woken: AtomicBool::new(false),
    });
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        while !signal.is_woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

/// Wakes a parked thread. The flag keeps a nested call from swallowing the wake-up of the outer one.
struct Signal {
    thread: Thread,
    is_woken: AtomicBool,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}
