//! Whether exit code 0 is a failure, for a program without a check.
//!
//! A job ends with 0 and is repeated. A pipeline whose first part has died ends with 0 too. Only their past tells them
//! apart: the job has always ended, and the pipeline used to keep running.
//!
//! A program that has never run for ten minutes is also taken for a job, once its quick exits have counted as failures a
//! few times. With a check, none of this applies: the check continues between the runs and decides.

use std::time::Duration;

use status::{LEAST_PROOF, STABLE};

use crate::back_off::STARTED_WELL;

/// The failure of a program that ends early.
pub(super) const ENDS_EARLY: &str = "it ends early with exit code 0, although it used to keep running; if it is meant to end and repeat, give it a check";

/// A run has ended early if it is shorter than the time, and another was so many times as long.
const EARLY: [(Duration, u32); 2] = [(LEAST_PROOF, 5), (STARTED_WELL, 100)];

/// A program that has run for so long is no job, whatever it did before.
const NO_JOB: Duration = Duration::from_hours(6);

/// So many ends of short runs show that the program is a job.
const JOB_ENDS: u32 = 2;

/// What one machine has seen of how long the program runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lifespan {
    /// The longest run, here or on another machine.
    longest: Duration,
    short_runs: u32,
    is_job_elsewhere: bool,
}

impl Lifespan {
    /// Whether the program is taken for a job that ends and is repeated.
    pub(super) fn is_job(self) -> bool {
        self.short_runs >= JOB_ENDS
    }

    /// The program has run for so long without an end.
    pub(super) fn has_lasted(&mut self, time: Duration) {
        if time >= NO_JOB {
            *self = Lifespan::default();
        }
        self.longest = self.longest.max(time);
    }

    /// Another machine takes the program for a job.
    pub(super) fn is_job_elsewhere(&mut self) {
        self.is_job_elsewhere = true;
    }

    /// Counts a run that has ended with exit code 0, and returns whether it is a failure.
    pub(super) fn ends_early(&mut self, run: Duration) -> bool {
        let is_short = |&(limit, factor): &(Duration, u32)| {
            run < limit && LEAST_PROOF.max(run * factor) <= self.longest
        };
        if EARLY.iter().any(is_short) && !self.is_job() && !self.is_job_elsewhere {
            // A job's first run may have had a backlog, so the evidence of a few minutes wears off.
            if self.longest < STABLE {
                self.longest -= self.longest / 10;
            }
            return true;
        }
        self.has_lasted(run);
        self.short_runs = self
            .short_runs
            .saturating_add(u32::from(run < STARTED_WELL));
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
        (&[6, 0, 0, 0, 0, 0], 2),
        (&[0, 0, 900, 0], 0),
        (&[86_400, 10, 10, 10], 3),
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
