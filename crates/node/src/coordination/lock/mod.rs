//! Locks, semaphores and named elections.
//!
//! All three are queues of keys. Each contender creates a key under its session's lease, and the keys are ordered by
//! the revision that created them. The first contender holds the lock, or the first N for a semaphore. The others watch
//! for the keys ahead of them to be deleted.
//!
//! A contender leaves the queue when it is released or dropped, or when its lease expires. Its key's revision serves as
//! the fencing token, which therefore grows from one holder to the next.

mod fence;
pub(crate) mod queue;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use mqtt::rt;
use raft::Time;
use replica::{Condition, KeyEvent, KeyRange, Queue, Target};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::fence::Fence;
pub(crate) use self::queue::late_after;
use self::queue::{Entry, LATE, Place, Waits};
use crate::boxed::boxed;
use crate::coordination::session::Session;
use crate::error::{Error, Result};
use crate::kv::Kv;

/// The longest name of a lock, a semaphore or an election, in bytes.
pub const MAX_LOCK_NAME: usize = replica::MAX_LOCK_NAME;

/// A lock that cannot be watched is looked at once in its TTL, and at least so often: a client may hold thousands,
/// and watches few.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The fencing token of a lock or an election. Each holder of a name gets a higher one than the last.
///
/// The protected resource should remember the highest token that it has seen, and reject lower ones. Lock tokens cannot
/// be compared with a [`LeadershipToken`](crate::LeadershipToken).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockToken(u64);

