//! How many bytes of files may be on their way at once.
//!
//! Files share a connection with the claim's renewals, which wait behind them. So the window follows the delay that it
//! causes, as in LEDBAT (RFC 6817): the time of a batch, less the time of the quickest request.

use std::time::Duration;

use super::manifest::MAX_CHUNK;

const SMALLEST: usize = 4 << 10;
const LARGEST: usize = 256 << 10;

/// The rate that is assumed of a link before any files have crossed it, in bytes a millisecond.
const ASSUMED_RATE: u128 = 16;

/// The most delay that files may cause on a fast link, however long the claim is: heartbeats wait behind them too.
const MOST_DELAY: Duration = Duration::from_millis(200);

/// The size of the next batch.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    bytes: usize,
    allowed_delay: Duration,
    quickest: Duration,
}

impl Window {
    /// A window beside a claim with this time to live.
    pub fn beside(ttl: Duration) -> Window {
        Window {
            bytes: SMALLEST,
            allowed_delay: MOST_DELAY.min(ttl / 16),
            quickest: Duration::MAX,
        }
    }

    /// How many bytes the next batch may have.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A batch of so many bytes was answered, or given up, after this time.
    pub fn observe(&mut self, bytes: usize, took: Duration) {
        let is_first = self.quickest == Duration::MAX;
        // At the smallest window it creeps up, so that a link that has become slower is learned again.
        self.quickest = match self.bytes == SMALLEST && took > self.quickest {
            true => self.quickest + (took - self.quickest) / 8,
            false => self.quickest.min(took),
        };
        // A long link jitters by itself.
        let allowed = self.allowed_delay + self.quickest / 4;
        let delay = took - self.quickest;
        if is_first && bytes == 0 {
            // On a long link, doubling from the smallest window would make the first copy late.
            let fitting = ASSUMED_RATE * allowed.as_millis();
            self.bytes = fitting.clamp(SMALLEST as u128, MAX_CHUNK as u128) as usize;
        } else if delay > allowed {
            self.bytes = SMALLEST.max(self.bytes / 2);
        } else if delay < allowed / 2 && 2 * bytes >= self.bytes {
            self.bytes = LARGEST.min(self.bytes * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last window, and the longest time for which a batch filled the link.
    fn settle(round_trip_ms: u64, bytes_a_second: f64) -> (usize, Duration) {
        let (mut window, mut longest) =
            (Window::beside(Duration::from_millis(1_300)), Duration::ZERO);
        for _ in 0..200 {
            let sending = Duration::from_secs_f64(window.bytes() as f64 / bytes_a_second);
            longest = longest.max(sending);
            window.observe(
                window.bytes(),
                Duration::from_millis(round_trip_ms) + sending,
            );
        }
        (window.bytes(), longest)
    }

    #[test]
    fn only_a_long_link_begins_with_a_larger_window() {
        let first = [20, 4_000].map(|round_trip_ms| {
            let mut window = Window::beside(Duration::from_secs(39));
            window.observe(0, Duration::from_millis(round_trip_ms));
            window.bytes()
        });
        assert_eq!(first, [SMALLEST, MAX_CHUNK]);
    }

    #[test]
    fn a_wide_link_is_used_and_a_narrow_one_is_never_filled_for_long() {
        assert_eq!(settle(1, 10e6).0, LARGEST);
        assert_eq!(settle(1_500, 1e6).0, LARGEST);
        for bytes_a_second in [40e3, 125e3, 1e6] {
            assert!(
                settle(20, bytes_a_second).1 < Duration::from_millis(250),
                "{bytes_a_second}"
            );
        }
    }
}
