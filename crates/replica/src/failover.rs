//! The failover time F, and the timing of a node that follows from it: docs/cli.md.
//!
//! ```text
//!   the leader vanishes      a successor works                           F
//!      │── election timeout ──│─│── it counts a claim's time to live ──│─│
//!      └────── 0.3 F ───────────┘── or waits for the old lease ──│
//! ```
//!
//! Each node has its own failover time. The leader proposes the shortest lease that a voter asks for, and heartbeats
//! follow the lease. So nodes with different times, or none, form one cluster.

use std::time::Duration;

use raft::{Options, Settings};

/// Below this, an election does not fit into its share of the time on any machine.
const LEAST: Duration = Duration::from_millis(500);
const MOST: Duration = Duration::from_mins(15);

/// Below this, the pauses of a broker are longer than a claim can spare, so the nodes need a direct path.
const LEAST_OVER_A_BROKER: Duration = Duration::from_secs(1);

/// The least time that is reserved for an election and its first entry, after the election timeout. A failover time
/// below one second reserves an eighth of itself instead.
const ELECTION: Duration = Duration::from_millis(150);

/// Where heartbeats are rare, one that is not answered has this long to be repeated, at least.
const REPEAT: Duration = Duration::from_secs(3);

/// Where heartbeats are rare, answers are asked for again no sooner than this.
const RARE_PROBE: Duration = Duration::from_millis(200);

/// The longest lease on a link that stalls, as a percentage of the failover time.
const LONG_LEASE_PERCENT: u32 = 60;

/// How many round trips to the broker an election may take, with the delays of ranks and with jitter.
const ELECTION_ROUND_TRIPS: u32 = 10;

/// That round trip is rounded up to this, so that the lease does not change with each measurement.
const ROUND_TRIP_STEP_MS: u128 = 50;

/// The default MQTT keep-alive. No broker notices a silent client much sooner.
const LEAST_KEEP_ALIVE: Duration = Duration::from_secs(5);

/// How often a claim is renewed within its time to live.
const LEAST_RENEWALS: u32 = 3;
const MOST_RENEWALS: u32 = 6;

/// The time that a holder should have to find a new leader and to renew its claim there.
const RENEWAL: Duration = Duration::from_secs(1);

/// The longest time for which a service may be down after its machine fails. Other timeouts are derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover(Duration);

/// A failover time that is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailoverError {
    /// Below 500 ms.
    #[error(
        "a failover time of {0:?} is too short to elect a leader and to stop a program: the least is 1s, or 500ms with --direct"
    )]
    TooShort(Duration),
    /// Above 15 min.
    #[error("a failover time of {0:?} is too long: the most is 15m")]
    TooLong(Duration),
}

impl Failover {
    /// The percentage of the failover time that is allowed for replacing a lost leader.
    pub const ELECTION_PERCENT: u32 = 30;

    /// The TTL of a service's claim, as a percentage of the failover time. A new leader restarts
    /// the TTL after its election.
    pub const CLAIM_PERCENT: u32 = 65;

    /// Creates a failover time.
    ///
    /// # Errors
    /// Fails if it is not between 500 ms and 15 min.
    pub fn new(time: Duration) -> Result<Failover, FailoverError> {
        match time {
            _ if time < LEAST => Err(FailoverError::TooShort(time)),
            _ if time > MOST => Err(FailoverError::TooLong(time)),
            _ => Ok(Failover(time)),
        }
    }

    /// The shortest time in whole seconds that has this election timeout; the longest if none has.
    pub(crate) fn with_election_timeout(timeout: Duration) -> Failover {
        Failover::shortest(|one| one.election_timeout() >= timeout)
    }

    /// The shortest time in whole seconds that has this lease; the longest if none has.
    pub(crate) fn with_lease(lease: Duration) -> Failover {
        Failover::shortest(|one| one.lease() >= lease)
    }

    fn shortest(fits: impl Fn(&Failover) -> bool) -> Failover {
        let all = (LEAST_OVER_A_BROKER.as_secs()..=MOST.as_secs()).map(Duration::from_secs);
        all.map(Failover).find(fits).unwrap_or(Failover(MOST))
    }

    /// Returns the time as a `Duration`.
    pub fn time(self) -> Duration {
        self.0
    }

    /// Returns whether the failover time is below 1 s, which requires a direct path between nodes.
    pub fn needs_direct_path(self) -> bool {
        self.0 < LEAST_OVER_A_BROKER
    }

    /// Returns an election timeout that replaces a lost leader within 30% of the failover time.
    pub fn election_timeout(self) -> Duration {
        self.longest_silence().min(self.lease())
    }

    fn longest_silence(self) -> Duration {
        self.share(Self::ELECTION_PERCENT) - self.election()
    }

