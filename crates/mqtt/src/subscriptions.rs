//! Subscriptions beside those of the setup, made and ended while a session runs.
//!
//! What is wanted outlives a session; what the broker has answered does not. Each session holds one
//! against the other and asks for the difference, one packet at a time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::options::Qos;

/// How many filters stand in one SUBSCRIBE or UNSUBSCRIBE: AWS IoT Core takes no more.
pub(crate) const MAX_FILTERS: usize = 8;

/// How many filters may be wanted beside those of the setup.
const MAX_WANTED: usize = 4_096;

/// The subscriptions that callers have asked for, by filter.
#[derive(Default)]
pub(crate) struct Subscriptions {
    filters: Mutex<BTreeMap<String, Request>>,
    /// Counts the calls that changed something.
    version: AtomicU64,
    changed: Notify,
}

/// The newest wish for a filter. Asking again is another wish, since the broker then sends again what
/// it retains.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Request {
    qos: Qos,
    version: u64,
}

impl Subscriptions {
    /// False if there would be too many.
    pub(crate) fn add(&self, filters: Vec<(String, Qos)>) -> bool {
        let mut wanted = self.filters();
        let new = filters.iter().filter(|(f, _)| !wanted.contains_key(f));
        if wanted.len() + new.count() > MAX_WANTED {
            return false;
        }
        let version = self.version.load(Ordering::Relaxed) + 1;
        let requests = filters.into_iter().map(|(filter, qos)| {
            let request = Request { qos, version };
            (filter, request)
        });
        wanted.extend(requests);
        self.publish(version);
        true
    }

    pub(crate) fn remove<'a>(&self, filters: impl IntoIterator<Item = &'a str>) {
        let mut wanted = self.filters();
        for filter in filters {
            wanted.remove(filter);
        }
        self.publish(self.version.load(Ordering::Relaxed) + 1);
    }

    /// Waits for a change since the last wait. May wake without cause.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Called with the lock held, so that versions grow one by one.
    fn publish(&self, version: u64) {
        self.version.store(version, Ordering::Release);
        self.changed.notify_one();
    }

    fn filters(&self) -> MutexGuard<'_, BTreeMap<String, Request>> {
        self.filters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one session has asked of the broker.
#[derive(Default)]
pub(crate) struct Asked {
    /// Answered, whether granted or refused: a refusal is not asked again in this session.
    answered: BTreeMap<String, Request>,
    waiting: Option<Ask>,
    /// The version of [`Subscriptions`] of which nothing is left to ask.
    settled: u64,
}

/// A packet that the broker has yet to acknowledge.
#[derive(Clone)]
pub(crate) enum Ask {
    Subscribe(Vec<(String, Qos)>),
    Unsubscribe(Vec<String>),
}

impl Asked {
    /// What to ask next; `None` while an answer is awaited or nothing differs.
    pub(crate) fn next(&mut self, wanted: &Subscriptions) -> Option<Ask> {
        let version = wanted.version.load(Ordering::Acquire);
        if self.waiting.is_some() || self.settled == version {
            return None;
        }
        let wanted = wanted.filters();
        let stale = self.answered.keys().filter(|f| !wanted.contains_key(*f));
        let stale: Vec<String> = stale.take(MAX_FILTERS).cloned().collect();
        if !stale.is_empty() {
            self.answered.retain(|filter, _| !stale.contains(filter));
            self.waiting = Some(Ask::Unsubscribe(stale));
            return self.waiting.clone();
        }
        let new = wanted
            .iter()
            .filter(|(filter, request)| self.answered.get(*filter) != Some(request));
        let new: Vec<(String, Request)> = new
            .take(MAX_FILTERS)
            .map(|(filter, request)| (filter.clone(), *request))
            .collect();
        if new.is_empty() {
            self.settled = version;
            return None;
        }
        let filters = new.iter().map(|(filter, r)| (filter.clone(), r.qos));
        self.waiting = Some(Ask::Subscribe(filters.collect()));
        self.answered.extend(new);
        self.waiting.clone()
    }

    /// The broker has answered a SUBSCRIBE: its filters. `None` if there was none.
    pub(crate) fn subscribed(&mut self) -> Option<Vec<(String, Qos)>> {
        match self.waiting.take() {
            Some(Ask::Subscribe(filters)) => Some(filters),
            other => {
                self.waiting = other;
                None
            }
        }
    }

    /// The broker has answered an UNSUBSCRIBE. False if there was none.
    pub(crate) fn unsubscribed(&mut self) -> bool {
        let waits = matches!(self.waiting, Some(Ask::Unsubscribe(_)));
        if waits {
            self.waiting = None;
        }
        waits
    }

    /// The session has ended. What it was asking for is no longer wanted: a broker that hangs up on a
    /// filter that it does not allow would do so in every session to come.
    pub(crate) fn end(self, wanted: &Subscriptions) {
        if let Some(Ask::Subscribe(filters)) = self.waiting {
            wanted.remove(filters.iter().map(|(filter, _)| filter.as_str()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(names: std::ops::Range<usize>) -> Vec<(String, Qos)> {
        let filter = |n| (format!("f/{n:04}"), Qos::AtLeastOnce);
        names.map(filter).collect()
    }

    /// The number of filters of each packet, until nothing differs; the broker answers each.
    fn packets(asked: &mut Asked, wanted: &Subscriptions) -> Vec<isize> {
        let mut packets = Vec::new();
        while let Some(ask) = asked.next(wanted) {
            assert!(asked.next(wanted).is_none(), "one at a time");
            packets.push(match ask {
                Ask::Subscribe(filters) => {
                    assert_eq!(asked.subscribed(), Some(filters.clone()));
                    filters.len() as isize
                }
                Ask::Unsubscribe(filters) => {
                    assert!(asked.subscribed().is_none() && asked.unsubscribed());
                    -(filters.len() as isize)
                }
            });
        }
        packets
    }

    #[test]
    fn a_session_asks_for_what_differs_eight_filters_at_a_time() {
        let (wanted, mut asked) = (Subscriptions::default(), Asked::default());
        assert!(packets(&mut asked, &wanted).is_empty());
        assert!(wanted.add(filters(0..18)));
        assert_eq!(packets(&mut asked, &wanted), [8, 8, 2]);
        wanted.remove(["f/0003", "never asked for"]);
        assert_eq!(packets(&mut asked, &wanted), [-1]);
        assert!(wanted.add(filters(17..19)), "one of them once more");
        assert_eq!(packets(&mut asked, &wanted), [2]);
        let mut next_session = Asked::default();
        assert_eq!(packets(&mut next_session, &wanted), [8, 8, 2]);
    }

    #[test]
    fn what_had_no_answer_when_the_session_ended_is_not_asked_again() {
        let (wanted, mut asked) = (Subscriptions::default(), Asked::default());
        assert!(wanted.add(filters(0..10)));
        assert!(asked.next(&wanted).is_some());
        asked.end(&wanted);
        assert_eq!(packets(&mut Asked::default(), &wanted), [2]);
    }

    #[test]
    fn what_is_wanted_has_a_bound() {
        let wanted = Subscriptions::default();
        assert!(wanted.add(filters(0..MAX_WANTED)));
        assert!(!wanted.add(filters(MAX_WANTED..MAX_WANTED + 1)));
        assert!(wanted.add(filters(0..10)), "they are there already");
    }
}
