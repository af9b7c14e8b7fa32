//! One event of a service, and its words.

use std::fmt;

use raft::Time;
use serde::{Deserialize, Serialize};

use crate::record::MoveReason;

/// Something that has happened to a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServiceEvent {
    /// The kind of event.
    pub kind: EventKind,
    /// The holder; for an event of a standby, the standby.
    pub machine: String,
    /// Of a start or a move: the holder before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Of a start, a move or a stop: why a claim has ended, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<MoveReason>,
    /// The cause as a clause for people. It may hold the output of a check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// When, in milliseconds since 1970 by the holder's clock.
    pub at_ms: u64,
    /// How often it has happened. Only failures and changes of a standby are counted so.
    pub count: u32,
    /// When it happened last.
    pub last_ms: u64,
    /// For how long the service did no work, in all. `None` until it works again, and where no machine has seen it stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_ms: Option<u64>,
    /// `down_ms` is an upper bound: nobody knows when a machine that vanished stopped working.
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
    /// A machine has got the service, and no other had it before.
    Started,
    /// A machine has got the service after another.
    Moved,
    /// The program has crashed or failed its check.
    Failed,
    /// The program was started again under the same claim, without a failure.
    Restarted,
    /// The program works again. A history has no such event: the one before gets the time without work.
    Recovered,
    /// The program has ended, and no successor was known.
    Stopped,
    /// The holder has begun a pause.
    Paused,
    /// The holder has ended a pause.
    Resumed,
    /// A standby is no longer ready.
    StandbyLost,
    /// A standby is ready again.
    StandbyBack,
    /// A drill has passed.
    DrillPassed,
    /// A drill has failed.
    DrillFailed,
    /// A kind of a later version.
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
    pub(crate) fn new(kind: EventKind, machine: &str, cause: Option<String>) -> ServiceEvent {
        ServiceEvent {
            kind,
            machine: machine.to_owned(),
            cause,
            count: 1,
            ..ServiceEvent::default()
        }
    }

    /// The time without work, such as `0.4s` or `up to 8.1s`.
    pub fn down_in_words(&self) -> Option<String> {
        Some(down_in_words(self.down_ms?, self.down_is_bound))
    }

    /// Sets the time from that of the monotonic clock. The wall clock may have been set in between.
    pub(crate) fn at(self, at: Time, now: Time, wall_ms: u64) -> ServiceEvent {
        let at_ms = wall_ms.saturating_sub(millis(now.since(at)));
        ServiceEvent {
            at_ms,
            last_ms: at_ms,
            ..self
        }
    }

    pub(crate) fn with_text(self) -> ServiceEvent {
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

    pub(crate) fn add_down_time(&mut self, recovery: &ServiceEvent) {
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
    pub(crate) fn is_of_failure(&self) -> bool {
        self.kind == EventKind::Failed
            || self.kind == EventKind::Moved && self.reason == Some(MoveReason::Failed)
    }

    /// Whether repetitions are counted, so that they do not push older events out.
    pub(super) fn may_repeat(&self) -> bool {
        self.is_of_failure() || matches!(self.kind, EventKind::StandbyLost | EventKind::StandbyBack)
    }

    /// Whether the two differ only in their times, and in numbers of their causes: output often has a time or a pid.
    pub(crate) fn is_like(&self, other: &ServiceEvent) -> bool {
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

pub(crate) fn millis(time: std::time::Duration) -> u64 {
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