    fn election(self) -> Duration {
        match self.needs_direct_path() {
            true => self.0 / 8,
            false => ELECTION.max(self.0 / 50),
        }
    }

    fn share(self, percent: u32) -> Duration {
        self.0 * percent / 100
    }

    /// Returns a TTL that moves a claim within the failover time, even if the failed machine was
    /// also the leader.
    pub fn claim_ttl(self) -> Duration {
        self.share(Self::CLAIM_PERCENT)
    }

    /// How often a claim is renewed within `ttl`, so that it outlasts the election of a new leader.
    pub fn claim_renewals(self, ttl: Duration) -> u32 {
        let needed = self.share(Self::ELECTION_PERCENT) + RENEWAL;
        (LEAST_RENEWALS..MOST_RENEWALS)
            .find(|renewals| ttl - ttl / *renewals >= needed)
            .unwrap_or(MOST_RENEWALS)
    }

    /// Returns a leader's lease that lets a successor become exclusive within the failover time.
    pub fn lease(self) -> Duration {
        let silence = self.longest_silence();
        let rare = (self.0 * 9 / 40).min(silence.saturating_sub(REPEAT));
        Settings::failover_lease(silence.max(rare * 5 / 2))
    }

    /// Returns the lease for a link that stalls: the longest that leaves time for an election at this round trip.
    pub(crate) fn long_lease(self, round_trip: Duration) -> Duration {
        let millis = round_trip.as_millis().next_multiple_of(ROUND_TRIP_STEP_MS);
        let election = ELECTION_ROUND_TRIPS * Duration::from_millis(millis as u64);
        let left = self
            .0
            .saturating_sub(self.share(Self::ELECTION_PERCENT) + election);
        Settings::failover_lease(left.min(self.share(LONG_LEASE_PERCENT))).max(self.lease())
    }

    /// How often an idle leader sends a message.
    pub fn heartbeat_interval(self) -> Duration {
        Options::heartbeat_interval(self.lease())
    }

    /// Returns the MQTT keep-alive interval. A client pings only after being idle for half of it,
    /// so heartbeats make pings unnecessary.
    pub fn keep_alive(self) -> Duration {
        Duration::from_secs(self.0.as_secs() / 2).max(LEAST_KEEP_ALIVE)
    }

    /// The timing of consensus.
    #[doc(hidden)]
    pub fn options(self) -> Options {
        let usual = Options::default();
        let is_rare = self.heartbeat_interval() >= Options::RARE_HEARTBEATS;
        Options {
            election_timeout: self.election_timeout(),
            heartbeat_interval: self.heartbeat_interval(),
            follows_link: true,
            follows_lease: true,
            min_probe: if is_rare { RARE_PROBE } else { usual.min_probe },
            ..usual
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_leaves_room_for_an_election_and_for_the_old_lease() {
        for millis in (500..=MOST.as_millis() as u64).step_by(125) {
            let time = Duration::from_millis(millis);
            let failover = Failover::new(time).unwrap();
            let (timeout, heartbeat) = (failover.election_timeout(), failover.heartbeat_interval());
            let settings = Settings::default().with_lease(failover.long_lease(Duration::ZERO));
            assert!(
                settings.are_valid() && settings.has_failover_lease(),
                "{time:?}"
            );
            assert!(
                timeout + ELECTION.min(time / 8) <= time * 3 / 10,
                "{time:?}"
            );
            assert!(
                timeout + ELECTION <= time * 3 / 10 || millis < 1_000,
                "{time:?}"
            );
            assert!(time * 3 / 10 + settings.lease_wait() < time, "{time:?}");
            assert!(
                heartbeat <= timeout / 2 || heartbeat + REPEAT <= timeout,
                "{time:?}"
            );
        }
    }

    #[test]
    fn a_claim_outlasts_an_election_and_ends_within_the_time_after_one() {
        for (seconds, renewals) in [(1, 6), (2, 6), (5, 5), (10, 3), (900, 3)] {
            let failover = Failover::new(Duration::from_secs(seconds)).unwrap();
            let (ttl, election) = (failover.claim_ttl(), failover.election_timeout() + ELECTION);
            assert_eq!(failover.claim_renewals(ttl), renewals, "{failover:?}");
            assert!(ttl - ttl / renewals > election, "{failover:?}");
            assert!(election + ttl < failover.time(), "{failover:?}");
        }
    }

    #[test]
    fn a_refusal_names_the_bound() {
        let refusal = |millis| {
            Failover::new(Duration::from_millis(millis))
                .unwrap_err()
                .to_string()
        };
        assert!(refusal(0).contains("the least is 1s") && refusal(499).contains("499ms"));
        assert!(refusal(u64::MAX).ends_with("the most is 15m"));
    }
}
