//! The deadlines by which a program must be dead, before it may start on another machine.
//!
//! ```text
//!   renewed                       SIGTERM      SIGKILL       until
//!      │── renewals may fail ──────────│── grace ──│── margin ──│ another may start
//!      └──────────────────── time to live, less the drift ──────┘
//! ```
//!
//! With `--on-demote`, the time for that command stands between SIGKILL and the margin.
//!
//! All of it is counted back from the end of the claim, on the clock that goes on while the machine
//! sleeps. What is left before SIGTERM decides how long the cluster may be out of reach without
//! any harm to the program.

use std::time::Duration;

use raft::Time;
use replica::Failover;

/// How long a renewal may take before it counts as failed: a write on a majority's disks, there and back.
const ROUND_TRIP: Duration = Duration::from_secs(1);

/// [`ROUND_TRIP`] on a slow link or disk, in commit times: a renewal takes two, and a default time to live allows for
/// twice that.
const RENEWAL_COMMITS: u32 = 2;

/// From SIGKILL to the end of the claim: what the kernel takes to end a process group on a machine
/// that is busy, and what a timer may be late.
const KILL_MARGIN: Duration = Duration::from_secs(1);

/// The greatest drift that a cluster can settle.
const MOST_DRIFT_PPM: u32 = 100_000;

/// The default time to live beyond the minimum: a leader may be replaced, or a broker restarted,
/// and nothing has to be stopped.
const SPARE: Duration = Duration::from_secs(4);

/// How often a claim is renewed within its time to live, unless a short failover time needs more.
const RENEWALS: u32 = 3;
const MOST_RENEWALS: u32 = 6;

/// The grace of a program, unless it is set.
pub const GRACE: Duration = Duration::from_secs(5);

/// The shares of `--failover`, in percent. A machine that vanishes may have led the cluster: a new leader is elected,
/// and then counts the time to live anew.
const ELECTION_SHARE: u32 = Failover::ELECTION_PERCENT;
const TTL_SHARE: u32 = Failover::CLAIM_PERCENT;
/// For the program and its demotion together.
const STOPPING_SHARE: u32 = 14;
/// For the kill margin, and as much for a renewal.
const MARGIN_SHARE: u32 = 5;

/// An outage of the broker can delay a renewal by so many times its length: the pauses between reconnects may triple it,
/// and those between the repeats of the request double that, and a little more.
const OUTAGE_FACTOR: u32 = 8;

fn before(time: Time, span: Duration) -> Time {
    Time(time.0.saturating_sub(micros(span)))
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// When a process group is told to end, and when it is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The time of SIGTERM.
    pub term_at: Time,
    /// The time of SIGKILL.
    pub kill_at: Time,
}

/// The time that a program gets to end by itself, and the time to live that a claim needs for that.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The grace where the claim goes on meanwhile.
    pub grace: Duration,
    /// The grace where the claim is about to end, or the program has failed. `--failover` shortens it.
    pub urgent_grace: Duration,
    /// From SIGKILL to the end of the claim.
    pub margin: Duration,
    /// How often the claim is renewed within its time to live.
    pub renewals: u32,
    /// The claim's time to live.
    pub ttl: Duration,
    /// The time reserved for `--on-demote` after the program.
    pub demotion: Duration,
}

impl Timing {
    /// The time to live that was asked for, or the default one, for clocks that drift by at most
    /// `drift_ppm`.
    ///
    /// # Errors
    /// A time to live in which the program could not be stopped between a renewal that fails and the
    /// end of the claim; the message names the least.
    pub fn new(grace: Duration, ttl: Option<Duration>, drift_ppm: u32) -> Result<Timing, String> {
        let least = least_ttl(ROUND_TRIP, grace, drift_ppm);
        let ttl = ttl.unwrap_or(least + SPARE);
        if ttl < least {
            return Err(format!(
                "--ttl {ttl:?} is too short: --grace {grace:?} needs --ttl {}ms or more, to renew, stop and kill in time",
                least.as_millis()
            ));
        }
        Ok(Timing {
            grace,
            urgent_grace: grace,
            margin: KILL_MARGIN,
            renewals: RENEWALS,
            ttl,
            demotion: Duration::ZERO,
        })
    }

