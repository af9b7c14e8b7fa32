//! Distinguishes a lasting change of metrics from jitter.
//!
//! A node has an *advantage* while its metric is better than a reference, such as the leader's. If an advantage shrinks
//! or ends before it has lasted, the amount that it lost is remembered as that node's *jitter*. An advantage has lasted
//! once one of these holds:
//!
//! - it has been larger than the jitter for the hold time;
//! - it has not changed for the hold time;
//! - it has been there, of whatever size, for [`NOISY_HOLDS`] hold times;
//! - it is clear (`clear_change.rs`), and has been for [`CLEAR_HOLD`].

use std::time::Duration;

use litemap::LiteMap;
use raft::{NodeKey, Time};

use crate::steering::clear_change::CLEAR_HOLD;

/// How many hold times an advantage needs that is no larger than its jitter.
const NOISY_HOLDS: u32 = 8;

/// How long jitter is remembered.
const JITTER_MEMORY: Duration = Duration::from_mins(1);

/// The advantages of several nodes over one reference.
pub(super) struct Advantages {
    hold: Duration,
    /// Best node first.
    current: Vec<(NodeKey, Advantage)>,
    /// The largest recent jitter of each node, and when it was seen.
    jitter: LiteMap<NodeKey, (f64, Time)>,
}

#[derive(Clone, Copy)]
struct Advantage {
    margin: f64,
    peak: f64,
    since: Time,
    /// Since when the margin has been unchanged, or above the jitter.
    steady_since: Time,
    is_above_jitter: bool,
    /// Since when it has been clear, if it is.
    clear_since: Option<Time>,
    /// The node has failed or handed over, so even a clear advantage needs the hold time.
    was_restarted: bool,
}

impl Advantage {
    fn lasted_at(&self, hold: Duration) -> Time {
        let held = (self.steady_since + hold).min(self.since + hold.saturating_mul(NOISY_HOLDS));
        let clear_since = self.clear_since.filter(|_| !self.was_restarted);
        clear_since.map_or(held, |since| held.min(since.max(self.since) + CLEAR_HOLD))
    }
}

impl Advantages {
    pub(super) fn new(hold: Duration) -> Advantages {
        Advantages {
            hold,
            current: Vec::new(),
            jitter: LiteMap::new(),
        }
    }

    /// Takes the positive margins of all nodes that are better now, best node first.
    pub(super) fn update(&mut self, margins: &[(NodeKey, f64)], now: Time) {
        self.jitter
            .retain(|_, (_, at)| now.since(*at) < JITTER_MEMORY);
        let mut previous: LiteMap<NodeKey, Advantage> = self.current.drain(..).collect();
        for &(key, margin) in margins {
            let before = previous.remove(&key).unwrap_or(Advantage {
                margin: 0.0,
                peak: 0.0,
                since: now,
                steady_since: now,
                is_above_jitter: false,
                clear_since: None,
                was_restarted: false,
            });
            let after = self.with_margin(key, before, margin, now);
            self.current.push((key, after));
        }
        for (key, ended) in previous {
            if now < ended.lasted_at(self.hold) {
                self.record_jitter(key, ended.peak, now);
            }
        }
    }

    fn with_margin(
        &mut self,
        key: NodeKey,
        before: Advantage,
        margin: f64,
        now: Time,
    ) -> Advantage {
        if margin == before.margin || now >= before.lasted_at(self.hold) {
            return before;
        }
        if margin < before.peak {
            self.record_jitter(key, before.peak - margin, now);
        }
        let is_above_jitter = margin > self.jitter_of(key);
        let stays_above = is_above_jitter && before.is_above_jitter;
        Advantage {
            margin,
            peak: before.peak.max(margin),
            steady_since: if stays_above {
                before.steady_since
            } else {
                now
            },
            is_above_jitter,
            ..before
        }
    }

    fn jitter_of(&self, key: NodeKey) -> f64 {
        self.jitter.get(&key).map_or(0.0, |(size, _)| *size)
    }

    /// Records jitter. A similar size renews the record, so that it does not expire while the metric keeps jittering.
    fn record_jitter(&mut self, key: NodeKey, size: f64, now: Time) {
        let known = self.jitter_of(key);
        if size >= known / 2.0 {
            self.jitter.insert(key, (size.max(known), now));
        }
    }

    /// Records since when each advantage has been clear.
    pub(super) fn mark_clear(&mut self, clear_since: impl Fn(NodeKey) -> Option<Time>) {
        for (key, advantage) in &mut self.current {
            advantage.clear_since = clear_since(*key);
        }
    }

    /// Makes the hold time of some nodes begin again.
    pub(super) fn restart(&mut self, is_meant: impl Fn(NodeKey) -> bool, now: Time) {
        for (_, advantage) in self.current.iter_mut().filter(|(key, _)| is_meant(*key)) {
            (advantage.since, advantage.steady_since) = (now, now);
            advantage.was_restarted = true;
        }
    }

    /// The nodes that are better, best first, each with the time at which its advantage has lasted.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeKey, Time)> + Clone {
        let current = self.current.iter();
        current.map(|(key, advantage)| (*key, advantage.lasted_at(self.hold)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which an advantage with one margin a second has lasted for a hold time of three.
    fn lasted(margins: impl IntoIterator<Item = u32>) -> Option<u64> {
        let mut advantages = Advantages::new(Duration::from_secs(3));
        (0..).zip(margins).find_map(|(second, margin)| {
            let now = Time(0) + Duration::from_secs(second);
            let better = (margin > 0).then_some((NodeKey(1), f64::from(margin)));
            advantages.update(better.as_slice(), now);
            advantages.iter().any(|(_, at)| at <= now).then_some(second)
        })
    }

    #[test]
    fn a_clear_advantage_needs_only_the_hold_time() {
        assert_eq!(lasted([1, 1, 1, 1]), Some(3), "constant");
        assert_eq!(lasted([1, 20, 300, 4_000]), Some(3), "growing");
        assert_eq!(lasted([42, 38, 41, 39]), Some(3), "with some noise");
        assert_eq!(lasted([9, 0, 9, 0, 2, 2, 2, 2]), Some(7), "settled");
    }

    #[test]
    fn an_advantage_within_its_jitter_needs_longer() {
        let repeated = |margins: &'static [u32]| margins.iter().copied().cycle().take(600);
        assert_eq!(lasted(repeated(&[9, 0, 3, 5, 4, 6, 5, 0])), None);
        assert_eq!(lasted(repeated(&[9, 1])), Some(24));
    }

    #[test]
    fn an_old_spike_is_forgotten() {
        let calm = std::iter::repeat_n(0, 61);
        let margins = [1_000].into_iter().chain(calm).chain([42, 38, 41, 39]);
        assert_eq!(lasted(margins), Some(65));
    }
}