impl LockToken {
    /// Returns the token as a number.
    pub fn value(self) -> u64 {
        self.0
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A lock, semaphore permit or election that this process holds.
///
/// Dropping it releases it in the background. Call [`release`](Self::release) to wait for that.
#[derive(Debug)]
pub struct Held {
    entry: Entry,
    token: LockToken,
    term: u64,
    /// The key was removed from outside, as an operator can.
    removed: watch::Receiver<bool>,
    looker: JoinHandle<()>,
}

impl Held {
    /// Holds a place that is among the first of its queue.
    pub(crate) fn new(place: Place) -> Held {
        let (sender, removed) = watch::channel(false);
        let (session, key) = (&place.entry.session, place.entry.key.clone());
        let (kv, ttl) = (session.kv().clone(), session.ttl());
        let looking = look_for_its_end(kv, ttl, key, place.created, place.next, sender);
        Held {
            token: LockToken(place.created),
            term: place.term,
            entry: place.entry,
            removed,
            looker: rt::spawn(boxed(looking)),
        }
    }

    /// Returns a handle for writes that succeed only while this claim is held.
    pub fn fence(&self) -> Fence {
        Fence {
            session: self.session().clone(),
            condition: Condition::equal(self.entry.key.clone(), Target::Created(self.token.0)),
        }
    }

    /// Holds the place if it is among the first `permits`, and else leaves the queue.
    async fn if_among_first(mut place: Place, permits: u32) -> Result<Option<Held>> {
        if place.is_among_first(permits) {
            return Ok(Some(Held::new(place)));
        }
        place.entry.leave().await?;
        Ok(None)
    }

    /// Returns the fencing token.
    ///
    /// Pass it to the resource that you change, because your process can be paused after it has checked
    /// [`is_held`](Self::is_held). The token jumps ahead of the clock in a take-over, so it can fall if all nodes are then
    /// replaced and the broker forgets its retained messages.
    pub fn token(&self) -> LockToken {
        self.token
    }

    /// Returns the Raft term in which the claim was logged.
    #[doc(hidden)]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the time until which the claim is guaranteed, on the clock of [`now`](crate::coordination::now), or `None` if it is
    /// lost. Each renewal of the session extends it.
    pub fn until(&self) -> Option<Time> {
        self.entry
            .session
            .until()
            .filter(|_| !*self.removed.borrow())
    }

    /// Returns whether the claim is guaranteed right now. Work that takes longer should also use the
    /// [`token`](Self::token).
    pub fn is_held(&self) -> bool {
        self.until().is_some()
    }

    /// Waits until the protected work must stop, because the session has ended or another client has deleted the
    /// claim's key.
    pub async fn lost(&self) {
        let mut removed = self.removed.clone();
        tokio::select! {
            () = self.entry.session.ended() => {}
            Ok(_) = removed.wait_for(|removed| *removed) => {}
        }
    }

    /// Returns the session under which the claim is held.
    pub fn session(&self) -> &Session {
        &self.entry.session
    }

    /// Releases the claim to the next in line.
    ///
    /// # Errors
    /// See [`Kv::propose`]. After an error or cancellation, the release is retried in the background until the session
    /// ends.
    pub async fn release(mut self) -> Result<()> {
        self.entry.leave().await
    }
}

impl Session {
    /// Waits for a lock. Locks are granted first come, first served.
    ///
    /// This method is cancel safe: dropping the future leaves the queue.
    ///
    /// # Errors
    /// [`Error::Refused`] if the name is empty, too long or contains `/`, [`Error::NoSuchLease`] if the session has
    /// ended, and the errors of [`Kv::propose`].
    pub async fn lock(&self, name: &str) -> Result<Held> {
        self.semaphore(name, 1).await
    }

    /// Takes a lock if it is free, and returns `None` otherwise.
    ///
    /// # Errors
    /// See [`Session::lock`].
    pub async fn try_lock(&self, name: &str) -> Result<Option<Held>> {
        self.try_semaphore(name, 1).await
    }

    /// Waits for one of a semaphore's `permits`.
    ///
    /// All users of a name must pass the same number. A call that finds another number ahead of it in the queue is
    /// refused.
    ///
    /// # Errors
    /// See [`Session::lock`].
    pub async fn semaphore(&self, name: &str, permits: u32) -> Result<Held> {
        let value = permits.to_string();
        let prefix = queue(Queue::Lock, name)?;
        let mut place = Place::take(self, prefix, value.into(), permits, Waits::Yes).await?;
        place.agree(permits)?;
        place.wait(permits).await?;
        Ok(Held::new(place))
    }

    /// Takes one of a semaphore's `permits` if one is free, and returns `None` otherwise.
    ///
    /// # Errors
    /// See [`Session::lock`].
    pub async fn try_semaphore(&self, name: &str, permits: u32) -> Result<Option<Held>> {
        let value = permits.to_string();
        let prefix = queue(Queue::Lock, name)?;
        let place = Place::take(self, prefix, value.into(), permits, Waits::No).await?;
        place.agree(permits)?;
        Held::if_among_first(place, permits).await
    }

    /// Wins a named election if it has no other candidate.
    pub(crate) async fn try_campaign(&self, name: &str, value: Bytes) -> Result<Option<Held>> {
        let prefix = queue(Queue::Election, name)?;
        Held::if_among_first(Place::take(self, prefix, value, 1, Waits::No).await?, 1).await
    }

    /// Joins a named election, and waits to win it. Candidates win first come, first served.
    ///
    /// Others see the winner's `value` in [`Kv::elected`]. The win lasts until it is released or the session ends.
    ///
    /// # Errors
    /// See [`Session::lock`].
    pub async fn campaign(&self, name: &str, value: impl Into<Bytes>) -> Result<Held> {
        let prefix = queue(Queue::Election, name)?;
        let mut place = Place::take(self, prefix, value.into(), 1, Waits::Yes).await?;
        place.wait(1).await?;
        Ok(Held::new(place))
    }
}

/// # Observing locks and elections
impl Kv {
    /// Returns the value and token of a named election's winner, if there is one.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn elected(&self, name: &str) -> Result<Option<(Bytes, LockToken)>> {
        self.first_of(queue(Queue::Election, name)?).await
    }

    /// Watches the candidates of a named election. Call [`Kv::elected`] after each change to get the winner.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn watch_election(&self, name: &str) -> Result<crate::kv::Watch> {
        let range = KeyRange::Prefix(queue(Queue::Election, name)?);
        Ok(self.list_and_watch(range).await?.1)
    }

    async fn first_of(&self, prefix: Bytes) -> Result<Option<(Bytes, LockToken)>> {
        let list = self.list(KeyRange::Prefix(prefix)).await?;
        let first = list.pairs.into_iter().min_by_key(|pair| pair.created);
        Ok(first.map(|first| (first.value, LockToken(first.created))))
    }
}

