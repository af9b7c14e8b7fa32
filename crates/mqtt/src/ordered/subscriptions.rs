//! The topic filters that a program subscribes to, across sessions.
//!
//! Some brokers close the connection instead of refusing a filter, so the MQTT client forgets each filter
//! that had no answer when its session ended. Connections also break by themselves. Here a filter is asked for
//! again in the next session, alone, which shows whose fault it was.

use std::collections::{BTreeMap, BTreeSet};

use super::CallError;
use super::caller::{Caller, Done};
use crate::{MAX_SUBSCRIPTIONS, Qos};

/// After so many sessions that ended while a filter was asked for alone, it counts as refused, unless the
/// broker has granted it before.
const MAX_HANG_UPS: u32 = 3;

/// What is to be asked of the broker now.
pub(crate) type Ask = Vec<(String, Qos)>;

#[derive(Default)]
pub(crate) struct Subscriptions {
    filters: BTreeMap<String, Filter>,
    /// Those without an answer when a session ended. They are asked for one after the other.
    suspects: BTreeSet<String>,
    /// The topic filters that await their SUBACK in this session.
    asked: BTreeSet<String>,
    is_connected: bool,
}

struct Filter {
    qos: Qos,
    was_granted: bool,
    hang_ups: u32,
    callers: Vec<Caller>,
}

impl Subscriptions {
    /// Adds a filter; its caller is told of the broker's answer.
    pub(crate) fn add(&mut self, filter: String, qos: Qos, caller: Caller) -> Ask {
        if let Err(failure) = self.check(&filter) {
            caller.tell(Err(failure));
            return Vec::new();
        }
        let known = self.filters.entry(filter.clone()).or_insert(Filter {
            qos,
            was_granted: false,
            hang_ups: 0,
            callers: Vec::new(),
        });
        known.qos = qos;
        known.callers.push(caller);
        if !self.is_connected || self.suspects.contains(&filter) {
            return Vec::new();
        }
        self.asked.insert(filter.clone());
        vec![(filter, qos)]
    }

