//! The protocol between mqraft and its watchdog: records of 17 bytes over a pair of sockets.
//!
//! ```text
//!  mqraft                       watchdog                      command
//!    │── Limits, Start ─────────────▶│                            │
//!    │                               │── fork, exec ─────────────▶│
//!    │◀───────────────── Started ────│                            │
//!    │── Limits, each renewal ──────▶│                            │
//!    │── Signal, Stop, Kill ────────▶│── signals to the group ───▶│
//!    │◀────────────────── Exited ────│◀─────────────────── exit ──│
//!    │◀──────────────────── Gone ────│  no descendant is left
//!    │── Start again, or Demote ────▶│
//!    │◀──────────────── Demoting ────│── runs `--on-demote`, also unasked
//!    │◀───────────────── Demoted ────│
//!    │── Dismiss, closes ───────────▶│  ends
//! ```
//!
//! The first record can carry descriptors (`SCM_RIGHTS`): the command's stderr, stdout and stdin.
//!
//! Whichever side closes first has died: the watchdog then kills and demotes, mqraft then takes over.
//! The command's own pid stays taken from `Started` until the next `Start` or the end of the watchdog, which
//! does not reap it before: so a signal to its group never meets a stranger.

use raft_over_mqtt::coordination::Time;
use rustix::process::{Pid, Signal};
use service::Limits;

/// The size of a record: its kind, and two numbers.
pub(crate) const RECORD: usize = 17;

/// An order from mqraft to the watchdog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instruction {
    /// When the group has to end, as far as the claim goes. Always the first order.
    Limits(Limits),
    /// Starts the command, unless the demotion has begun.
    Start,
    /// Passes a signal on.
    Signal(Signal),
    /// Ends the group: this signal now, SIGKILL then.
    Stop {
        /// The signal.
        signal: Signal,
        /// When the remaining processes are killed.
        kill_at: Time,
    },
    /// As `Stop`, where a terminal has already sent the signal to the group that is shared with mqraft.
    Interrupted {
        /// The signal.
        signal: Signal,
        /// When the remaining processes are killed.
        kill_at: Time,
    },
    /// Kills the group now.
    Kill,
    /// Runs the command for the demotion; only after `Gone`. It is killed at `kill_at` at the latest.
    Demote {
        /// When the remaining processes are killed.
        kill_at: Time,
    },
    /// Kills the command for the demotion now.
    KillDemotion,
    /// mqraft is about to close the socket, and lives on: the claim is not to be released.
    Dismiss,
}

/// A report from the watchdog to mqraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// The command runs with this pid, which is also that of its group, if it has its own.
    Started(Pid),
    /// The first process has ended, and the command goes on as a daemon, of which this is a process.
    Detached(Pid),
    /// The command has ended, with its exit code, or 128 and the signal's number; `left_behind` if other
    /// processes of it still live.
    Exited {
        /// The exit code.
        code: u8,
        /// Whether other processes of the command still run.
        left_behind: bool,
    },
    /// The watchdog ends the group by itself: it was not told in time that the claim goes on.
    Overdue,
    /// Nothing of the command is left, or it never started.
    Gone,
    /// The demotion has begun: on order, or because the claim is about to end.
    Demoting {
        /// When the remaining processes are killed.
        kill_at: Time,
    },
    /// Nothing is left of the command for the demotion, which had this exit code.
    Demoted(u8),
}

impl Instruction {
    pub(crate) fn to_record(self) -> [u8; RECORD] {
        match self {
            Instruction::Limits(Limits { term_at, kill_at }) => record(1, term_at.0, kill_at.0),
            Instruction::Signal(signal) => record(2, number(signal), 0),
            Instruction::Stop { signal, kill_at } => record(3, number(signal), kill_at.0),
            Instruction::Kill => record(4, 0, 0),
            Instruction::Start => record(5, 0, 0),
            Instruction::Demote { kill_at } => record(6, kill_at.0, 0),
            Instruction::KillDemotion => record(7, 0, 0),
            Instruction::Interrupted { signal, kill_at } => record(8, number(signal), kill_at.0),
            Instruction::Dismiss => record(9, 0, 0),
        }
    }

