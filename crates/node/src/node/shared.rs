//! State shared between a node's driver and its handles.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use raft::Lease;
use replica::{ClusterId, KeyRing, Metric, Tags};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::clock;
use crate::kv::commit_time::CommitTime;
use crate::kv::renewals::Renewals;
use crate::log::Log;
use crate::log::history::History;
use crate::metrics::Counters;
use crate::mutex::lock;
use crate::node::status::Status;
use crate::node::work_monitor::WorkMonitor;
use crate::presence::online::OnlineNodes;
use crate::tenure::{Leases, NodeAddress};
use crate::watchdog::Watchdog;

/// How long it may take to find out whether a broker allows a second session.
const SESSION_TRIAL: Duration = Duration::from_secs(10);

/// State shared between the driver and the handles.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(super) leases: watch::Sender<Leases>,
    /// Each [`Leadership`](crate::Leadership) whose work finishes before a hand-over holds a receiver.
    pub(crate) finishers: watch::Sender<()>,
    /// How many callers act on the lease.
    holders: Mutex<usize>,
    let_go: Notify,
    /// Tracks the leader's work while it cannot be cancelled.
    pub(crate) watchdog: Watchdog,
    /// The nodes are known to use several broker processes.
    pub(crate) has_several_brokers: AtomicBool,
    work: Mutex<WorkMonitor>,
    pub(crate) online: Arc<OnlineNodes>,
    rejections: Mutex<BTreeMap<String, u64>>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) commit_time: CommitTime,
    pub(crate) renewals: Renewals,
    pub(crate) disk_hangs: watch::Sender<bool>,
    /// The broker of the latest session has said or shown that it retains no messages.
    pub(crate) retains_nothing: AtomicBool,
    /// How often the node has connected to a broker.
    pub(crate) connects: AtomicU64,
    pub(crate) failover: std::sync::OnceLock<replica::Failover>,
    /// How many clusters the node has left, each of which had ended, for another one.
    pub(crate) clusters_left: Arc<AtomicU64>,
    cluster_id: Mutex<Option<ClusterId>>,
    pub(crate) history: Arc<History>,
    pub(crate) status: watch::Sender<Status>,
    sessions: watch::Sender<Sessions>,
    /// Settings that callers have changed since the start.
    changed: Mutex<Changed>,
}

/// Whether the brokers allow the node's user more than one session.
#[derive(Clone, Copy, Debug, Default)]
struct Sessions {
    /// The number of brokers that are still being tested.
    trials: usize,
    /// Whether any broker refuses a second session.
    are_refused: bool,
    /// Whether any broker allows one.
    are_allowed: bool,
    /// The wait for the remaining trials has timed out.
    is_over: bool,
}

/// Settings that were changed while the node ran, and hold for one that takes its place in the process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changed {
    pub(crate) metric: Option<Metric>,
    pub(crate) tags: Option<Tags>,
    pub(crate) ring: Option<KeyRing>,
}

impl Shared {
    pub(crate) fn new(stall_timeout: Option<Duration>, log: &Log) -> Arc<Shared> {
        Arc::new(Shared {
            watchdog: Watchdog::new(stall_timeout, log.clone()),
            history: Arc::clone(&log.history),
            disk_hangs: watch::Sender::new(false),
            retains_nothing: AtomicBool::new(false),
            connects: AtomicU64::new(0),
            ..Shared::default()
        })
    }

    pub(crate) fn address(&self) -> NodeAddress {
        NodeAddress(std::ptr::from_ref(self).addr())
    }

    pub(crate) fn set_leases(&self, leases: Leases) {
        self.leases
            .send_if_modified(|shown| std::mem::replace(shown, leases) != leases);
    }

    pub(crate) fn current_leases(&self) -> Leases {
        *self.leases.borrow()
    }

    /// Every change of the lease.
    pub(crate) fn leases(&self) -> watch::Receiver<Leases> {
        self.leases.subscribe()
    }

