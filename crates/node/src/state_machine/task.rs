//! The background task of an open state machine. It runs three loops: one applies the log, one appends this process's
//! commands a batch at a time, and one writes snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use replica::Value;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::machine::StateMachine;
use super::rules::{Backlog, Batch, Core, Digests, Manifest, Outcome};
use super::storage::{Change, Storage};
use crate::boxed::unblock;
use crate::error::fault::{Fault, MAX_COMMAND_SIZE};
use crate::error::{Error, Result};
use crate::kv::Watch;

/// The delay before a failed request is retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The delay before another attempt at a snapshot that failed, or that another process is writing.
const SNAPSHOT_DELAY: Duration = Duration::from_millis(250);

/// The bytes that a command adds to a batch besides its own, at most.
const COMMAND_OVERHEAD: usize = 3;

/// What the task shares with the handles.
pub(super) struct Shared<M> {
    pub(super) core: Core<M>,
    /// Reaches only the cluster and history that `core` was loaded from. Each reload makes a new one.
    pub(super) source: Arc<Storage>,
    /// The watch was interrupted, so `core` may be from a history that the cluster no longer has.
    pub(super) reloading: bool,
    pub(super) stopped: Option<Arc<Error>>,
}

/// A submitted command.
pub(super) struct Request {
    pub(super) command: Value,
    /// Set by the task when it sends the command, or by the caller when it gives up. The first of them decides.
    pub(super) claimed: Arc<AtomicBool>,
    pub(super) answer: Answer,
}

type Answer = oneshot::Sender<Result<Value>>;

pub(super) struct Task<M> {
    storage: Arc<Storage>,
    id: u64,
    shared: watch::Sender<Shared<M>>,
    snapshot_due: Notify,
}

impl<M: StateMachine> Task<M> {
    /// Loads the machine. The returned future runs it.
    pub(super) async fn start(
        storage: Arc<Storage>,
        id: u64,
        requests: mpsc::Receiver<Request>,
    ) -> Result<(watch::Receiver<Shared<M>>, impl Future<Output = ()> + Send)> {
        let (source, core, log) = load(&storage, id, Digests::Compare).await?;
        let (shared, receiver) = watch::channel(Shared {
            core,
            source,
            reloading: false,
            stopped: None,
        });
        let task = Task {
            storage,
            id,
            shared,
            snapshot_due: Notify::new(),
        };
        Ok((receiver, task.run(log, requests)))
    }

    async fn run(self, log: Watch, requests: mpsc::Receiver<Request>) {
        let Err(error) = tokio::select! {
            ended = self.follow(log) => ended,
            ended = self.write(requests) => ended,
            ended = self.keep_trimmed() => ended,
        };
        if !matches!(error, Error::Closed) {
            self.storage
                .kv
                .log()
                .error(&format!("a state machine has stopped: {error}"));
        }
        self.shared
            .send_modify(|shared| shared.stopped = Some(Arc::new(error)));
    }

    // Applying the log.

    async fn follow(&self, mut log: Watch) -> Result<!> {
        loop {
            match self.storage.next_change(&mut log).await? {
                Change::Batch(batch) => self.apply(batch.created, &batch.value)?,
                // This version may give old commands other effects, so all its copies must start from one snapshot.
                Change::Snapshot(_) if self.with_core(Core::is_newer_than_log) => {
                    log = self.reload().await?
                }
                Change::Snapshot(manifest) => self
                    .shared
                    .send_modify(|shared| shared.core.manifest = manifest),
                Change::Reset => log = self.reload().await?,
            }
        }
    }

    fn apply(&self, revision: u64, batch: &[u8]) -> Result<()> {
        let mut result = Ok(());
        self.shared.send_modify(|shared| {
            result = shared.core.apply(revision, batch);
            // Under the same lock, so that nobody reads a state that a panic has left half changed.
            shared.stopped = result
                .clone()
                .err()
                .map(|fault| Arc::new(self.storage.error(fault)));
        });
        result.map_err(|fault| self.storage.error(fault))
    }

