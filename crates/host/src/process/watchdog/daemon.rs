//! Whether a program goes on as a daemon after its first process has ended: pure.
//!
//! A daemon forks at its start, lets the first process end with 0, and calls `setsid`. All three signs are
//! required, so that a helper that a program leaves behind does not keep it from being started again.

use std::time::Duration;

use raft_over_mqtt::coordination::Time;

/// How long after its start a program can still put itself into the background. Short, because a job
/// that leaves an ssh-agent behind looks the same.
const START_UP: Duration = Duration::from_secs(5);

/// How long the child may take to call `setsid`: `daemon(3)` ends the parent first.
const DETACHING: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Daemon {
    /// The program ends with its first process, or has ended.
    #[default]
    No,
    /// The first process runs.
    Possible {
        until: Time,
    },
    /// The first process has ended, and what it left is still in its session.
    Detaching {
        until: Time,
    },
    Running,
}

/// The remaining processes of a program whose first process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    Nothing,
    /// Only processes in the session that the program was started in.
    Attached,
    /// A process in a session of its own.
    Detached,
}

impl Daemon {
    pub(super) fn possible(start: Time) -> Daemon {
        Daemon::Possible {
            until: start + START_UP,
        }
    }

    /// The next state, at each look after the first process has ended with `code`.
    pub(super) fn step(self, code: u8, left: Left, now: Time) -> Daemon {
        match (self, left) {
            (Daemon::No, _) | (_, Left::Nothing) => Daemon::No,
            (Daemon::Possible { until }, _) if code != 0 || now >= until => Daemon::No,
            (_, Left::Detached) => Daemon::Running,
            (Daemon::Possible { .. }, Left::Attached) => Daemon::Detaching {
                until: now + DETACHING,
            },
            (Daemon::Detaching { until }, Left::Attached) if now < until => self,
            (Daemon::Detaching { .. } | Daemon::Running, Left::Attached) => Daemon::No,
        }
    }

    /// When to look again: no event tells of a `setsid`.
    pub(super) fn deadline(self) -> Option<Time> {
        match self {
            Daemon::Detaching { until } => Some(until),
            Daemon::No | Daemon::Possible { .. } | Daemon::Running => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Left::{Attached, Detached, Nothing};
    use super::*;

    #[test]
    fn only_an_early_success_with_a_detached_process_is_a_daemon() {
        for (code, looks, expected) in [
            (0, &[(5, Detached)][..], Daemon::Running),
            (
                0,
                &[(5, Attached), (500, Attached), (1_005, Detached)],
                Daemon::Running,
            ),
            (0, &[(5, Detached), (900_000, Detached)], Daemon::Running),
            (0, &[(5, Detached), (9, Attached)], Daemon::No),
            (0, &[(5, Detached), (9, Nothing)], Daemon::No),
            (0, &[(5, Attached), (1_005, Attached)], Daemon::No),
            (0, &[(5, Nothing)], Daemon::No),
            (0, &[(4_999, Detached)], Daemon::Running),
            (0, &[(5_000, Detached)], Daemon::No),
            (1, &[(5, Detached)], Daemon::No),
        ] {
            let step = |daemon: Daemon, (ms, left): &(u64, Left)| {
                daemon.step(code, *left, Time(ms * 1_000))
            };
            let daemon = looks.iter().fold(Daemon::possible(Time(0)), step);
            assert_eq!(daemon, expected, "{code} {looks:?}");
        }
    }
}
