//! Locks, semaphores and named elections: queues of keys under leases.
//!
//! Each contender writes a key of its own under its session's lease, beside those of the others. The
//! first so many, by the revisions at which their keys came to be, are in; the others wait for keys
//! before theirs to go, which a watch tells. So it is first come, first served, in the order of the
//! log; a contender that ends, is dropped or loses its lease leaves the queue; and the revision of the key is a
//! token that only ever grows from holder to holder.

mod fence;
mod owned;
pub(crate) mod queue;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use raft::Time;
use replica::{Condition, KeyEvent, KeyRange, Queue, Target};
use service::MoveReason;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

pub use self::fence::Fence;
pub(crate) use self::queue::late_after;
use self::queue::{Entry, LATE, Place, Waits};
use crate::error::{Error, Result};
use crate::recipes::session::Session;
use crate::state::kv::Kv;

/// The longest name of a lock, a semaphore or an election, in bytes.
pub const MAX_LOCK_NAME: usize = replica::MAX_LOCK_NAME;

/// A lock that cannot be watched is looked at once in its TTL, and at least so often: a client may hold thousands,
/// and watches few.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// A fencing token of a lock: for one name it only ever grows from holder to holder. Whatever the
/// lock protects is to remember the greatest token it has seen, and refuse a lesser one. It is
/// another type than [`LeadershipToken`](crate::LeadershipToken): the two are not to be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockToken(u64);

impl LockToken {
    /// The token as a number.
    pub fn value(self) -> u64 {
        self.0
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A place in a lock, a semaphore or an election that is one's own. Dropped, it is left soon;
/// [`Held::release`] says when.
#[derive(Debug)]
pub struct Held {
    entry: Entry,
    token: LockToken,
    term: u64,
    /// The key was removed from outside, as an operator can.
    removed: watch::Receiver<bool>,
    looker: JoinHandle<()>,
    /// Of a service: the task that follows its rules, and the request to give way.
    service: Option<(JoinSet<()>, watch::Receiver<Option<MoveReason>>)>,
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
            looker: tokio::spawn(looking),
            service: None,
        }
    }

    /// A handle for writes that succeed only while this claim is held.
    pub fn fence(&self) -> Fence {
        Fence {
            session: self.session().clone(),
            condition: Condition::equal(self.entry.key.clone(), Target::Created(self.token.0)),
        }
    }

    /// Makes it the claim of a service, whose task ends with it.
    pub(crate) fn of_service(
        mut self,
        task: JoinSet<()>,
        dismissal: watch::Receiver<Option<MoveReason>>,
    ) -> Held {
        self.service = Some((task, dismissal));
        self
    }

    /// Holds the place if it is among the first `permits`, and else leaves the queue.
    async fn if_among_first(mut place: Place, permits: u32) -> Result<Option<Held>> {
        if place.is_among_first(permits) {
            return Ok(Some(Held::new(place)));
        }
        place.entry.leave().await?;
        Ok(None)
    }

    /// The fencing token.
    pub fn token(&self) -> LockToken {
        self.token
    }

    /// The term of the leader that logged it.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The time until which it is certainly held, on the clock of [`crate::now`], as long as the
    /// session is kept alive; `None` once it is not.
    pub fn until(&self) -> Option<Time> {
        self.entry
            .session
            .until()
            .filter(|_| !*self.removed.borrow())
    }

    /// Whether it is certainly held at this moment. Work that outlasts the call needs the token.
    pub fn is_held(&self) -> bool {
        self.until().is_some()
    }

    /// Waits until the work under it has to end: it has [ended](Held::ended), or the holder of a service is
    /// [dismissed](Held::dismissed).
    pub async fn lost(&self) {
        tokio::select! {
            () = self.ended() => {}
            _ = self.dismissed() => {}
        }
    }

