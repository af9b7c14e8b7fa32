//! A place in the queue of a lock: taking it, waiting until it is among the first, leaving it.
//!
//! In a short queue each contender watches the whole queue, so the next one is in as soon as it hears of a
//! release. In a long one that would be a message to everyone for each release. There a contender watches only its
//! own key and those right before it, and reads the queue again when one of them goes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use replica::{
    Action, ActionResult, Condition, KeyEvent, KeyRange, KeyValue, RangeRequest, Target,
    Transaction,
};
use tokio::task::JoinSet;

use crate::coordination::session::Session;
use crate::error::{Error, Result};
use crate::kv::Watch;

#[cfg(test)]
mod tests;

/// How many of a queue a transaction shows at most: they have to fit its answer.
const MAX_SHOWN: u32 = 16;

/// From how many contenders ahead, for each permit, a queue is long.
const LONG_QUEUE: usize = 16;

/// A semaphore with more permits is always watched as a whole: each key takes one of the leader's watches.
const MAX_PREDECESSORS: u32 = 3;

/// How long a frame may be on its way after its sender has given it up.
pub(super) const LATE: Duration = Duration::from_secs(1);

/// How often a queue is looked at that cannot be watched, or could not be read.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A key in a queue. Dropped, it goes.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(super) session: Session,
    pub(crate) key: Bytes,
    /// The write of the key has ended: no copy of it is on its way any more.
    written: bool,
    left: bool,
}

impl Entry {
    pub(crate) async fn leave(&mut self) -> Result<()> {
        let delete = Action::Delete(KeyRange::Key(self.key.clone()));
        self.session.kv().act([], [delete]).await?;
        self.left = true;
        Ok(())
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if self.left {
            return;
        }
        // A copy that was lost may be sent again, until it is given up, and come later.
        let late = (!self.written).then(|| late_after(self.session.kv().timeout()));
        self.session.remove_soon(self.key.clone(), late);
    }
}

/// When no copy of a request is on its way any more that had so much time.
pub(crate) fn late_after(timeout: Duration) -> Duration {
    timeout.saturating_add(LATE)
}

/// Whether a contender waits for its turn.
#[derive(Clone, Copy)]
pub(crate) enum Waits {
    /// As long as its session lives.
    Yes,
    /// The contender only asks whether it is among the first.
    No,
}

/// A place in a queue, and the contenders before it.
pub(crate) struct Place {
    pub(crate) entry: Entry,
    prefix: Bytes,
    pub(crate) created: u64,
    pub(super) term: u64,
    /// The first revision whose changes have not been seen.
    pub(crate) next: u64,
    /// The revision at which each key came to be.
    before: BTreeMap<Bytes, u64>,
    /// The values of those that were before it when it came.
    values: BTreeSet<Bytes>,
}

impl Place {
    /// Writes the key, and looks which others are before it. Where it is among the first `permits`, the
    /// transaction that writes it has shown that, and nothing more is asked.
    pub(crate) async fn take(
        session: &Session,
        prefix: Bytes,
        value: Bytes,
        permits: u32,
        waits: Waits,
    ) -> Result<Place> {
        let lease = session.lease();
        let mut key = prefix.to_vec();
        key.extend(session.next_entry().bytes());
        let key = Bytes::from(key);
        // From here on the key may be there: whatever happens, it is removed.
        let mut entry = Entry {
            session: session.clone(),
            key: key.clone(),
            written: false,
            left: false,
        };
        let own = Action::get(KeyRange::Key(key.clone()));
        let put = Action::put_with(key.clone(), value, Some(lease));
        let first = Action::Get {
            range: KeyRange::Prefix(prefix.clone()),
            oldest: permits.clamp(1, MAX_SHOWN),
        };
        // Asked again after an unknown outcome, it finds what it wrote.
        let mut transaction = Transaction {
            conditions: vec![Condition::equal(key, Target::Created(0))],
            then: vec![put, own.clone(), first.clone()],
            otherwise: vec![own, first],
        };
        let (mut is_certain, mut shows_first) = (true, true);
        let done = loop {
            match session.kv().transact(transaction.clone()).await {
                Err(Error::Unknown(_)) if session.is_alive() => is_certain = false,
                // Another cluster's claims have yet to run out.
                Err(Error::NotYet(..)) if session.is_alive() && matches!(waits, Waits::Yes) => {}
                // The first may be more than a transaction reads.
                Err(Error::Refused(_)) if shows_first => {
                    shows_first = false;
                    transaction.then.pop();
                    transaction.otherwise.pop();
                }
                done => break done?,
            }
        };
        entry.written = is_certain;
        let mut got = done.results.into_iter().filter_map(|result| match result {
            ActionResult::Got(pairs) => Some(pairs),
            _ => None,
        });
        let own = got.next().ok_or(Error::Unexpected)?;
        let created = own.first().ok_or(Error::NoSuchLease)?.created;
        let mut place = Place {
            entry,
            prefix,
            created,
            term: done.term,
            next: done.revision + 1,
            before: BTreeMap::new(),
            values: BTreeSet::new(),
        };
        let queue = RangeRequest::all(place.range());
        let pairs = match (got.next(), waits) {
            (Some(first), _) if first.iter().any(|pair| pair.created == created) => first,
            (_, Waits::Yes) => place.read_until_answered(queue).await?,
            (_, Waits::No) => place.read(queue).await?,
        };
        place.follow(&pairs);
        let before = pairs.into_iter().filter(|pair| pair.created < created);
        place.values.extend(before.map(|pair| pair.value));
        Ok(place)
    }