    /// The timing with which another machine starts within `failover`. A grace or time to live that is set stays.
    ///
    /// # Errors
    /// When the grace does not fit into the time to live; the message names a value that would do.
    pub fn for_failover(
        failover: Duration,
        grace: Option<Duration>,
        ttl: Option<Duration>,
        has_demotion: bool,
        drift_ppm: u32,
    ) -> Result<Timing, String> {
        let share = |percent| whole_ms(failover * percent / 100);
        let steps = 1 + u32::from(has_demotion);
        let urgent_grace = grace.unwrap_or(GRACE.min(share(STOPPING_SHARE) / steps));
        let mut timing = Timing {
            grace: grace.unwrap_or(GRACE),
            urgent_grace,
            margin: KILL_MARGIN.min(share(MARGIN_SHARE)),
            renewals: RENEWALS,
            ttl: ttl.unwrap_or(share(TTL_SHARE)),
            demotion: urgent_grace * (steps - 1),
        };
        // The program is to run on while the cluster elects a new leader.
        while timing.renewals < MOST_RENEWALS
            && timing.ttl < timing.least_ttl(share(ELECTION_SHARE), drift_ppm)
        {
            timing.renewals += 1;
        }
        let least = timing.least_ttl(timing.margin, drift_ppm);
        if timing.ttl >= least {
            return Ok(timing);
        }
        Err(match ttl {
            Some(ttl) => format!(
                "--ttl {ttl:?} is too short: with --failover {failover:?} and a grace of {urgent_grace:?} it takes --ttl {}ms or more, to renew, stop and kill in time",
                least.as_millis()
            ),
            None => format!(
                "--grace {urgent_grace:?} does not fit into --failover {failover:?}: use --failover {}s, or leave --grace out",
                timing.failover_for(Duration::ZERO, drift_ppm).as_secs()
            ),
        })
    }

    /// A failover time, in whole seconds, that would do for this grace where a commit takes this long.
    pub fn failover_for(&self, commit_time: Duration, drift_ppm: u32) -> Duration {
        let needed = 2 * RENEWAL_COMMITS * commit_time + self.urgent_grace + self.demotion;
        // The margins grow with the failover time, and take less than half of the claim.
        let needed = 2 * needed;
        let ttl = ttl_with_room(needed, MOST_RENEWALS, drift_ppm);
        Duration::from_secs((ttl * 100 / TTL_SHARE).as_secs() + 1)
    }

    /// The chosen times, for the log.
    pub fn in_words(&self, drift_ppm: u32) -> String {
        let Timing {
            grace,
            urgent_grace,
            ttl,
            renewals,
            ..
        } = *self;
        let stopping = self.least_ttl(self.margin, drift_ppm);
        let spare = ttl.saturating_sub(stopping) * (renewals - 1) / renewals;
        let outage = whole_ms(spare / OUTAGE_FACTOR);
        format!(
            "the claim lasts {ttl:?} and is renewed every {:?}; the program has {grace:?} to end in a move, and {urgent_grace:?} after a failure; without direct paths it survives an outage of the broker of about {outage:?}",
            whole_ms(ttl / renewals)
        )
    }

    /// The shortest time to live in which the program can be stopped after a renewal that takes this long.
    fn least_ttl(&self, renewal: Duration, drift_ppm: u32) -> Duration {
        let needed = renewal + self.urgent_grace + self.demotion + self.margin;
        ttl_with_room(needed, self.renewals, drift_ppm)
    }

    /// As [`Timing::new`], with a second grace for `--on-demote`. A time to live that is too short for
    /// both leaves the program its grace and the usual reserve for outages, and the demotion the rest.
    pub fn with_demotion(
        grace: Duration,
        ttl: Option<Duration>,
        drift_ppm: u32,
    ) -> Result<Timing, String> {
        let least = least_ttl(ROUND_TRIP, grace, drift_ppm);
        let enough = least_ttl(ROUND_TRIP, 2 * grace, drift_ppm);
        let timing = Timing::new(grace, ttl.or(Some(enough + SPARE)), drift_ppm)?;
        let (room, needed) = (timing.ttl.saturating_sub(least + SPARE), enough - least);
        let demotion = match room < needed {
            true => grace.mul_f64(room.div_duration_f64(needed)),
            false => grace,
        };
        Ok(Timing { demotion, ..timing })
    }

    /// The warning for a time to live within which `--on-demote` may not be able to end.
    pub fn too_short_to_demote(&self, drift_ppm: u32) -> Option<String> {
        let Timing { grace, ttl, .. } = self;
        (self.demotion < self.urgent_grace).then(|| {
            format!(
                "--ttl {ttl:?} leaves --on-demote only {}ms of its {grace:?} after a program that needs \
                 its whole grace, so it may still run when another machine starts: set --ttl {}ms or more, \
                 or a shorter --grace",
                self.demotion.as_millis(),
                (least_ttl(ROUND_TRIP, 2 * *grace, drift_ppm) + SPARE).as_millis()
            )
        })
    }