    /// Waits until the holder of a service is asked to give way. The claim stays certain until it is released or
    /// dropped, so the work can end in order. Never returns for a lock or a plain election.
    pub async fn dismissed(&self) -> MoveReason {
        if let Some((_, dismissal)) = &self.service
            && let Ok(Some(reason)) = dismissal
                .clone()
                .wait_for(Option::is_some)
                .await
                .map(|reason| *reason)
        {
            return reason;
        }
        std::future::pending().await
    }

    /// Waits until it is no longer certainly held: the session has ended, or another client has removed
    /// the key, which shows as soon as a watch tells.
    pub async fn ended(&self) {
        let mut removed = self.removed.clone();
        tokio::select! {
            () = self.entry.session.ended() => {}
            Ok(_) = removed.wait_for(|removed| *removed) => {}
        }
    }

    /// The session that it is held under.
    pub fn session(&self) -> &Session {
        &self.entry.session
    }

    /// Leaves it to the next.
    ///
    /// # Errors
    /// As [`Kv::propose`]. It is then left, as where this is cancelled, as soon as that can be done, or
    /// else when the session ends.
    pub async fn release(mut self) -> Result<()> {
        self.entry.leave().await
    }
}

impl Session {
    /// Waits for a lock. First come, first served. Safe to cancel: a call that is dropped leaves the
    /// queue.
    ///
    /// # Errors
    /// [`Error::Refused`] for a name that is too long, empty or holds `/`; [`Error::NoSuchLease`] if
    /// the session ended meanwhile; what [`Kv::propose`] says.
    pub async fn lock(&self, name: &str) -> Result<Held> {
        self.semaphore(name, 1).await
    }

    /// Takes a lock if it is free; `None` if it is held.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn try_lock(&self, name: &str) -> Result<Option<Held>> {
        self.try_semaphore(name, 1).await
    }

    /// Waits for one of `permits` places. All users of a name must give the same number: a call that
    /// finds another number ahead of it in the queue is refused.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn semaphore(&self, name: &str, permits: u32) -> Result<Held> {
        let value = permits.to_string();
        let prefix = queue(Queue::Lock, name)?;
        let mut place = Place::take(self, prefix, value.into(), permits, Waits::Yes).await?;
        place.agree(permits)?;
        place.wait(permits).await?;
        Ok(Held::new(place))
    }

    /// Takes one of `permits` places if one is free.
    ///
    /// # Errors
    /// As [`Session::lock`].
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

    /// Stands in a named election and waits until it is won; `value` is what others see of the winner.
    /// First come, first served; it is won until it is released or the session ends.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn campaign(&self, name: &str, value: impl Into<Bytes>) -> Result<Held> {
        let prefix = queue(Queue::Election, name)?;
        let mut place = Place::take(self, prefix, value.into(), 1, Waits::Yes).await?;
        place.wait(1).await?;
        Ok(Held::new(place))
    }
}

impl Kv {
    /// The winner of a named election: the value that it stood with, and its token.
    ///
    /// # Errors
    /// As [`Kv::get`].
    pub async fn elected(&self, name: &str) -> Result<Option<(Bytes, LockToken)>> {
        self.first_of(queue(Queue::Election, name)?).await
    }

    /// The token of the client that holds a lock; of a semaphore, of the first that holds a place.
    ///
    /// # Errors
    /// As [`Kv::get`].
    pub async fn lock_holder(&self, name: &str) -> Result<Option<LockToken>> {
        let first = self.first_of(queue(Queue::Lock, name)?).await?;
        Ok(first.map(|(_, token)| token))
    }

    /// Every change of a named election's candidates, from now on: look with [`Kv::elected`] at each.
    ///
    /// # Errors
    /// As [`Kv::get`].
    pub async fn watch_election(&self, name: &str) -> Result<crate::Watch> {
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

/// Waits until the key that came to be at `created` is gone.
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
                // A node that is asked by too many today may answer tomorrow.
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
    use crate::state::command::Ask;
    use crate::state::kv::Asks;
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
