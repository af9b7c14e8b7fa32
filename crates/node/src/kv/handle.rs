//! The handle to the store. It turns each call into a request to the task of a node or client, and waits for the answer.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::local::RenewalSlot;
use replica::{
    Action, ActionResult, Condition, Cursor, Done, Failover, KeyRange, KeyValue, LeaderTask,
    LeaseGrant, LeaseId, LeaseStatus, Operation, RangeReading, RangeRequest, Reading, RequestError,
    Transacted, Transaction, Value, Watched, Write, Written,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::boxed::Boxed;
use crate::clock;
use crate::error::{Error, Result};
use crate::kv::Watch;
use crate::kv::command::{Ask, Command, TaskEnds};
use crate::kv::commit_time::CommitTime;
use crate::kv::renewals::Renewals;
use crate::log::Log;
use crate::tenure::{NodeAddress, Tenure, WriteFence};
use crate::timeout::Timeout;
use crate::watchdog::Watchdog;

/// The default of [`NodeBuilder::stall_timeout`](crate::NodeBuilder::stall_timeout). It equals the election timeout of
/// node-raft-over-mqtt 1.2.1.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(8);

/// How many commit times a request gets on a slow link or disk: two to be admitted, one to the leader and back, one for
/// the commit, and the rest for jitter.
const REQUEST_COMMITS: u32 = 6;

/// How many commit times a session needs: two for its grant, two for a renewal, and the rest for jitter.
const TTL_COMMITS: u32 = 7;

/// A handle to the replicated key-value store.
///
/// Get one from [`RaftNode::kv`](crate::RaftNode::kv) or [`Client::kv`](crate::Client::kv). Cloning is cheap. A handle that
/// comes from a node keeps that node running.
///
/// Most programs only [write](#writing-keys), [read and watch](#reading-and-watching-keys) keys. The other methods are for
/// [leases](#leases), [named elections](#running-work-under-a-named-election) and
/// [operating services](#services-listing-and-operating).
///
/// A write whose future is dropped is not sent again, but a copy that is on its way may still be applied. A write of the
/// leader's work is therefore tied to its lead, like those of [`Leadership::kv`](crate::Leadership::kv).
///
/// Each write or transaction that changes something gets a new *revision*, which is the same on every node. Keys that
/// begin with `_/` are reserved for the cluster, and a range includes them only if it also begins with `_/`.
///
/// Keys and values are anything that converts into [`Bytes`], such as a literal, a `String` or a `Vec<u8>`. For a
/// borrowed `&str`, use [`get_str`](Self::get_str) and [`put_str`](Self::put_str), or pass `key.to_owned()`.
///
/// ```no_run
/// use raft_over_mqtt::kv::{KeyEvent, KeyRange, Kv};
///
/// # async fn example(kv: Kv) -> raft_over_mqtt::Result<()> {
/// kv.put("door/1", "open").await?;
/// let (doors, mut changes) = kv.list_and_watch(KeyRange::Prefix("door/".into())).await?;
/// println!("{} doors", doors.len());
/// while let KeyEvent::Put(door) = changes.next().await? {
///     println!("{:?} is {:?} at revision {}", door.key, door.value, door.modified);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Kv {
    pub(super) asks: Asks,
    timeout: Duration,
    /// `timeout` is only the minimum.
    follows_link: bool,
    commit_time: CommitTime,
    pub(crate) renewals: Renewals,
    log: Option<Arc<Log>>,
    /// The slot of the keep-alive that this handle was made for.
    slot: Option<RenewalSlot>,
    /// The failover time of its node or client.
    pub(crate) failover: Option<Failover>,
    first_answer: Option<FirstAnswer>,
    /// How often its node or client has moved to another cluster or history.
    clusters_left: Option<Arc<AtomicU64>>,
    /// Requests are made only while the node has left exactly so many clusters.
    pub(super) cluster: Option<u64>,
    /// How many more ranges its client may watch for locks that wait in long queues.
    spare_ranges: Option<Arc<Semaphore>>,
    /// Set in a consumer's handler.
    pub(crate) interceptor: Option<Arc<dyn Interceptor>>,
    /// The leadership on whose behalf it writes.
    write_fence: Option<WriteFence>,
    /// The node whose leader's work may call this handle.
    node: Option<NodeAddress>,
    pub(crate) stall_timeout: Option<Duration>,
}