    /// The default time to live where a commit takes this long: [`Timing::ttl`] on a fast link.
    pub fn ttl_for(&self, commit_time: Duration, drift_ppm: u32) -> Duration {
        let renewal = 2 * RENEWAL_COMMITS * commit_time;
        self.ttl.max(self.least_ttl(renewal, drift_ppm))
    }

    /// Whether a renewal comes back before the program has to be stopped, where a commit takes this long.
    pub fn allows(&self, commit_time: Duration, drift_ppm: u32) -> bool {
        self.ttl >= self.least_ttl(RENEWAL_COMMITS * commit_time, drift_ppm)
    }

    /// From SIGTERM until the program and its demotion have certainly ended.
    pub fn stopping_time(&self) -> Duration {
        2 * (self.grace + KILL_MARGIN)
    }

    /// When a process group has to end whose claim ends at `until`.
    pub fn limits(&self, until: Time) -> Limits {
        let kill_at = before(until, self.margin + self.demotion);
        Limits {
            term_at: before(kill_at, self.urgent_grace),
            kill_at,
        }
    }
}

/// The shortest time to live for which a program that gets `grace` can be stopped in time, in whole
/// milliseconds. A claim is renewed each third of it; what is left then is for the rest.
fn least_ttl(renewal: Duration, grace: Duration, drift_ppm: u32) -> Duration {
    ttl_with_room(renewal + grace + KILL_MARGIN, RENEWALS, drift_ppm)
}

/// The shortest time to live, in whole milliseconds, of which `needed` is left when a renewal is due.
fn ttl_with_room(needed: Duration, renewals: u32, drift_ppm: u32) -> Duration {
    // A claim lasts ttl·(1−ρ)/(1+ρ): the holder's clock may be slow, all others fast. One of n
    // intervals less, that is ttl·((n−1)−(n+1)·ρ)/(n·(1+ρ)).
    let (n, drift) = (
        u128::from(renewals),
        u128::from(drift_ppm.min(MOST_DRIFT_PPM)),
    );
    let (dividend, divisor) = (
        n * (1_000_000 + drift),
        (n - 1) * 1_000_000 - (n + 1) * drift,
    );
    let micros = (u128::from(micros(needed)) * dividend).div_ceil(divisor);
    Duration::from_millis(u64::try_from(micros.div_ceil(1_000)).unwrap_or(u64::MAX))
}

