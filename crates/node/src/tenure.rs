//! The leases under which a node may act as the only leader, and the calls that are tied to one of them.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raft::{Lease, LeaseEpoch};
use tokio::sync::watch;

use crate::clock;
use crate::watchdog::{Waiting, Watchdog};

/// The node's right to act as the only leader. At most one of the first two is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    pub(crate) leading: Option<Lease>,
    /// During a hand-over or shutdown: running work may finish, but none may begin.
    pub(crate) finishing: Option<Lease>,
    /// The lease that keeps a successor from starting, even once all work has been told to stop.
    pub(crate) exclusive: Option<Lease>,
}

/// Shared by a [`Leadership`](crate::Leadership) and the handles that write on its behalf.
///
/// The replica checks the epoch. A lease can lapse and resume within one epoch, so the flag makes the end final.
#[derive(Clone, Debug)]
pub(crate) struct WriteFence {
    pub(crate) epoch: LeaseEpoch,
    is_closed: Arc<AtomicBool>,
}

impl WriteFence {
    pub(crate) fn new(epoch: LeaseEpoch) -> WriteFence {
        WriteFence {
            epoch,
            is_closed: Arc::default(),
        }
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

/// Tells the nodes of one process apart, while they exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeAddress(pub(crate) usize);

/// The time in which a leadership may write and publish. It includes a hand-over, which waits for the work.
#[derive(Debug)]
pub(crate) struct Tenure {
    pub(crate) node: NodeAddress,
    pub(crate) leases: watch::Sender<Leases>,
    pub(crate) fence: WriteFence,
    pub(crate) watchdog: Watchdog,
    /// The work has learned that it must stop. Its further calls are clean-up.
    pub(crate) was_told_to_stop: AtomicBool,
}

thread_local! {
    /// The tenure whose work this thread is running.
    static CURRENT: Cell<Option<Arc<Tenure>>> = const { Cell::new(None) };
}

/// Marks this thread as running a leader's work, until it is dropped.
pub(crate) struct Entered(Option<Arc<Tenure>>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl Tenure {
    pub(crate) fn enter(self: &Arc<Tenure>) -> Entered {
        Entered(CURRENT.replace(Some(Arc::clone(self))))
    }

    fn of_thread() -> Option<Arc<Tenure>> {
        let current = CURRENT.try_with(|cell| {
            let current = cell.take();
            cell.set(current.clone());
            current
        });
        current.ok()?
    }

    /// Returns the tenure of the calling work, if that is this node's.
    pub(crate) fn current(node: NodeAddress) -> Option<Arc<Tenure>> {
        Tenure::of_thread().filter(|it| it.node == node)
    }

    /// Declares that the calling work, if any, blocks in a request.
    pub(crate) fn waiting() -> Option<Waiting> {
        Some(Tenure::of_thread()?.watchdog.waiting())
    }

    /// Returns the tenure to which a call through one of this node's ordinary handles is tied.
    pub(crate) fn of_call(node: Option<NodeAddress>) -> Option<Arc<Tenure>> {
        Tenure::current(node?).filter(|it| !it.was_told_to_stop.load(Ordering::Relaxed))
    }

    fn lease(&self) -> Option<Lease> {
        let lease = self.leases.borrow().exclusive?;
        (lease.epoch == self.fence.epoch && !self.fence.is_closed() && clock::now() < lease.until)
            .then_some(lease)
    }

    pub(crate) fn lasts(&self) -> bool {
        self.lease().is_some()
    }

    pub(crate) async fn ended(&self) {
        let mut leases = self.leases.subscribe();
        while let Some(lease) = self.lease() {
            tokio::select! {
                () = clock::sleep_until(lease.until) => {}
                _ = leases.changed() => {}
            }
        }
    }
}
