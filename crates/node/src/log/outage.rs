//! Log lines during an outage: each reason once, and then rarely that it still is.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

/// The pause before the first reminder; it is doubled each time.
const FIRST_REMINDER: Duration = Duration::from_mins(10);

/// The longest pause between reminders.
const LONGEST_PAUSE: Duration = Duration::from_hours(6);

/// Reasons that are told of one outage; more are variants of the same.
const MAX_REASONS: usize = 8;

/// A session that lasted so long ends an outage. A broker may accept each, only to end it a moment later.
pub const LASTING: Duration = Duration::from_mins(1);

/// How long there may be no session while the last line says that there is one.
const UNNOTICED: Duration = Duration::from_secs(30);

/// The time in which a broker or a cluster cannot be reached.
///
/// ```
/// let mut outage = raft_over_mqtt::__private::Outage::default();
/// assert_eq!(outage.tell("no route").as_deref(), Some("no route"));
/// assert_eq!(outage.tell("no route"), None);
/// outage.end();
/// assert!(outage.tell("no route").is_some());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Outage {
    since: Option<Instant>,
    reasons: BTreeSet<String>,
    remind_at: Option<Instant>,
    pause: Duration,
}

impl Outage {
    /// Takes why the last attempt failed. What is to be logged: a reason when it is new, and now and
    /// then that the outage lasts.
    pub fn tell(&mut self, reason: &str) -> Option<String> {
        self.tell_at(reason, Instant::now())
    }

    fn tell_at(&mut self, reason: &str, now: Instant) -> Option<String> {
        let since = *self.since.get_or_insert(now);
        let remind_at = *self.remind_at.get_or_insert(now + FIRST_REMINDER);
        if self.reasons.len() < MAX_REASONS && self.reasons.insert(reason.to_owned()) {
            return Some(reason.to_owned());
        }
        if now < remind_at {
            return None;
        }
        self.pause = (self.pause * 2).clamp(FIRST_REMINDER, LONGEST_PAUSE);
        self.remind_at = Some(now + self.pause);
        let minutes = (now - since).as_secs() / 60;
        Some(format!("for {minutes} minutes now: {reason}"))
    }

    /// Ends the outage.
    pub fn end(&mut self) {
        *self = Self::default();
    }
}

/// Log lines about the sessions with one broker.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    outage: Outage,
    up_since: Option<Instant>,
    down_since: Option<Instant>,
    /// The last line says that there is a session.
    is_told_up: bool,
}

impl Contact {
    /// Takes that a session is up. Whether that is to be logged.
    pub(crate) fn connected(&mut self) -> bool {
        self.connected_at(Instant::now())
    }

    /// Takes why there is no session (any more), unless another line says so. What is to be logged.
    pub(crate) fn lost(&mut self, reason: Option<&str>) -> Option<String> {
        self.lost_at(reason, Instant::now())
    }

    fn connected_at(&mut self, now: Instant) -> bool {
        self.up_since = Some(now);
        !std::mem::replace(&mut self.is_told_up, true)
    }

    fn lost_at(&mut self, reason: Option<&str>, now: Instant) -> Option<String> {
        if let Some(since) = self.up_since.take() {
            self.down_since = Some(now);
            if now - since >= LASTING {
                self.outage.end();
            }
        }
        let reason = reason?;
        let is_unnoticed = self.is_told_up
            && self
                .down_since
                .is_some_and(|since| now - since >= UNNOTICED);
        let told = self.outage.tell_at(reason, now);
        let told = told.or_else(|| is_unnoticed.then(|| reason.to_owned()));
        self.is_told_up &= told.is_none();
        told
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A broker that ends each session after a second because of a quota, for ten minutes.
    #[test]
    fn sessions_that_end_at_once_fill_no_log() {
        let (mut contact, start) = (Contact::default(), Instant::now());
        let mut lines = Vec::new();
        for cycle in 0..100 {
            let now = start + cycle * 6 * SECOND;
            lines.extend(contact.connected_at(now).then(|| "connected".to_owned()));
            lines.extend(contact.lost_at(Some("quota"), now + SECOND));
        }
        assert_eq!(lines, ["connected", "quota", "connected"]);
    }

    #[test]
    fn an_outage_after_a_lasting_session_is_told_anew() {
        let (mut contact, start) = (Contact::default(), Instant::now());
        for outage in 0..3 {
            let now = start + outage * 2 * LASTING;
            assert!(contact.connected_at(now));
            let told = contact.lost_at(Some("closed"), now + LASTING);
            assert_eq!(told.as_deref(), Some("closed"));
        }
    }

    /// The broker is restarted, and a moment later it is gone for good.
    #[test]
    fn a_log_does_not_go_on_saying_that_there_is_a_session() {
        let (mut contact, start) = (Contact::default(), Instant::now());
        assert!(contact.connected_at(start));
        assert!(contact.lost_at(Some("closed"), start + SECOND).is_some());
        assert!(contact.connected_at(start + 2 * SECOND));
        let down = start + 3 * SECOND;
        assert_eq!(contact.lost_at(Some("closed"), down), None);
        let told = contact.lost_at(Some("closed"), down + UNNOTICED);
        assert!(told.is_some());
        assert_eq!(contact.lost_at(Some("closed"), down + 2 * UNNOTICED), None);
        assert!(contact.connected_at(down + 3 * UNNOTICED));
    }

    #[test]
    fn a_moment_without_a_session_that_needs_no_line_gets_none() {
        let mut contact = Contact::default();
        assert!(contact.connected());
        assert_eq!(contact.lost(None), None);
        assert!(!contact.connected());
        assert!(contact.lost(Some("closed")).is_some());
        assert!(contact.connected());
    }

    /// A day without a broker that is tried every 3 s, by two reasons in turn.
    #[test]
    fn a_day_without_a_broker_fills_no_log() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        let tries = (0..28_800).map(|nth| (nth, start + Duration::from_secs(3) * nth));
        let reason = |nth: u32| {
            if nth.is_multiple_of(2) {
                "refused"
            } else {
                "silent"
            }
        };
        let told: Vec<String> = tries
            .filter_map(|(nth, now)| outage.tell_at(reason(nth), now))
            .collect();
        assert_eq!(told[..2], ["refused", "silent"]);
        assert!(told[2].starts_with("for 10 minutes now: "), "{told:?}");
        assert!((4..=12).contains(&told.len()), "{told:?}");
    }
}
