//! No message is lost or reordered unless the product reports it, and an exact count is exact.

use std::collections::{BTreeMap, BTreeSet};

use super::Court;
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
            self.nothing_is_lost(consumer);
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
                // A consumer cannot know how long a fault has held a message up on its way.
                Fact::Received(numbers) if self.span_at(*at).is_some_and(|it| it.is_calm()) => {
                    for (number, expiry) in
                        numbers.iter().filter_map(|it| expiries.get_key_value(it))
                    {
                        let (age, limit) = (at - expiry, EXPIRY_PRECISION + allowance(self.plan));
                        if age > limit {
                            let detail = format!(
                                "a handler got message {number} at {at}, {age} ms after its expiry"
                            );
                            self.find_by(age - limit, &["exact", "expired"], detail);
                        }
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
        // Crashes and broken links can use up attempts.
        let is_harmless = |it| matches!(it, Event::Outage { .. } | Event::Backlog { .. });
        if !consumer.says_not_now || !self.plan.events().all(is_harmless) {
            return;
        }
        for (at, fact) in &self.history.0 {
            if let Fact::DeadLetter { .. } | Fact::Exited { .. } = fact {
                let detail = format!("the handler only said \"not now\", but at {at}: {fact:?}");
                self.find(&["exact", "not-now-has-failed"], detail);
            }
        }
    }

    /// A broker that forgets its DUP flags can make one batch count again for each warning of that.
    fn reported_repeats(&self, consumer: Consumer) -> u64 {
        let is_warning = |(_, fact): &&(u64, Fact)| matches!(fact, Fact::Log { message, .. } if message.contains("does not mark its repeats"));
        let warnings = self.history.0.iter().filter(is_warning).count();
        u64::from(self.plan.broker.forgets_dup) * (warnings * consumer.batch.unwrap_or(1)) as u64
    }

    fn nothing_is_lost(&mut self, consumer: Consumer) {
        let [
            mut published,
            mut received,
            mut handled,
            mut dead,
            mut expired,
        ] = [const { BTreeSet::<u64>::new() }; 5];
        let (mut counted, mut has_report, mut has_counted_letters) = (None, false, false);
        for (_, fact) in &self.history.0 {
            match fact {
                Fact::Published(number) => drop(published.insert(*number)),
                Fact::Received(numbers) => received.extend(numbers),
                Fact::Handled(numbers) => handled.extend(numbers),
                Fact::DeadLetter { number, .. } => drop(dead.insert(*number)),
                Fact::Expired(numbers) => expired.extend(numbers.clone()),
                Fact::Health {
                    lost, dead_letters, ..
                } => {
                    has_report |= *lost > 0;
                    has_counted_letters |= *dead_letters > 0;
                }
                // Another fault may end the cluster, and its count with it, before a probe has seen that.
                Fact::Log { message, .. } if self.plan.has_overlap() => {
                    has_counted_letters |= message.contains("gave up the message");
                }
                Fact::Counted(sum) => counted = Some(*sum),
                _ => {}
            }
        }
        // The manual says that a broker without persistence loses messages, and that the consumer may not notice.
        let is_wiped = |event| {
            matches!(
                event,
                Event::BrokerAway {
                    keeps_data: false,
                    ..
                }
            )
        };
        if has_report || self.plan.events().any(is_wiped) {
            return;
        }
        let is_accounted = |number: &u64| {
            [&handled, &dead, &expired]
                .iter()
                .any(|it| it.contains(number))
                || self.timeline.waiting.contains_key(number)
        };
        published.retain(|it| !is_accounted(it));
        for number in published {
            let is_letter = consumer.ignores_letters
                && self.has_failing_handler()
                && received.contains(&number);
            let kind = match is_letter {
                true if has_counted_letters => continue,
                true => "uncollected-letter",
                false => "lost",
            };
            self.find(
                &["exact", kind],
                format!("message {number} was lost without a report"),
            );
        }
        // A message that was given up or has expired may have been counted by a call that then timed out.
        let certain = handled
            .iter()
            .filter(|it| !dead.contains(it) && !expired.contains(it));
        let range = certain.count() as u64..=handled.len() as u64 + self.reported_repeats(consumer);
        if let Some(sum) = counted.filter(|sum| !range.contains(sum) && self.losses.is_empty()) {
            self.find(
                &["exact", "count"],
                format!("counted {sum} of {range:?} messages"),
            );
        }
    }
}
