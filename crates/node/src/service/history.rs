//! The history of services: storing a candidate's notes, reading the events, and following them.

use std::time::Duration;

use replica::{Condition, KeyEvent, KeyRange, RangeRequest, Target, Value};
use service::{
    HISTORY, HistoryHead, ServiceEvent, ServiceKey, history_of, read_event, read_history,
};

use super::candidate::Shared;
use super::wall_ms;
use crate::clock;
use crate::error::Result;
use crate::kv::{Kv, Watch};

/// The pause after notes could not be stored. It doubles up to the longest, as for a state that is full.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_mins(1);

/// The events of all services, from [`Kv::watch_history`].
#[derive(Debug)]
pub struct HistoryWatch {
    watch: Watch,
}

impl HistoryWatch {
    /// Waits for the next event, and returns it with the name of its service. This method is cancel safe.
    ///
    /// An event is returned again when its downtime, cause or count is updated.
    ///
    /// # Errors
    /// See [`Watch::next`].
    pub async fn next(&mut self) -> Result<(String, ServiceEvent)> {
        loop {
            if let KeyEvent::Put(pair) = self.watch.next().await?
                && let Some((service, _, event)) = read_event(&pair)
            {
                return Ok((service.to_owned(), event));
            }
        }
    }
}

/// # Services: past events
impl Kv {
    /// Returns the last 100 events of a service, oldest first.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused) for an unknown service, and the errors of [`Kv::get`].
    pub async fn history(&self, name: &str) -> Result<Vec<ServiceEvent>> {
        // An earlier version removes a service without its events.
        if self
            .known_service(name)
            .await?
            .status(name)
            .history_revision
            == 0
        {
            return Ok(Vec::new());
        }
        Ok(read_history(
            &self.list(KeyRange::Prefix(history_of(name))).await?.pairs,
        ))
    }

    /// Watches all services for new events.
    ///
    /// # Errors
    /// See [`Kv::get`].
    pub async fn watch_history(&self) -> Result<HistoryWatch> {
        let now = self.read(HISTORY).await?.revision;
        let watch = self.watch(KeyRange::Prefix(HISTORY.into()), now + 1);
        Ok(HistoryWatch { watch })
    }
}

/// Stores a candidate's notes when they are due. It has requests of its own, so that no decision waits for it.
pub(super) async fn keep(kv: &Kv, name: &str, shared: &Shared) -> ! {
    let mut pause = FIRST_RETRY;
    loop {
        let due = shared.machine().placement().notes_due();
        tokio::select! {
            biased;
            () = clock::wait_until(due) => {}
            () = shared.noted.notified() => continue,
        }
        match store(kv, name, shared).await {
            Ok(()) => pause = FIRST_RETRY,
            Err(error) => {
                tracing::debug!("cannot store the history of service {name:?}: {error}");
                tokio::time::sleep(pause).await;
                pause = LONGEST_RETRY.min(2 * pause);
            }
        }
    }
}

/// Stores the oldest notes, unless another machine writes at the same time.
pub(super) async fn store(kv: &Kv, name: &str, shared: &Shared) -> Result<()> {
    let key = ServiceKey::History.of(name);
    let pair = kv.get(key.clone()).await?;
    let head = HistoryHead::read(pair.as_ref());
    let recent = RangeRequest {
        after: head.before_recent(name).map(Value),
        ..RangeRequest::all(KeyRange::Prefix(history_of(name)))
    };
    let recent = kv.all_pages(recent).await?.pairs;
    let notes = shared.machine().placement().notes();
    let actions = head.append(name, &recent, &notes, clock::now(), wall_ms());
    let unchanged = Condition::equal(key, Target::Modified(pair.map_or(0, |it| it.modified)));
    if notes.is_empty() || kv.act([unchanged], actions).await?.succeeded {
        shared.machine().placement_mut().noted(&notes);
    }
    Ok(())
}
