//! Counts the messages that a broker has dropped, from gaps in its packet ids.
//!
//! Mosquitto numbers a session's messages before it queues them, and sends them in that order. So each message that
//! does not fit into the queue, or expires there, leaves a gap. Other brokers choose their ids differently.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{IDS, distance};

/// How many gaps are remembered, so that they are not counted again when the broker repeats their neighbours.
const REMEMBERED_GAPS: usize = 256;

/// How long a loss makes the cluster's verdict `degraded`.
const SHOWN_FOR: Duration = Duration::from_mins(10);

/// A consumer's losses, as its leaders record them in a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Losses {
    /// How many messages are known to be lost.
    pub total: u64,
    /// How many messages were published as dead letters.
    pub dead_letters: u64,
    /// How many messages were skipped, because they had expired in the consumer.
    pub expired: u64,
    /// The time of the latest loss, in seconds since 1970.
    at: Option<u64>,
    /// The same for the latest message that may have been counted twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    doubted_at: Option<u64>,
    /// The ids before and after each recent gap.
    gaps: VecDeque<(u16, u16)>,
    /// Filters that the session had before, and whose messages may still be queued.
    pub former_filters: Vec<String>,
    /// The last such list in which filters overlapped. Queued messages may still have its subscription identifiers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_overlap: Vec<String>,
}

impl Losses {
    /// Adds a loss. `count` is 0 if the number of messages is unknown.
    pub fn add(&mut self, count: u64, wall_clock: Duration) {
        self.total = self.total.saturating_add(count);
        self.at = Some(wall_clock.as_secs());
    }

    /// Returns how much longer the latest loss counts as a problem.
    pub fn shown_for(&self, wall_clock: Duration) -> Duration {
        time_left(self.at, wall_clock)
    }

    /// Records that a message may have been counted twice.
    pub fn doubt_count(&mut self, wall_clock: Duration) {
        self.doubted_at = Some(wall_clock.as_secs());
    }

    /// Returns how much longer that counts as a problem.
    pub fn doubted_for(&self, wall_clock: Duration) -> Duration {
        time_left(self.doubted_at, wall_clock)
    }
}

fn time_left(since: Option<u64>, wall_clock: Duration) -> Duration {
    let age = since.map(|at| wall_clock.abs_diff(Duration::from_secs(at)));
    SHOWN_FOR.saturating_sub(age.unwrap_or(SHOWN_FOR))
}

/// Follows the packet ids that one leader receives.
#[derive(Clone, Debug, Default)]
pub struct LossCounter {
    last: Option<u16>,
    is_resuming: bool,
}

impl LossCounter {
    /// The same leader has resumed the session, so the broker may go back to an unacknowledged message.
    pub fn on_resumed(&mut self) {
        self.is_resuming = true;
    }

    /// Returns how many ids are missing before `id`, unless `losses` has that gap already.
    pub fn on_message(&mut self, id: u16, is_redelivered: bool, losses: &mut Losses) -> u64 {
        let is_resuming = std::mem::take(&mut self.is_resuming);
        let Some(last) = self.last.replace(id) else {
            return 0;
        };
        let mut missing = (distance(last, id) + IDS - 1) % IDS;
        let went_back = is_resuming && missing > IDS / 2;
        if is_resuming {
            // A broker that has restarted may have begun at 1 again, as Mosquitto's SQLite plugin does.
            missing = missing.min(u32::from(id).saturating_sub(1));
        }
        if missing == 0 || went_back || is_redelivered && losses.gaps.contains(&(last, id)) {
            return 0;
        }
        if losses.gaps.len() >= REMEMBERED_GAPS {
            losses.gaps.pop_front();
        }
        losses.gaps.push_back((last, id));
        missing.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(counter: &mut LossCounter, ids: &[u16], losses: &mut Losses) -> u64 {
        ids.iter()
            .map(|id| counter.on_message(*id, true, losses))
            .sum()
    }

    #[test]
    fn gaps_are_counted_across_the_wrap() {
        for (ids, lost) in [
            (&[7, 8, 9][..], 0),
            (&[65_535, 1], 0),
            (&[65_534, 2], 2),
            (&[1, 502], 500),
            (&[1, 60_002], 60_000),
        ] {
            assert_eq!(
                count(&mut LossCounter::default(), ids, &mut Losses::default()),
                lost,
                "{ids:?}"
            );
        }
    }

    #[test]
    fn ids_that_begin_again_after_a_restart_are_no_gap() {
        for (next, lost) in [(1, 0), (4, 3), (33_005, 4)] {
            let (mut counter, mut losses) = (LossCounter::default(), Losses::default());
            count(&mut counter, &[33_000], &mut losses);
            counter.on_resumed();
            assert_eq!(count(&mut counter, &[next], &mut losses), lost);
        }
    }

    #[test]
    fn a_gap_counts_once_although_its_neighbours_are_repeated() {
        let (mut counter, mut losses) = (LossCounter::default(), Losses::default());
        assert_eq!(count(&mut counter, &[1, 2, 13, 14], &mut losses), 10);
        counter.on_resumed();
        assert_eq!(count(&mut counter, &[2, 13, 14], &mut losses), 0);
        counter.on_resumed();
        assert_eq!(count(&mut counter, &[20], &mut losses), 5);
        assert_eq!(
            count(
                &mut LossCounter::default(),
                &[2, 13, 14, 20, 22],
                &mut losses
            ),
            1
        );
    }
}
