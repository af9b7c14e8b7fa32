//! A copy of the keys that concern one service, or all, kept current by watches.

use std::time::Duration;

use bytes::Bytes;
use replica::{KeyEvent, KeyRange};
use service::ServiceKeys;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::kv::{Kv, Watch};

/// How often the keys are read where they cannot be watched.
const POLL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Feed {
    kv: Kv,
    prefixes: [Bytes; 3],
    pub(super) keys: ServiceKeys,
    /// The revision up to which the copy of the elections' queues is complete.
    pub(super) queue_revision: u64,
    /// The watches, or when to read all keys again.
    source: std::result::Result<[Watch; 3], Instant>,
}

impl Feed {
    pub(super) async fn open(kv: &Kv, service: Option<&str>) -> Result<Feed> {
        let mut feed = Feed {
            kv: kv.clone(),
            prefixes: ServiceKeys::prefixes(service),
            keys: ServiceKeys::default(),
            queue_revision: 0,
            source: Err(Instant::now()),
        };
        feed.read().await?;
        Ok(feed)
    }

    /// Waits until the keys may have changed. Safe to cancel. After an error it can be called again.
    pub(super) async fn changed(&mut self) -> Result<()> {
        loop {
            let watches = match &mut self.source {
                Ok(watches) => watches,
                Err(at) => {
                    tokio::time::sleep_until(*at).await;
                    let read = self.read().await;
                    if read.is_err() {
                        self.source = Err(Instant::now() + POLL);
                    }
                    return read;
                }
            };
            let [queue, records, drains] = watches;
            // Records first: an entry of the queue is judged by its record.
            let (is_queue, batch) = tokio::select! {
                biased;
                batch = drains.next_batch() => (false, batch),
                batch = records.next_batch() => (false, batch),
                batch = queue.next_batch() => (true, batch),
            };
            match batch {
                Ok(events) => {
                    self.apply(events, is_queue);
                    return Ok(());
                }
                Err(Error::Compacted { .. }) => self.source = Err(Instant::now()),
                Err(Error::Refused(_)) => self.source = Err(Instant::now() + POLL),
                Err(error) => return Err(error),
            }
        }
    }

    fn apply(&mut self, events: Vec<KeyEvent>, is_queue: bool) {
        for event in events {
            if is_queue {
                self.queue_revision = event.revision();
            }
            self.keys.apply(event);
        }
    }

    async fn read(&mut self) -> Result<()> {
        let ranges = self.prefixes.clone().map(KeyRange::Prefix);
        let [queue, records, drains] =
            ranges.map(|range| self.kv.read_and_watch(replica::RangeRequest::all(range)));
        let (queue, records, drains) = tokio::try_join!(queue, records, drains)?;
        let lists = [queue.0, records.0, drains.0];
        self.queue_revision = lists[0].revision;
        self.source = Ok([queue.1, records.1, drains.1]);
        for (prefix, list) in self.prefixes.iter().zip(lists) {
            self.keys.replace(prefix, list.pairs);
        }
        Ok(())
    }
}