    /// `None` if the other side is not the one that we know.
    pub(crate) fn from_record(record: &[u8; RECORD]) -> Option<Instruction> {
        let (kind, a, b) = parts(record);
        Some(match kind {
            1 => Instruction::Limits(Limits {
                term_at: Time(a),
                kill_at: Time(b),
            }),
            2 => Instruction::Signal(signal(a)?),
            3 => Instruction::Stop {
                signal: signal(a)?,
                kill_at: Time(b),
            },
            4 => Instruction::Kill,
            5 => Instruction::Start,
            6 => Instruction::Demote { kill_at: Time(a) },
            7 => Instruction::KillDemotion,
            8 => Instruction::Interrupted {
                signal: signal(a)?,
                kill_at: Time(b),
            },
            9 => Instruction::Dismiss,
            _ => return None,
        })
    }
}

impl Report {
    pub(crate) fn to_record(self) -> [u8; RECORD] {
        match self {
            Report::Started(pid) => record(1, pid_number(pid), 0),
            Report::Exited { code, left_behind } => record(2, code.into(), left_behind.into()),
            Report::Overdue => record(3, 0, 0),
            Report::Gone => record(4, 0, 0),
            Report::Demoting { kill_at } => record(5, kill_at.0, 0),
            Report::Demoted(code) => record(6, code.into(), 0),
            Report::Detached(pid) => record(7, pid_number(pid), 0),
        }
    }

    /// `None` if the other side is not the one that we know.
    pub(crate) fn from_record(record: &[u8; RECORD]) -> Option<Report> {
        let (kind, a, b) = parts(record);
        Some(match kind {
            1 => Report::Started(pid(a)?),
            2 => Report::Exited {
                code: u8::try_from(a).ok()?,
                left_behind: b != 0,
            },
            3 => Report::Overdue,
            4 => Report::Gone,
            5 => Report::Demoting { kill_at: Time(a) },
            6 => Report::Demoted(u8::try_from(a).ok()?),
            7 => Report::Detached(pid(a)?),
            _ => return None,
        })
    }
}

fn record(kind: u8, a: u64, b: u64) -> [u8; RECORD] {
    let mut record = [0; RECORD];
    record[0] = kind;
    record[1..9].copy_from_slice(&a.to_le_bytes());
    record[9..].copy_from_slice(&b.to_le_bytes());
    record
}

fn parts(record: &[u8; RECORD]) -> (u8, u64, u64) {
    let [kind, numbers @ ..] = record;
    let number = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&numbers[at..at + 8]);
        u64::from_le_bytes(bytes)
    };
    (*kind, number(0), number(8))
}

fn number(signal: Signal) -> u64 {
    signal.as_raw().unsigned_abs().into()
}

fn signal(number: u64) -> Option<Signal> {
    Signal::from_named_raw(i32::try_from(number).ok()?)
}

fn pid_number(pid: Pid) -> u64 {
    pid.as_raw_nonzero().get().unsigned_abs().into()
}

fn pid(number: u64) -> Option<Pid> {
    Pid::from_raw(i32::try_from(number).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_is_understood() {
        let limits = Limits {
            term_at: Time(7),
            kill_at: Time(u64::MAX),
        };
        let stop = Instruction::Stop {
            signal: Signal::INT,
            kill_at: Time(9),
        };
        for order in [
            Instruction::Limits(limits),
            Instruction::Signal(Signal::HUP),
            stop,
            Instruction::Interrupted {
                signal: Signal::QUIT,
                kill_at: Time(9),
            },
            Instruction::Kill,
            Instruction::Start,
            Instruction::Demote { kill_at: Time(9) },
            Instruction::KillDemotion,
            Instruction::Dismiss,
        ] {
            assert_eq!(Instruction::from_record(&order.to_record()), Some(order));
        }
        let pid = Pid::from_raw(4_194_304).unwrap();
        for report in [
            Report::Started(pid),
            Report::Detached(pid),
            Report::Exited {
                code: 143,
                left_behind: true,
            },
            Report::Overdue,
            Report::Gone,
            Report::Demoting { kill_at: Time(9) },
            Report::Demoted(1),
        ] {
            assert_eq!(Report::from_record(&report.to_record()), Some(report));
        }
    }

    #[test]
    fn what_is_not_known_is_nothing() {
        assert_eq!(Instruction::from_record(&record(0, 0, 0)), None);
        assert_eq!(Instruction::from_record(&record(2, 0, 0)), None);
        assert_eq!(Instruction::from_record(&record(2, u64::MAX, 0)), None);
        assert_eq!(Report::from_record(&record(1, 0, 0)), None);
        assert_eq!(Report::from_record(&record(2, 256, 0)), None);
    }
}
