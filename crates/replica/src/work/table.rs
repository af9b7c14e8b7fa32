//! A program's work by name: one row for each consumer, and one for all other work.

use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use raft::Time;

use super::WorkEnd;
use crate::presence::Offers;
use crate::presence::offers::UNNAMED;

/// How long a program may take to restart a consumer that it has restarted before. The node only backs off meanwhile,
/// so the lead does not circle among nodes that all fail and retry.
const RETRY_GRACE: Duration = Duration::from_secs(10);

/// What a consumer is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Step {
    /// It waits for the lead, or for its session.
    #[default]
    Connecting,
    /// It leads, and has not heard from its session for too long.
    Unreachable,
    /// It waits for a message.
    Waiting,
    /// It has been working on the same message since this time.
    Handling(Time),
}

/// The progress of one consumer in this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerProgress {
    /// The current step.
    pub step: Step,
    /// How many messages it has handled.
    pub handled: u64,
    /// When it finished the last one.
    pub handled_at: Option<Time>,
    /// How many messages are known to be lost, under all leaders.
    pub lost: u64,
    /// How many messages have become dead letters, under all leaders.
    pub dead_letters: u64,
    /// How many messages have expired in the consumer, under all leaders.
    pub expired: u64,
    /// Since when the handler has been answering "not now", and its latest cause.
    pub wait: Option<(Time, Arc<str>)>,
    /// The broker does not allow the exact count that the consumer asks for.
    pub is_inexact: bool,
    /// Messages that may have been counted twice are a problem until this time.
    pub doubted_until: Time,
    /// The latest loss counts as a problem until this time.
    pub loss_shown_until: Time,
    /// A test has shown that the broker keeps no messages while the consumer is disconnected.
    pub is_broker_unfit: bool,
    /// A loss that the consumer would not notice, with the remedy.
    pub caveat: Option<&'static str>,
    /// Since when it has had every message. This and the next field apply only while it is connected.
    pub listening_since: Time,
    /// Whether the consumer has handled its backlog. A message that waits for [`MAX_LAG`] clears this until the queue is empty.
    pub is_caught_up: bool,
}

/// A consumer whose messages wait for this long is behind.
pub const MAX_LAG: Duration = Duration::from_secs(1);

/// What a [`Replica`](crate::Replica) needs to know of its program's work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkSummary {
    pub(crate) offers: Offers,
    /// Each consumer, and whether it has failed.
    pub(crate) consumers: LiteMap<String, (ConsumerProgress, bool)>,
    pub(crate) stall_timeout: Option<Duration>,
    /// See [`WorkEnd::Returned`].
    pub(crate) has_returned: bool,
}

impl WorkSummary {
    /// Whether a handler has been running for longer than the stall timeout.
    pub(crate) fn is_stuck(&self, step: Step, now: Time) -> bool {
        matches!((step, self.stall_timeout), (Step::Handling(since), Some(limit)) if now.since(since) >= limit)
    }

    /// Whether a consumer has failed, is stuck or cannot reach its session.
    pub fn has_stopped_consumer(&self, now: Time) -> bool {
        self.consumers.values().any(|(it, has_failed)| {
            *has_failed || it.step == Step::Unreachable || self.is_stuck(it.step, now)
        })
    }
}

/// The fitness of one row, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Fit,
    BackingOff,
    Failed,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    /// How many calls such as `lead` or `consume` are running.
    pub(super) workers: usize,
    /// The last call has ended in a way that keeps the lead.
    keeps_lead: bool,
    /// Set from a failure until the work is started again, to the time from which it counts as given up.
    pub(super) failed: Option<Time>,
    is_retried: bool,
    pub(super) back_off_until: Time,
    /// The checksums of a consumer's filters.
    filters: Vec<u32>,
    pub(super) progress: ConsumerProgress,
}

impl Row {
    pub(super) fn add_worker(&mut self, filters: &[String]) {
        self.workers += 1;
        self.is_retried = self.failed.take().is_some() && !filters.is_empty();
        self.filters = Vec::from_iter(filters.iter().map(|it| crc32fast::hash(it.as_bytes())));
    }

    pub(super) fn remove_worker(&mut self, end: WorkEnd) {
        self.workers = self.workers.saturating_sub(1);
        self.keeps_lead = end != WorkEnd::GaveWay;
        (self.progress.step, self.progress.wait) = (Step::Connecting, None);
    }

    pub(super) fn on_failure(&mut self, now: Time) {
        self.failed = Some(now + RETRY_GRACE * u32::from(self.is_retried));
    }

    /// Returns `None` if the program no longer has this work.
    fn fitness(&self, now: Time) -> Option<Fitness> {
        match self.failed {
            Some(from) if now >= from => Some(Fitness::Failed),
            Some(_) => Some(Fitness::BackingOff),
            None if self.workers == 0 && !self.keeps_lead => None,
            None if now < self.back_off_until => Some(Fitness::BackingOff),
            None => Some(Fitness::Fit),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct WorkTable(LiteMap<String, Row>);

impl WorkTable {
    pub(super) fn get(&self, consumer: Option<&str>) -> Option<&Row> {
        self.0.get(consumer.unwrap_or(UNNAMED))
    }

    pub(super) fn row(&mut self, consumer: Option<&str>) -> &mut Row {
        self.0
            .entry(consumer.unwrap_or(UNNAMED).to_owned())
            .or_default()
    }

    pub(super) fn remove(&mut self, consumer: &str) {
        self.0.remove(consumer);
    }

    /// Forgets the work that has ended, unless its back-off still runs.
    pub(super) fn prune(&mut self, now: Time) {
        self.0
            .retain(|_, row| row.fitness(now).is_some() || now < row.back_off_until);
    }

    pub(super) fn has_workers(&self) -> bool {
        self.0.values().any(|row| row.workers > 0)
    }

    /// The best and the worst fitness, if there is any work. Work that has returned does not count.
    pub(super) fn fitness(&self, now: Time) -> Option<(Fitness, Fitness)> {
        let all = self
            .0
            .values()
            .filter(|row| row.workers > 0 || row.failed.is_some());
        let all = all.filter_map(|row| row.fitness(now));
        all.clone().min().zip(all.max())
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Time> {
        self.0
            .values()
            .flat_map(|row| row.failed.into_iter().chain([row.back_off_until]))
    }

    pub(super) fn summary(&self, can_lead: bool, now: Time) -> WorkSummary {
        let mut summary = WorkSummary::default();
        let offers_work = can_lead && matches!(self.fitness(now), Some((Fitness::Fit, _)));
        for (name, row) in &self.0 {
            let Some(fitness) = row.fitness(now) else {
                continue;
            };
            if offers_work {
                summary
                    .offers
                    .add(name, fitness == Fitness::Fit, &row.filters);
            }
            if name != UNNAMED {
                summary
                    .consumers
                    .insert(name.clone(), (row.progress.clone(), row.failed.is_some()));
            }
        }
        summary
    }
}