/// Stands between a [`Kv`] and its node, so that `kv` need not know about consumers.
pub(crate) trait Interceptor: fmt::Debug + Send + Sync {
    /// Answers a request, or passes it on to [`Kv::send`].
    fn request<'a>(&'a self, kv: &'a Kv, operation: Operation) -> Boxed<'a, Result<Done>>;
}

/// A client's overall deadline, which limits its requests until the first one is answered.
#[derive(Clone, Debug)]
pub(crate) struct FirstAnswer {
    due: Timeout,
    came: Arc<AtomicBool>,
    /// The deadline also limits all later requests.
    for_all: bool,
}

impl FirstAnswer {
    pub(crate) fn due(due: Timeout) -> FirstAnswer {
        FirstAnswer {
            due,
            came: Arc::default(),
            for_all: false,
        }
    }

    pub(crate) fn and_all_others(self) -> FirstAnswer {
        FirstAnswer {
            for_all: true,
            ..self
        }
    }

    fn is_awaited(&self) -> bool {
        self.for_all || !self.came.load(Ordering::Relaxed)
    }
}

/// The node or client that a [`Kv`] asks.
#[derive(Clone, Debug)]
pub(crate) enum Asks {
    Node(mpsc::Sender<Command>),
    /// A node that is not kept running by it.
    OwnNode(mpsc::WeakSender<Command>),
    Client(mpsc::Sender<Ask>),
}

impl Asks {
    async fn send(&self, ask: Ask) -> Result<()> {
        let sent = match self {
            Asks::Node(node) => node.send(Command::Ask(ask)).await.is_ok(),
            Asks::OwnNode(node) => match node.upgrade() {
                Some(node) => node.send(Command::Ask(ask)).await.is_ok(),
                None => false,
            },
            Asks::Client(client) => client.send(ask).await.is_ok(),
        };
        sent.ok_or(Error::Closed)
    }

    pub(super) async fn watch(
        self,
        range: KeyRange,
        from: Cursor,
        cluster: Option<u64>,
    ) -> Result<Watched> {
        range.check_size()?;
        let (answer, answered) = oneshot::channel();
        self.send(Ask::Watch {
            range,
            from,
            cluster,
            answer,
        })
        .await?;
        answered.await.map_err(|_| Error::Closed)
    }
}

