//! A lease that renews itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mqtt::rt;
use raft::Time;
use replica::local::RenewalSlot;
use replica::{Action, KeyRange, LeaseId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::boxed::boxed;
use crate::clock;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::kv::renewals::next_slot;

/// How often a session is kept alive within its time to live, by default.
pub(super) const RENEWALS: u32 = 3;

/// How many times as often a session is kept alive where answers take long.
const SLOW_RENEWALS: u32 = 4;

/// A commit time below this never makes keep-alives more frequent: a broker that is busy gets no more to do.
const SLOW_COMMIT: Duration = Duration::from_millis(500);

/// How soon to try again where no answer came, at least.
const AGAIN: Duration = Duration::from_millis(50);

/// A lease that renews itself until it is ended, dropped or lost. Clones share the same lease.
///
/// Locks, elections and keys under a session are guaranteed only while [`is_alive`](Self::is_alive) is true. That lasts
/// for one TTL from the last renewal that a quorum confirmed. An expired session never comes back, so begin a new one.
#[derive(Clone, Debug)]
pub struct Session {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    kv: Kv,
    lease: LeaseId,
    ttl: Duration,
    /// `None` once it has ended.
    until: Arc<watch::Sender<Option<Time>>>,
    entries: AtomicU64,
    keeper: JoinHandle<()>,
    /// Runs the clean-up when the session or one of its claims is dropped, which can happen on any thread.
    runtime: Handle,
}

impl Session {
    /// Begins a session, whose lease is renewed at least three times per `ttl`.
    ///
    /// `ttl` is how long others have to wait if this process dies. It can be from 100 ms to a year, but below a second
    /// a busy broker or disk may end the session.
    ///
    /// # Errors
    /// See [`Kv::grant`].
    pub async fn begin(kv: &Kv, ttl: Duration) -> Result<Session> {
        Session::with_renewals(kv, ttl, RENEWALS).await
    }

    pub(super) async fn with_renewals(kv: &Kv, ttl: Duration, renewals: u32) -> Result<Session> {
        // Another cluster may have a lease of the same number, which is another client's.
        let kv = kv.in_this_cluster();
        let granted = kv.grant(ttl).await?;
        let ttl = Duration::from_millis(granted.grant.ttl_ms);
        let lease = granted.lease();
        let until = Arc::new(watch::Sender::new(Some(granted.until())));
        let keeper = rt::spawn(boxed(keep_alive(
            kv.clone(),
            lease,
            ttl,
            renewals,
            Arc::clone(&until),
        )));
        Ok(Session {
            inner: Arc::new(Inner {
                kv,
                lease,
                ttl,
                until,
                entries: AtomicU64::new(0),
                keeper,
                runtime: Handle::current(),
            }),
        })
    }

    /// Returns the id of the session's lease.
    pub fn lease(&self) -> LeaseId {
        self.inner.lease
    }

    /// Returns the lease's TTL.
    pub fn ttl(&self) -> Duration {
        self.inner.ttl
    }

    /// Returns a handle to the store that this session belongs to.
    ///
    /// If the node later joins another cluster, requests through it fail with [`Error::NoSuchLease`].
    pub fn kv(&self) -> &Kv {
        &self.inner.kv
    }

    /// Returns the time until which the session is guaranteed to live, on the clock of [`now`](crate::coordination::now), or `None`
    /// if it has ended.
    pub fn until(&self) -> Option<Time> {
        let until = *self.inner.until.borrow();
        until.filter(|until| clock::now() < *until)
    }

    /// Watches [`until`](Self::until). A received time may already have passed, so compare it with [`now`](crate::coordination::now).
    #[doc(hidden)]
    pub fn watch_until(&self) -> watch::Receiver<Option<Time>> {
        self.inner.until.subscribe()
    }

    /// Returns whether the session is guaranteed to be alive right now.
    pub fn is_alive(&self) -> bool {
        self.until().is_some()
    }

    /// Waits until the session has ended or expired.
    ///
    /// After a suspend this may return slightly late, whereas [`is_alive`](Self::is_alive) is always accurate.
    pub async fn ended(&self) {
        let mut changes = self.watch_until();
        while let Some(until) = self.until() {
            tokio::select! {
                _ = changes.changed() => {}
                () = clock::sleep_until(until) => {}
            }
        }
    }

    /// Ends the session for all clones, and releases everything that is held under it.
    ///
    /// # Errors
    /// Fails if the lease could not be revoked, in which case it expires after its TTL. See [`Kv::revoke`].
    pub async fn end(&self) -> Result<()> {
        self.inner.stop();
        match self.inner.kv.revoke(self.inner.lease).await {
            Ok(_) | Err(Error::NoSuchLease) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Removes a key of this session in the background: again and again, since a client that waits for it
    /// to go would else wait as long as the session lives. And once more after `late`, where the key may be written
    /// until then.
    pub(crate) fn remove_soon(&self, key: Bytes, late: Option<Duration>) {
        let (kv, until) = (self.inner.kv.clone(), self.watch_until());
        rt::spawn_on(
            &self.inner.runtime,
            boxed(async move {
                remove(&kv, &key, &until).await;
                if let Some(late) = late {
                    tokio::time::sleep(late).await;
                    remove(&kv, &key, &until).await;
                }
            }),
        );
    }

    /// Returns a name for the last level of a key, which no other entry has.
    ///
    /// The format must stay `<lease id in hex>-<decimal u64>`. The JSON API's access check parses it to identify keys that sessions own.
    pub(crate) fn next_entry(&self) -> String {
        let number = self.inner.entries.fetch_add(1, Ordering::Relaxed);
        format!("{:016x}-{number}", self.lease().0)
    }
}

impl Inner {
    /// Stops the renewals, and ends the guarantee.
    fn stop(&self) {
        self.keeper.abort();
        self.until.send_replace(None);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
        // If the runtime still runs, this frees the claims before the lease expires.
        let (kv, lease) = (self.kv.clone(), self.lease);
        rt::spawn_on(
            &self.runtime,
            boxed(async move {
                let _ = kv.revoke(lease).await;
            }),
        );
    }
}

/// Removes a key, unless the session that it goes with ends before that is done.
async fn remove(kv: &Kv, key: &Bytes, until: &watch::Receiver<Option<Time>>) {
    let delete = Action::Delete(KeyRange::Key(key.clone()));
    loop {
        match kv.act([], [delete.clone()]).await {
            Ok(_) | Err(Error::Closed) => return,
            Err(_) => tokio::time::sleep(AGAIN).await,
        }
        let lives = until.borrow().is_some_and(|until| clock::now() < until);
        if !lives {
            return;
        }
    }
}

/// Keeps a lease alive until it is lost.
async fn keep_alive(
    kv: Kv,
    lease: LeaseId,
    ttl: Duration,
    renewals: u32,
    until: Arc<watch::Sender<Option<Time>>>,
) {
    let interval = ttl / renewals;
    let mut under_way = JoinSet::new();
    let mut slow_at = Time::default();
    loop {
        let Some(end) = *until.borrow() else { return };
        let now = clock::now();
        if now >= end {
            until.send_replace(None);
            return;
        }
        while under_way.try_join_next().is_some() {}
        // If each keep-alive waited for the one before, the session would lose the time of two answers.
        if kv.commit_time() > SLOW_COMMIT.max(interval / 4) {
            let (at, step) = (slow_at.max(now), interval / SLOW_RENEWALS);
            let in_slot = kv.in_slot(RenewalSlot { at, step });
            under_way.spawn(renew(in_slot, lease, end, Arc::clone(&until)));
            let next = next_slot(at, step);
            slow_at = next.at;
            let wait = kv.renewals.schedule().wait_for(next, now);
            tokio::time::sleep(wait).await;
            continue;
        }
        // All of the time to live but one interval is left when it is next asked for.
        let left = end.since(now);
        let wait = left.saturating_sub(interval.saturating_mul(renewals - 1));
        let slot = kv.renewals.schedule().plan(now, now + wait, interval);
        let wait = kv.renewals.schedule().wait_for(slot, now);
        tokio::time::sleep(wait.max(AGAIN.min(interval / 4))).await;
        renew(kv.in_slot(slot), lease, end, Arc::clone(&until)).await;
    }
}

/// Sends one renewal of a lease that is guaranteed until `end`.
async fn renew(kv: Kv, lease: LeaseId, end: Time, until: Arc<watch::Sender<Option<Time>>>) {
    // An answer that comes late is as good: it counts from when this was asked for.
    let left = end.since(clock::now()).max(AGAIN);
    match kv.with_timeout(left).keep_alive(lease).await {
        Ok(granted) => {
            let newer = granted.until();
            until.send_if_modified(|until| {
                let certain = until.is_some_and(|end| clock::now() < end);
                *until = certain.then_some(newer).max(until.filter(|_| certain));
                true
            });
        }
        Err(Error::NoSuchLease | Error::Closed) => drop(until.send_replace(None)),
        Err(_) => {}
    }
}
