//! Compares the messages that were published with those that were handled, reported as lost, and counted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::exemption::Exemption;
use crate::floor::allowance;
use crate::history::{Data, Fact, History, Phase};
use crate::judges::Court;
use crate::plan::{Consumer, Event, Filters};

/// The outcomes of the messages of a run.
#[derive(Default)]
struct Messages {
    /// The time at which each message was published, and first handled.
    published: BTreeMap<u64, u64>,
    handled: BTreeMap<u64, u64>,
    received: BTreeSet<u64>,
    dead: BTreeSet<u64>,
    expired: BTreeSet<u64>,
    /// The highest numbers in any answer of `health()`.
    reported_lost: u64,
    reported_letters: u64,
    counted: Option<u64>,
}

impl Messages {
    fn of(history: &History) -> Messages {
        let mut messages = Messages::default();
        for (at, fact) in &history.0 {
            match fact {
                Fact::Published(number) => drop(messages.published.insert(*number, *at)),
                Fact::Received(numbers) => messages.received.extend(numbers),
                Fact::Handled(numbers) => {
                    for number in numbers {
                        messages.handled.entry(*number).or_insert(*at);
                    }
                }
                Fact::DeadLetter { number, .. } => drop(messages.dead.insert(*number)),
                Fact::Expired(numbers) => messages.expired.extend(numbers.clone()),
                Fact::Health {
                    lost, dead_letters, ..
                } => {
                    messages.reported_lost = messages.reported_lost.max(*lost);
                    messages.reported_letters = messages.reported_letters.max(*dead_letters);
                }
                Fact::Counted(sum) => messages.counted = Some(*sum),
                _ => {}
            }
        }
        messages
    }

    /// Returns the messages that were neither handled nor collected as dead letters.
    fn missing(&self) -> impl Iterator<Item = u64> {
        let published = self.published.keys().copied();
        published.filter(|it| !self.handled.contains_key(it) && !self.dead.contains(it))
    }
}

