//! The back-off of a service: one record of a machine's failures, from which all waits follow.
//!
//! A program that ends is restarted in place, after a delay that doubles. After three crashes in a row, or a failed
//! check, the machine has failed and gives way to a standby. A repair or an operator's order ends all waits.
//!
//! A machine on which the program kept failing cannot know that it has been repaired, short of running the program. So
//! it becomes worth a try in two ways: once the program has worked elsewhere, which shows that the fault was the
//! machine's; and after a pause that doubles with each failed try, so that a program that fails everywhere stays put.
//! Failures of earlier outages delay only its failback, not its help for a service that is down.

use std::time::Duration;

use raft::Time;

use super::record::{Fitness, one_line};

/// After so many crashes in a row a machine has failed.
const CRASHES: u32 = 3;

/// A program that has run for so long has started well.
const STARTED_WELL: Duration = Duration::from_secs(60);

/// The shortest run that counts as proof that the program works.
pub(super) const LEAST_PROOF: Duration = Duration::from_secs(5);

/// A run is proof only if it is so many times longer than the runs that failed.
const PROOF_FACTOR: u32 = 3;

/// The first pause before a machine that gave way is fit again.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(32 * 60);

/// The first delay before a program is restarted in place.
const FIRST_RESTART: Duration = Duration::from_millis(100);
const LONGEST_RESTART: Duration = Duration::from_secs(30);

/// After so many tries in vain an outage is a long one, which only a program that has started well ends.
const LONG_OUTAGE: u32 = 4;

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
    /// How often the machine has given way without a good run in between.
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

    /// Counts a crash after a run of this length.
    pub(super) fn crashed(&mut self, why: &str, run: Duration) {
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
    pub(super) fn unhealthy(&mut self, why: &str, run: Duration) {
        self.crashed(why, run);
        self.fitness = Fitness::Failed;
    }

    /// The machine no longer holds the claim. Begins the pause after which it is fit again.
    pub(super) fn left(&mut self, now: Time) {
        self.in_a_row = 0;
        match self.fitness {
            Fitness::Fit => self.forgive(),
            _ if self.fit_at.is_some() => {}
            _ => {
                self.fit_at = Some(now + pause(self.gave_way));
                self.gave_way = self.gave_way.saturating_add(1);
            }
        }
        if self.fitness == Fitness::Failed && self.retry_at.is_none() {
            self.retry_at = Some(now + pause(self.in_vain));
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
            self.in_vain = 0;
            self.forgive();
        }
        if now >= since + STARTED_WELL {
            self.gave_way = 0;
        }
        let proved = self.why.is_some().then(|| since + self.proof());
        proved.or((self.gave_way > 0).then(|| since + STARTED_WELL))
    }

    /// This machine is a standby, and the program has worked on another one since then, if at all. Returns when to
    /// call again.
    pub(super) fn waits(&mut self, works_since: Option<Time>, now: Time) -> Option<Time> {
        if self.fit_at.is_some_and(|at| now >= at) {
            self.forgive();
        }
        let started_well = works_since.map(|since| since + STARTED_WELL);
        if started_well.is_some_and(|at| now >= at) {
            self.in_vain = 0;
        }
        let retry_at = self.retry_at.filter(|_| self.fitness == Fitness::Failed);
        if retry_at.is_some_and(|at| now >= at) {
            self.fitness = Fitness::Doubtful;
        }
        let proved = works_since.map(|since| since + self.proof());
        if self.why.is_some() && proved.is_some_and(|at| now >= at) {
            self.in_vain = 0;
        }
        if self.fitness == Fitness::Failed && proved.is_some_and(|at| now >= at) {
            self.fitness = Fitness::Doubtful;
        }
        let proved = proved.filter(|_| self.fitness == Fitness::Failed);
        let retry_at = retry_at.filter(|_| self.fitness == Fitness::Failed);
        let started_well = started_well.filter(|_| self.in_vain > 0);
        [proved, started_well, self.fit_at, retry_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Makes the machine fit. The length of its next pause stays.
    pub(super) fn forgive(&mut self) {
        *self = BackOff {
            total: self.total,
            restart_at: self.restart_at,
            restarts: self.restarts,
            gave_way: self.gave_way,
            in_vain: self.in_vain,
            ..BackOff::default()
        };
    }

    /// Makes the machine fit after a repair: its next failure is the first of a new outage.
    pub(super) fn repaired(&mut self) {
        self.clear_restart_delay();
        self.in_vain = 0;
        self.forgive();
    }

    fn proof(&self) -> Duration {
        if self.in_vain >= LONG_OUTAGE {
            return STARTED_WELL;
        }
        (self.longest_run * PROOF_FACTOR).clamp(LEAST_PROOF, STARTED_WELL)
    }
}

/// The pause of a machine that has had so many pauses before.
pub(super) fn pause(earlier: u32) -> Duration {
    doubled(FIRST_PAUSE, earlier).min(LONGEST_PAUSE)
}

fn doubled(first: Duration, times: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times))
}
