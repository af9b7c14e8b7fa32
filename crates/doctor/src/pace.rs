//! How fast the broker is, and how much it takes at once.

use std::time::Duration;

use bytes::Bytes;
use mqtt::Qos;
use tokio::time::Instant;

use super::{
    End, Examination, Finding, News, Pace, RoundTrip, Severity, Step, TestSession, Timeouts,
};

/// How many round trips are measured, in how much time.
const ROUND_TRIPS: usize = 400;
const ROUND_TRIPS_FOR: Duration = Duration::from_secs(1);

/// As long as an acknowledgement with what came before it in the log's header.
pub(super) const SMALL: usize = 128;

/// How many pairs show Nagle's algorithm.
const PAIRS: usize = 9;

/// After so many answers in a row a kernel delays acknowledgements, to send them with what follows.
const WARM_UP: usize = 8;

/// The largest burst from a leader to one follower: two of its largest frames, in small ones.
const BURST: usize = 256;
const BURST_SIZE: usize = 1024;

impl Examination {
    pub(super) async fn pace(&mut self, test: &mut TestSession) -> Step<()> {
        let round_trip = self.round_trips(test).await?;
        self.step_aside(test).await;
        self.nagle(round_trip.p50).await?;
        if self.one_session {
            *test = self.open_own().await?;
        }
        self.burst(test).await?;
        let large_frame = self.payload(test).await?;
        let pace = Pace {
            round_trip: round_trip.max,
            large_frame,
        };
        // A node that was given no timing waits three link times, of two round trips each.
        let follows_link =
            !self.doctor.is_timing_set && 6 * round_trip.p50 > self.doctor.election_timeout;
        if round_trip.samples > 0 && !follows_link {
            let (timeout, heartbeat) = (self.doctor.election_timeout, self.doctor.heartbeat());
            let mut timeouts = Timeouts::of(timeout, heartbeat, pace);
            if timeouts.severity() == Severity::Fault {
                match self.ordinary(test, pace).await {
                    Ok(pace) => timeouts.pace = pace,
                    // What was measured once counts.
                    Err(End::NoTime(_)) => {}
                    Err(end) => return Err(end),
                }
            }
            self.found(Finding::Timeouts(timeouts));
        }
        Ok(())
    }

    /// Measures again. A pause that does not come back is not ordinary operation: it asks for a longer timeout, and is
    /// no fault.
    async fn ordinary(&mut self, test: &mut TestSession, first: Pace) -> Step<Pace> {
        let again = self.measure(test).await?;
        let round_trip = match again.samples {
            0 => first.round_trip,
            _ => first.round_trip.min(again.max),
        };
        Ok(Pace {
            round_trip,
            ..first
        })
    }

    /// A session that hears what is sent to this node, and nothing else.
    pub(super) async fn open_own(&mut self) -> Step<TestSession> {
        let [_, own, ..] = self.messages.plan.subscriptions();
        self.open(&[own]).await
    }

    async fn round_trips(&mut self, test: &mut TestSession) -> Step<RoundTrip> {
        let trip = self.measure(test).await?;
        self.found(Finding::RoundTrip(trip));
        Ok(trip)
    }

    async fn measure(&mut self, test: &mut TestSession) -> Step<RoundTrip> {
        let until = self.until(ROUND_TRIPS_FOR, "round trips")?;
        let own = self.messages.own_topic();
        let (mut times, mut lost) = (Vec::new(), 0);
        while times.len() < ROUND_TRIPS && (Instant::now() < until || times.is_empty()) {
            let frame = self.messages.quiet(SMALL);
            match test.echo(&own, frame, self.patience).await {
                Ok(Some(took)) => times.push(took),
                Ok(None) => lost += 1,
                Err(_) => *test = self.open_own().await?,
            }
            self.until(Duration::ZERO, "round trips")?;
        }
        times.sort_unstable();
        Ok(RoundTrip {
            samples: times.len(),
            lost,
            p50: quantile(&times, 50),
            p99: quantile(&times, 99),
            max: quantile(&times, 100),
        })
    }

    async fn nagle(&mut self, ours: Duration) -> Step<()> {
        let quick = self.options.quick_ack;
        self.options.quick_ack = false;
        let opened = self.open_own().await;
        self.options.quick_ack = quick;
        let mut test = opened?;
        let own = self.messages.own_topic();
        let mut seconds = Vec::new();
        for _ in 0..PAIRS {
            self.until(self.patience, "Nagle's algorithm")?;
            for _ in 0..WARM_UP {
                let frame = self.messages.quiet(SMALL);
                let _ = test.echo(&own, frame, self.patience).await;
            }
            // In one write, so that the broker answers the second before we can acknowledge the first.
            let first = self.messages.quiet(SMALL);
            if test.say(&own, first, Qos::AtMostOnce, false).is_err() {
                break;
            }
            let second = self.messages.quiet(SMALL);
            match test.echo(&own, second, self.patience).await {
                Ok(Some(took)) => seconds.push(took),
                Ok(None) => {}
                Err(_) => break,
            }
        }
        test.close().await;
        seconds.sort_unstable();
        if !seconds.is_empty() {
            let second_of_two = quantile(&seconds, 50);
            self.found(Finding::Nagle {
                second_of_two,
                ours,
            });
        }
        Ok(())
    }

    async fn burst(&mut self, test: &mut TestSession) -> Step<()> {
        self.until(self.patience, "a burst")?;
        let frames: Vec<Bytes> = (0..BURST)
            .map(|_| self.messages.quiet(BURST_SIZE))
            .collect();
        let arrived = self.arrivals(test, &frames).await?;
        self.found(Finding::Burst {
            sent: BURST,
            size: BURST_SIZE,
            arrived: arrived.len(),
        });
        Ok(())
    }

    /// Publishes all of them at once; the sizes of those that came back before nothing came any more.
    pub(super) async fn arrivals(
        &mut self,
        test: &mut TestSession,
        frames: &[Bytes],
    ) -> Step<Vec<usize>> {
        let own = self.messages.own_topic();
        for frame in frames {
            // What is beyond the broker's limit is not sent, and does not come back.
            let _ = test.say(&own, frame.clone(), Qos::AtMostOnce, false);
        }
        let mut arrived = Vec::new();
        while arrived.len() < frames.len() {
            let until = (Instant::now() + self.patience).min(self.deadline);
            match test.hear(until).await {
                News::Message(message) if frames.contains(&message.payload) => {
                    arrived.push(message.payload.len());
                }
                News::Message(_) | News::Refused { .. } => {}
                News::Ended(_) => {
                    *test = self.open_own().await?;
                    break;
                }
                News::Silence => break,
            }
        }
        Ok(arrived)
    }
}

/// The value that so many percent do not exceed; `times` is in order.
fn quantile(times: &[Duration], percent: usize) -> Duration {
    let rank = (times.len() * percent).div_ceil(100).max(1);
    times.get(rank - 1).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_a_value_that_was_measured() {
        let times: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(quantile(&times, 50), Duration::from_millis(100));
        assert_eq!(quantile(&times, 99), Duration::from_millis(198));
        assert_eq!(quantile(&times, 100), Duration::from_millis(200));
        assert_eq!(quantile(&times[..1], 50), Duration::from_millis(1));
        assert_eq!(quantile(&[], 99), Duration::ZERO);
    }
}
