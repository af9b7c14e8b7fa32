//! The back-off of a service: one record of a machine's failures, from which all waits follow.
//!
//! A program that ends is restarted in place, after a delay that doubles. After three crashes in a row, or a failed
//! check, the machine has failed and gives way to a standby. A repair or an operator's order ends all waits.
//!
//! A machine on which the program kept failing cannot know that it has been repaired, short of running the program. While
//! the service works nowhere a try costs nothing, so the failed machines take turns, at most half a minute apart. While
//! it works elsewhere a try interrupts it, so the pause before a failback doubles with each one that fails.

use std::time::Duration;

use raft::Time;
use status::{Fitness, LEAST_PROOF, STABLE, one_line};

/// After so many crashes in a row a machine has failed.
pub(super) const CRASHES: u32 = 3;

/// A program that has run for so long has started well.
pub(super) const STARTED_WELL: Duration = Duration::from_mins(1);

/// A run is proof only if it is so many times longer than the runs that failed.
const PROOF_FACTOR: u32 = 3;

/// The first pause before a machine that gave way is fit again.
const FIRST_PAUSE: Duration = Duration::from_mins(1);
const LONGEST_PAUSE: Duration = Duration::from_hours(24);

/// The first pause before a failed machine takes over from one that fails too. It grows to [`LONGEST_RESTART`].
const FIRST_RETRY: Duration = Duration::from_secs(15);

/// The first delay before a program is restarted in place.
const FIRST_RESTART: Duration = Duration::from_millis(100);
const LONGEST_RESTART: Duration = Duration::from_secs(30);

/// One machine's record of failures.
#[derive(Clone, Debug, Default)]
pub(super) struct BackOff {
    /// All failures so far.
    pub(super) total: u64,
    /// The cause of the latest failure that still counts.
    pub(super) why: Option<String>,
    pub(super) fitness: Fitness,
    /// The program is not started here before this time.
    pub(super) restart_at: Time,
    /// Restarts in place since the program last started well, whatever its exit code.
    restarts: u32,
    /// Crashes since the program last proved that it works.
    in_a_row: u32,
    /// The longest of those runs, among the ones that had not started well.
    longest_run: Duration,
    /// The longest time that one of them took to get ready.
    longest_start: Duration,
    /// The claim under which the machine failed. Only a good run here or a repair clears it; time does not.
    pub(super) failed_token: Option<u64>,
    /// How often the machine has given way without a stable run in between. One outage counts once.
    gave_way: u32,
    fit_at: Option<Time>,
    /// How often it has given way since the program last worked on any machine.
    in_vain: u32,
    /// When it takes over again from a machine that fails too.
    retry_at: Option<Time>,
}

impl BackOff {
    /// Delays the next start after a run of this length, which has ended or failed unasked.
    pub(super) fn delay_restart(&mut self, run: Duration, now: Time) {
        if run >= STARTED_WELL {
            self.restarts = 0;
        }
        self.restart_at = now + doubled(FIRST_RESTART, self.restarts).min(LONGEST_RESTART);
        self.restarts = self.restarts.saturating_add(1);
    }

    /// Lets the next start happen at once.
    pub(super) fn clear_restart_delay(&mut self) {
        (self.restarts, self.restart_at) = (0, Time(0));
    }

    /// Counts a crash after a run of this length, of which the program took `start` to get ready.
    pub(super) fn crashed(&mut self, why: &str, run: Duration, start: Duration) {
        self.longest_start = self.longest_start.max(start);
        self.total += 1;
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.why = Some(one_line(why));
        self.retry_at = None;
        self.fit_at = None;
        if run < STARTED_WELL {
            self.longest_run = self.longest_run.max(run);
        }
        if self.in_a_row >= CRASHES {
            self.fitness = Fitness::Failed;
        }
    }

    /// Counts a failed check. That is final at once: the check has had several tries.
    pub(super) fn unhealthy(&mut self, why: &str, run: Duration, start: Duration) {
        self.crashed(why, run, start);
        self.fitness = Fitness::Failed;
    }

