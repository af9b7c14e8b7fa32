//! How long an answer takes.

use std::time::Duration;

/// The time from a question to its answer, smoothed as TCP does (RFC 6298).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrip {
    smoothed: Duration,
    variation: Duration,
}

impl RoundTrip {
    pub(crate) fn sample(&mut self, sample: Duration) {
        if self.smoothed.is_zero() {
            *self = RoundTrip {
                smoothed: sample,
                variation: sample / 2,
            };
            return;
        }
        let deviation = self.smoothed.abs_diff(sample);
        self.variation = (self.variation * 3 + deviation) / 4;
        self.smoothed = (self.smoothed * 7 + sample) / 8;
    }

    /// When an answer is overdue; zero as long as nothing was measured.
    pub(crate) fn overdue_after(&self) -> Duration {
        self.smoothed + 4 * self.variation
    }
}

/// The last three measurements of one time, such as the round trip to the broker.
///
/// The middle one counts: one slow moment changes nothing, and two usual ones end a slow day. A smoothed
/// mean and deviation would remember it for minutes, and all elections of that time would be slow.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastThree {
    samples: [Option<Duration>; 3],
}

impl LastThree {
    pub(crate) fn sample(&mut self, sample: Duration) {
        self.samples.rotate_right(1);
        self.samples[0] = Some(sample);
    }

    /// The newest one; zero as long as nothing was measured.
    pub(crate) fn latest(&self) -> Duration {
        self.samples[0].unwrap_or_default()
    }

    pub(crate) fn longest(&self) -> Duration {
        self.samples.into_iter().max().flatten().unwrap_or_default()
    }

    /// The shortest one; zero until there are three.
    pub(crate) fn steady(&self) -> Duration {
        self.samples.into_iter().min().flatten().unwrap_or_default()
    }

    /// The middle one, of two the shorter; zero as long as nothing was measured.
    pub(crate) fn usual(&self) -> Duration {
        let mut sorted = self.samples.map(|sample| sample.unwrap_or(Duration::MAX));
        sorted.sort_unstable();
        match sorted {
            [_, middle, last] if last < Duration::MAX => middle,
            [first, ..] if first < Duration::MAX => first,
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The worked example of RFC 6298 with other numbers.
    #[test]
    fn round_trips_are_smoothed() {
        let mut round_trip = RoundTrip::default();
        assert_eq!(round_trip.overdue_after(), Duration::ZERO);
        round_trip.sample(8 * MS);
        assert_eq!(round_trip.overdue_after(), 8 * MS + 4 * 4 * MS);
        round_trip.sample(16 * MS);
        assert_eq!(
            (round_trip.smoothed, round_trip.variation),
            (9 * MS, 5 * MS)
        );
        round_trip.sample(MS);
        assert_eq!(round_trip.smoothed, 8 * MS);
        assert_eq!(round_trip.variation, Duration::from_micros(5_750));
        assert_eq!(round_trip.overdue_after(), 31 * MS);
    }

    #[test]
    fn one_slow_moment_is_no_slow_day() {
        let mut last = LastThree::default();
        let mut usual = |millis| {
            last.sample(millis * MS);
            last.usual()
        };
        assert_eq!(usual(900), 900 * MS, "all that is known");
        assert_eq!(usual(3), 3 * MS);
        assert_eq!(usual(5), 5 * MS);
        assert_eq!(usual(4), 4 * MS);
        assert_eq!(usual(900), 5 * MS);
        assert_eq!(usual(800), 800 * MS, "a slow day");
        assert_eq!(usual(5), 800 * MS);
        assert_eq!(usual(6), 6 * MS);
        assert_eq!(LastThree::default().usual(), Duration::ZERO);
    }
}
