//! Running work on the leader, and giving up the lead when that work fails or hangs.

use std::hash::{BuildHasher, RandomState};
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::clock;
use crate::error::{Error, Result};
use crate::handle::leadership::Leadership;
use crate::handle::node::RaftNode;
use crate::handle::worker::Worker;
use crate::state::command::Command;

/// The pause before work that has failed starts again. It lets a hand-over begin, and keeps a retry loop from spinning.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

impl RaftNode {
    /// Runs `work` whenever this node is the leader, and returns its result once it finishes.
    ///
    /// If the node loses the lead, the future is dropped at its next `.await`. `work` is called again when the node next
    /// leads.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let mut times = 0;
    /// node.lead(async |leadership| {
    ///     times += 1;
    ///     println!("for the {times}th time, with token {}", leadership.token());
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// To run the work in a task of its own, use [`spawn_lead`](Self::spawn_lead). Inside `tokio::spawn`, a closure that
    /// borrows makes the compiler report that "implementation of `Send` is not general enough".
    ///
    /// # Failures
    ///
    /// If the work panics or returns an `Err`, another node takes over. This node then leads only if no other can, until
    /// you call `lead` again and a back-off has passed. The back-off is 10 s, and doubles with each further failure up to
    /// 5 min. Work that finishes in any other way keeps the lead.
    ///
    /// The back-off only lets other nodes go first. A node that is alone runs the work again almost at once, so sleep
    /// between attempts if you call `lead` in a loop. The work's own result is inside the one that `lead` returns: use
    /// `.await??` to propagate both errors.
    ///
    /// Another node also takes over if the work blocks its thread for longer than the
    /// [`stall_timeout`](crate::NodeBuilder::stall_timeout). The back-off then starts when the blocked call returns.
    /// The node itself is a task on your runtime, so blocking all of its threads loses the lead, by default within a
    /// second.
    ///
    /// After a failure, other nodes see this node's metric as `1e307`, or as `1e308` while its work is not running.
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
            let worker = Worker::begin(&node).await;
            loop {
                let leadership = node.leadership().await?;
                let working = worker.call(&leadership, || work(&leadership));
                if let Some(done) = working.await {
                    return Ok(node.finish(done));
                }
            }
        }
    }

    /// Like [`lead`](RaftNode::lead), for a closure that returns a future.
    ///
    /// # Errors
    ///
    /// Returns an error if the node stops before the work finishes.
    pub async fn while_leader<F, W, T>(&self, mut work: F) -> Result<T>
    where
        F: FnMut(Arc<Leadership>) -> W,
        W: Future<Output = T>,
    {
        let worker = Worker::begin(self).await;
        loop {
            let leadership = Arc::new(self.leadership().await?);
            let working = worker.call(&leadership, || work(Arc::clone(&leadership)));
            if let Some(done) = working.await {
                return Ok(self.finish(done));
            }
        }
    }

    /// Like [`lead`](RaftNode::lead), but runs in a new tokio task.
    ///
    /// The closure is cloned each time that the node becomes leader, so it can move what it has captured into its future.
    /// The task keeps the node running until the work finishes, the task is aborted, or the node is shut down.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) {
    /// let kv = node.kv();
    /// let task = node.spawn_lead(async move |leadership| {
    ///     kv.put("token", leadership.token().to_string()).await
    /// });
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if it is called outside a tokio runtime.
    pub fn spawn_lead<F, W>(&self, work: F) -> JoinHandle<Result<W::Output>>
    where
        F: FnOnce(Arc<Leadership>) -> W + Clone + Send + 'static,
        W: Future<Output: Send> + Send + 'static,
    {
        let node = self.clone();
        tokio::spawn(async move {
            node.while_leader(move |leadership| work.clone()(leadership))
                .await
        })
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

    /// Gives up the lead as [`lead`](RaftNode::lead) does when its work fails. For the packages in other languages.
    #[doc(hidden)]
    pub fn report_failure(&self) {
        self.shared().work().history.on_failure(clock::now());
        self.wake();
    }

    /// Declares that the program is ready to work, and pauses briefly if its work had failed. For the packages in other
    /// languages.
    #[doc(hidden)]
    pub async fn resume_after_pause(&self) {
        self.shared().work().gives_way = false;
        let had_failed = self.shared().work().history.on_resumed();
        if had_failed {
            self.wake();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Gives up the lead if the result of `lead` is an `Err`.
    pub(crate) fn finish<T>(&self, done: T) -> T {
        if is_err(&done) {
            self.report_failure();
        }
        done
    }
}

/// Whether `value` is a `Result::Err`.
///
/// The work may return any type, and a trait bound that picks out `Result` would break existing callers. So this compares
/// the type's name and the variant instead. If a compiler ever names types differently, an `Err` counts as a normal end
/// and the test below fails.
fn is_err<T>(value: &T) -> bool {
    let path = |name: &'static str| name.split_once('<').map(|(path, _)| path);
    let is_result = path(std::any::type_name::<T>()) == path(std::any::type_name::<Result<()>>());
    let variants = RandomState::new();
    let err = discriminant(&std::result::Result::<(), ()>::Err(()));
    is_result && variants.hash_one(discriminant(value)) == variants.hash_one(err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_err_of_a_result_is_a_failure() {
        type Boxed = Box<dyn std::error::Error>;
        assert!(is_err(&Err::<(), Boxed>("no port".into())));
        assert!(is_err(&Err::<std::convert::Infallible, u8>(0)));
        assert!(is_err(&Err::<String, _>(Error::Closed)));
        assert!(!is_err(&Ok::<_, Boxed>(1)));
        assert!(!is_err(&Ok::<_, ()>(Err::<(), ()>(()))));
        assert!(!is_err(&Some(1)) && !is_err(&None::<u8>) && !is_err(&()));
        assert!(!is_err(&(Err::<(), ()>(()), 1)));
    }
}
