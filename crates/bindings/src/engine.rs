//! The requests of another language that are under way, each in a task of its own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use tokio::task::AbortHandle;

use crate::answer::{Answer, Reply};
use crate::claim::Claim;
use crate::failure::{Failure, Spelling};
use crate::handles::{Handle, Handles};
use crate::node::NodeState;
use crate::operations::carry_out;
use crate::request::{Operation, Request};
use crate::stall::Heart;
use crate::ties::Ties;
use crate::{lock, runtime};

/// Carries out requests for one program, or for one thread or event loop of it.
pub struct Engine {
    inner: Arc<Inner>,
    runtime: tokio::runtime::Handle,
}

struct Inner {
    /// Takes the replies. Called on a thread of the runtime.
    answers: Box<dyn Fn(Reply) + Send + Sync>,
    spelling: Spelling,
    /// The requests whose answers are awaited, and how to abort each. `Stop` and `Release` are never aborted.
    asked: Mutex<HashMap<u64, Option<AbortHandle>>>,
    handles: Handles,
    /// The number of the last request. A handle has the number of the request that made it.
    last: AtomicU64,
    heart: Arc<Heart>,
    shut: AtomicBool,
}

impl Engine {
    /// An engine that gives the result of each request to `answers`, with failures in the caller's `spelling`.
    ///
    /// # Errors
    /// When the system gives no threads.
    pub fn new(
        spelling: Spelling,
        answers: impl Fn(Reply) + Send + Sync + 'static,
    ) -> std::io::Result<Engine> {
        Ok(Engine {
            inner: Arc::new(Inner {
                answers: Box::new(answers),
                spelling,
                asked: Mutex::default(),
                handles: Handles::default(),
                last: AtomicU64::new(0),
                heart: Arc::default(),
                shut: AtomicBool::new(false),
            }),
            runtime: runtime::handle()?,
        })
    }

    /// Begins a request; its answer comes under the number that this returns.
    pub fn ask(&self, mut request: Request) -> u64 {
        let ties = Ties::of(&mut request, &self.inner.handles);
        let number = self.inner.last.fetch_add(1, Ordering::Relaxed) + 1;
        let inner = Arc::clone(&self.inner);
        // Tasks do not start in the order in which they were spawned, so a call gets none.
        if let Operation::Call { call } = &request.operation
            && let Ok(session) = inner.handles.session(request.on)
        {
            lock(&inner.asked).insert(number, None);
            session.call(call.clone(), move |done| {
                inner.answer(number, done.map(|()| (Answer::Nothing, None)));
            });
            return number;
        }
        let is_ending = matches!(request.operation, Operation::Stop | Operation::Release);
        let is_ordered = request.fence.is_some()
            || matches!(
                request.operation,
                Operation::Publish(_) | Operation::Handled { .. } | Operation::Release
            );
        let mut work = Box::pin(async move {
            let on = request.on;
            let node = inner.handles.node(on).ok();
            let caller = request
                .work
                .as_ref()
                .and_then(|_| inner.handles.access(on).ok());
            let mut waits = Vec::new();
            for watchdog in caller.iter().flat_map(|it| it.watchdogs()) {
                match request.operation {
                    // The stop would wait for the work that waits for it.
                    Operation::Stop => watchdog.forget_all(),
                    _ => waits.push(watchdog.waiting()),
                }
            }
            let warn = |failure| inner.warn(number, failure);
            let done = match (
                ties.limit(carry_out(
                    request,
                    number,
                    &inner.handles,
                    &inner.heart,
                    &warn,
                ))
                .await,
                node,
            ) {
                (Err(failure), Some(node)) => Err(node.explain(failure).await),
                (done, _) => done,
            };
            match inner.handles.get(on) {
                Some(Handle::Cluster(access, _)) => access.explain(done).await,
                _ => done,
            }
        });
        // These must take effect in the order of the calls, so their first poll happens here.
        let _inside = self.runtime.enter();
        let early = is_ordered.then(|| work.as_mut().now_or_never()).flatten();
        let inner = Arc::clone(&self.inner);
        // Held until it is noted: the task takes the note away before it answers.
        let mut asked = lock(&self.inner.asked);
        let task = self.runtime.spawn(async move {
            match early {
                Some(done) => inner.answer(number, done),
                None => inner.answer(number, work.await),
            }
        });
        asked.insert(number, (!is_ending).then(|| task.abort_handle()));
        number
    }

