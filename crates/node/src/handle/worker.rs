//! Supervises the work of `lead`, its variants and `consume`.

use std::future::poll_fn;
use std::pin::pin;

use raft::Time;

use crate::clock;
use crate::handle::leadership::Leadership;
use crate::handle::node::RaftNode;

/// A call that runs work whenever its node leads.
pub(crate) struct Worker {
    node: RaftNode,
    gives_way: bool,
}

impl Worker {
    pub(crate) async fn begin(node: &RaftNode) -> Worker {
        node.resume_after_pause().await;
        node.shared().work().workers += 1;
        node.wake();
        Worker {
            node: node.clone(),
            gives_way: false,
        }
    }

    /// Leaves the lead to other nodes if this is the node's last worker to be dropped.
    pub(crate) fn giving_way_at_end(mut self) -> Worker {
        self.gives_way = true;
        self
    }

    /// Runs one attempt at the work. Returns `None` if the lead is lost first.
    pub(crate) async fn run<F: Future>(
        &self,
        leadership: &Leadership,
        work: F,
    ) -> Option<F::Output> {
        let mut work = pin!(work);
        let watched = poll_fn(|context| {
            let _polling = Polling::begin(&self.node);
            work.as_mut().poll(context)
        });
        tokio::select! {
            biased;
            () = leadership.lost() => None,
            done = watched => Some(done),
        }
    }

    /// Like [`run`](Self::run), and also supervises the closure, which may itself block or panic.
    pub(crate) async fn call<F: Future>(
        &self,
        leadership: &Leadership,
        start: impl FnOnce() -> F,
    ) -> Option<F::Output> {
        self.run(leadership, async { start().await }).await
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let mut work = self.node.shared().work();
        work.workers -= 1;
        work.gives_way = self.gives_way;
        self.node.wake();
    }
}

/// One call to the work's `poll`, or one step of blocking work. Dropping it notices a panic.
pub(crate) struct Polling<'a> {
    node: &'a RaftNode,
    begun: Time,
}

impl Polling<'_> {
    pub(crate) fn begin(node: &RaftNode) -> Polling<'_> {
        let begun = clock::now();
        node.shared().work().poll_begins(begun);
        Polling { node, begun }
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        let shared = self.node.shared();
        let has_stalled = shared.work().poll_ends(self.begun, clock::now());
        if std::thread::panicking() {
            self.node.report_failure();
        } else if has_stalled {
            self.node.wake();
        }
    }
}
