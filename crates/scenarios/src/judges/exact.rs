//! No message is lost or reordered unless the product reports it, and an exact count is exact.

mod listeners;
mod numbers;

use std::collections::{BTreeMap, BTreeSet};

use super::Court;
use crate::exemption::Exemption;
use crate::floor::allowance;
use crate::history::Fact;
use crate::plan::{Consumer, Event};

/// MQTT counts the time until an expiry in whole seconds.
const EXPIRY_PRECISION: u64 = 1_000;

impl Court<'_> {
    pub(super) fn exact(&mut self) {
        if let Some(consumer) = self.plan.consumer() {
            self.messages_keep_their_order();
            self.expired_messages_are_skipped();
            self.dead_letters_are_complete(consumer);
            self.not_now_is_no_failure(consumer);
            self.numbers_agree(consumer);
        }
    }

    fn messages_keep_their_order(&mut self) {
        let mut handled = BTreeSet::new();
        for (at, fact) in &self.history.0 {
            let Fact::Handled(numbers) = fact else {
                continue;
            };
            for number in numbers {
                if handled.insert(number) && handled.last() != Some(&number) {
                    let detail =
                        format!("message {number} was first handled at {at}, after a later one");
                    self.find(&["exact", "reordered"], detail);
                }
            }
        }
    }

    fn expired_messages_are_skipped(&mut self) {
        let mut expiries = BTreeMap::new();
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Expired(numbers) => expiries.extend(numbers.clone().map(|it| (it, *at))),
                Fact::Received(numbers) => {
                    for (number, expiry) in
                        numbers.iter().filter_map(|it| expiries.get_key_value(it))
                    {
                        let (age, limit) = (at - expiry, EXPIRY_PRECISION + allowance(self.plan));
                        if age <= limit {
                            continue;
                        }
                        if !self.span_at(*at).is_some_and(|it| it.is_calm()) {
                            self.exempt(Exemption::ExpiredInTransit);
                            continue;
                        }
                        let detail = format!(
                            "a handler got message {number} at {at}, {age} ms after its expiry"
                        );
                        self.find_by(age - limit, &["exact", "expired"], detail);
                    }
                }
                _ => {}
            }
        }
    }

    fn dead_letters_are_complete(&mut self, consumer: Consumer) {
        for (_, fact) in &self.history.0 {
            if let Fact::DeadLetter {
                number,
                has_property: false,
            } = fact
                && consumer.properties
            {
                let detail = format!("the dead letter of message {number} lacks its user property");
                self.find(&["exact", "letter-without-properties"], detail);
            }
        }
    }

    fn not_now_is_no_failure(&mut self, consumer: Consumer) {
        if !consumer.says_not_now || self.plan.has_poison() {
            return;
        }
        let is_harmless = |it| {
            matches!(
                it,
                Event::Outage { .. } | Event::Backlog { .. } | Event::Backup
            )
        };
        for (at, fact) in &self.history.0 {
            let (Fact::DeadLetter { .. } | Fact::Exited { .. }) = fact else {
                continue;
            };
            if self.events_until(*at).all(is_harmless) {
                let detail = format!("the handler only said \"not now\", but at {at}: {fact:?}");
                self.find(&["exact", "not-now-has-failed"], detail);
            } else if self.has_failing_handler(*at) {
                self.exempt(Exemption::AttemptsUsedByFaults);
            }
        }
    }
}