fn whole_ms(time: Duration) -> Duration {
    Duration::from_millis(micros(time) / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRIFT: u32 = 1_000;

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Round trip, grace and kill margin are two thirds, and 0.3 % is for the drift of two clocks.
    #[test]
    fn the_least_ttl_follows_from_the_grace() {
        assert_eq!(
            least_ttl(ROUND_TRIP, secs(5), 0),
            Duration::from_millis(10_500)
        );
        assert_eq!(
            least_ttl(ROUND_TRIP, secs(5), DRIFT),
            Duration::from_millis(10_532)
        );
        assert_eq!(
            least_ttl(ROUND_TRIP, secs(0), DRIFT),
            Duration::from_millis(3_010)
        );
        assert_eq!(
            least_ttl(ROUND_TRIP, secs(60), 100_000),
            Duration::from_millis(127_875)
        );
    }

    #[test]
    fn the_default_ttl_grows_only_where_renewals_are_slow() {
        let timing = Timing::new(secs(5), None, DRIFT).unwrap();
        let fast = Duration::from_millis(900);
        assert_eq!(timing.ttl_for(fast, DRIFT), timing.ttl);
        assert!(timing.allows(fast, DRIFT));

        assert!(!timing.allows(secs(3), DRIFT));
        let ttl = timing.ttl_for(secs(3), DRIFT);
        assert!(Timing { ttl, ..timing }.allows(secs(6), DRIFT));
    }

    /// Just before it is renewed, the least claim has all that its end needs, and no more.
    #[test]
    fn a_least_claim_has_time_for_its_end_when_it_is_renewed() {
        for (grace, drift) in [(0, 0), (5_000, 1_000), (60_000, 100), (1_234, 99_999)] {
            let grace = Duration::from_millis(grace);
            let ttl = least_ttl(ROUND_TRIP, grace, drift).as_secs_f64();
            let rho = f64::from(drift) / 1e6;
            let left = ttl * (1.0 - rho) / (1.0 + rho) - ttl / 3.0;
            let spare = left - (ROUND_TRIP + grace + KILL_MARGIN).as_secs_f64();
            assert!(
                (-1e-6..0.002).contains(&spare),
                "{grace:?} {drift}: {spare}"
            );
        }
    }

    #[test]
    fn a_shorter_ttl_is_refused_with_the_least() {
        let refused = Timing::new(secs(5), Some(Duration::from_millis(10_531)), DRIFT);
        let message = refused.unwrap_err();
        assert!(message.contains("--ttl 10532ms"), "{message}");
        let least = Timing::new(secs(5), Some(Duration::from_millis(10_532)), DRIFT);
        assert_eq!(least.unwrap().ttl, Duration::from_millis(10_532));
        assert_eq!(
            Timing::new(secs(5), None, DRIFT).unwrap().ttl,
            Duration::from_millis(14_532)
        );
    }

    #[test]
    fn the_demotion_has_a_grace_of_its_own_as_far_as_the_ttl_allows() {
        let until = Time(100_000_000);
        for (ttl_ms, kept_ms) in [
            (None, 5_000),
            (Some(22_055), 5_000),
            (Some(19_000), 2_969),
            (Some(15_000), 311),
            (Some(14_532), 0),
            (Some(10_532), 0),
        ] {
            let ttl = ttl_ms.map(Duration::from_millis);
            let timing = Timing::with_demotion(secs(5), ttl, DRIFT).unwrap();
            let limits = timing.limits(until);
            assert_eq!(limits.kill_at.since(limits.term_at), secs(5));
            let kept = until.since(limits.kill_at) - KILL_MARGIN;
            assert_eq!(kept.as_millis(), kept_ms, "{ttl:?}");
            let warning = timing.too_short_to_demote(DRIFT).unwrap_or_default();
            assert_eq!(
                warning.contains("--ttl 22055ms"),
                kept_ms < 5_000,
                "{warning}"
            );
        }
    }

    /// Whatever the failover time: an election and the claim fit into it, and the program outlasts the election.
    #[test]
    fn the_times_that_follow_from_a_failover_time_fit_into_it() {
        for (ms, has_demotion) in [500, 1_000, 2_000, 15_000, 120_000, 1_800_000]
            .into_iter()
            .flat_map(|ms| [(ms, false), (ms, true)])
        {
            let failover = Duration::from_millis(ms);
            let timing = Timing::for_failover(failover, None, None, has_demotion, DRIFT).unwrap();
            let election = failover * 3 / 10;
            assert!(election + timing.ttl < failover, "{timing:?}");
            let renewal_due = Time(0) + timing.ttl / timing.renewals;
            let limits = timing.limits(Time(0) + timing.ttl);
            assert!(limits.term_at > renewal_due + election, "{timing:?}");
            assert_eq!(timing.renewals == RENEWALS, ms >= 120_000, "{timing:?}");
        }
    }

    #[test]
    fn a_grace_that_does_not_fit_is_refused_with_a_failover_time_that_does() {
        for (grace, has_demotion) in [(1, false), (5, false), (5, true), (90, true)] {
            let timing = |failover| {
                Timing::for_failover(secs(failover), Some(secs(grace)), None, has_demotion, DRIFT)
            };
            let message = timing(2).unwrap_err();
            let (_, advice) = message.split_once("use --failover ").unwrap();
            let advised = advice.split_once('s').unwrap().0.parse().unwrap();
            assert_eq!(timing(advised).unwrap().urgent_grace, secs(grace));
        }
    }

    #[test]
    fn a_grace_of_zero_needs_no_room_for_the_demotion() {
        let timing = Timing::with_demotion(secs(0), Some(secs(4)), DRIFT).unwrap();
        assert_eq!(timing.too_short_to_demote(DRIFT), None);
    }

    #[test]
    fn sigterm_leaves_the_grace_and_sigkill_the_margin() {
        let timing = Timing::new(secs(5), None, DRIFT).unwrap();
        let until = Time(100_000_000);
        let limits = timing.limits(until);
        assert_eq!(until.since(limits.kill_at), KILL_MARGIN);
        assert_eq!(limits.kill_at.since(limits.term_at), secs(5));
        // Too close to the start of the clock: at once.
        assert_eq!(timing.limits(Time(5)).term_at, Time(0));
    }
}
