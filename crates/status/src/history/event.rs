//! One event of a service, and its words.

use std::fmt;

use raft::Time;
use serde::{Deserialize, Serialize};

use crate::record::MoveReason;

/// An event in a service's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceEvent {
    /// The kind of event.
    pub kind: EventKind,
    /// The active machine, or the standby if the event concerns one.
    pub machine: String,
    /// The previously active machine, for a start or a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The reason why the claim ended, if known, for a start, a move or a stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<MoveReason>,
    /// A description of the cause, which may include the output of a check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// For a failure, the last lines of the program's stderr, as plain text. They are those of the latest repetition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<String>,
    /// The time of the event by the active machine's clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// How often the event has repeated. Only failures and changes of a standby are counted.
    pub count: u32,
    /// When it happened last.
    pub last_ms: u64,
    /// The total downtime. `None` until the service works again, or if no machine saw it stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_ms: Option<u64>,
    /// Whether `down_ms` is only an upper bound, because the machine vanished at an unknown time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub down_is_bound: bool,
    /// The fencing token of the claim under which it happened first.
    pub token: u64,
    /// The event and its cause, as a clause that follows the service's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub text: String,
}

/// The kinds of [`ServiceEvent`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum EventKind {
    /// The service started, and no machine was active before.
    Started,
    /// The service moved to another machine.
    Moved,
    /// The program has crashed or failed its check.
    Failed,
    /// The program was started again under the same claim, without a failure.
    Restarted,
    /// The program works again. This is not stored in the history, where the previous event gets the downtime instead.
    Recovered,
    /// The program has ended, and no successor was known.
    Stopped,
    /// The service was paused.
    Paused,
    /// The service was resumed.
    Resumed,
    /// A standby is no longer ready.
    StandbyLost,
    /// A standby is ready again.
    StandbyBack,
    /// A drill has passed.
    DrillPassed,
    /// A drill has failed.
    DrillFailed,
    /// An event from a newer version.
    #[default]
    #[serde(other)]
    Other,
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl ServiceEvent {
    /// An event without a time.
    #[doc(hidden)]
    pub fn new(kind: EventKind, machine: &str, cause: Option<String>) -> ServiceEvent {
        ServiceEvent {
            kind,
            machine: machine.to_owned(),
            cause,
            count: 1,
            ..ServiceEvent::default()
        }
    }

    /// Formats the downtime, as in `0.4s` or `up to 8.1s`.
    pub fn down_in_words(&self) -> Option<String> {
        Some(down_in_words(self.down_ms?, self.down_is_bound))
    }

    /// Sets the time from that of the monotonic clock. The wall clock may have been set in between.
    #[doc(hidden)]
    pub fn at(self, at: Time, now: Time, wall_ms: u64) -> ServiceEvent {
        let at_ms = wall_ms.saturating_sub(millis(now.since(at)));
        ServiceEvent {
            at_ms,
            last_ms: at_ms,
            ..self
        }
    }

    /// Fills in the description.
    #[doc(hidden)]
    pub fn with_text(self) -> ServiceEvent {
        let (machine, from) = (&self.machine, self.from.as_deref().unwrap_or_default());
        let what = match self.kind {
            EventKind::Moved => format!("moved from {from} to {machine}"),
            EventKind::Recovered => format!("works again on {machine}"),
            EventKind::StandbyLost => "lost a standby".to_owned(),
            EventKind::StandbyBack => format!("has its standby {machine} back"),
            EventKind::DrillPassed => "passed a drill".to_owned(),
            EventKind::DrillFailed => "failed a drill".to_owned(),
            EventKind::Other => format!("had an event on {machine}"),
            kind => format!("{kind} on {machine}"),
        };
        let text = match &self.cause {
            Some(cause) => format!("{what}: {cause}"),
            None => what,
        };
        ServiceEvent { text, ..self }
    }

    pub(super) fn without_text(self) -> ServiceEvent {
        ServiceEvent {
            text: String::new(),
            ..self
        }
    }

    /// Adds the downtime that ended with `recovery`.
    #[doc(hidden)]
    pub fn add_down_time(&mut self, recovery: &ServiceEvent) {
        if let Some(down_ms) = recovery.down_ms {
            self.down_ms = Some(self.down_ms.unwrap_or(0).saturating_add(down_ms));
            self.down_is_bound |= recovery.down_is_bound;
        }
    }

    /// Whether it changes where the service runs.
    pub(super) fn places(&self) -> bool {
        matches!(
            self.kind,
            EventKind::Started | EventKind::Moved | EventKind::Stopped
        )
    }

    /// Whether a broken program causes it again and again.
    #[doc(hidden)]
    pub fn is_of_failure(&self) -> bool {
        self.kind == EventKind::Failed
            || self.kind == EventKind::Moved && self.reason == Some(MoveReason::Failed)
    }

    /// Whether repetitions are counted, so that they do not push older events out.
    pub(super) fn may_repeat(&self) -> bool {
        self.is_of_failure() || matches!(self.kind, EventKind::StandbyLost | EventKind::StandbyBack)
    }

    /// Whether the programs' last words differ only in numbers.
    #[doc(hidden)]
    pub fn has_like_output(&self, other: &ServiceEvent) -> bool {
        let letters =
            |it: &ServiceEvent| Some(it.output.last()?.replace(|c: char| c.is_ascii_digit(), ""));
        letters(self) == letters(other)
    }

    /// Whether the two differ only in their times, and in numbers of their causes: output often has a time or a pid.
    #[doc(hidden)]
    pub fn is_like(&self, other: &ServiceEvent) -> bool {
        let letters = |event: &ServiceEvent| {
            event
                .cause
                .as_ref()
                .map(|it| it.replace(|c: char| c.is_ascii_digit(), ""))
        };
        (self.kind, &self.machine, &self.from, self.reason)
            == (other.kind, &other.machine, &other.from, other.reason)
            && letters(self) == letters(other)
    }
}

/// Converts a time to milliseconds, saturating.
pub fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn down_in_words(ms: u64, is_bound: bool) -> String {
    let (seconds, bound) = (ms / 1_000, if is_bound { "up to " } else { "" });
    match seconds {
        0 => format!("{bound}{ms}ms"),
        1..60 => format!("{bound}{seconds}.{}s", ms % 1_000 / 100),
        60..3_600 => format!("{bound}{}m {}s", seconds / 60, seconds % 60),
        _ => format!("{bound}{}h {}m", seconds / 3_600, seconds % 3_600 / 60),
    }
}