    fn range(&self) -> KeyRange {
        KeyRange::Prefix(self.prefix.clone())
    }

    /// The queue as it stands, if it is still in it.
    async fn read(&mut self, queue: RangeRequest) -> Result<Vec<KeyValue>> {
        let list = self.entry.session.kv().all_pages(queue).await?;
        self.next = list.revision + 1;
        match list.pairs.iter().any(|pair| pair.created == self.created) {
            true => Ok(list.pairs),
            false => Err(Error::NoSuchLease),
        }
    }

    /// Reads the queue for a contender that waits: a read that fails is no reason to give up the place.
    async fn read_until_answered(&mut self, queue: RangeRequest) -> Result<Vec<KeyValue>> {
        while self.entry.session.is_alive() {
            match self.read(queue.clone()).await {
                end @ (Ok(_) | Err(Error::NoSuchLease | Error::Closed | Error::Refused(_))) => {
                    return end;
                }
                Err(_) => tokio::time::sleep(LOOK_AGAIN).await,
            }
        }
        Err(Error::NoSuchLease)
    }

    /// Looks which contenders are before it now. No new one can come before it any more.
    async fn look(&mut self) -> Result<()> {
        let keys = RangeRequest::keys(self.range());
        let pairs = self.read_until_answered(keys).await?;
        self.follow(&pairs);
        Ok(())
    }

    /// Takes the pairs of the queue, at least all up to its own.
    fn follow(&mut self, pairs: &[KeyValue]) {
        let before = pairs.iter().filter(|pair| pair.created < self.created);
        self.before = before
            .map(|pair| (pair.key.clone(), pair.created))
            .collect();
    }

    pub(crate) fn is_among_first(&self, permits: u32) -> bool {
        self.before.len() < permits as usize
    }

    /// Checks that all contenders before it gave the same number of permits.
    pub(super) fn agree(&self, permits: u32) -> Result<()> {
        check_permits(permits, &self.values)
    }

    /// Waits until it is among the first `permits`.
    pub(super) async fn wait(&mut self, permits: u32) -> Result<()> {
        let session = self.entry.session.clone();
        let waiting = async {
            if permits <= MAX_PREDECESSORS && self.before.len() >= LONG_QUEUE * permits as usize {
                self.watch_predecessors(permits).await?;
            }
            self.watch_queue(permits).await
        };
        tokio::select! {
            waited = waiting => waited?,
            () = session.ended() => return Err(Error::NoSuchLease),
        }
        session.is_alive().ok_or(Error::NoSuchLease)
    }

    /// Waits for the last `permits` contenders before it: while all of them stay, it cannot be among the first.
    /// Ends early where their keys cannot be watched.
    async fn watch_predecessors(&mut self, permits: u32) -> Result<()> {
        let kv = self.entry.session.kv().clone();
        let Some(_ranges) = kv.reserve_ranges(permits + 1) else {
            return Ok(());
        };
        while !self.is_among_first(permits) {
            let mut deletions = JoinSet::new();
            for key in self.predecessors(permits).chain([self.entry.key.clone()]) {
                deletions.spawn(deleted(kv.watch(KeyRange::Key(key), self.next)));
            }
            match deletions.join_next().await {
                Some(Ok(Ok(()) | Err(Error::Compacted { .. }))) => self.look().await?,
                _ => break,
            }
        }
        Ok(())
    }

    /// The keys of the last `count` contenders before it.
    fn predecessors(&self, count: u32) -> impl Iterator<Item = Bytes> {
        let mut before: Vec<_> = self.before.iter().collect();
        before.sort_by_key(|(_, created)| **created);
        let last = before.into_iter().rev().take(count as usize);
        last.map(|(key, _)| key.clone())
    }

    /// Follows every change of the queue until it is among the first `permits`.
    async fn watch_queue(&mut self, permits: u32) -> Result<()> {
        let kv = self.entry.session.kv().clone();
        let mut watch = kv.watch(self.range(), self.next);
        while !self.is_among_first(permits) {
            match watch.next().await {
                Ok(KeyEvent::Delete { key, .. }) if key == self.entry.key => {
                    return Err(Error::NoSuchLease);
                }
                Ok(KeyEvent::Delete { key, .. }) => drop(self.before.remove(&key)),
                Ok(KeyEvent::Put(_)) => {}
                Err(Error::Compacted { .. }) => {
                    self.look().await?;
                    watch = kv.watch(self.range(), self.next);
                }
                // As many are watched as one client may: locks that it holds, for instance.
                Err(Error::Refused(_)) => {
                    tokio::time::sleep(LOOK_AGAIN).await;
                    self.look().await?;
                    watch = kv.watch(self.range(), self.next);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Checks a number of permits against the values of the keys ahead in the queue.
pub fn check_permits<'a>(permits: u32, ahead: impl IntoIterator<Item = &'a Bytes>) -> Result<()> {
    if permits == 0 {
        return Err(Error::Refused("a semaphore has at least one permit".into()));
    }
    let own = permits.to_string();
    match ahead.into_iter().find(|value| **value != own) {
        None => Ok(()),
        Some(other) => Err(Error::Refused(format!(
            "another client uses it for {} holders at once, not {permits}: all must give the same number of permits",
            String::from_utf8_lossy(other)
        ))),
    }
}

/// Waits until a watch tells of a deletion.
async fn deleted(mut watch: Watch) -> Result<()> {
    while let KeyEvent::Put(_) = watch.next().await? {}
    Ok(())
}