impl Court<'_> {
    pub(super) fn numbers_agree(&mut self, consumer: Consumer) {
        let messages = Messages::of(self.history);
        let at_risk = self.held_by_lost_brokers(&messages);
        self.losses_are_reported(consumer, &messages, &at_risk);
        self.reported_losses_have_happened(consumer, &messages);
        if let Some(sum) = messages.counted {
            self.count_is_not_too_low(sum, consumer, &messages, &at_risk);
            self.count_is_not_too_high(sum, consumer, &messages);
        }
    }

    /// Returns the messages that a broker may have dropped, each time that it lost its data.
    ///
    /// They range from the last call, which may not have been committed, to the first message of the new session.
    fn held_by_lost_brokers(&self, messages: &Messages) -> Vec<Range<u64>> {
        let held = |at: u64| {
            let mut earlier = self.history.0.iter().rev();
            let last_call = earlier.find_map(|(time, fact)| match fact {
                Fact::Handled(numbers) if time + allowance(self.plan) < at => numbers.first(),
                _ => None,
            });
            let is_later = |number: &&u64| messages.published.get(number) > Some(&at);
            let resumed = messages.received.iter().find(is_later);
            last_call.map_or(0, |it| *it)..resumed.map_or(u64::MAX, |it| *it)
        };
        let facts = self.history.0.iter();
        let stops =
            facts.filter(|(_, it)| matches!(it, Fact::BrokerDown(Data::Empty | Data::Restored)));
        stops.map(|(at, _)| held(*at)).collect()
    }

    fn losses_are_reported(
        &mut self,
        consumer: Consumer,
        messages: &Messages,
        at_risk: &[Range<u64>],
    ) {
        let (mut expired, mut letters, mut lost) = (0, Vec::new(), Vec::new());
        let drops_letters = consumer.ignores_letters && self.has_failing_handler(u64::MAX);
        for number in messages.missing() {
            let is_at_risk = at_risk.iter().any(|it| it.contains(&number));
            let was_heard =
                self.may_drop(consumer) && self.was_heard(number, messages.published[&number]);
            let is_excused = is_at_risk || consumer.qos_0;
            if messages.expired.contains(&number) {
                expired += 1;
            } else if self.timeline.waiting.contains_key(&number) {
                // The judge of progress deals with these.
            } else if drops_letters
                && messages.received.contains(&number)
                && (was_heard || !is_excused)
            {
                letters.push(number);
            } else if was_heard {
                let detail = format!("message {number} was lost, although a node had heard it");
                self.find(&["exact", "lost-although-heard"], detail);
            } else if is_at_risk {
                self.exempt(Exemption::BrokerLostData);
            } else if consumer.qos_0 {
                self.exempt(Exemption::NotHeard);
            } else {
                lost.push(number);
            }
        }
        // Messages that have expired on the broker are reported as lost too.
        let reported = messages.reported_lost.saturating_sub(expired);
        if lost.len() as u64 > reported {
            let detail = format!("the messages {lost:?} were lost, and {reported} were reported");
            self.find(&["exact", "lost"], detail);
        }
        self.letters_are_counted(&letters, messages.reported_letters);
    }

    /// Whether the broker drops messages even while it runs.
    fn may_drop(&self, consumer: Consumer) -> bool {
        consumer.qos_0 || self.plan.broker.queue_limit.is_some()
    }

    fn letters_are_counted(&mut self, letters: &[u64], reported: u64) {
        if letters.len() as u64 <= reported {
            return;
        }
        // A message that crashes every node takes the count away with their disks.
        let ends_cluster = self.plan.options.ephemeral
            && (self.plan.events()).any(|it| it == Event::Poison { crashes: true });
        if (self.plan.has_overlap() || ends_cluster)
            && letters.len() <= self.warnings_of("gave up the message")
        {
            return self.exempt(Exemption::LetterOnlyInLog);
        }
        let detail =
            format!("the messages {letters:?} were given up, and {reported} were reported");
        self.find(&["exact", "uncollected-letter"], detail);
    }

    fn reported_losses_have_happened(&mut self, consumer: Consumer, messages: &Messages) {
        let (reported, missing) = (messages.reported_lost, messages.missing().count() as u64);
        let has_copies = self.plan.broker.copies && consumer.filters != Filters::One;
        if has_copies && (missing + 1..=2 * missing).contains(&reported) {
            self.exempt(Exemption::LostCopies);
        } else if missing > 0
            && (missing + 1..=missing + self.starts_beside_short_queue()).contains(&reported)
        {
            self.exempt(Exemption::LostMarks);
        } else if reported > missing {
            let detail =
                format!("{reported} messages were reported as lost, but {missing} are missing");
            self.find(&["exact", "false-loss"], detail);
        }
    }

    /// Returns how many processes were started after the first ones, if the broker could drop their marks.
    fn starts_beside_short_queue(&self) -> u64 {
        let is_restart =
            |(at, fact): &&(u64, Fact)| *at > 0 && matches!(fact, Fact::Started { .. });
        let restarts = self.history.0.iter().filter(is_restart).count();
        self.plan.broker.queue_limit.map_or(0, |_| restarts as u64)
    }

    fn count_is_not_too_low(
        &mut self,
        sum: u64,
        consumer: Consumer,
        messages: &Messages,
        at_risk: &[Range<u64>],
    ) {
        // A message that was given up or has expired may have been handled by a call that then timed out.
        let mut certain = messages.handled.clone();
        certain.retain(|it, _| !messages.dead.contains(it) && !messages.expired.contains(it));
        let mut excuse = |exemption, is_excused: &dyn Fn(u64, u64) -> bool| {
            let before = certain.len();
            certain.retain(|number, at| !is_excused(*number, *at));
            if sum < before as u64 && certain.len() < before {
                self.exempt(exemption);
            }
        };
        for loss in &self.losses {
            excuse(loss.exemption, &|_, handled| handled <= loss.until);
        }
        for numbers in at_risk {
            excuse(Exemption::BrokerLostData, &|it, _| numbers.contains(&it));
        }
        if self.may_drop(consumer) {
            // The call may have ended before its commit.
            let is_unheard = |number, _| !self.was_heard(number, messages.published[&number]);
            excuse(Exemption::NotHeard, &is_unheard);
        }
        if sum < certain.len() as u64 {
            let detail = format!("counted {sum} of at least {} messages", certain.len());
            self.find(&["exact", "count"], detail);
        }
    }

    fn count_is_not_too_high(&mut self, sum: u64, consumer: Consumer, messages: &Messages) {
        // Each of these warnings can make one batch count again.
        let warnings = usize::from(self.plan.broker.forgets_dup)
            * self.warnings_of("does not mark its repeats");
        let mut most = messages.handled.len();
        for (exemption, repeats) in [
            (
                Exemption::UnmarkedRepeats,
                warnings * consumer.batch.unwrap_or(1),
            ),
            (
                Exemption::BrokerLostData,
                self.repeats_from_backups(messages),
            ),
        ] {
            if sum > most as u64 && repeats > 0 {
                self.exempt(exemption);
            }
            most += repeats;
        }
        if sum > most as u64 {
            self.find(
                &["exact", "count"],
                format!("counted {sum} of at most {most} messages"),
            );
        }
    }

    /// Returns how many messages a restored broker may deliver again, because they were unacknowledged in its backup.
    fn repeats_from_backups(&self, messages: &Messages) -> usize {
        let (mut in_backup, mut repeats) = (0, 0);
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Phase {
                    phase: Phase::Event(Event::Backup),
                    ..
                } => {
                    let is_held = |(number, handled): &(&u64, &u64)| {
                        messages.published.get(number) <= Some(at)
                            && *at <= *handled + allowance(self.plan)
                    };
                    in_backup = messages.handled.iter().filter(is_held).count();
                }
                Fact::BrokerDown(Data::Restored) => repeats += in_backup,
                _ => {}
            }
        }
        repeats
    }
}