    async fn reload(&self) -> Result<Watch> {
        self.shared.send_modify(|shared| shared.reloading = true);
        let (source, core, log) = loop {
            match load(&self.storage, self.id, Digests::Compare).await {
                Err(error) if error.is_transient() && !self.storage.kv.is_outdated() => {
                    sleep(RETRY_DELAY).await
                }
                result => break result?,
            }
        };
        self.shared.send_replace(Shared {
            core,
            source,
            reloading: false,
            stopped: None,
        });
        Ok(log)
    }

    // Appending commands.

    async fn write(&self, mut requests: mpsc::Receiver<Request>) -> Result<!> {
        let (mut number, mut left_over) = (0, None);
        loop {
            let first = match left_over.take() {
                Some(request) => request,
                None => requests.recv().await.ok_or(Error::Closed)?,
            };
            let room = match self.make_room(&first).await {
                Ok(room) => room,
                Err(error) => {
                    let _ = first.answer.send(Err(error));
                    continue;
                }
            };
            let mut size = first.size();
            let mut gathered = vec![first];
            while let Ok(request) = requests.try_recv() {
                size += request.size();
                if size > room {
                    left_over = Some(request);
                    break;
                }
                gathered.push(request);
            }
            let claimed = gathered.into_iter().filter(Request::claim);
            let (commands, answers): (Vec<_>, Vec<_>) = claimed
                .map(|request| (request.command, request.answer))
                .unzip();
            if !commands.is_empty() {
                number += 1;
                let batch = self.with_core(|core| core.batch(number, commands));
                self.deliver(&batch, answers).await;
            }
        }
    }

    /// Waits until the log has room, and returns the size limit of a batch that starts with `first`.
    async fn make_room(&self, first: &Request) -> Result<usize> {
        while self.with_core(Core::backlog) == Backlog::Full && !first.answer.is_closed() {
            match self.save_snapshot().await {
                Err(error) if !error.is_transient() => return Err(error),
                _ => self.wait_for_snapshot().await,
            }
        }
        if !self.with_core(Core::is_too_large) || first.answer.is_closed() {
            return Ok(MAX_COMMAND_SIZE);
        }
        let (snapshot, command) = (self.with_core(Core::snapshot), first.command.clone());
        offload(&self.storage, move || {
            snapshot?.check_growth::<M>(&command.0)
        })
        .await?;
        Ok(0)
    }

    /// Appends a batch until its outcome is known, or until nobody waits for it any more.
    async fn deliver(&self, batch: &Batch, mut answers: Vec<Answer>) {
        let abandoned = async {
            for answer in &mut answers {
                answer.closed().await;
            }
        };
        let result = tokio::select! {
            biased;
            outputs = self.outputs(batch) => outputs,
            () = abandoned => return,
            error = self.keep_appending(batch) => Err(error),
        };
        // Only processes that add to the log write snapshots, so one that only reads never writes.
        if self.with_core(Core::backlog) >= Backlog::Long {
            self.snapshot_due.notify_one();
        }
        for (index, answer) in answers.into_iter().enumerate() {
            let output = result.as_ref().map(|outputs| outputs[index].clone());
            let _ = answer.send(output.map_err(copy_error));
        }
    }

    async fn outputs(&self, batch: &Batch) -> Result<Vec<Value>> {
        let mut shared = self.shared.subscribe();
        loop {
            let outcome = shared.borrow_and_update().core.outcome(batch);
            match outcome {
                Outcome::Pending => shared.changed().await.map_err(|_| Error::Closed)?,
                Outcome::Applied(outputs) => return Ok(outputs),
                Outcome::Forgotten => return Err(Error::Unknown(self.storage.kv.timeout())),
            }
        }
    }

