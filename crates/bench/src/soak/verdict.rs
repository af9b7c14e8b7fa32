//! Whether all was well, and by which bounds.

use std::time::Duration;

use testkit::Usage;

use super::growth::{Course, Growth};
use super::load::{self, Outcome};
use super::visits;
use crate::table::{per_second, rough_milliseconds as milliseconds};

/// How late a watch may be, beyond what the machine's timer was late in the same ten seconds.
const LATEST_WATCH: Duration = Duration::from_millis(250);

/// What the memory of a process may seem to grow by while nothing does. It jumps up and down by a copy of
/// what is saved (6 MB of state, 4 MB of history), and a line through jumps can rise by half of one.
const MEMORY_MIB: f64 = 5.0;

/// What a cluster may remember of a client that wrote and left, so that a retry is applied once. It
/// remembers 4,096 of them, and fewer come in half an hour.
const REMEMBERED_MIB: f64 = 1.0 / 1024.0;

/// A segment of the log and a snapshot come before the old ones go; so do their descriptors.
const FILES: f64 = 3.0;

/// Of the writes that were due so many must have been done: less is another load.
const LEAST_DONE: f64 = 0.95;

/// How a process goes on, since it was started.
#[derive(Default)]
pub(super) struct Process {
    memory: Course,
    descriptors: Course,
    threads: Course,
    files: Course,
}

impl Process {
    pub(super) fn add(&mut self, second: f64, usage: &Usage, files: u64) {
        self.memory.add(second, usage.resident_mib);
        self.descriptors.add(second, usage.descriptors as f64);
        self.threads.add(second, usage.threads as f64);
        self.files.add(second, files as f64);
    }
}

/// The latest watch of a while; compared by what the machine does not explain.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Latest {
    beyond: Duration,
    watch: Duration,
    timer: Duration,
}

impl Latest {
    pub(super) fn of(watch: Duration, timer: Duration) -> Latest {
        Latest {
            beyond: watch.saturating_sub(timer),
            watch,
            timer,
        }
    }
}

#[derive(Default)]
pub(super) struct Verdict {
    faults: u32,
}

impl Verdict {
    pub(super) fn is_good(&self) -> bool {
        self.faults == 0
    }

    fn say(&mut self, is_good: bool, what: &str) {
        self.faults += u32::from(!is_good);
        println!("  {:<5}  {what}", if is_good { "ok" } else { "FAULT" });
    }

    pub(super) fn writes(&mut self, done: usize, elapsed: Duration, failed: u64, end: &Outcome) {
        let failed = failed + end.failures;
        self.say(
            end.lost + failed == 0,
            &format!(
                "writes lost: {}; failures outside of outages: {failed}",
                end.lost
            ),
        );
        let due = load::KEYS as f64 * elapsed.as_secs_f64();
        self.say(
            done as f64 >= LEAST_DONE * due,
            &format!(
                "writes done: {} of {} that were due",
                per_second(done as f64),
                per_second(due)
            ),
        );
    }

    pub(super) fn watches(&mut self, latest: Latest, end: &Outcome) {
        let (left_out, repeated) = (end.left_out, end.repeated);
        self.say(
            left_out + repeated == 0,
            &format!("changes that watches left out: {left_out}, told twice: {repeated}"),
        );
        let [watch, timer] = [latest.watch, latest.timer].map(milliseconds);
        let most = LATEST_WATCH.as_millis();
        self.say(
            latest.beyond <= LATEST_WATCH,
            &format!(
                "latest watch: {watch} ms after the write was done, beside a timer that was {timer} ms late; at \
                 most {most} ms more than that"
            ),
        );
    }

    pub(super) fn growth(&mut self, name: &str, process: &Process) {
        let Some(Growth { by, seconds }) = process.memory.growth() else {
            println!("  -      {name}: too short to say whether it grows");
            return;
        };
        let visits = seconds / visits::EVERY.as_secs_f64();
        let (minutes, most) = (seconds / 60.0, MEMORY_MIB + visits * REMEMBERED_MIB);
        self.say(
            by <= most,
            &format!("{name}: memory {by:+.1} MiB in the last {minutes:.0} min, at most {most:.1}"),
        );
        let others = [
            ("descriptors", &process.descriptors),
            ("threads", &process.threads),
            ("files", &process.files),
        ];
        for (what, course) in others {
            let by = course.growth().map_or(0.0, |growth| growth.by);
            self.say(
                by <= FILES,
                &format!("{name}: {what} {by:+.1}, at most {FILES:.0}"),
            );
        }
    }
}
