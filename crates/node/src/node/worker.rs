//! Supervises the work of `try_lead`, its variants and `consume`.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use raft::Time;
use replica::WorkEnd;

use crate::clock;
use crate::mutex::lock;
use crate::node::RaftNode;
use crate::node::ending::Ending;
use crate::node::leadership::Leadership;

/// The pause before work that has failed starts again. It lets a hand-over begin, and keeps a retry loop from spinning.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A call that runs work whenever its node leads. Public for the packages in other languages.
#[derive(Debug)]
pub struct Worker {
    node: RaftNode,
    /// The consumer's name, if the work is one.
    consumer: Option<String>,
    /// The outcome to record when the worker is dropped.
    end: Mutex<WorkEnd>,
}

impl Worker {
    /// Declares that the program is ready to work. The node keeps the lead when this is dropped.
    pub async fn keeping_lead(node: &RaftNode) -> Worker {
        Worker::begin(node, WorkEnd::Cancelled).await
    }

    /// The same, but the node leaves the lead to others if this is its last worker to be dropped, unless the work has succeeded.
    pub async fn giving_way(node: &RaftNode) -> Worker {
        Worker::begin(node, WorkEnd::GaveWay).await
    }

    /// The same for a consumer. Returns `None` if one of this name is running.
    pub(crate) async fn consuming(
        node: &RaftNode,
        name: &str,
        filters: &[String],
    ) -> Option<Worker> {
        pause_after_failure(node, Some(name)).await;
        let history = &mut node.shared().work().history;
        (!history.runs(name)).then(|| {
            history.add_worker(Some(name), filters);
            Worker::added(node, Some(name), WorkEnd::GaveWay)
        })
    }

    async fn begin(node: &RaftNode, end: WorkEnd) -> Worker {
        pause_after_failure(node, None).await;
        node.shared().work().history.add_worker(None, &[]);
        Worker::added(node, None, end)
    }

    fn added(node: &RaftNode, consumer: Option<&str>, end: WorkEnd) -> Worker {
        node.wake();
        Worker {
            node: node.clone(),
            consumer: consumer.map(str::to_owned),
            end: Mutex::new(end),
        }
    }

    /// Reports that the work has returned. After a failure, the node gives up the lead.
    pub fn finish(&self, has_failed: bool) {
        if has_failed {
            self.node.on_work_failed(self.consumer.as_deref());
        }
        let mut end = lock(&self.end);
        *end = match *end {
            WorkEnd::Cancelled => WorkEnd::Finished,
            WorkEnd::GaveWay if !has_failed && self.consumer.is_none() => WorkEnd::Returned,
            WorkEnd::Returned if has_failed => WorkEnd::GaveWay,
            end => end,
        };
    }

    /// Runs one attempt at the work, and returns its result. Returns `None` if the work has to run again, because the
    /// lead was lost or the work stopped on request. An error during a hand-over counts as a failure.
    pub(crate) async fn attempt<F: Future>(
        &self,
        leadership: &Leadership,
        start: impl FnOnce() -> F,
        is_failure: impl FnOnce(&F::Output) -> bool,
    ) -> Option<F::Output> {
        let done = self.run(leadership, start).await?;
        let has_failed = is_failure(&done);
        let was_interrupted = !has_failed && leadership.was_told_to_stop();
        self.conclude(done, was_interrupted, has_failed)
    }

    /// Logs and records how one run has ended. Returns `None` if the work has to run again.
    pub(crate) fn conclude<T>(
        &self,
        done: T,
        was_interrupted: bool,
        has_failed: bool,
    ) -> Option<T> {
        // The work's error type need not implement `Display` or `Debug`.
        let error = has_failed.then_some("it returned an error");
        let (ending, warning) = Ending::judge(was_interrupted, error);
        if let Some(warning) = warning {
            self.node.logger().warn(&warning);
        }
        if ending == Ending::Repeat {
            return None;
        }
        self.finish(ending == Ending::Fail);
        Some(done)
    }

    /// Runs the work until it returns or the leadership is lost.
    pub(crate) async fn run<F: Future>(
        &self,
        leadership: &Leadership,
        start: impl FnOnce() -> F,
    ) -> Option<F::Output> {
        let mut work = pin!(async {
            tokio::select! {
                biased;
                () = leadership.lost() => None,
                // The closure is supervised too, since it may block or panic.
                done = async { start().await } => Some(done),
            }
        });
        // A hand-over that sees no running work has withdrawn the lease before `lost` is polled.
        poll_fn(|context| {
            let _guards = (leadership.running(), leadership.enter());
            let mut polling = Polling::begin(&self.node);
            polling.consumer = self.consumer.as_deref();
            work.as_mut().poll(context)
        })
        .await
    }
}

async fn pause_after_failure(node: &RaftNode, consumer: Option<&str>) {
    if node.shared().work().history.has_failed(consumer) {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.node.shared().work().history.remove_worker(
            self.consumer.as_deref(),
            *lock(&self.end),
            clock::now(),
        );
        self.node.wake();
        self.node.shared().save_work();
    }
}

/// One call to the work's `poll`, or one step of blocking work. Dropping it notices a panic.
pub(crate) struct Polling<'a> {
    node: &'a RaftNode,
    consumer: Option<&'a str>,
    /// `None` if the stall timeout does not apply.
    begun: Option<Time>,
}

impl Polling<'_> {
    pub(crate) fn begin(node: &RaftNode) -> Polling<'_> {
        let begun = clock::now();
        node.shared().work().poll_begins(begun);
        Polling {
            node,
            consumer: None,
            begun: Some(begun),
        }
    }

    /// Exempts the step from the stall timeout, unless it `is_timed`.
    pub(crate) fn timed(mut self, is_timed: bool) -> Self {
        if let Some(begun) = self.begun.take_if(|_| !is_timed) {
            self.node.shared().work().poll_ends(begun, begun);
        }
        self
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        let shared = self.node.shared();
        let has_stalled = (self.begun).is_some_and(|it| shared.work().poll_ends(it, clock::now()));
        if std::thread::panicking() {
            self.node.on_work_failed(self.consumer);
        } else if has_stalled {
            self.node.wake();
        }
    }
}
