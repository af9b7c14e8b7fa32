//! Recognises a change of the metrics that is too large to be jitter, so that the lead can follow it at once.
//!
//! An advantage is *clear* if both of these hold:
//!
//! - it is at least a fifth of the larger metric;
//! - neither metric often moves by a comparable amount.
//!
//! The first samples of a metric that swings widely and slowly look exactly like clear changes. They can move the lead
//! until [`NOISY_STEPS`] of them have been seen.

use std::collections::VecDeque;
use std::time::Duration;

use litemap::LiteMap;
use protocol::name::Metric;
use raft::{NodeKey, Time};

/// How long a clear advantage must last without another large step.
pub(super) const CLEAR_HOLD: Duration = Duration::from_millis(500);

/// A clear advantage is at least the larger metric divided by this.
const CLEAR_SHARE: f64 = 5.0;

/// A step is large if it is at least the advantage divided by this.
const LARGE_SHARE: f64 = 4.0;

/// A metric that took this many large steps within [`MEMORY`] is noisy.
const NOISY_STEPS: usize = 8;

/// How long steps are remembered, and how many of each node.
const MEMORY: Duration = Duration::from_mins(1);
const MAX_STEPS: usize = 32;

/// The recent changes of each node's metric.
#[derive(Default)]
pub(super) struct MetricHistory(LiteMap<NodeKey, Steps>);

struct Steps {
    metric: Metric,
    /// The time and the size of each change, oldest first.
    steps: VecDeque<(Time, f64)>,
}

impl MetricHistory {
    /// Records the present metrics, and forgets all other nodes.
    pub(super) fn record(&mut self, nodes: &[(Metric, NodeKey)], now: Time) {
        let mut known = std::mem::take(&mut self.0);
        for &(metric, key) in nodes {
            let steps = VecDeque::new();
            let mut node = known.remove(&key).unwrap_or(Steps { metric, steps });
            node.steps.retain(|(at, _)| now.since(*at) < MEMORY);
            // Giving way and coming back says nothing about how noisy a metric is.
            if node.metric != metric && node.metric.max(metric) < Metric::STEPPED_DOWN {
                if node.steps.len() == MAX_STEPS {
                    node.steps.pop_front();
                }
                node.steps
                    .push_back((now, node.metric.behind(metric).abs()));
            }
            node.metric = metric;
            self.0.insert(key, node);
        }
    }

    /// If the advantage of one node over another is clear, returns the time of the last large step of either.
    pub(super) fn clear_since(&self, better: NodeKey, worse: NodeKey) -> Option<Time> {
        let (better, worse) = (self.0.get(&better)?, self.0.get(&worse)?);
        let margin = worse.metric.behind(better.metric);
        let size = |node: &Steps| node.metric.value().abs();
        if margin < size(better).max(size(worse)) / CLEAR_SHARE {
            return None;
        }
        let mut since = Time(0);
        for node in [better, worse] {
            let is_large = |(_, step): &&(Time, f64)| *step >= margin / LARGE_SHARE;
            let mut large = node.steps.iter().filter(is_large);
            if large.clone().count() >= NOISY_STEPS {
                return None;
            }
            since = large.next_back().map_or(since, |(at, _)| since.max(*at));
        }
        Some(since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a node that takes these values, one a second, ends with a clear advantage over a constant metric.
    fn is_clear(values: impl IntoIterator<Item = f64>, constant: f64) -> bool {
        let (mut history, [a, b]) = (MetricHistory::default(), [NodeKey(1), NodeKey(2)]);
        for (second, value) in (0..).zip(values) {
            let nodes = [(value, a), (constant, b)].map(|(v, key)| (Metric::new(v).unwrap(), key));
            history.record(&nodes, Time(0) + Duration::from_secs(second));
        }
        history.clear_since(a, b).is_some()
    }

    #[test]
    fn a_large_step_is_clear_and_a_small_one_is_not() {
        assert!(is_clear([30.0, 5.0], 10.0));
        assert!(is_clear([30.0, 20.0], 25.0));
        assert!(is_clear([0.0, -1.0], 0.0));
        assert!(!is_clear([50.0, 45.0], 55.0));
    }

    #[test]
    fn giving_way_is_not_noise() {
        let restarts = [Metric::FAILED.value(), Metric::IDLE.value(), 10.0].repeat(5);
        assert!(is_clear(restarts, 50.0));
    }

    #[test]
    fn a_step_is_clear_only_if_it_stands_out_from_the_noise() {
        let swinging = |low: f64, high: f64| [high, low].into_iter().cycle().take(20);
        assert!(!is_clear(swinging(10.0, 90.0), 50.0));
        assert!(is_clear(swinging(48.0, 52.0).chain([10.0]), 50.0));
        let calm = std::iter::repeat_n(90.0, 61);
        assert!(is_clear(
            swinging(10.0, 90.0).chain(calm).chain([10.0]),
            50.0
        ));
    }
}
