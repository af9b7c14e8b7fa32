//! The timing of `--take-over-after`: when the peer's silence lets a node go on, and for how long a node that votes
//! alone can be sure that its peer has not done the same (`spec/TakeOver.tla`).
//!
//! ```text
//!   a                           broker                            b
//!   │ ── question ──────────────► │ ────────────────────────────► │  a sign of a: b counts its silence anew
//!   │ ── probe ─────────────────► │
//!   │ ◄──────────────────── echo ─│   b has got the question, or was not connected
//!   │ ◄────────────────────────────────────────────────── answer ─│  over any path
//! ```
//!
//! With the time T, a node takes over after T of echoes without a sign of its peer. So after each question that the
//! broker or the peer has taken, the peer stays as it is for T. For three quarters of that the asker has a *permit*:
//! it may hold claims alone. The last quarter is for lost questions and drifting clocks.
//!
//! An echo only prolongs a permit. Once that has lapsed the peer may have taken over and lost the broker a moment ago, so
//! it takes the peer's answer or another T of silence.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raft::Time;

/// How many questions are asked within the time.
const QUESTIONS: u32 = 16;

/// The longest pause between two questions of a node that votes alone, whose permit is to last as long as it can, or of
/// one without a permit, whose services may be waiting.
const HURRIED: Duration = Duration::from_secs(1);

/// How many probes are awaited at once. The oldest is given up first.
const MAX_PROBES: usize = 16;

/// One node's count of its peer's silence, and its own permit.
#[derive(Debug)]
pub(crate) struct Silence {
    after: Duration,
    /// The peer's own time, if that is longer: its permits last longer too.
    peer_after: Duration,
    /// When the last question was asked that has kept the peer from taking over.
    permitted_at: Option<Time>,
    /// Since when the broker has echoed without a break and without a sign of the peer, and when it did so last.
    count: Option<(Time, Time)>,
    asked_at: Option<Time>,
    /// The probes that are under way, oldest first, and when each was sent.
    probes: VecDeque<(Bytes, Time)>,
}

impl Silence {
    pub(crate) fn new(after: Duration) -> Silence {
        Silence {
            after,
            peer_after: Duration::ZERO,
            permitted_at: None,
            count: None,
            asked_at: None,
            probes: VecDeque::new(),
        }
    }

    pub(crate) fn after(&self) -> Duration {
        self.after
    }

    pub(crate) fn set_peer_after(&mut self, after: Duration) {
        self.peer_after = after;
    }

    // The permit.

    /// Whether a claim that is renewed now ends within the permit. A time to live above half the time counts as half of
    /// it, or such a claim could never be renewed.
    pub(crate) fn permits(&self, ttl: Duration, now: Time) -> bool {
        let ends_at = self.permitted_at.map(|at| self.end_of_permit(at));
        ends_at.is_some_and(|ends_at| now + ttl.min(self.after / 2) <= ends_at)
    }

    pub(crate) fn permitted_at(&self) -> Option<Time> {
        self.permitted_at
    }

    pub(crate) fn end_of_permit(&self, permitted_at: Time) -> Time {
        permitted_at + self.after * 3 / 4
    }

    pub(crate) fn has_lapsed(&self, now: Time) -> bool {
        !self.permits(Duration::ZERO, now)
    }

    /// The peer had not taken over at this time, and does not within the time after it.
    pub(crate) fn permit_from(&mut self, at: Time) {
        self.permitted_at = self.permitted_at.max(Some(at));
    }

    pub(crate) fn drop_permit(&mut self) {
        self.permitted_at = None;
    }

    // Questions.

    /// When to ask the peer and to probe the broker again.
    pub(crate) fn ask_at(&self, votes_alone: bool, now: Time) -> Time {
        let Some(asked_at) = self.asked_at else {
            return now;
        };
        let pause = match votes_alone || self.has_lapsed(now) {
            true => (self.after / QUESTIONS).min(HURRIED),
            false => self.after / QUESTIONS,
        };
        let over_at = self.over_at().filter(|at| *at > asked_at);
        over_at.into_iter().fold(asked_at + pause, Time::min)
    }