/// # Writing keys
impl Kv {
    /// Sets a key, and returns once a majority has it on disk.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Written> {
        self.put_with(key, value, None).await
    }

    /// Sets a key to a text. Unlike [`put`](Self::put), it accepts any borrowed strings.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn put_str(&self, key: &str, value: &str) -> Result<Written> {
        self.put(key.to_owned(), value.to_owned()).await
    }

    /// Deletes a key. [`Written::applied`] tells whether it existed.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Written> {
        self.propose(Write::Delete { key: key.into() }).await
    }

    /// Sets a key only if its current value is `expected`.
    ///
    /// An `expected` of `None` requires the key to be absent, and a `value` of `None` deletes it. [`Written::applied`]
    /// tells whether the comparison succeeded.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Result<Written> {
        let write = Write::compare_and_swap(key, expected, value);
        self.propose(write).await
    }

    /// Atomically adds `delta` to a counter, and returns the sum.
    ///
    /// The value is stored as a decimal number. A missing key counts as zero.
    ///
    /// # Errors
    /// [`Error::Refused`] if the value is not a number or the sum overflows, and the errors of [`Kv::propose`].
    pub async fn add(&self, key: impl Into<Bytes>, delta: i64) -> Result<i64> {
        let key = key.into();
        let done = self.act([], [Action::Add { key, delta }]).await?;
        match done.results.first() {
            Some(ActionResult::Sum(sum)) => Ok(*sum),
            _ => Err(Error::Unexpected),
        }
    }

    /// Runs a transaction atomically: its `then` actions if all conditions hold, and its `otherwise` actions if not.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn transact(&self, transaction: Transaction) -> Result<Transacted> {
        let write = Write::Transaction(transaction);
        match self.request(Operation::Write(write)).await? {
            Done::Transacted(done) => Ok(*done),
            _ => Err(Error::Unexpected),
        }
    }

    /// Applies a write, and returns once a majority has it on disk. Internal retries never apply it twice.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no answer came in time, in which case the write may have been applied or may still be.
    /// After [`Error::TimedOut`], [`Error::TooLarge`], [`Error::Busy`], [`Error::Full`], [`Error::NoSuchLease`],
    /// [`Error::LeadershipLost`], [`Error::Refused`] and [`Error::NotYet`], nothing has changed.
    pub async fn propose(&self, write: Write) -> Result<Written> {
        match self.request(Operation::Write(write)).await? {
            Done::Written(written) => Ok(written),
            _ => Err(Error::Unexpected),
        }
    }

    #[doc(hidden)]
    pub async fn act(
        &self,
        conditions: impl Into<Vec<Condition>>,
        then: impl Into<Vec<Action>>,
    ) -> Result<Transacted> {
        self.transact(Transaction::when(conditions.into(), then.into()))
            .await
    }
}

/// # Reading and watching keys
impl Kv {
    /// Reads a key. The read is linearizable: it sees every write that completed before the call.
    ///
    /// For a borrowed key, use [`get_str`](Self::get_str) or pass `key.to_owned()`.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>> {
        let request = RangeRequest::all(KeyRange::Key(key.into()));
        Ok(self.range(request).await?.pairs.pop())
    }

    /// Reads a key as text. Unlike [`get`](Self::get), it accepts any borrowed string.
    ///
    /// # Errors
    /// [`Error::NotText`] if the value is not UTF-8, and the errors of [`Kv::get`].
    pub async fn get_str(&self, key: &str) -> Result<Option<String>> {
        let reading = self.read(key.to_owned()).await?;
        let text = reading.value.map(|value| String::from_utf8(value.0.into()));
        text.transpose().map_err(|_| Error::NotText(key.to_owned()))
    }

    /// Reads a key linearizably, together with the store's current revision.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn read(&self, key: impl Into<Bytes>) -> Result<Reading> {
        match self.request(Operation::Get(key.into())).await? {
            Done::Read(reading) => Ok(reading),
            _ => Err(Error::Unexpected),
        }
    }

    /// Reads a whole range, page by page.
    ///
    /// Each page is linearizable, but keys may change between pages. The result has the revision of the first page, so
    /// a watch from the next revision misses nothing.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn list(&self, range: KeyRange) -> Result<RangeReading> {
        self.all_pages(RangeRequest::all(range)).await
    }

    /// Reads one page of a range linearizably. A page holds about 64 KiB.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn range(&self, request: RangeRequest) -> Result<RangeReading> {
        match self.request(Operation::Range(request)).await? {
            Done::Range(reading) => Ok(reading),
            _ => Err(Error::Unexpected),
        }
    }

    /// Reads a whole range, and watches it for all later changes.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn list_and_watch(&self, range: KeyRange) -> Result<(Vec<KeyValue>, Watch)> {
        let (list, watch) = self.read_and_watch(RangeRequest::all(range)).await?;
        Ok((list.pairs, watch))
    }

    /// Watches a range for changes, beginning with revision `from`.
    ///
    /// A revision has no meaning in another cluster. [`Kv::list_and_watch`] makes sure that both use the same one.
    pub fn watch(&self, range: KeyRange, from: u64) -> Watch {
        self.watch_from(range, Cursor::from(from))
    }

    #[doc(hidden)]
    pub fn watch_from(&self, range: KeyRange, from: Cursor) -> Watch {
        Watch::new(self.pinned(), range, from)
    }

    /// Reads all pages. The revision is that of the first.
    #[doc(hidden)]
    pub async fn all_pages(&self, request: RangeRequest) -> Result<RangeReading> {
        Ok(self.read_and_watch(request).await?.0)
    }

    /// Reads all pages from one cluster, and returns a watch that continues from the first page in the same cluster.
    pub(crate) async fn read_and_watch(
        &self,
        request: RangeRequest,
    ) -> Result<(RangeReading, Watch)> {
        loop {
            let kv = self.pinned();
            let reading = match kv.read_pages(request.clone()).await {
                Err(Error::NoSuchLease) if kv.is_outdated() && !self.is_outdated() => continue,
                reading => reading?,
            };
            let watch = kv.watch(request.range, reading.revision + 1);
            return Ok((reading, watch));
        }
    }

    async fn read_pages(&self, mut request: RangeRequest) -> Result<RangeReading> {
        let mut all = self.range(request.clone()).await?;
        while all.more
            && let Some(last) = all.pairs.last()
        {
            request.after = Some(Value(last.key.clone()));
            let next = self.range(request.clone()).await?;
            all.pairs.extend(next.pairs);
            all.more = next.more;
        }
        Ok(all)
    }
}