    fn check(&self, filter: &str) -> Done {
        if !crate::is_topic_filter(filter) {
            return Err(CallError::InvalidFilter(filter.to_owned()));
        }
        if self.filters.len() >= MAX_SUBSCRIPTIONS && !self.filters.contains_key(filter) {
            return Err(CallError::TooManyFilters);
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, filter: &str) -> Ask {
        if let Some(mut known) = self.filters.remove(filter) {
            // Nothing has failed for a program that unsubscribes before the broker is there.
            known.tell(&Ok(()));
        }
        self.settle(filter)
    }

    /// Whether every filter has its answer.
    pub(crate) fn is_settled(&self) -> bool {
        self.asked.is_empty() && self.suspects.is_empty()
    }

    /// The broker has answered.
    pub(crate) fn on_answer(&mut self, filter: &str, granted: &Done) -> Ask {
        if let Some(known) = self.filters.get_mut(filter) {
            known.was_granted |= granted.is_ok();
            known.hang_ups = 0;
            known.tell(granted);
        }
        self.settle(filter)
    }

    /// All filters but suspects, which follow once the others were answered.
    pub(crate) fn on_connected(&mut self) -> Ask {
        self.is_connected = true;
        let filters = self.filters.iter();
        let trusted = filters.filter(|(filter, _)| !self.suspects.contains(*filter));
        let mut ask: Ask = trusted
            .map(|(filter, known)| (filter.clone(), known.qos))
            .collect();
        self.asked = ask.iter().map(|(filter, _)| filter.clone()).collect();
        ask.extend(self.ask_next());
        ask
    }

    /// The session has ended. Returns the filters that the MQTT client is to forget: they are asked for here.
    pub(crate) fn on_disconnected(&mut self) -> Vec<String> {
        self.is_connected = false;
        let alone = self
            .asked
            .first()
            .filter(|_| self.asked.len() == 1)
            .cloned();
        self.suspects.append(&mut self.asked);
        if let Some(alone) = alone {
            self.on_hang_up(&alone);
        }
        self.filters.keys().cloned().collect()
    }

    fn on_hang_up(&mut self, filter: &str) {
        let Some(known) = self.filters.get_mut(filter) else {
            return;
        };
        known.hang_ups += 1;
        if known.hang_ups < MAX_HANG_UPS || known.was_granted {
            return;
        }
        known.tell(&Err(CallError::Refused(
            "the broker closes the connection instead of answering".to_owned(),
        )));
        self.filters.remove(filter);
        self.suspects.remove(filter);
    }

    fn settle(&mut self, filter: &str) -> Ask {
        self.asked.remove(filter);
        self.suspects.remove(filter);
        self.ask_next()
    }

    /// The next suspect, once nothing else waits for an answer.
    fn ask_next(&mut self) -> Ask {
        let next = self.suspects.first();
        let next = next.filter(|_| self.is_connected && self.asked.is_empty());
        let Some((filter, known)) = next.and_then(|next| self.filters.get_key_value(next)) else {
            return Vec::new();
        };
        self.asked.insert(filter.clone());
        vec![(filter.clone(), known.qos)]
    }
}

impl Filter {
    fn tell(&mut self, granted: &Done) {
        for caller in self.callers.drain(..) {
            caller.tell(granted.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Adds a filter. The channel tells whether it was granted.
    fn add(subscriptions: &mut Subscriptions, filter: &str) -> (Ask, mpsc::Receiver<bool>) {
        let (tell, granted) = mpsc::channel();
        let caller = Caller::new(move |done| {
            let _ = tell.send(done.is_ok());
        });
        let ask = subscriptions.add(filter.to_owned(), Qos::AtLeastOnce, caller);
        (ask, granted)
    }

    fn names(ask: Ask) -> Vec<String> {
        ask.into_iter().map(|(filter, _)| filter).collect()
    }

    /// A broker that closes the connection on the filter `forbidden`.
    fn run(subscriptions: &mut Subscriptions, mut ask: Ask) -> Vec<String> {
        let mut granted = Vec::new();
        for _ in 0..50 {
            if ask.is_empty() {
                return granted;
            }
            let mut next = Vec::new();
            for (filter, _) in ask {
                if filter == "forbidden" {
                    subscriptions.on_disconnected();
                    granted.clear();
                    next = subscriptions.on_connected();
                    break;
                }
                next.extend(subscriptions.on_answer(&filter, &Ok(())));
                granted.push(filter);
            }
            ask = next;
        }
        panic!("it never ends");
    }

    #[test]
    fn a_filter_without_an_answer_is_asked_for_again() {
        let mut subscriptions = Subscriptions::default();
        let (ask, granted) = add(&mut subscriptions, "a");
        assert!(ask.is_empty(), "there is no session yet");
        for _ in 0..MAX_HANG_UPS - 1 {
            assert_eq!(names(subscriptions.on_connected()), ["a"]);
            assert_eq!(subscriptions.on_disconnected(), ["a"]);
        }
        assert_eq!(names(subscriptions.on_connected()), ["a"]);
        subscriptions.on_answer("a", &Ok(()));
        assert_eq!(granted.try_recv(), Ok(true));
        // What was granted once is asked for again however often the connection breaks.
        for _ in 0..2 * MAX_HANG_UPS {
            subscriptions.on_disconnected();
            assert_eq!(names(subscriptions.on_connected()), ["a"]);
        }
    }

    #[test]
    fn a_forbidden_filter_costs_no_other() {
        let mut subscriptions = Subscriptions::default();
        let mut callers = Vec::new();
        for filter in ["a", "forbidden", "z"] {
            callers.push(add(&mut subscriptions, filter).1);
        }
        let ask = subscriptions.on_connected();
        let mut granted = run(&mut subscriptions, ask);
        granted.sort();
        assert_eq!(granted, ["a", "z"]);
        let told: Vec<bool> = callers
            .iter()
            .map(|caller| caller.try_recv().expect("an answer"))
            .collect();
        assert_eq!(told, [true, false, true]);
    }

    #[test]
    fn a_filter_that_was_given_up_is_not_asked_for() {
        let mut subscriptions = Subscriptions::default();
        for filter in ["a", "b"] {
            drop(add(&mut subscriptions, filter));
        }
        subscriptions.on_connected();
        subscriptions.on_disconnected();
        assert_eq!(names(subscriptions.on_connected()), ["a"]);
        assert_eq!(names(subscriptions.remove("a")), ["b"]);
        assert_eq!(subscriptions.on_disconnected(), ["b"]);
    }
}
