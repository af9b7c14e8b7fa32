//! No message is lost or reordered unless the product reports it, and an exact count is exact.

use std::collections::BTreeSet;

use super::Court;
use crate::history::Fact;
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn exact(&mut self) {
        let (mut handled, mut dead) = (BTreeSet::new(), BTreeSet::new());
        let (mut published, mut counted, mut has_report) = (BTreeSet::new(), None, false);
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Published(number) => drop(published.insert(*number)),
                Fact::DeadLetter(number) => drop(dead.insert(*number)),
                Fact::Health { lost, .. } => has_report |= *lost > 0,
                Fact::Counted(sum) => counted = Some(*sum),
                Fact::Handled(numbers) => {
                    for number in numbers {
                        if handled.insert(*number) && handled.last() != Some(number) {
                            self.find(
                                &["exact", "reordered"],
                                format!(
                                    "message {number} was first handled at {at}, after a later one"
                                ),
                            );
                        }
                    }
                }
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
        let is_accounted = |it: &u64| {
            handled.contains(it) || dead.contains(it) || self.timeline.waiting.contains_key(it)
        };
        if let Some(lost) = published.iter().find(|it| !is_accounted(it)) {
            self.find(
                &["exact", "lost"],
                format!("message {lost} was lost without a report"),
            );
        }
        // A message that was given up may have been counted by a call that then timed out.
        let range = handled.difference(&dead).count() as u64..=handled.len() as u64;
        if let Some(sum) = counted.filter(|sum| !range.contains(sum) && !self.loses_disks()) {
            self.find(
                &["exact", "count"],
                format!("counted {sum} of {range:?} messages"),
            );
        }
    }
}