/// # Timeouts
impl Kv {
    /// Sets the request timeout of this handle. The default is 10 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Kv {
        Kv {
            timeout,
            follows_link: false,
            ..self
        }
    }

    /// Sets a minimum request timeout, which grows with [`Kv::commit_time`] on a slow link.
    #[must_use]
    #[doc(hidden)]
    pub fn with_timeout_or_longer(self, timeout: Duration) -> Kv {
        Kv {
            timeout,
            follows_link: true,
            ..self
        }
    }

    /// A handle with `factor` times the timeout.
    pub(crate) fn with_timeout_times(&self, factor: u32) -> Kv {
        Kv {
            timeout: self.timeout.saturating_mul(factor),
            ..self.clone()
        }
    }

    /// Returns the current request timeout.
    pub fn timeout(&self) -> Duration {
        match self.follows_link {
            true => self.timeout.max(REQUEST_COMMITS * self.commit_time()),
            false => self.timeout,
        }
    }

    /// Returns the recently measured round trip to another node. On a node, this includes a disk write.
    ///
    /// A request takes about twice as long. The value is zero until there is a measurement.
    #[doc(hidden)]
    pub fn commit_time(&self) -> Duration {
        self.commit_time.get()
    }

    /// Returns a TTL for a [`Session`](crate::coordination::Session): `least`, or more if the link or disk is too slow for it.
    #[doc(hidden)]
    pub fn ttl_or_longer(&self, least: Duration) -> Duration {
        least.max(TTL_COMMITS * self.commit_time())
    }
}

impl Kv {
    /// Returns a handle whose [named elections](Self::while_elected) have this [stall timeout](crate::NodeBuilder::stall_timeout).
    ///
    /// The default is the node's, or 8 s for a client. With `None` or zero, work never ends the process.
    #[must_use]
    pub fn with_stall_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Kv {
        self.stall_timeout = timeout.into().filter(|it| !it.is_zero());
        self
    }
}

