//! A node's counters and measurements, for monitoring: [`crate::RaftNode::metrics`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft::{Index, Raft, Time};
use replica::Sizes;

/// The upper bounds of a histogram's buckets: from 0.1 ms to 13 s, each twice the one before.
const BUCKETS: usize = 18;
const FIRST_BOUND: Duration = Duration::from_micros(100);

/// How many appends may wait to be committed and be measured; while more do, new ones are not.
const MAX_TIMED: usize = 1_024;

/// A node's counters and histograms, from [`RaftNode::metrics`](crate::RaftNode::metrics).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Metrics {
    /// The number of leader changes that this node has seen.
    pub leader_changes: u64,
    /// The time from appending an entry until a majority had it on disk, measured while this node leads.
    pub commits: Durations,
    /// The duration of log writes, including the sync to disk.
    pub syncs: Durations,
    /// The number of rejected or dropped messages, by cause.
    pub rejections: BTreeMap<String, u64>,
    /// The size of the node's state, and its number of watches.
    pub sizes: Sizes,
    /// The number of local requests that are queued for the node.
    pub waiting_commands: usize,
    /// The number of writes that are queued for the disk.
    pub waiting_writes: u64,
    /// The node's brokers, in the order in which they were given.
    pub brokers: Vec<BrokerMetrics>,
}

/// The metrics of the connection to one broker.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BrokerMetrics {
    /// The broker's URL, without the password.
    pub url: String,
    /// Whether the node is connected to it.
    pub connected: bool,
    /// The last measured round trip to the broker, if any.
    pub round_trip: Option<Duration>,
    /// The number of messages that are queued for the broker.
    pub waiting_messages: usize,
}

/// A histogram of durations.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Durations {
    /// Cumulative buckets: each upper bound, with the number of samples up to it.
    pub buckets: Vec<(Duration, u64)>,
    /// The total number of samples.
    pub count: u64,
    /// The sum of all samples.
    pub sum: Duration,
}

/// [`Durations`] while they are counted, from any thread.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    /// By bucket; the last holds what is above all bounds.
    counts: [AtomicU64; BUCKETS + 1],
    nanos: AtomicU64,
}

impl Histogram {
    pub(crate) fn observe(&self, took: Duration) {
        let above = |bucket: &u32| took > FIRST_BOUND * 2u32.pow(*bucket);
        let bucket = (0..BUCKETS as u32).take_while(above).count();
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Durations {
        let mut count = 0;
        let mut buckets = Vec::with_capacity(BUCKETS);
        for (bucket, counted) in self.counts.iter().enumerate() {
            count += counted.load(Ordering::Relaxed);
            if bucket < BUCKETS {
                buckets.push((FIRST_BOUND * 2u32.pow(bucket as u32), count));
            }
        }
        Durations {
            buckets,
            count,
            sum: Duration::from_nanos(self.nanos.load(Ordering::Relaxed)),
        }
    }
}

/// The counters of a running node.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) leader_changes: AtomicU64,
    pub(crate) commits: Histogram,
}

/// Measures how long a leader's entries take to be committed.
#[derive(Debug, Default)]
pub(crate) struct CommitTimer {
    /// Where the log ended, and when it had come so far.
    appended: VecDeque<(Index, Time)>,
    last: Index,
}

impl CommitTimer {
    /// Looks how far the log has come by `now`.
    pub(crate) fn look(&mut self, raft: &Raft, now: Time, commits: &Histogram) {
        let (last, committed) = (raft.last_index(), raft.commit_index());
        if !raft.leads() {
            self.appended.clear();
            self.last = last;
            return;
        }
        if last > self.last && self.appended.len() < MAX_TIMED {
            self.appended.push_back((last, now));
        }
        self.last = last;
        while let Some((_, since)) = self.appended.pop_front_if(|(index, _)| *index <= committed) {
            commits.observe(now.since(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_each_bucket_from_its_own_on() {
        let histogram = Histogram::default();
        for micros in [50, 100, 101, 60_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        let durations = histogram.read();
        assert_eq!(durations.buckets[0], (Duration::from_micros(100), 2));
        assert_eq!(durations.buckets[1], (Duration::from_micros(200), 3));
        assert_eq!(durations.buckets.last().map(|last| last.1), Some(3));
        assert_eq!(durations.count, 4);
        assert_eq!(durations.sum, Duration::from_micros(60_000_251));
    }
}