    /// Gives a request up. True: there will be no answer, and nothing is left of it here; a write may have been
    /// done all the same. False: the answer is on its way.
    pub fn cancel(&self, number: u64) -> bool {
        let Some(task) = lock(&self.inner.asked).remove(&number) else {
            return false;
        };
        if let Some(task) = task {
            task.abort();
        }
        true
    }

    /// The state of a node at this moment; `None` once it is stopped.
    pub fn look(&self, node: u64) -> Option<NodeState> {
        Some(self.inner.handles.node(node).ok()?.state())
    }

    /// Whether a node is the only leader at this moment.
    pub fn is_leader(&self, node: u64) -> bool {
        self.inner
            .handles
            .node(node)
            .is_ok_and(|node| node.raft.is_leader())
    }

    /// Whether a claim is held, or a consumer's handler may run.
    pub fn is_held(&self, claim: u64) -> bool {
        match self.inner.handles.get(claim) {
            Some(Handle::Claim(claim)) => lock(&claim).as_ref().is_some_and(Claim::is_held),
            Some(Handle::Consumer(consumer)) => consumer.is_active(),
            _ => false,
        }
    }

    /// The work of a claim or worker has failed, or the program of a node or client. Its release follows. No request,
    /// since the process may be exiting.
    pub fn crashed(&self, claim: u64) {
        match self.inner.handles.get(claim) {
            Some(Handle::Claim(claim)) => lock(&claim).iter().for_each(Claim::crashed),
            Some(Handle::Worker(worker)) => worker.finish(true),
            Some(Handle::Cluster(access, _)) => access.messaging().report_failure(),
            _ => {}
        }
    }

    /// Forgets a watch or a claim that is no longer used.
    pub fn close(&self, handle: u64) {
        let _inside = self.runtime.enter();
        self.inner.handles.remove(handle);
    }

    /// A sign of life of the program. Without one for a while it counts as hanging.
    pub fn beat(&self) {
        self.inner.heart.beat();
    }

    /// Stops all nodes, each of which hands over the lead, and ends all else. Waits no longer than `patience`.
    /// To be called when the program ends, from a thread of its own.
    pub fn shut_down(&self, patience: Duration) {
        self.inner.shut.store(true, Ordering::Release);
        for task in lock(&self.inner.asked).drain().filter_map(|(_, task)| task) {
            task.abort();
        }
        let handles = std::mem::take(&mut *lock(&self.inner.handles.0)).into_values();
        let is_claim = |handle: &Handle| matches!(handle, Handle::Claim(_));
        let (claims, others): (Vec<Handle>, Vec<Handle>) = handles.partition(is_claim);
        let deadline = Instant::now() + patience;
        // A lock is released through its node or client.
        self.end_all(claims, patience);
        self.end_all(others, deadline.saturating_duration_since(Instant::now()));
    }

    fn end_all(&self, handles: Vec<Handle>, patience: Duration) {
        let (done, all_done) = mpsc::channel::<()>();
        for handle in handles {
            let done = done.clone();
            self.runtime.spawn(async move {
                match handle {
                    Handle::Consumer(consumer) => consumer.finish().await,
                    other => drop(other.end().await),
                }
                drop(done);
            });
        }
        drop(done);
        // Nothing is sent: it ends when the last sender is gone.
        let _ = all_done.recv_timeout(patience);
    }
}

/// Stops the engine's nodes, in the background.
impl Drop for Engine {
    fn drop(&mut self) {
        self.shut_down(Duration::ZERO);
    }
}

impl Inner {
    /// Reports a failure after which the request keeps trying.
    fn warn(&self, number: u64, failure: Failure) {
        let still_waiting = failure.spelled(self.spelling).message;
        (self.answers)(Reply {
            number,
            failure: None,
            answer: Answer::Waiting { still_waiting },
        });
    }

    fn answer(&self, number: u64, done: Result<(Answer, Option<Handle>), Failure>) {
        if lock(&self.asked).remove(&number).is_none() || self.shut.load(Ordering::Acquire) {
            return;
        }
        let (answer, failure) = match done {
            Ok((answer, handle)) => {
                lock(&self.handles.0).extend(handle.map(|handle| (number, handle)));
                (answer, None)
            }
            Err(failure) => (Answer::Nothing, Some(failure.spelled(self.spelling))),
        };
        (self.answers)(Reply {
            number,
            failure,
            answer,
        });
    }
}
