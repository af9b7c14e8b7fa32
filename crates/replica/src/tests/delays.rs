//! Slow links and slow disks for a [`World`](super::world::World): what is on its way to a node, and when it arrives.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::name::Name;
use raft::Time;

use crate::Input;

/// By how many percent a way may be shorter or longer than usual.
const JITTER: u64 = 30;

#[derive(Default)]
pub(super) struct Delays {
    /// The round trip to the broker, by node.
    pub(super) round_trips: BTreeMap<String, Duration>,
    /// The time of a write with its sync, by node.
    pub(super) syncs: BTreeMap<String, Duration>,
    /// Until when a node's link holds all messages back, in both directions.
    pub(super) stalled_until: BTreeMap<String, Time>,
    under_way: BTreeMap<(Time, u64), (Name, Input)>,
    /// The last arrival for each sender and receiver: neither a connection nor a disk reorders.
    last: BTreeMap<(String, Name), Time>,
    count: u64,
}

impl Delays {
    /// How long a message on this topic takes to this node, with jitter.
    pub(super) fn way(&mut self, topic: &str, to: &Name) -> Duration {
        self.count += 1;
        let dice = self.count.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let percent = 100 - JITTER + dice % (2 * JITTER + 1);
        let half = |node: &str| self.round_trips.get(node).copied().unwrap_or_default() / 2;
        (half(sender(topic)) + half(to.as_str())) * percent as u32 / 100
    }

    pub(super) fn send(&mut self, topic: &str, to: &Name, input: Input, at: Time) {
        let ends = [sender(topic), to.as_str()].map(|node| self.stalled_until.get(node));
        let stalls = ends.into_iter().flatten().filter(|_| !topic.is_empty());
        let at = stalls.copied().fold(at, Time::max);
        let way = (sender(topic).to_owned(), to.clone());
        let last = self.last.entry(way).or_default();
        *last = at.max(*last);
        let at = *last;
        self.count += 1;
        self.under_way.insert((at, self.count), (to.clone(), input));
    }

    /// The confirmation of a write, unless the disk is slow and it comes later.
    pub(super) fn write(&mut self, node: &Name, done: Input, now: Time) -> Option<Input> {
        let Some(sync) = self.syncs.get(node.as_str()).copied() else {
            return Some(done);
        };
        self.send("", node, done, now + sync);
        None
    }

    pub(super) fn next_arrival(&self) -> Option<Time> {
        self.under_way.keys().next().map(|(at, _)| *at)
    }

    pub(super) fn arrived(&mut self, now: Time) -> Option<(Name, Input)> {
        let first = self.under_way.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}

pub(super) fn sender(topic: &str) -> &str {
    let topic = topic.trim_suffix("/status");
    topic.rsplit('/').next().unwrap_or_default()
}