    /// A question has left, and after it this probe.
    pub(crate) fn on_asked(&mut self, probe: Bytes, now: Time) {
        if self.probes.len() == MAX_PROBES {
            self.probes.pop_front();
        }
        self.probes.push_back((probe, now));
        self.asked_at = Some(now);
    }

    /// The next question is due at once.
    pub(crate) fn ask_now(&mut self) {
        self.asked_at = None;
    }

    // The silence.

    /// When the silence will have lasted for long enough.
    fn over_at(&self) -> Option<Time> {
        let (since, _) = self.count?;
        Some(since + self.after.max(self.peer_after))
    }

    /// The peer has given a sign, or a sign may have been missed.
    pub(crate) fn count_anew(&mut self) {
        self.count = None;
    }

    /// The broker has delivered this frame. If it is a probe that was sent after the whole time of silence, returns when
    /// that was: the broker would have delivered any earlier sign before it.
    pub(crate) fn on_frame(&mut self, frame: &Bytes, now: Time) -> Option<Time> {
        let place = self.probes.iter().position(|(probe, _)| probe == frame)?;
        let (_, sent_at) = self.probes.drain(..=place).next_back()?;
        if !self.has_lapsed(now) {
            self.permit_from(sent_at);
        }
        // A broker that has dropped so many probes may have dropped the peer's questions too.
        let is_unbroken = |(_, echoed_at): &(Time, Time)| now.since(*echoed_at) <= self.after / 4;
        let since = self.count.filter(is_unbroken).map(|(since, _)| since);
        self.count = Some((since.unwrap_or(now), now));
        self.over_at()
            .filter(|at| sent_at >= *at)
            .and(Some(sent_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(16);

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000)
    }

    /// A probe that is sent and echoed at these times. Whether the node may take over then.
    fn echo(silence: &mut Silence, sent: u64, echoed: u64) -> bool {
        let probe = Bytes::from(sent.to_string());
        silence.on_asked(probe.clone(), at(sent));
        silence.on_frame(&probe, at(echoed)).is_some()
    }

    fn first_take_over(silence: &mut Silence, seconds: impl Iterator<Item = u64>) -> Option<u64> {
        seconds.into_iter().find(|now| echo(silence, *now, *now))
    }

    #[test]
    fn the_time_counts_from_the_first_echo_after_a_sign() {
        let mut silence = Silence::new(AFTER);
        assert_eq!(first_take_over(&mut silence, 1..10), None);
        silence.count_anew();
        assert_eq!(first_take_over(&mut silence, 10..99), Some(26));
    }

    #[test]
    fn a_peer_with_a_longer_time_is_waited_for_that_long() {
        let mut silence = Silence::new(AFTER);
        silence.set_peer_after(2 * AFTER);
        assert_eq!(first_take_over(&mut silence, 1..99), Some(33));
    }

    #[test]
    fn a_gap_in_the_echoes_starts_the_count_anew() {
        let mut silence = Silence::new(AFTER);
        assert_eq!(
            first_take_over(&mut silence, (1..9).chain(13..99)),
            Some(29)
        );
    }

    #[test]
    fn a_late_echo_of_an_early_probe_proves_no_silence() {
        let mut silence = Silence::new(AFTER);
        assert_eq!(first_take_over(&mut silence, 1..16), None);
        assert!(!echo(&mut silence, 16, 18));
        assert!(echo(&mut silence, 18, 20));
    }

    #[test]
    fn an_echo_prolongs_a_permit_from_when_the_probe_left_and_revives_none() {
        let mut silence = Silence::new(AFTER);
        silence.permit_from(at(1));
        echo(&mut silence, 5, 13);
        assert!(!silence.has_lapsed(at(17)) && silence.has_lapsed(at(18)));
        echo(&mut silence, 17, 18);
        assert!(silence.has_lapsed(at(18)));
    }

    #[test]
    fn a_claim_is_renewed_only_if_it_ends_within_the_permit() {
        let mut silence = Silence::new(AFTER);
        silence.permit_from(at(0));
        let last_renewal =
            |ttl| (0..99).rfind(|now| silence.permits(Duration::from_secs(ttl), at(*now)));
        assert_eq!([3, 8, 3_600].map(last_renewal), [9, 4, 4].map(Some));
    }
}