/// # Leases
impl Kv {
    /// Creates a lease that expires after `ttl`, from 100 ms to a year, unless it is renewed.
    ///
    /// A [`Session`](crate::coordination::Session) is a lease that renews itself.
    ///
    /// # Errors
    /// [`Error::Refused`] if `ttl` is out of range. See also [`Kv::propose`].
    pub async fn grant(&self, ttl: Duration) -> Result<Granted> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        if !replica::LEASE_TTL_MS.contains(&ttl_ms) {
            let why = format!(
                "a time to live must be from 100 ms to 365 days, not {ttl:?}: check its unit"
            );
            return Err(Error::Refused(why));
        }
        let operation = Operation::Write(Write::Grant { ttl_ms });
        self.granted(operation).await
    }

    /// Sets a key that is deleted when `lease` ends.
    ///
    /// # Errors
    /// See [`Kv::propose`].
    pub async fn put_with(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: Option<LeaseId>,
    ) -> Result<Written> {
        let (key, value) = (key.into(), value.into());
        self.propose(Write::Put { key, value, lease }).await
    }

    /// Renews a lease for its full TTL.
    ///
    /// # Errors
    /// [`Error::NoSuchLease`] if it has ended, and [`Error::TimedOut`] if no leader answered in time.
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<Granted> {
        self.granted(Operation::KeepAlive(lease)).await
    }

    async fn granted(&self, operation: Operation) -> Result<Granted> {
        let asked_at = clock::now();
        match self.request(operation).await? {
            Done::Granted(grant) => Ok(Granted { grant, asked_at }),
            _ => Err(Error::Unexpected),
        }
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// [`Error::NoSuchLease`] if it has already ended, and the errors of [`Kv::propose`].
    pub async fn revoke(&self, lease: LeaseId) -> Result<Written> {
        self.propose(Write::Revoke(lease)).await
    }

    /// Returns the status of a lease.
    ///
    /// # Errors
    /// [`Error::NoSuchLease`] if it does not exist, and [`Error::TimedOut`] if no leader answered in time.
    pub async fn lease(&self, lease: LeaseId) -> Result<LeaseStatus> {
        match self.request(Operation::Lease(lease)).await? {
            Done::Lease(status) => Ok(status),
            _ => Err(Error::Unexpected),
        }
    }

    /// Returns the ids of all leases, in ascending order.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if no leader answered in time.
    pub async fn leases(&self) -> Result<Vec<LeaseId>> {
        let mut all = Vec::new();
        loop {
            let after = all.last().copied().unwrap_or(LeaseId::NONE);
            match self.request(Operation::Leases(after)).await? {
                Done::Leases(leases) if leases.is_empty() => return Ok(all),
                Done::Leases(leases) => all.extend(leases),
                _ => return Err(Error::Unexpected),
            }
        }
    }
}

impl Kv {
    /// Passes on another handle's request.
    pub(crate) async fn forward(&self, ask: Ask) -> Result<()> {
        self.asks.send(ask).await
    }

    /// Gives the node a task to do as the leader. Returns false if its queue is full, or this is a client's handle.
    #[doc(hidden)]
    pub fn begin_task(&self, task: LeaderTask, ends: TaskEnds) -> bool {
        let task = Command::Task(task, ends);
        match &self.asks {
            Asks::Node(node) => node.try_send(task).is_ok(),
            Asks::OwnNode(node) => node
                .upgrade()
                .is_some_and(|node| node.try_send(task).is_ok()),
            Asks::Client(_) => false,
        }
    }

    pub(crate) fn new(asks: Asks, timeout: impl Into<Timeout>) -> Kv {
        let timeout = timeout.into();
        Kv {
            asks,
            timeout: timeout.limit(),
            follows_link: timeout.follows_link(),
            commit_time: CommitTime::default(),
            renewals: Renewals::default(),
            log: None,
            slot: None,
            failover: None,
            first_answer: None,
            clusters_left: None,
            cluster: None,
            spare_ranges: None,
            interceptor: None,
            write_fence: None,
            node: None,
            stall_timeout: Some(STALL_TIMEOUT),
        }
    }

    pub(crate) fn of_node(mut self, node: NodeAddress) -> Kv {
        self.node = Some(node);
        self
    }

    /// Returns a new watchdog for work under this handle's claims.
    pub(crate) fn watchdog(&self) -> Watchdog {
        let log = self.log.as_deref().cloned();
        Watchdog::new(self.stall_timeout, log.unwrap_or_else(Log::of_client))
    }

