//! Decides when work that cannot be stopped has to end its process.

use std::time::Duration;

/// How long work may hang beyond its stall timeout while another node waits for it.
pub const HANG_GRACE: Duration = Duration::from_mins(1);

/// The state of running work, and of its right to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkState {
    /// No other node can have started.
    Covered {
        /// The work has blocked for longer than its stall timeout.
        is_stalled: bool,
        /// A successor or a shutdown waits for it to return.
        is_awaited: bool,
    },
    /// Its lease has ended.
    Uncovered,
}

/// Why a process has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overrun {
    /// The work keeps a successor or a shutdown waiting.
    Hung,
    /// The work may overlap with its successor's.
    Outlasted,
}

/// Times one run of some work.
///
/// The timer adds up the watchdog's polling intervals instead of reading a clock, so the time in which the process was
/// suspended does not count.
#[derive(Clone, Debug, Default)]
pub struct OverrunTimer {
    stuck_for: Option<Duration>,
    uncovered_for: Option<Duration>,
}

impl OverrunTimer {
    /// Takes the state of the work, `interval` after the last look.
    pub fn look(
        &mut self,
        state: WorkState,
        interval: Duration,
        stall_timeout: Duration,
    ) -> Option<Overrun> {
        let advanced = |time: Option<Duration>| time.map_or(Duration::ZERO, |it| it + interval);
        let WorkState::Covered {
            is_stalled,
            is_awaited,
        } = state
        else {
            let time = *self.uncovered_for.insert(advanced(self.uncovered_for));
            return (time >= stall_timeout).then_some(Overrun::Outlasted);
        };
        // A lease that resumes has had no successor.
        self.uncovered_for = None;
        let time = advanced(self.stuck_for).max(stall_timeout * u32::from(is_stalled));
        self.stuck_for = (is_stalled || is_awaited).then_some(time);
        (is_awaited && time >= stall_timeout.saturating_add(HANG_GRACE)).then_some(Overrun::Hung)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn covered(is_stalled: bool, is_awaited: bool) -> WorkState {
        WorkState::Covered {
            is_stalled,
            is_awaited,
        }
    }

    /// Polls once a second, with each state lasting the given number of seconds. Returns the first overrun and its time.
    fn verdict(states: &[(WorkState, usize)]) -> Option<(usize, Overrun)> {
        let mut timer = OverrunTimer::default();
        let looks = (states.iter()).flat_map(|(state, count)| std::iter::repeat_n(*state, *count));
        let (interval, stall_timeout) = (Duration::from_secs(1), Duration::from_secs(8));
        let mut verdicts = looks
            .map(|it| timer.look(it, interval, stall_timeout))
            .enumerate();
        verdicts.find_map(|(second, verdict)| Some((second, verdict?)))
    }

    #[test]
    fn work_that_nobody_waits_for_may_hang_for_ever() {
        let hanging = (covered(true, false), 1_000);
        assert_eq!(verdict(&[hanging]), None);
        let awaited = (covered(true, true), 1);
        assert_eq!(verdict(&[hanging, awaited]), Some((1_000, Overrun::Hung)));
    }

    #[test]
    fn awaited_work_gets_a_minute_beyond_its_stall_timeout() {
        let stalled = [(covered(true, true), 100)];
        assert_eq!(verdict(&stalled), Some((60, Overrun::Hung)));
        let deaf = [(covered(false, true), 100)];
        assert_eq!(verdict(&deaf), Some((68, Overrun::Hung)));
        let (awaited, free) = ((covered(false, true), 60), (covered(false, false), 1));
        assert_eq!(verdict(&[awaited, free, awaited]), None);
    }

    #[test]
    fn work_may_outlast_its_lease_by_one_stall_timeout() {
        let late = (WorkState::Uncovered, 8);
        assert_eq!(verdict(&[late, (covered(false, false), 1), late]), None);
        assert_eq!(verdict(&[late, late]), Some((8, Overrun::Outlasted)));
    }
}
