//! Whether exit code 0 is a failure, for a program without a check.
//!
//! A job ends with 0 and is repeated. A pipeline whose first part has died ends with 0 too. Only their past tells them
//! apart: the job has always ended, and the pipeline used to keep running.

use std::time::Duration;

use crate::back_off::{LEAST_PROOF, STABLE, STARTED_WELL};

/// A run has ended early only if another was so many times as long.
const EARLY_FACTOR: u32 = 5;

/// So many ends of short runs show that the program is a job.
const JOB_ENDS: u32 = 2;

/// What one machine has seen of how long the program runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lifespan {
    /// The longest run, here or on another machine.
    longest: Duration,
    short_runs: u32,
}

impl Lifespan {
    /// Whether the program is taken for a job that ends and is repeated.
    pub(super) fn is_job(self) -> bool {
        self.short_runs >= JOB_ENDS
    }

    /// The program has run for so long without an end.
    pub(super) fn has_lasted(&mut self, time: Duration) {
        self.longest = self.longest.max(time);
    }

    /// Another machine takes the program for a job.
    pub(super) fn is_job_elsewhere(&mut self) {
        *self = Lifespan::default();
    }

    /// Counts a run that has ended with exit code 0, and returns whether it is a failure.
    pub(super) fn ends_early(&mut self, run: Duration) -> bool {
        let is_short = run < LEAST_PROOF && LEAST_PROOF.max(run * EARLY_FACTOR) <= self.longest;
        if is_short && !self.is_job() {
            return true;
        }
        self.has_lasted(run);
        self.short_runs = match run {
            _ if run >= STABLE => 0,
            _ => self
                .short_runs
                .saturating_add(u32::from(run < STARTED_WELL)),
        };
        false
    }
}

#[test]
fn only_a_program_that_used_to_keep_running_ends_early() {
    for (seconds, early) in [
        (&[0, 0, 0, 30, 0][..], 0),
        (&[8, 7, 0, 9, 0], 0),
        (&[300, 200, 20], 0),
        (&[8, 0, 0, 0], 3),
        (&[86_400, 86_400, 3, 3], 2),
        (&[0, 0, 86_400, 0], 1),
    ] {
        let mut lifespan = Lifespan::default();
        let failures = seconds
            .iter()
            .filter(|run| lifespan.ends_early(Duration::from_secs(**run)));
        assert_eq!(failures.count(), early, "{seconds:?}");
    }
}