    /// Ties a node's handle to a leadership. Like that, it does not keep the node running.
    pub(crate) fn fenced_by(mut self, fence: WriteFence) -> Kv {
        if let Asks::Node(node) = &self.asks {
            self.asks = Asks::OwnNode(node.downgrade());
        }
        (self.write_fence, self.node) = (Some(fence), None);
        self.in_this_cluster()
    }

    fn has_lost_leadership(&self) -> bool {
        self.write_fence
            .as_ref()
            .is_some_and(|it| it.is_closed() || self.is_outdated())
    }

    pub(crate) fn with_renewals(self, renewals: &Renewals) -> Kv {
        let renewals = renewals.clone();
        Kv { renewals, ..self }
    }

    pub(crate) fn with_log(self, log: &Log) -> Kv {
        Kv {
            log: Some(Arc::new(log.clone())),
            ..self
        }
    }

    /// The log of this handle's node or client.
    pub(crate) fn log(&self) -> Log {
        self.log.as_deref().cloned().unwrap_or_else(Log::of_client)
    }

    pub(crate) fn in_slot(&self, slot: RenewalSlot) -> Kv {
        Kv {
            slot: Some(slot),
            ..self.clone()
        }
    }

    pub(crate) fn with_failover(self, failover: Option<Failover>) -> Kv {
        Kv { failover, ..self }
    }

    pub(crate) fn with_commit_time(self, commit_time: &CommitTime) -> Kv {
        Kv {
            commit_time: commit_time.clone(),
            ..self
        }
    }

    pub(crate) fn with_spare_ranges(self, spare: &Arc<Semaphore>) -> Kv {
        Kv {
            spare_ranges: Some(Arc::clone(spare)),
            ..self
        }
    }

    /// Takes some of a client's spare ranges until the result is dropped. A node has none: its watches cost no
    /// messages.
    pub(crate) fn reserve_ranges(&self, count: u32) -> Option<OwnedSemaphorePermit> {
        let spare = Arc::clone(self.spare_ranges.as_ref()?);
        spare.try_acquire_many_owned(count).ok()
    }

    pub(crate) fn of_clusters(self, left: &Arc<AtomicU64>) -> Kv {
        Kv {
            clusters_left: Some(Arc::clone(left)),
            ..self
        }
    }

    /// A handle for requests that mean something in the node's present cluster alone, as those that name a lease do: in
    /// another one they fail with [`Error::NoSuchLease`].
    #[doc(hidden)]
    pub fn in_this_cluster(&self) -> Kv {
        let left = self.clusters_left.as_ref();
        Kv {
            cluster: left.map(|left| left.load(Ordering::Relaxed)),
            ..self.clone()
        }
    }

    /// Like [`Kv::in_this_cluster`], but a handle that is tied to an earlier cluster stays so.
    pub(crate) fn pinned(&self) -> Kv {
        match self.cluster {
            Some(_) => self.clone(),
            None => self.in_this_cluster(),
        }
    }

    /// Whether this handle is tied to a cluster or history that its node or client has left.
    pub(crate) fn is_outdated(&self) -> bool {
        let both = self.cluster.zip(self.clusters_left.as_ref());
        both.is_some_and(|(cluster, left)| cluster != left.load(Ordering::Relaxed))
    }

    pub(crate) fn with_first_answer(self, first_answer: Option<FirstAnswer>) -> Kv {
        Kv {
            first_answer,
            ..self
        }
    }

    /// How long a request that begins now may take.
    pub(crate) fn time_left(&self) -> Duration {
        let first = self.first_answer.as_ref();
        let awaited = first.filter(|first| first.is_awaited());
        // If nothing was asked in that time, it bounds nothing any more.
        let awaited = awaited.filter(|first| first.for_all || !first.due.left().is_zero());
        let timeout = self.timeout();
        awaited.map_or(timeout, |first| first.due.left().min(timeout))
    }

