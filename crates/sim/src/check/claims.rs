//! Exclusive leadership, and the fencing tokens that go with it.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{Index, LeadershipToken, LeaseEpoch, NodeKey, Settings, Term, Time};

use super::conduct::Conduct;
use super::log::Mirror;
use super::{At, Checker};
use crate::event::Micros;

/// A time, in true microseconds, in which a node calls itself the only leader. The fencing token is
/// that of its lease epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(super) epoch: LeaseEpoch,
    pub(super) from: Micros,
    pub(super) until: Micros,
}

/// Claims that were in force for a time, by token.
#[derive(Debug, Default)]
pub(super) struct Claims {
    held: BTreeMap<LeadershipToken, Tenure>,
    won: BTreeMap<Term, Won>,
    /// Terms that their winner left in the step in which it won them.
    left_at_once: BTreeMap<Term, Won>,
    /// Until when, in true time, each epoch was last promised. Its holder may have died or stepped down earlier.
    promised: BTreeMap<LeaseEpoch, Micros>,
}

/// What a node says when it calls itself the only leader, now or later: all by its own clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promise {
    pub(super) key: NodeKey,
    pub(super) epoch: LeaseEpoch,
    pub(super) from: Time,
    /// The same promise in true time.
    pub(super) span: (Micros, Micros),
    /// How far ahead of its clock it promises.
    pub(super) ahead: Duration,
    /// The least lease that may be in force.
    pub(super) lease: Duration,
    /// The newest lease epoch of what it knows to be committed.
    pub(super) committed: LeaseEpoch,
    pub(super) connected: bool,
    pub(super) votes: bool,
}

/// What a new leader begins with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Won {
    pub(super) key: NodeKey,
    /// By its own clock.
    pub(super) at: Time,
    pub(super) true_at: Micros,
    /// How long any older lease may last, as its clock measures it.
    pub(super) wait: Duration,
    /// The newest lease epoch in its log, before its own.
    pub(super) epoch: LeaseEpoch,
}

impl Won {
    pub(super) fn by(
        key: NodeKey,
        log: &Mirror,
        commit: Index,
        (at, true_at): (Time, Micros),
    ) -> Won {
        let waits = log.possible(commit).map(|c| wait(c.settings));
        Won {
            key,
            at,
            true_at,
            wait: waits.max().unwrap_or_default(),
            epoch: log.epoch(),
        }
    }

    /// Whether the newest epoch in the winner's log was released to it for `term`.
    fn was_released(&self, term: Term, conduct: &Conduct) -> bool {
        conduct.released(self.key, term).contains(&self.epoch)
    }
}

/// The lease on the slowest clock, measured by the fastest: how the judge reads the drift bound.
fn wait(settings: Settings) -> Duration {
    let drift = f64::from(settings.drift_ppm) / 1e6;
    let slowest = f64::from(settings.lease_ms) / 1e3 / (1.0 - drift);
    // Nodes count whole microseconds.
    Duration::from_secs_f64(slowest * (1.0 + drift)).saturating_sub(Duration::from_micros(1))
}

/// Everything that was claimed with one token.
#[derive(Debug)]
struct Tenure {
    host: usize,
    /// Apart from each other, ascending.
    spans: Vec<(Micros, Micros)>,
}

impl Tenure {
    fn from(&self) -> Micros {
        self.spans.first().map_or(Micros::MAX, |span| span.0)
    }

    fn until(&self) -> Micros {
        self.spans.last().map_or(0, |span| span.1)
    }
}

impl Claims {
    pub(super) fn won(&mut self, term: Term, won: Won) {
        self.won.insert(term, won);
    }

    pub(super) fn won_and_left(&mut self, term: Term, won: Won) {
        self.left_at_once.insert(term, won);
    }

    pub(super) fn knows_winner(&self, term: Term) -> bool {
        self.won.contains_key(&term) || self.left_at_once.contains_key(&term)
    }

