//! How old a message can be that a session brings.
//!
//! A message says nothing of when it was published. What a broker has sent waits in sockets and queues
//! while this process is paused, the network is down or the session is slow, and is read as if it were
//! new. So a session publishes an *echo* of its own every second. Brokers deliver to one subscriber in
//! order: whatever comes after an echo reached the broker after that echo was published. The echo goes at
//! QoS 1, which a queue never lets overtake what came before.
//!
//! Where no echo comes back (an access list may forbid it), only this process's own pauses are noticed.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;

/// How often an echo is published.
const INTERVAL: Duration = Duration::from_secs(1);

/// How many echoes may be under way; of more only the newest are known again.
const MAX_UNDER_WAY: usize = 16;

/// How long the first echo is waited for before the session does without.
const PATIENCE: Duration = Duration::from_secs(3);

/// So much later than it wanted to, this process was paused.
const PAUSE: Duration = Duration::from_millis(500);

/// How long what piled up during a pause may take to be read.
const BACKLOG: Duration = Duration::from_secs(1);

/// What a session knows of the age of its messages.
#[derive(Debug, Default)]
pub(crate) struct Age {
    /// What tells its echoes from those of other sessions.
    tag: u64,
    last: u64,
    under_way: VecDeque<(u64, Time)>,
    /// What comes now was published no earlier than this.
    since: Option<Time>,
    /// The session is up since then, and whether an echo has come in it.
    up: Option<(Time, bool)>,
    echo_at: Time,
    seen_at: Time,
    paused_until: Time,
}

impl Age {
    pub(crate) fn new(tag: u64) -> Age {
        Age {
            tag,
            ..Age::default()
        }
    }

    /// A session is up that was begun at `since`: nothing of before comes in it.
    pub(crate) fn on_connected(&mut self, since: Time, now: Time) {
        self.under_way.clear();
        self.since = Some(since);
        self.up = Some((now, false));
        self.echo_at = now;
    }

    pub(crate) fn on_disconnected(&mut self) {
        (self.since, self.up) = (None, None);
    }

    /// Asks for an echo at once.
    pub(crate) fn hurry(&mut self, now: Time) {
        self.echo_at = self.echo_at.min(now);
    }

    /// Time has passed: the echo to publish, if one is due.
    pub(crate) fn step(&mut self, now: Time) -> Option<String> {
        let expected = self.deadline().unwrap_or(now).max(self.seen_at);
        if now > expected + PAUSE {
            self.paused_until = now + BACKLOG;
        }
        self.seen_at = now;
        if self.up.is_none() || now < self.echo_at {
            return None;
        }
        self.last += 1;
        self.echo_at = now + INTERVAL;
        if self.under_way.len() == MAX_UNDER_WAY {
            self.under_way.pop_front();
        }
        self.under_way.push_back((self.last, now));
        Some(format!("{:016x} {}", self.tag, self.last))
    }

    pub(crate) fn on_echo(&mut self, payload: &[u8]) {
        let text = std::str::from_utf8(payload).ok();
        let parts = text.and_then(|text| text.split_once(' '));
        let Some((tag, number)) = parts else { return };
        let number = number.parse().ok();
        let is_ours = u64::from_str_radix(tag, 16) == Ok(self.tag);
        let sent = |(sent, _): &(u64, Time)| Some(*sent) == number;
        let Some(place) = self.under_way.iter().position(sent).filter(|_| is_ours) else {
            return;
        };
        if let Some((_, at)) = self.under_way.drain(..=place).next_back() {
            self.since = self.since.max(Some(at));
        }
        if let Some((_, heard)) = &mut self.up {
            *heard = true;
        }
    }

    /// Since when at the earliest what comes now is at the broker; `None`: there is no telling.
    pub(crate) fn since(&self, now: Time) -> Option<Time> {
        match self.up? {
            (up, false) if now > up + PATIENCE => {
                (now >= self.paused_until).then(|| Time(now.0 - BACKLOG.as_micros() as u64))
            }
            _ => self.since,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.up.map(|_| self.echo_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(1_000_000_000);

    fn after(millis: u64) -> Time {
        START + Duration::from_millis(millis)
    }

    #[test]
    fn what_comes_after_an_echo_is_no_older() {
        let mut age = Age::new(7);
        assert_eq!(age.since(START), None);
        age.on_connected(START, after(5));
        assert_eq!(age.since(after(5)), Some(START));
        let first = age.step(after(5)).expect("an echo");
        assert_eq!(age.step(after(900)), None);
        let second = age.step(after(1_005)).expect("another");
        age.on_echo(second.as_bytes());
        assert_eq!(age.since(after(1_010)), Some(after(1_005)));
        // A bridge may bring one again.
        age.on_echo(first.as_bytes());
        age.on_echo(second.as_bytes());
        assert_eq!(age.since(after(9_000)), Some(after(1_005)));
    }

    #[test]
    fn an_echo_of_another_session_says_nothing() {
        let (mut age, mut other) = (Age::new(7), Age::new(8));
        for age in [&mut age, &mut other] {
            age.on_connected(START, START);
        }
        let foreign = other.step(after(10)).expect("an echo");
        assert!(age.step(after(10)).is_some());
        for payload in [foreign.as_bytes(), b"", b"0 1", b"\xFF", b"7 99"] {
            age.on_echo(payload);
            assert_eq!(age.since(after(20)), Some(START));
        }
    }

    #[test]
    fn without_any_echo_a_pause_of_its_own_is_noticed() {
        let mut age = Age::new(7);
        age.on_connected(START, START);
        for second in 0..10 {
            assert!(age.step(after(second * 1_000)).is_some());
        }
        assert_eq!(age.since(after(9_100)), Some(after(8_100)));
        assert!(age.step(after(17_000)).is_some());
        assert_eq!(age.since(after(17_100)), None, "what piled up");
        assert_eq!(age.since(after(18_100)), Some(after(17_100)));
    }
}