    /// Returns only if the cluster refuses a batch that no earlier attempt can have stored.
    async fn keep_appending(&self, batch: &Batch) -> Error {
        let mut may_be_stored = false;
        loop {
            let mut shared = self.shared.subscribe();
            let (source, batch) = match shared.wait_for(|shared| !shared.reloading).await {
                Ok(shared) => (Arc::clone(&shared.source), shared.core.restamp(batch)),
                Err(_) => return Error::Closed,
            };
            match source.append(&batch).await {
                Ok(()) => {
                    may_be_stored = true;
                    // A follower learns of a commit with the leader's next message, which a read makes it send now.
                    yield_now().await;
                    let _ = self.storage.head().await;
                    // Only a cluster that has lost the batch needs it again.
                    let reloaded = shared.wait_for(|shared| !Arc::ptr_eq(&shared.source, &source));
                    let _ = timeout(self.storage.kv.timeout(), reloaded).await;
                }
                Err(error) if !error.is_transient() && !may_be_stored => return error,
                Err(error) => {
                    may_be_stored |= matches!(error, Error::Unknown(_));
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    // Snapshots.

    async fn keep_trimmed(&self) -> Result<!> {
        loop {
            self.snapshot_due.notified().await;
            match self.save_snapshot().await {
                Err(error @ Error::StateMachine { .. }) => return Err(error),
                Err(error) => tracing::debug!(
                    "a snapshot of state machine {:?} failed: {error}",
                    self.storage.name
                ),
                Ok(()) => {}
            }
            self.wait_for_snapshot().await;
        }
    }

    /// Writes a snapshot and trims the log, if that is due and no other process is doing it.
    async fn save_snapshot(&self) -> Result<()> {
        let due = |core: &Core<M>| core.last_batch.filter(|_| core.backlog() >= Backlog::Long);
        let Some(previous) = self.with_core(|core| due(core).map(|_| core.manifest)) else {
            return Ok(());
        };
        let Some(upload) = self.storage.begin_upload(previous).await? else {
            return Ok(());
        };
        let taken =
            self.with_core(|core| Some((due(core)?, core.progress.revision, core.snapshot())));
        let Some((last_batch, revision, snapshot)) = taken else {
            return Ok(());
        };
        let (manifest, bytes) =
            offload(&self.storage, move || snapshot?.seal::<M>(previous)).await?;
        upload.finish(manifest, &bytes, last_batch, revision).await
    }

    async fn wait_for_snapshot(&self) {
        let mut shared = self.shared.subscribe();
        let trimmed = shared.wait_for(|shared| shared.core.backlog() == Backlog::Short);
        let _ = timeout(SNAPSHOT_DELAY, trimmed).await;
    }

    fn with_core<T>(&self, look: impl FnOnce(&Core<M>) -> T) -> T {
        look(&self.shared.borrow().core)
    }
}

impl Request {
    fn size(&self) -> usize {
        self.command.0.len() + COMMAND_OVERHEAD
    }

    /// Whether the caller still waits. If so, it can no longer withdraw the command.
    fn claim(&self) -> bool {
        !self.answer.is_closed() && !self.claimed.swap(true, Ordering::Relaxed)
    }
}

/// Replaces the log by a snapshot of this program's results, whatever digests the log holds.
pub(super) async fn repair<M: StateMachine>(storage: &Storage) -> Result<()> {
    loop {
        let (source, core, _) = load::<M>(storage, 0, Digests::Ignore).await?;
        // The digests of earlier versions are not compared anyway.
        let Some(last_batch) = core.last_batch.filter(|_| !core.is_newer_than_log()) else {
            return Ok(());
        };
        let (previous, revision) = (core.manifest, core.progress.revision);
        if let Some(upload) = source.begin_upload(previous).await? {
            let (manifest, bytes) =
                offload(storage, move || core.snapshot()?.seal::<M>(previous)).await?;
            return upload.finish(manifest, &bytes, last_batch, revision).await;
        }
        sleep(SNAPSHOT_DELAY).await;
    }
}

/// Builds a copy that has every batch stored before the call, and a watch for the batches after those.
///
/// The batches after the snapshot have two sources. Their keys last until the next trim, which busy writers can reach
/// before every listing ends. A watch still sees trimmed batches, but only recent ones. Attempts alternate between them.
async fn load<M: StateMachine>(
    storage: &Storage,
    id: u64,
    digests: Digests,
) -> Result<(Arc<Storage>, Core<M>, Watch)> {
    let mut prefer_watch = false;
    loop {
        let source = Arc::new(storage.pinned());
        match try_load(&source, id, digests, prefer_watch).await {
            _ if source.kv.is_outdated() && !storage.kv.is_outdated() => {}
            Ok(Some((core, log))) => return Ok((source, core, log)),
            Ok(None) => prefer_watch = !prefer_watch,
            Err(error) => return Err(error),
        }
    }
}

/// Returns `None` if a newer snapshot made this attempt useless, or a watch no longer reaches back far enough.
async fn try_load<M: StateMachine>(
    storage: &Storage,
    id: u64,
    digests: Digests,
    prefer_watch: bool,
) -> Result<Option<(Core<M>, Watch)>> {
    let mut core: Core<M> = load_snapshot(storage, id).await?;
    core.digests = digests;
    let manifest = core.manifest;
    let head = storage.head().await?;
    // A newer program must start again if the snapshot changes, which only the listing below checks.
    if prefer_watch && !core.is_newer_than_log() {
        return replay_from_watch(storage, core, head.revision).await;
    }
    let batches = storage
        .batches(core.progress.revision, head.revision)
        .await?;
    core.manifest = storage.manifest().await?;
    if core.manifest != manifest && core.is_newer_than_log() {
        return Ok(None);
    }
    if core.progress.batches + batches.len() as u64 == head.batches {
        let replay = move || {
            let batches = batches
                .iter()
                .map(|batch| (batch.created, &batch.value[..]));
            core.replay(batches).map(|()| core)
        };
        return Ok(Some((
            offload(storage, replay).await?,
            storage.watch(head.read_at),
        )));
    }
    if core.manifest == manifest {
        return Err(storage.error(Fault::Damaged("the log is incomplete")));
    }
    // The log was trimmed meanwhile.
    replay_from_watch(storage, core, head.revision).await
}

/// Builds a copy from the current snapshot. Starts again if a newer one replaces it meanwhile.
async fn load_snapshot<M: StateMachine>(storage: &Storage, id: u64) -> Result<Core<M>> {
    let mut manifest = storage.manifest().await?;
    let snapshot = loop {
        if manifest == Manifest::default() {
            break None;
        }
        if let Some(bytes) = storage.snapshot(manifest).await? {
            break Some(bytes);
        }
        let newer = storage.manifest().await?;
        if newer == manifest {
            return Err(storage.error(Fault::Damaged("the snapshot is incomplete")));
        }
        manifest = newer;
    };
    let restore = move || Core::new(id, snapshot.as_deref().map(|bytes| (manifest, bytes)));
    offload(storage, restore).await
}

/// Applies the batches up to revision `through`. Returns `None` if a watch no longer reaches back to them.
async fn replay_from_watch<M: StateMachine>(
    storage: &Storage,
    mut core: Core<M>,
    through: u64,
) -> Result<Option<(Core<M>, Watch)>> {
    let mut log = storage.watch(core.progress.revision);
    while core.progress.revision < through {
        match storage.next_change(&mut log).await? {
            Change::Batch(batch) => core
                .apply(batch.created, &batch.value)
                .map_err(|fault| storage.error(fault))?,
            Change::Snapshot(manifest) => core.manifest = manifest,
            Change::Reset => return Ok(None),
        }
    }
    Ok(Some((core, log)))
}

/// Runs work whose duration grows with the state on a thread where it does not delay the node.
async fn offload<T: Send + 'static>(
    storage: &Storage,
    work: impl FnOnce() -> std::result::Result<T, Fault> + Send + 'static,
) -> Result<T> {
    match unblock(work).await {
        Ok(result) => result.map_err(|fault| storage.error(fault)),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(Error::Closed),
    }
}

/// Copies an error that stops a machine or fails a batch, for one of several callers.
pub(super) fn copy_error(error: &Error) -> Error {
    match error {
        Error::StateMachine { name, fault } => Error::StateMachine {
            name: name.clone(),
            fault: fault.clone(),
        },
        Error::Unknown(waited) => Error::Unknown(*waited),
        Error::Full(limit) => Error::Full(*limit),
        Error::TooLarge(cause) => Error::TooLarge(cause.clone()),
        Error::Closed => Error::Closed,
        Error::Unexpected => Error::Unexpected,
        other => Error::Refused(other.to_string()),
    }
}
