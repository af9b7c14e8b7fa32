//! The leader that this process backs.

use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::wire::BackingPoll;
use raft::{Settings, Term, Time};

use super::Process;

#[derive(Clone, Debug)]
pub(crate) struct Promise {
    /// Identifies this process to leaders, so that it counts once.
    pub(crate) backer: u64,
    /// The longest lease that this process backs, and the bound on clock drift.
    longest: Settings,
    /// The last leader that it has backed, and that leader's newest poll.
    leader: Option<(Incarnation, Time)>,
    /// No other leader is backed before this time.
    until: Time,
    /// The highest term that it has backed.
    term: Term,
    /// The newest poll that came too early.
    waiting: Option<(Process, BackingPoll)>,
}

pub(crate) enum Reply {
    Backs {
        lease_ms: u32,
    },
    /// The leader needs a higher term than this, so that its fencing tokens exceed those of the last one.
    TermIsTaken(Term),
    Abstains,
}

impl Promise {
    /// The process that this one replaces may have made a promise just before it ended.
    pub(crate) fn new(backer: u64, longest: Settings, now: Time) -> Promise {
        Promise {
            backer,
            longest,
            leader: None,
            until: now + longest.lease_wait(),
            term: Term(0),
            waiting: None,
        }
    }

    /// Moves the promise to another clock, on which the time `then` reads `now`.
    pub(crate) fn shifted(&self, then: Time, now: Time) -> Promise {
        Promise {
            until: now + self.until.since(then),
            waiting: None,
            ..*self
        }
    }

    pub(crate) fn on_poll(&mut self, from: &Process, poll: BackingPoll, now: Time) -> Reply {
        if poll.lease_ms == 0 {
            return Reply::Abstains;
        }
        let renewed = self
            .leader
            .filter(|(leader, _)| *leader == from.incarnation);
        if renewed.is_none() && now < self.until {
            if self.until < now + Duration::from_millis(poll.lease_ms.into()) {
                self.waiting = Some((from.clone(), poll));
            }
            return Reply::Abstains;
        }
        if renewed.is_none() && poll.term <= self.term {
            return Reply::TermIsTaken(self.term);
        }
        let lease_ms = poll.lease_ms.min(self.longest.lease_ms);
        let newest = renewed.map_or(poll.sent_at, |(_, at)| at.max(poll.sent_at));
        self.leader = Some((from.incarnation, newest));
        self.until = self.until.max(
            now + Settings {
                lease_ms,
                ..self.longest
            }
            .lease_wait(),
        );
        self.term = self.term.max(poll.term);
        self.waiting = None;
        Reply::Backs { lease_ms }
    }

    /// A release that is older than the leader's newest poll has no effect.
    pub(crate) fn on_release(&mut self, from: Incarnation, through: Time, now: Time) {
        self.waiting
            .take_if(|(it, poll)| it.incarnation == from && poll.sent_at <= through);
        if self
            .leader
            .is_some_and(|(leader, at)| leader == from && at <= through)
        {
            self.until = self.until.min(now);
        }
    }

    /// Takes the poll that came too early, once it can be answered.
    pub(crate) fn take_due(&mut self, now: Time) -> Option<(Process, BackingPoll)> {
        self.waiting.take_if(|_| now >= self.until)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.waiting.as_ref().map(|_| self.until)
    }
}
