//! Subscriptions beside those of the setup, made and ended while a session runs.
//!
//! The wanted topic filters outlive a session; the broker's answers do not. Each session asks for all wanted
//! filters and then for each change, one packet at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::options::Qos;

/// How many filters stand in one SUBSCRIBE or UNSUBSCRIBE: AWS IoT Core takes no more.
pub(crate) const MAX_FILTERS: usize = 8;

/// How many filters may be wanted beside those of the setup.
pub const MAX_SUBSCRIPTIONS: usize = 100_000;

/// The subscriptions that callers have asked for.
#[derive(Default)]
pub(crate) struct Subscriptions {
    filters: Mutex<Filters>,
    /// Counts the calls that changed something.
    version: AtomicU64,
    changed: Notify,
    /// The newest version of which a session had nothing left to ask.
    settled: AtomicU64,
    has_settled: Notify,
}

#[derive(Default)]
struct Filters {
    wanted: BTreeMap<String, Qos>,
    /// The filters that the session has yet to subscribe to. One that is added again is subscribed to again, so that
    /// the broker resends its retained messages.
    added: BTreeMap<String, Qos>,
    /// The filters that this session has requested, whether they were granted or refused.
    asked: BTreeSet<String>,
    /// The filters in `asked` that the session has yet to unsubscribe from.
    removed: BTreeSet<String>,
    /// Packets with a subscription identifier, which are sent once and as they are.
    identified: VecDeque<Ask>,
}

impl Filters {
    fn begin_session(&mut self) {
        self.added.clone_from(&self.wanted);
        self.asked.clear();
        self.removed.clear();
    }

    fn next_packet(&mut self) -> Option<Ask> {
        let removed = std::iter::from_fn(|| self.removed.pop_first());
        let removed: Vec<String> = removed.take(MAX_FILTERS).collect();
        if !removed.is_empty() {
            for filter in &removed {
                self.asked.remove(filter);
            }
            return Some(Ask::Unsubscribe(removed));
        }
        if let Some(packet) = self.identified.pop_front() {
            return Some(packet);
        }
        let added = std::iter::from_fn(|| self.added.pop_first());
        let added: Vec<(String, Qos)> = added.take(MAX_FILTERS).collect();
        self.asked
            .extend(added.iter().map(|(filter, _)| filter.clone()));
        (!added.is_empty()).then_some(Ask::Subscribe(added, None))
    }
}

impl Subscriptions {
    /// False if there would be too many.
    pub(crate) fn add(&self, filters: Vec<(String, Qos)>) -> bool {
        let mut all = self.filters();
        let new = filters.iter().filter(|(f, _)| !all.wanted.contains_key(f));
        if all.wanted.len() + new.count() > MAX_SUBSCRIPTIONS {
            return false;
        }
        for (filter, qos) in filters {
            all.removed.remove(&filter);
            all.added.insert(filter.clone(), qos);
            all.wanted.insert(filter, qos);
        }
        self.publish();
        true
    }

    pub(crate) fn add_identified(&self, filters: Vec<(String, Qos)>, id: usize) {
        let packet = Ask::Subscribe(filters, Some(id));
        self.filters().identified.push_back(packet);
        self.publish();
    }

    pub(crate) fn remove<'a>(&self, filters: impl IntoIterator<Item = &'a str>) {
        let mut all = self.filters();
        for filter in filters {
            all.wanted.remove(filter);
            all.added.remove(filter);
            if all.asked.contains(filter) {
                all.removed.insert(filter.to_owned());
            }
        }
        self.publish();
    }

    /// Unsubscribes from filters that an earlier connection of the session has subscribed to.
    pub(crate) fn remove_inherited(&self, filters: Vec<String>) {
        self.filters().removed.extend(filters);
        self.publish();
    }

    /// Whether the broker has answered every change.
    pub(crate) fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Acquire) == self.version.load(Ordering::Acquire)
    }

    /// Waits until that may have come true.
    pub(crate) async fn settled(&self) {
        self.has_settled.notified().await;
    }

    /// Waits for a change since the last wait. May wake without cause.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    fn publish(&self) {
        self.version.fetch_add(1, Ordering::Release);
        self.changed.notify_one();
    }

    fn filters(&self) -> MutexGuard<'_, Filters> {
        self.filters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one session has asked of the broker.
#[derive(Default)]
pub(crate) struct Asked {
    has_begun: bool,
    waiting: Option<Ask>,
    /// The version of [`Subscriptions`] of which nothing is left to ask.
    settled: u64,
}

/// A packet that the broker has yet to acknowledge.
#[derive(Clone)]
pub(crate) enum Ask {
    Subscribe(Vec<(String, Qos)>, Option<usize>),
    Unsubscribe(Vec<String>),
}

impl Asked {
    /// What to ask next; `None` while an answer is awaited or nothing differs.
    pub(crate) fn next(&mut self, wanted: &Subscriptions) -> Option<Ask> {
        let version = wanted.version.load(Ordering::Acquire);
        if self.waiting.is_some() || self.settled == version {
            return None;
        }
        let mut filters = wanted.filters();
        if !std::mem::replace(&mut self.has_begun, true) {
            filters.begin_session();
        }
        self.waiting = filters.next_packet();
        if self.waiting.is_none() {
            self.settled = version;
            wanted.settled.store(version, Ordering::Release);
            wanted.has_settled.notify_one();
        }
        self.waiting.clone()
    }

    /// The broker has answered a SUBSCRIBE: its filters. `None` if there was none.
    pub(crate) fn subscribed(&mut self) -> Option<Vec<(String, Qos)>> {
        match self.waiting.take() {
            Some(Ask::Subscribe(filters, _)) => Some(filters),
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
        if let Some(Ask::Subscribe(filters, _)) = self.waiting {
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
                Ask::Subscribe(filters, _) => {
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
        assert!(!wanted.is_settled());
        assert_eq!(packets(&mut asked, &wanted), [-1]);
        assert!(wanted.is_settled());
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
        assert!(wanted.add(filters(0..MAX_SUBSCRIPTIONS)));
        assert!(!wanted.add(filters(MAX_SUBSCRIPTIONS..MAX_SUBSCRIPTIONS + 1)));
        assert!(wanted.add(filters(0..10)), "they are there already");
    }
}
