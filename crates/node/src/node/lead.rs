//! Running work on the leader, and giving up the lead when that work fails or hangs.

use std::time::Duration;

use tokio::sync::oneshot;

use crate::clock;
use crate::error::{Error, Result};
use crate::kv::command::Command;
use crate::node::RaftNode;
use crate::node::leadership::Leadership;
use crate::node::worker::Worker;

/// # Running work on the leader
impl RaftNode {
    /// Runs `work` whenever this node is the leader, until the work returns or the node is shut down.
    ///
    /// The call waits for the lead. The `try` in its name means that the work can fail, as in `try_for_each`.
    ///
    /// If the node loses the lead, the future is dropped at its next `.await`, and `work` is called again when the node
    /// next leads. Work that checks [`Leadership::is_stop_requested`] can finish its step before a planned hand-over.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> std::io::Result<()> {
    /// node.try_lead(async |leadership| {
    ///     while !leadership.is_stop_requested() {
    ///         let read = tokio::task::spawn_blocking(|| std::fs::read("/dev/meter"));
    ///         leadership.messaging().publish("meter", read.await??).await?;
    ///     }
    ///     Ok(())
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// Call this once your program is ready. Before the call, and after it has failed or was dropped, the node leaves
    /// the lead to nodes that have work. After work that has succeeded it keeps the lead, even against a better metric,
    /// because that work may have spawned a task. A shutdown or [`step_down`](Self::step_down) passes the lead on.
    ///
    /// A write or publish that the work makes through this node is tied to the lead, like those of [`Leadership::kv`].
    /// Calls of other tasks are not, nor are calls that follow a request to stop.
    ///
    /// If the compiler cannot infer the error type, name it with `try_lead::<_, MyError>(…)`. Inside `tokio::spawn`, write
    /// `async move |leadership|` with a clone of the node, or the compiler reports that `Send` "is not general enough".
    ///
    /// The work must return `Ok(())`, so this nested error does not compile and cannot pass for success:
    ///
    /// ```compile_fail,E0308
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> std::io::Result<()> {
    /// let write = || std::fs::write("/dev/valve", "1");
    /// node.try_lead(async |_| Ok(tokio::task::spawn_blocking(write).await?)).await
    /// # }
    /// ```
    ///
    /// # Failures
    ///
    /// If the work panics or returns an `Err`, another node takes over. This node then leads only if no other can, until
    /// you start the work again and a back-off has passed. The back-off is 10 s, doubles with each further failure up to
    /// 5 min, and outlasts a restart under the same name. It only lets other nodes go first, so sleep between attempts.
    /// A process that dies without an error gets a back-off from the third time in a row that it is back within 20 s of
    /// starting its work.
    ///
    /// In presence and in JSON, the node's metric is `1e308` while it has failed, and `1e307` during a back-off. If no
    /// node is left to do the work, the text form of `mqraft status` exits with code 1 even without `--check`.
    ///
    /// An `Err` after the lead is lost, or a hand-over or shutdown has begun, is not a failure: the node logs a warning and
    /// stands by. The warning cannot show the error, since `E` need not implement `Display`.
    ///
    /// If the work blocks its thread for longer than the [`stall_timeout`](crate::NodeBuilder::stall_timeout), another
    /// node takes over once the blocked call has returned, and a back-off starts. Work that never returns ends the process.
    /// The node itself is a task on your runtime, so blocking all of its threads loses the lead, by default within a
    /// second.
    ///
    /// # Errors
    ///
    /// Returns the work's error, or the error that has stopped the node.
    pub fn try_lead<W, E>(
        &self,
        mut work: W,
    ) -> impl Future<Output = std::result::Result<(), E>> + use<W, E>
    where
        W: AsyncFnMut(&Leadership) -> std::result::Result<(), E>,
        E: From<Error>,
    {
        let node = self.clone();
        async move {
            let worker = Worker::giving_way(&node).await;
            while let Some(leadership) = unless_closed(node.leadership().await)? {
                let Some(done) = worker.run(&leadership, || work(&leadership)).await else {
                    continue;
                };
                let has_failed = done.is_err();
                let was_interrupted =
                    leadership.was_told_to_stop() || has_failed && leadership.is_ending();
                if let Some(done) = worker.conclude(done, was_interrupted, has_failed) {
                    return done;
                }
            }
            Ok(())
        }
    }

    /// Like [`try_lead`](Self::try_lead), for work that returns a value.
    ///
    /// The node **keeps the lead** when the work returns or this future is dropped. The value is not inspected, so use
    /// `try_lead` for work that can fail. The log and `mqraft status` warn if
    /// cancelled work keeps another node waiting.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let token = node.lead(async |leadership| leadership.token()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the node stops before the work finishes.
    pub fn lead<W, T>(&self, mut work: W) -> impl Future<Output = Result<T>> + use<W, T>
    where
        W: AsyncFnMut(&Leadership) -> T,
    {
        let node = self.clone();
        async move {
            let worker = Worker::keeping_lead(&node).await;
            loop {
                let leadership = node.leadership().await?;
                let working = worker.attempt(&leadership, || work(&leadership), |_| false);
                if let Some(done) = working.await {
                    return Ok(done);
                }
            }
        }
    }

    /// Leaves the lead to the other nodes for `time`, whatever this node's metric is.
    ///
    /// If this node leads, it begins to hand over. It keeps or regains the lead only while no other node can lead. A later
    /// call replaces the time, so `Duration::ZERO` ends the step-down. Meanwhile other nodes see the metric `1e307` for
    /// this one.
    ///
    /// # Errors
    ///
    /// Returns an error if the node has stopped.
    pub async fn step_down(&self, time: Duration) -> Result<()> {
        self.shared().work().history.step_down(time, clock::now());
        let (done, taken) = oneshot::channel();
        self.send(Command::Wake(Some(done))).await?;
        taken.await.map_err(|_| Error::Closed)
    }

    pub(crate) fn on_work_failed(&self, consumer: Option<&str>) {
        self.shared()
            .work()
            .history
            .on_failure(consumer, clock::now());
        self.wake();
        self.shared().save_work();
    }

    /// Ranks this node last while its program's event loop hangs. For the packages in other languages.
    #[doc(hidden)]
    pub fn set_unresponsive(&self, is_unresponsive: bool) {
        self.shared()
            .work()
            .history
            .set_unresponsive(is_unresponsive, crate::clock::now());
        self.wake();
    }
}

/// Turns a shutdown into `None`.
pub(crate) fn unless_closed<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Closed) => Ok(None),
        result => result.map(Some),
    }
}