    pub(crate) fn work(&self) -> MutexGuard<'_, WorkMonitor> {
        lock(&self.work)
    }

    /// Saves the work's history on this thread, because the process may be about to exit. The few bytes are not synced,
    /// and errors are ignored, since losing them only shortens a back-off.
    pub(crate) fn save_work(&self) {
        let file = self.work().to_file();
        if let Some((path, contents)) = file {
            let _ = std::fs::write(path, contents);
        }
    }

    /// Counts a caller that acts on the lease.
    pub(crate) fn hold(self: &Arc<Shared>) -> Holder {
        *lock(&self.holders) += 1;
        Holder(Arc::clone(self))
    }

    /// Whether a caller acts on the lease.
    pub(crate) fn is_held(&self) -> bool {
        *lock(&self.holders) > 0
    }

    /// Waits until a caller has stopped acting on the lease.
    pub(crate) async fn let_go(&self) {
        self.let_go.notified().await;
    }

    /// The lease, if the clock at this moment lies within it.
    pub(crate) fn current_lease(&self) -> Option<Lease> {
        let lease = self.current_leases().leading;
        // The clock is read last: a process that was stopped before it may not claim what has
        // run out meanwhile.
        lease.filter(|lease| {
            let now = clock::now();
            lease.from <= now && now < lease.until
        })
    }

    pub(crate) fn set_cluster_id(&self, id: Option<ClusterId>) {
        *lock(&self.cluster_id) = id;
    }

    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        *lock(&self.cluster_id)
    }

    /// The node has stopped, and its data directory may soon belong to another.
    pub(crate) fn end(&self) {
        self.online.end();
        self.work().file = None;
    }

    /// Notes that this many brokers are being tested for a second session.
    pub(crate) fn try_sessions(&self, trials: usize) {
        self.sessions
            .send_modify(|sessions| sessions.trials = trials);
    }

    pub(crate) fn tried_session(&self, is_refused: bool) {
        self.sessions.send_modify(|sessions| {
            sessions.trials = sessions.trials.saturating_sub(1);
            sessions.are_refused |= is_refused;
            sessions.are_allowed |= !is_refused;
        });
    }

    /// Waits for the result of the tests, with a timeout, since one of several brokers may be down.
    pub(crate) async fn allows_sessions(&self) -> bool {
        let mut sessions = self.sessions.subscribe();
        let is_known = |sessions: &Sessions| {
            sessions.trials == 0 || sessions.are_refused || sessions.is_over && sessions.are_allowed
        };
        let known = timeout(SESSION_TRIAL, sessions.wait_for(is_known)).await;
        if known.is_err() {
            self.sessions
                .send_modify(|sessions| sessions.is_over = true);
        }
        let sessions = self.sessions.borrow();
        !sessions.are_refused && (sessions.trials == 0 || sessions.are_allowed)
    }

    pub(crate) fn changed(&self) -> Changed {
        lock(&self.changed).clone()
    }

    pub(crate) fn on_metric(&self, metric: Metric) {
        lock(&self.changed).metric = Some(metric);
    }

    pub(crate) fn on_tags(&self, tags: Tags) {
        lock(&self.changed).tags = Some(tags);
    }

    #[cfg(feature = "consumers")]
    pub(crate) fn keys(&self) -> KeyRing {
        lock(&self.changed).ring.clone().unwrap_or_default()
    }

    pub(crate) fn on_keys(&self, ring: KeyRing) {
        lock(&self.changed).ring = Some(ring);
    }

    pub(crate) fn count_rejection(&self, kind: String) {
        *lock(&self.rejections).entry(kind).or_default() += 1;
    }

    pub(crate) fn rejections(&self) -> BTreeMap<String, u64> {
        lock(&self.rejections).clone()
    }
}

/// A caller that acts on the lease, until this is dropped.
#[derive(Debug)]
pub(crate) struct Holder(Arc<Shared>);

impl Drop for Holder {
    fn drop(&mut self) {
        *lock(&self.0.holders) -= 1;
        self.0.let_go.notify_one();
    }
}
