//! Tells the mirror which keys are gone that an earlier leader may have mirrored.
//!
//! Not every broker says what it retains. So a leader that mirrors writes into the state which keys it mirrors,
//! and since when; the next leader finds in the history of changes which of them were deleted since. The
//! history has 10,000 changes at least, up to 4 MiB: what was deleted earlier, while no leader mirrored,
//! stays at such a broker.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use integration_rules::MirrorRecord;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Error, Result};
use replica::{Action, Cursor, KeyEvent, KeyRange, Transaction};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{FEED_RETRY, News};

/// How often the revision in the record is looked at. Also the time in which a mirror removes what is
/// gone, before that is forgotten.
const INTERVAL: Duration = Duration::from_mins(1);

/// How many changes the record may be behind: few enough for the history to hold them.
const BEHIND: u64 = 1_000;

/// The history answers at once; silence means that it has no more for a range.
const NO_MORE: Duration = Duration::from_secs(1);

/// Goes on until the mirror ends.
pub(super) async fn remember(kv: Kv, prefixes: Vec<String>, news: mpsc::Sender<News>) {
    let prefixes: BTreeSet<String> = prefixes.into_iter().collect();
    while !matches!(
        follow(&kv, &prefixes, &news).await,
        Err(Error::Closed | Error::Refused(_))
    ) {
        sleep(FEED_RETRY).await;
    }
}

async fn follow(kv: &Kv, prefixes: &BTreeSet<String>, news: &mpsc::Sender<News>) -> Result<()> {
    let (mut record, revision) = read(kv).await?;
    if let Some(before) = &mut record {
        let gone = gone_since(kv, before, prefixes, revision).await?;
        news.send(News::Gone(gone))
            .await
            .map_err(|_| Error::Closed)?;
        if !prefixes.is_subset(&before.prefixes) {
            before.prefixes.extend(prefixes.iter().cloned());
            write(kv, before).await?;
        }
    } else {
        let first = MirrorRecord {
            prefixes: prefixes.clone(),
            revision,
        };
        write(kv, &first).await?;
        record = Some(first);
    }
    loop {
        sleep(INTERVAL).await;
        let now = MirrorRecord {
            prefixes: prefixes.clone(),
            revision: read(kv).await?.1,
        };
        let old = |record: &MirrorRecord| {
            record.prefixes != now.prefixes || record.revision + BEHIND <= now.revision
        };
        if record.as_ref().is_none_or(old) {
            write(kv, &now).await?;
            record = Some(now);
        }
    }
}

/// The record, and the revision that the state has reached.
async fn read(kv: &Kv) -> Result<(Option<MirrorRecord>, u64)> {
    let read = kv.list(KeyRange::Key(MirrorRecord::KEY.into())).await?;
    let record = read.pairs.first();
    let record = record.and_then(|pair| MirrorRecord::read(&pair.value));
    Ok((record, read.revision))
}

async fn write(kv: &Kv, record: &MirrorRecord) -> Result<()> {
    let put = Action::put(MirrorRecord::KEY, record.to_value());
    let write = Transaction::of([put]);
    kv.transact(write).await.map(drop)
}

/// The keys that were mirrored and are deleted up to `newest`, and those that are no longer to be mirrored. A key that is
/// there again does no harm: the mirror knows it.
async fn gone_since(
    kv: &Kv,
    record: &MirrorRecord,
    prefixes: &BTreeSet<String>,
    newest: u64,
) -> Result<Vec<Bytes>> {
    let mut gone = Vec::new();
    for prefix in &record.prefixes {
        let range = KeyRange::Prefix(prefix.clone().into());
        if !prefixes.contains(prefix) {
            let there = kv.list(range.clone()).await?.pairs;
            gone.extend(there.into_iter().map(|pair| pair.key));
        }
        let mut from = record.revision + 1;
        let mut changes = kv.watch(range.clone(), from);
        // What changes from now on, the mirror hears by itself.
        while changes.cursor().revision <= newest
            && let Ok(batch) = timeout(NO_MORE, changes.next_batch()).await
        {
            match batch {
                Ok(events) => gone.extend(events.iter().filter_map(deleted)),
                Err(Error::Compacted { oldest }) if oldest > from => {
                    from = oldest;
                    changes = kv.watch_from(range.clone(), Cursor::from(from));
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(gone)
}

fn deleted(event: &KeyEvent) -> Option<Bytes> {
    match event {
        KeyEvent::Delete { key, .. } => Some(key.clone()),
        KeyEvent::Put(_) => None,
    }
}
