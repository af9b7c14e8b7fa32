//! The handle to an open state machine.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::machine::StateMachine;
use super::rules::{decode_output, encode_command};
use super::storage::Storage;
use super::task::{RETRY_DELAY, Request, Shared, Task, copy_error, repair};
use crate::boxed::boxed;
use crate::brokers::setup::{checked, random};
use crate::error::{Error, Result};
use crate::kv::Kv;

/// How many commands can be queued before `submit` waits for room.
const QUEUE: usize = 1_024;

/// This process's copy of a replicated [`StateMachine`].
///
/// A background task keeps the copy up to date. Clones share the copy and the task, so open a machine once and clone
/// the handle. The task ends when the last handle is dropped. Like a [`Kv`], a handle keeps its node running.
///
/// See the [module documentation](super) for an example.
pub struct Replicated<M> {
    storage: Arc<Storage>,
    requests: mpsc::Sender<Request>,
    shared: watch::Receiver<Shared<M>>,
    /// The position at which `changed` last returned.
    seen: Position,
    timeout: Option<Duration>,
    /// Aborts the task when it is dropped.
    task: Arc<JoinSet<()>>,
}

/// How far a copy has come. Revisions of different loads may be from different histories.
#[derive(Clone)]
struct Position {
    source: Arc<Storage>,
    revision: u64,
}

impl Position {
    fn of<M>(shared: &Shared<M>) -> Position {
        Position {
            source: Arc::clone(&shared.source),
            revision: shared.core.progress.revision,
        }
    }

    fn is_same_load<M>(&self, shared: &Shared<M>) -> bool {
        Arc::ptr_eq(&self.source, &shared.source)
    }
}

impl<M: StateMachine> Replicated<M> {
    /// Opens the state machine called `name`, and returns once this copy has caught up.
    ///
    /// Get `kv` from [`RaftNode::kv`](crate::RaftNode::kv) or [`Client::kv`](crate::Client::kv). A machine that has
    /// never had a command has the default state. Machines with different names are independent. A name consists of
    /// letters, digits, `.`, `_` and `-`.
    ///
    /// # Errors
    /// - [`Error::Name`] if the name is invalid.
    /// - [`Error::TimedOut`] if the cluster has no leader within the timeout of `kv`.
    /// - [`Error::StateMachine`] if the stored state or commands cannot be used.
    pub async fn open(kv: &Kv, name: &str) -> Result<Replicated<M>> {
        checked("state machine", name)?;
        let storage = Arc::new(Storage::new(kv.clone(), name));
        let id = u64::from_le_bytes(random()?);
        let (requests, queue) = mpsc::channel(QUEUE);
        let (shared, run) = Task::start(Arc::clone(&storage), id, queue).await?;
        let seen = Position::of(&shared.borrow());
        let mut task = JoinSet::new();
        task.spawn(boxed(run));
        Ok(Replicated {
            storage,
            requests,
            shared,
            seen,
            timeout: None,
            task: Arc::new(task),
        })
    }