/// The prefix of a queue's keys.
fn queue(kind: Queue, name: &str) -> Result<Bytes> {
    kind.prefix(name).map_err(Error::Refused)
}

/// Whether a name can stand in a key.
pub(crate) fn check_name(name: &str) -> Result<()> {
    Queue::check_name(name).map_err(Error::Refused)
}

impl Drop for Held {
    fn drop(&mut self) {
        self.looker.abort();
    }
}

/// Waits until the key that was created at revision `created` is deleted.
async fn look_for_its_end(
    kv: Kv,
    ttl: Duration,
    key: Bytes,
    created: u64,
    mut next: u64,
    removed: watch::Sender<bool>,
) {
    let mut pause = LATE;
    loop {
        let mut watch = kv.watch(KeyRange::Key(key.clone()), next);
        let is_gone = loop {
            match watch.next().await {
                Ok(KeyEvent::Put(pair)) if pair.created == created => pause = LATE,
                Ok(KeyEvent::Put(_) | KeyEvent::Delete { .. }) => break true,
                Err(Error::Compacted { .. }) => break false,
                Err(Error::Closed) => return,
                // The node may have too many watches now, and room later.
                Err(_) => {
                    tokio::time::sleep(pause).await;
                    pause = (2 * pause).min(ttl.clamp(LATE, MAX_PAUSE));
                    break false;
                }
            }
        };
        if is_gone {
            removed.send_replace(true);
            return;
        }
        match kv.list(KeyRange::Key(key.clone())).await {
            Ok(list) if list.pairs.iter().any(|pair| pair.created == created) => {
                next = list.revision + 1;
            }
            Ok(_) => {
                removed.send_replace(true);
                return;
            }
            // The node has left the cluster in which it was held.
            Err(Error::NoSuchLease) => {
                removed.send_replace(true);
                return;
            }
            Err(Error::Closed) => return,
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::mpsc;

    use super::*;
    use crate::kv::Asks;
    use crate::kv::command::Ask;
    use crate::testing::lone_node;

    /// A handle to the same state that counts its requests.
    fn counted(kv: Kv) -> (Kv, Arc<AtomicUsize>) {
        let requests = Arc::<AtomicUsize>::default();
        let (asks, mut asked) = mpsc::channel(16);
        let (timeout, count) = (kv.timeout(), Arc::clone(&requests));
        tokio::spawn(async move {
            while let Some(ask) = asked.recv().await {
                if matches!(ask, Ask::Request { .. }) {
                    count.fetch_add(1, Ordering::Relaxed);
                }
                kv.forward(ask).await.expect("a node");
            }
        });
        (Kv::new(Asks::Client(asks), timeout), requests)
    }

    #[tokio::test]
    async fn a_place_that_is_free_is_taken_by_one_request() {
        let (node, _broker, _dir) = lone_node().await;
        let (kv, requests) = counted(node.kv());
        let session = Session::begin(&kv, Duration::from_secs(60)).await;
        let session = session.expect("a session");
        let since = requests.load(Ordering::Relaxed);
        let lock = session.lock("press-7").await.expect("it is free");
        assert_eq!(requests.load(Ordering::Relaxed) - since, 1);
        assert!(lock.is_held());
        let ovens = [
            session.semaphore("ovens", 2).await.expect("both are free"),
            session.semaphore("ovens", 2).await.expect("one is free"),
        ];
        assert_eq!(requests.load(Ordering::Relaxed) - since, 3);
        assert!(ovens[0].token() < ovens[1].token());
        let third = session.try_semaphore("ovens", 2).await.expect("asked");
        assert!(third.is_none(), "none is free");
        let other = session.semaphore("ovens", 3).await;
        assert!(matches!(other, Err(Error::Refused(_))));
        // A value of which a transaction reads one, and not two.
        let large = vec![b'x'; 10_000];
        let first = session.campaign("controller", large.clone()).await;
        let first = first.expect("no other candidate");
        let second = tokio::spawn({
            let session = session.clone();
            async move { session.campaign("controller", large).await }
        });
        first.release().await.expect("released");
        let second = second.await.expect("no panic").expect("it is the next");
        assert!(second.is_held());
    }
}
