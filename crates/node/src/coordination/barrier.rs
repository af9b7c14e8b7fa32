//! Barriers: no session passes before a given number has arrived.
//!
//! Each arrival writes a key under its session's lease, then counts how many stand there; one that finds the
//! number complete opens the barrier, if all it counted still stand there, by a key that has no lease:
//! all that arrived are let through by it, even if others are gone by then. An open barrier stays
//! open until it is reset.

use std::time::Duration;

use bytes::Bytes;
use replica::reserved::BARRIERS;
use replica::{
    Action, ActionResult, Comparison, Condition, KeyEvent, KeyRange, KeyValue, MAX_ACTIONS,
    RangeRequest, Target,
};
use tokio::time::Instant;

use crate::coordination::session::Session;
use crate::error::{Error, Result};
use crate::kv::Kv;

/// How often a waiting session counts again: the last to arrive may have gone before it had
/// opened the barrier.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

impl Session {
    /// Waits until `parties` sessions have reached the barrier, and returns the revision at which it opened.
    ///
    /// An open barrier lets everyone pass until it is [reset](Kv::reset_barrier). A session counts until it ends, even
    /// if this future is dropped.
    ///
    /// # Errors
    /// [`Error::Refused`] if the name is empty, too long or contains `/`, [`Error::NoSuchLease`] if the session has
    /// ended, and the errors of [`Kv::propose`].
    pub async fn barrier(&self, name: &str, parties: u32) -> Result<u64> {
        let (kv, names) = (self.kv(), Names::of(name)?);
        let key = Bytes::from(format!("{}{:016x}", names.waiting, self.lease().0));
        let put = Action::put_with(key.clone(), parties.to_string(), Some(self.lease()));
        let read = |key: &Bytes| Action::Get {
            range: KeyRange::Key(key.clone()),
            oldest: 0,
        };
        let open = Bytes::from(names.open.clone());
        let come = [put, read(&key), read(&open)];
        // What was there before an unknown outcome stands there the same.
        let done = loop {
            match kv.act([], come.clone()).await {
                Err(Error::Unknown(_)) if self.is_alive() => {}
                done => break done?,
            }
        };
        let mut found = done.results.into_iter().filter_map(|result| match result {
            ActionResult::Got(found) => Some(found.into_iter().next()),
            _ => None,
        });
        let came = found.next().flatten().ok_or(Error::Unexpected)?;
        if let Some(opened) = found.next().flatten() {
            return Ok(opened.created);
        }
        // From the moment at which it came, so that no opening is missed, however soon it is reset.
        let open = KeyRange::Key(open);
        let mut watch = kv.watch(open.clone(), done.revision + 1);
        'look: loop {
            if let Some(opened) = open_if_complete(kv, &names, parties, &came).await? {
                return Ok(opened);
            }
            let look_again = tokio::time::sleep(LOOK_AGAIN);
            tokio::pin!(look_again);
            loop {
                let event = tokio::select! {
                    event = watch.next() => event,
                    () = self.ended() => return Err(Error::NoSuchLease),
                    () = &mut look_again => {
                        // The watch goes on: the barrier may have been open for a moment only.
                        if let Some(opened) = open_if_complete(kv, &names, parties, &came).await? {
                            return Ok(opened);
                        }
                        look_again.as_mut().reset(Instant::now() + LOOK_AGAIN);
                        continue;
                    }
                };
                match event {
                    Ok(KeyEvent::Put(open)) => return Ok(open.created),
                    Ok(KeyEvent::Delete { .. }) => {}
                    Err(Error::Compacted { .. }) => {
                        let (opened, anew) = kv.list_and_watch(open.clone()).await?;
                        if let Some(opened) = opened.first() {
                            return Ok(opened.created);
                        }
                        watch = anew;
                        continue 'look;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
    }
}

/// # Barriers
impl Kv {
    /// Closes a barrier again. Sessions that had reached it count only if they reach it again.
    ///
    /// # Errors
    /// [`Error::Refused`] for an invalid name, and the errors of [`Kv::propose`].
    pub async fn reset_barrier(&self, name: &str) -> Result<()> {
        let names = Names::of(name)?;
        let open = Action::Delete(KeyRange::Key(names.open.into()));
        let waiting = Action::Delete(KeyRange::Prefix(names.waiting.into()));
        self.act([], [open, waiting]).await.map(drop)
    }
}

/// Opens a barrier at which enough stand; `came` is one of them. Of several that try, one makes the key;
/// all see it.
async fn open_if_complete(
    kv: &Kv,
    names: &Names,
    parties: u32,
    came: &KeyValue,
) -> Result<Option<u64>> {
    let own = KeyRange::Key(came.key.clone());
    loop {
        let Some(stand) = complete(kv, names, parties).await? else {
            return Ok(None);
        };
        if let Some(opened) = open(kv, names, came, &stand).await? {
            return Ok(Some(opened));
        }
        // Another session has left; or the barrier was reset, and this one no longer counts.
        let list = kv.list(own.clone()).await?;
        if !list.pairs.iter().any(|pair| pair.created == came.created) {
            return Ok(None);
        }
    }
}

/// The sessions at a barrier, if they are enough: the first so many, but no more than a transaction can
/// have conditions on beside its own.
async fn complete(kv: &Kv, names: &Names, parties: u32) -> Result<Option<Vec<KeyValue>>> {
    let waiting = RangeRequest::all(KeyRange::Prefix(names.waiting.clone().into()));
    let count = RangeRequest {
        count_only: true,
        ..waiting.clone()
    };
    let count = kv.range(count).await?.count.unwrap_or_default();
    if count < u64::from(parties) {
        return Ok(None);
    }
    let first = RangeRequest {
        keys_only: true,
        limit: parties.clamp(1, MAX_ACTIONS as u32 - 2),
        ..waiting
    };
    Ok(Some(kv.range(first).await?.pairs))
}

/// Opens a barrier if all that were seen at it still stand there; at which revision it was opened.
/// What was counted may have gone since: sessions end, and a reset removes all.
async fn open(kv: &Kv, names: &Names, came: &KeyValue, stand: &[KeyValue]) -> Result<Option<u64>> {
    let key = Bytes::from(names.open.clone());
    let is_of = |key: &Bytes, created: u64| Condition {
        key: key.clone(),
        target: Target::Created(created),
        comparison: Comparison::Equal,
    };
    let mut conditions = vec![is_of(&key, 0), is_of(&came.key, came.created)];
    conditions.extend(stand.iter().map(|pair| is_of(&pair.key, pair.created)));
    let put = Action::put(key.clone(), Bytes::new());
    match kv.act(conditions, [put]).await {
        Ok(_) | Err(Error::Unknown(_)) => {}
        Err(error) => return Err(error),
    }
    Ok(kv.get(key).await?.map(|open| open.created))
}

struct Names {
    open: String,
    /// The prefix of the keys of waiting sessions.
    waiting: String,
}

impl Names {
    fn of(name: &str) -> Result<Names> {
        crate::coordination::lock::check_name(name)?;
        Ok(Names {
            open: format!("{BARRIERS}{name}"),
            waiting: format!("{BARRIERS}{name}/"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::lone_node;

    /// Sessions that counted before a barrier was reset do not open it for those that come afterwards.
    #[tokio::test]
    async fn a_barrier_that_was_reset_is_not_opened_by_who_came_before() {
        let (node, _broker, _dir) = lone_node().await;
        let kv = node.kv();
        let names = Names::of("start").expect("a name");
        let session = Session::begin(&kv, Duration::from_mins(1)).await;
        let session = session.expect("a session");
        let put = |n: u32| Action::Put {
            key: format!("{}{n}", names.waiting).into(),
            value: Bytes::new(),
            lease: Some(session.lease()),
        };
        kv.act([], [put(1), put(2)]).await.expect("they come");
        let stand = complete(&kv, &names, 2).await.expect("read");
        let stand = stand.expect("they are two");
        kv.reset_barrier("start").await.expect("reset");
        let opened = open(&kv, &names, &stand[0], &stand).await;
        assert_eq!(opened.expect("asked"), None);
        let opened = open_if_complete(&kv, &names, 0, &stand[0]).await;
        assert_eq!(opened.expect("asked"), None);
        // Nor where one that it counted has left.
        kv.act([], [put(1), put(2)]).await.expect("they come again");
        let stand = complete(&kv, &names, 2).await.expect("read");
        let stand = stand.expect("they are two");
        kv.act([], [Action::Delete(KeyRange::Key(stand[1].key.clone()))])
            .await
            .expect("one leaves");
        let opened = open(&kv, &names, &stand[0], &stand).await;
        assert_eq!(opened.expect("asked"), None);
        kv.act([], [put(2)]).await.expect("it comes again");
        let opened = open_if_complete(&kv, &names, 2, &stand[0]).await;
        assert!(opened.expect("asked").is_some());
    }
}