    /// A node says from when on it may be the only leader.
    pub(super) fn may_be(&mut self, at: At, promise: &Promise, conduct: &Conduct) {
        let (term, (from, until)) = (promise.epoch.term, promise.span);
        if from < until {
            self.promised.insert(promise.epoch, until);
        }
        if let Some(won) = self.won.get(&term)
            && !self.has_waited(term, (promise.from, from), conduct)
        {
            let released = conduct.released(promise.key, term);
            at.broken(
                Checker::LeaseWait,
                format_args!("claims {promise:?}, having {won:?}; it was given {released:?}"),
            );
        }
    }

    /// Whether the winner of `term` may assume that no other node's lease is left, at this time of its clock and in truth.
    fn has_waited(&self, term: Term, (now, true_now): (Time, Micros), conduct: &Conduct) -> bool {
        let won = &self.won[&term];
        let before = won.epoch.term;
        let has_waited_before = || match self.won.get(&before) {
            Some(earlier) => {
                earlier.key == won.key && self.has_waited(before, (won.at, won.true_at), conduct)
            }
            // No time passed in that term, so only a release can have ended the wait.
            None => self.left_at_once.get(&before).is_some_and(|earlier| {
                earlier.key == won.key && earlier.was_released(before, conduct)
            }),
        };
        now >= won.at + won.wait
            || self.have_promises_ended(term, true_now, conduct)
            || won.was_released(term, conduct)
            || (before < term && has_waited_before())
    }

    /// Whether the last lease before `term` has run out, or was released to a leader in between.
    fn have_promises_ended(&self, term: Term, now: Micros, conduct: &Conduct) -> bool {
        let first = LeaseEpoch { term, number: 0 };
        let Some((epoch, until)) = self.promised.range(..first).next_back() else {
            return true;
        };
        let mut since = self
            .won
            .range(epoch.term.next()..term.max(epoch.term.next()));
        now >= *until || since.any(|(term, won)| won.was_released(*term, conduct))
    }

    /// A claim came true from its beginning to its end.
    pub(super) fn held(&mut self, at: At, claim: Claim) {
        if let Some(tenure) = self
            .held
            .get(&claim.epoch.token())
            .filter(|t| t.host != at.host)
        {
            broken(at, claim, claim.epoch.token(), tenure);
        }
        let token = claim.epoch.token();
        let mut before = self.held.range(..token);
        if let Some((token, tenure)) = before.next_back().filter(|(_, t)| t.until() > claim.from) {
            broken(at, claim, *token, tenure);
        }
        let mut after = self.held.range(LeadershipToken(token.0 + 1)..);
        if let Some((token, tenure)) = after.next().filter(|(_, t)| t.from() < claim.until) {
            broken(at, claim, *token, tenure);
        }
        let tenure = self
            .held
            .entry(claim.epoch.token())
            .or_insert_with(|| Tenure {
                host: at.host,
                spans: Vec::new(),
            });
        match tenure.spans.last_mut() {
            Some(last) if last.1 >= claim.from => last.1 = last.1.max(claim.until),
            _ => tenure.spans.push((claim.from, claim.until)),
        }
    }

    /// For how long some node was the only leader.
    pub(super) fn total(&self) -> Micros {
        let spans = self.held.values().flat_map(|tenure| &tenure.spans);
        spans.map(|(from, until)| until - from).sum()
    }
}

fn broken(at: At, claim: Claim, token: LeadershipToken, other: &Tenure) -> ! {
    let overlap = |span: &&(Micros, Micros)| span.0 < claim.until && claim.from < span.1;
    if let Some((from, until)) = other.spans.iter().find(overlap) {
        at.broken(
            Checker::ExclusiveLeadership,
            format_args!(
                "the only leader with token {} in {}..{} us, as was host {} with token {token} in \
                 {from}..{until} us",
                claim.epoch.token(),
                claim.from,
                claim.until,
                other.host
            ),
        );
    }
    at.broken(
        Checker::FencingTokens,
        format_args!(
            "claims with token {} in {}..{} us, host {} with token {token} in {}..{} us",
            claim.epoch.token(),
            claim.from,
            claim.until,
            other.host,
            other.from(),
            other.until()
        ),
    );
}