    pub(crate) async fn request(&self, operation: Operation) -> Result<Done> {
        let is_write = matches!(operation, Operation::Write(_)) && operation.uses_unreserved_keys();
        if let Some(tenure) = Tenure::of_call(self.node.filter(|_| is_write)) {
            let kv = Box::new(self.clone().fenced_by(tenure.fence.clone()));
            return Box::pin(kv.send(operation)).await;
        }
        match &self.interceptor {
            Some(interceptor) => interceptor.request(self, operation).await,
            None => self.send(operation).await,
        }
    }

    /// Reads the node's own state while this handle's leadership lasts, and otherwise asks the leader.
    ///
    /// That state has every acknowledged write once the leadership has committed one of its own. A later commit through
    /// this handle shows that it still lasted.
    pub(crate) async fn range_as_leader(&self, request: RangeRequest) -> Result<RangeReading> {
        if let Asks::OwnNode(node) = &self.asks
            && request.range.check_size().is_ok()
            && !self.has_lost_leadership()
        {
            let (answer, answered) = oneshot::channel();
            let node = node.upgrade().ok_or(Error::Closed)?;
            let _ = node.send(Command::RangeStale { request, answer }).await;
            return answered.await.map_err(|_| Error::Closed);
        }
        match self.send(Operation::Range(request)).await? {
            Done::Range(reading) => Ok(reading),
            _ => Err(Error::Unexpected),
        }
    }

    /// A node that moves to another cluster gives up its pending requests. Those without any effect continue there.
    pub(crate) async fn send(&self, operation: Operation) -> Result<Done> {
        let cluster = || {
            self.clusters_left
                .as_ref()
                .map(|left| left.load(Ordering::Relaxed))
        };
        let mut timeout = self.time_left();
        loop {
            let (asked_in, asked_at) = (cluster(), tokio::time::Instant::now());
            let result = self.request_once(operation.clone(), timeout).await;
            timeout = timeout.saturating_sub(asked_at.elapsed());
            let had_no_effect = matches!(result, Err(Error::TimedOut(_) | Error::NotYet(..)));
            if !had_no_effect || cluster() == asked_in || timeout.is_zero() {
                return result;
            }
        }
    }

    async fn request_once(&self, operation: Operation, timeout: Duration) -> Result<Done> {
        let (answer, answered) = oneshot::channel();
        let is_write = matches!(operation, Operation::Write(_));
        if is_write && self.has_lost_leadership() {
            return Err(Error::LeadershipLost);
        }
        let ask = Ask::Request {
            operation,
            timeout,
            cluster: self.cluster,
            slot: self.slot,
            fence: self.write_fence.clone().filter(|_| is_write),
            answer,
        };
        self.asks.send(ask).await?;
        let result = answered.await.map_err(|_| Error::Closed)?;
        if !is_write && result.is_ok() && self.is_outdated() {
            return Err(Error::NoSuchLease);
        }
        if let (Ok(_), Some(first)) = (&result, &self.first_answer) {
            first.came.store(true, Ordering::Relaxed);
        }
        result.map_err(|error| match error {
            RequestError::NoSuchLease if is_write && self.has_lost_leadership() => {
                Error::LeadershipLost
            }
            error => Error::of_request(error, self.timeout()),
        })
    }
}

/// A lease that was just granted or renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The lease's id and TTL.
    pub grant: LeaseGrant,
    /// The time at which the request was sent.
    pub asked_at: Time,
}

impl Granted {
    /// Returns the lease's id.
    pub fn lease(&self) -> LeaseId {
        self.grant.lease
    }

    /// Returns the time until which the lease is guaranteed to live, on the clock of [`now`](crate::coordination::now).
    ///
    /// This is the TTL counted from the request, minus an allowance for clock drift.
    pub fn until(&self) -> Time {
        self.asked_at + self.grant.certain()
    }
}