    /// Opens a machine that [`open`](Self::open) refuses with [`Diverged`](super::Fault::Diverged).
    ///
    /// This applies all stored commands without comparing digests, and stores the result as a snapshot, after which `open`
    /// works everywhere again. No command is lost, but a process whose copy differed may have returned other outputs.
    /// Stop the other processes first, and call this once. Calling it at every start would hide a nondeterministic `apply`.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub async fn repair(kv: &Kv, name: &str) -> Result<Replicated<M>> {
        checked("state machine", name)?;
        repair::<M>(&Storage::new(kv.clone(), name)).await?;
        Replicated::open(kv, name).await
    }

    /// Sets how long [`submit`](Self::submit) and [`read`](Self::read) keep trying on this handle.
    ///
    /// The default is the timeout of the `Kv`, which is normally 10 s. With [`Duration::MAX`] they outlast any outage.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Replicated<M> {
        self.timeout = Some(timeout);
        self
    }

    /// Submits a command, and returns its output.
    ///
    /// When this returns `Ok`, the command is on the disks of a majority and has been applied to this copy. Until the
    /// timeout, the call retries through leader changes and lost connections. However often it retries, the command is
    /// applied once. Concurrent calls are sent together, so many tasks get far more throughput than one.
    ///
    /// # Errors
    /// - [`Error::Unknown`] if the command was sent but its output did not arrive in time. It may have been applied, or
    ///   may still be. Submitting it again makes a second command, so prefer a longer
    ///   [timeout](Self::with_timeout), or put an id into the command by which `apply` recognizes a repeat.
    /// - [`Error::TimedOut`] if the command was never sent, and [`Error::Full`] if the cluster has no room for it.
    /// - [`Error::StateMachine`] if the command was rejected or this copy has stopped: see [`Fault`](super::Fault).
    /// - [`Error::Closed`] if the node or client was shut down. A command that had been sent may still be applied.
    ///
    /// # Cancel safety
    /// Dropping the future is like [`Error::Unknown`]: the command is applied once or not at all. In both cases it is
    /// never applied after a command that is submitted later through this handle or its clones.
    pub async fn submit(&self, command: M::Command) -> Result<M::Output> {
        let command = encode_command::<M>(&command).map_err(|fault| self.storage.error(fault))?;
        let claimed = Arc::new(AtomicBool::new(false));
        let (answer, answered) = oneshot::channel();
        let request = Request {
            command,
            claimed: Arc::clone(&claimed),
            answer,
        };
        let exchange = async {
            if self.requests.send(request).await.is_ok()
                && let Ok(output) = answered.await
            {
                return output;
            }
            // The task has ended, and this returns the reason.
            self.when(|_| None).await
        };
        let limit = self.timeout();
        let output = match timeout(limit, exchange).await {
            Ok(output) => output?,
            Err(_) if claimed.swap(true, Ordering::Relaxed) => return Err(Error::Unknown(limit)),
            Err(_) => return Err(Error::TimedOut(limit)),
        };
        decode_output::<M>(&output).map_err(|fault| self.storage.error(fault))
    }

    /// Reads the state linearizably: `read` sees every command that any process had completed before this call.
    ///
    /// This takes a round trip to a majority, but writes nothing. No command is applied while the closure runs, so keep
    /// it short, and do not use this machine from inside it.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answers in time, and the errors of [`read_local`](Self::read_local).
    pub async fn read<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T> {
        let limit = self.timeout();
        timeout(limit, self.catch_up())
            .await
            .map_err(|_| Error::TimedOut(limit))??;
        self.read_local(read)
    }

    /// Waits until the copy has every batch that the cluster had at the call, and none that the cluster has lost.
    async fn catch_up(&self) -> Result<()> {
        loop {
            let start = self.when(|shared| Some(Position::of(shared))).await?;
            match start.source.head().await {
                Ok(head) if head.revision >= start.revision => {
                    let is_current =
                        |shared: &Shared<M>| shared.core.progress.revision >= head.revision;
                    let has_ended = |shared: &Shared<M>| {
                        (is_current(shared) || !start.is_same_load(shared))
                            .then(|| is_current(shared))
                    };
                    if self.when(has_ended).await? {
                        return Ok(());
                    }
                }
                Err(error) if !error.is_transient() => return Err(error),
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Reads this process's copy at once, even without a connection.
    ///
    /// The copy includes every command for which [`submit`](Self::submit) has returned an output through this handle or
    /// its clones. It may lack recent commands of other processes. After a take-over or a restore, it keeps the old
    /// state until it has been reloaded. The closure has the same restrictions as in [`read`](Self::read).
    ///
    /// # Errors
    /// [`Error::StateMachine`] if this copy has stopped, and [`Error::Closed`] if its node or client was shut down.
    pub fn read_local<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T> {
        let shared = self.shared.borrow();
        match &shared.stopped {
            Some(error) => Err(copy_error(error)),
            None => Ok(read(&shared.core.state)),
        }
    }

    /// Waits until this copy has applied commands or was reloaded, since this handle was opened or this method last
    /// returned.
    ///
    /// Several commands can result in one notification. There is no timeout, and the method is cancel safe.
    ///
    /// ```no_run
    /// # use raft_over_mqtt::state_machine::{Replicated, StateMachine};
    /// # async fn example<M: StateMachine + std::fmt::Debug>(mut machine: Replicated<M>) -> raft_over_mqtt::Result<()> {
    /// loop {
    ///     machine.read_local(|state| println!("{state:?}"))?;
    ///     machine.changed().await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`read_local`](Self::read_local).
    pub async fn changed(&mut self) -> Result<()> {
        let newer = |shared: &Shared<M>| {
            let is_same = self.seen.is_same_load(shared)
                && self.seen.revision == shared.core.progress.revision;
            (!is_same).then(|| Position::of(shared))
        };
        self.seen = self.when(newer).await?;
        Ok(())
    }

    /// Waits until this copy satisfies `condition`, which may be at once.
    ///
    /// A state that lasts only briefly can be missed, and the state can change again before your next call. So let
    /// `apply` make the decision: wait until a queue has a job, and then submit a command that takes one if there still
    /// is one. There is no timeout, and the method is cancel safe.
    ///
    /// # Errors
    /// As [`read_local`](Self::read_local).
    pub async fn wait_for(&self, mut condition: impl FnMut(&M) -> bool) -> Result<()> {
        self.when(|shared| condition(&shared.core.state).then_some(()))
            .await
    }

    /// Waits until `check` returns something for a copy that is not being reloaded, or until the task has ended.
    async fn when<T>(&self, mut check: impl FnMut(&Shared<M>) -> Option<T>) -> Result<T> {
        let mut changes = self.shared.clone();
        loop {
            {
                let shared = changes.borrow_and_update();
                if let Some(error) = &shared.stopped {
                    return Err(copy_error(error));
                }
                if !shared.reloading
                    && let Some(found) = check(&shared)
                {
                    return Ok(found);
                }
            }
            changes.changed().await.map_err(|_| Error::Closed)?;
        }
    }

    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or_else(|| self.storage.kv.timeout())
    }
}

impl<M> Clone for Replicated<M> {
    fn clone(&self) -> Replicated<M> {
        Replicated {
            storage: Arc::clone(&self.storage),
            requests: self.requests.clone(),
            shared: self.shared.clone(),
            seen: self.seen.clone(),
            timeout: self.timeout,
            task: Arc::clone(&self.task),
        }
    }
}

impl<M> fmt::Debug for Replicated<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.storage.name;
        f.debug_struct("Replicated")
            .field("name", name)
            .finish_non_exhaustive()
    }
}