    /// The machine no longer holds the claim with this token. Begins the pause after which it is fit again.
    pub(super) fn left(&mut self, token: Option<u64>, now: Time) {
        self.in_a_row = 0;
        match self.fitness {
            Fitness::Fit => self.forgive(),
            _ if self.fit_at.is_some() => {}
            _ => {
                self.gave_way = self.gave_way.saturating_add(u32::from(self.in_vain == 0));
                self.fit_at = Some(now + pause(self.gave_way.saturating_sub(1)));
            }
        }
        if self.fitness == Fitness::Failed && self.retry_at.is_none() {
            self.failed_token = token;
            self.retry_at = Some(now + doubled(FIRST_RETRY, self.in_vain).min(LONGEST_RESTART));
            self.in_vain = self.in_vain.saturating_add(1);
        }
    }

    /// The program has stepped down: others are to come first for a while.
    pub(super) fn stepped_down(&mut self, now: Time) {
        self.fitness = self.fitness.min(Fitness::Doubtful);
        self.fit_at = Some(now + FIRST_PAUSE);
    }

    /// The program has worked on this machine since then. Returns when to call again.
    pub(super) fn works_here(&mut self, since: Time, now: Time) -> Option<Time> {
        if now >= since + self.proof() {
            (self.in_vain, self.failed_token) = (0, None);
            self.forgive();
        }
        if now >= since + STABLE {
            self.gave_way = 0;
        }
        let proved = self.why.is_some().then(|| since + self.proof());
        proved.or((self.gave_way > 0).then(|| since + STABLE))
    }

    /// This machine is a standby, and the program has worked on another one since then, if at all. `is_its_turn`: no
    /// other standby has waited longer since it failed. Returns when to call again.
    pub(super) fn waits(
        &mut self,
        works_since: Option<Time>,
        is_its_turn: bool,
        now: Time,
    ) -> Option<Time> {
        let is_due = |at: Option<Time>| at.is_some_and(|at| now >= at);
        let proved = works_since.map(|since| since + self.proof());
        if is_due(proved) || is_its_turn && is_due(self.retry_at) {
            self.fitness = self.fitness.max(Fitness::Doubtful);
        }
        // During an outage, a machine that became fit would jump the turns.
        if is_due(self.fit_at) && (is_due(proved) || self.failed_token.is_none()) {
            self.in_vain = 0;
            self.forgive();
        }
        let proved = proved.filter(|_| self.fitness != Fitness::Fit);
        let times = [proved, self.fit_at, self.retry_at].into_iter().flatten();
        times.filter(|at| *at > now).min()
    }

    /// Makes the machine fit. The length of its next pause stays, and so does the record of a failed try.
    fn forgive(&mut self) {
        *self = BackOff {
            total: self.total,
            why: self.failed_token.and(self.why.take()),
            failed_token: self.failed_token,
            restart_at: self.restart_at,
            restarts: self.restarts,
            gave_way: self.gave_way,
            in_vain: self.in_vain,
            ..BackOff::default()
        };
    }

    /// Lets the machine be tried at once, although nothing shows that it is repaired.
    pub(super) fn end_waits(&mut self) {
        self.clear_restart_delay();
        (self.gave_way, self.in_vain) = (0, 0);
        self.forgive();
    }

    /// Forgets all failures after a repair.
    pub(super) fn repaired(&mut self) {
        *self = BackOff {
            total: self.total,
            ..BackOff::default()
        };
    }

    /// How long the program must work to outweigh its failures. A slow start counts as downtime.
    fn proof(&self) -> Duration {
        let by_runs = (self.longest_run * PROOF_FACTOR).clamp(LEAST_PROOF, STARTED_WELL);
        by_runs.max(self.longest_start.saturating_mul(PROOF_FACTOR).min(STABLE))
    }
}

/// The pause of a machine that has had so many pauses before.
pub(super) fn pause(earlier: u32) -> Duration {
    doubled(FIRST_PAUSE, earlier).min(LONGEST_PAUSE)
}

pub(super) fn doubled(first: Duration, times: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times))
}
