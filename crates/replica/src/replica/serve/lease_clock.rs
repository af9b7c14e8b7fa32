//! When a lease ends: the leader's clock says so, an entry of the log makes it so.
//!
//! The holder of a lease counts from when it *asked* for it, and the leader from when it *answers*, so
//! the holder's reckoning ends first. Three things keep that true:
//!
//! - a keep-alive is answered only after a quorum confirmed this leader, like a read, so that no
//!   leader that has been replaced promises anything. (A sole voter knows that without asking, and so does the leader
//!   of a pair with a fence: `pair/missing.rs`.)
//! - a new leader gives every lease its whole time again, from when it has applied an entry of its
//!   own term. Whatever the one before it promised was asked for earlier. (With lease reads the one
//!   before may answer until then, and no longer.)
//! - once the end of a lease is proposed, it is not kept alive any more.
//!
//! Thousands of leases may be due together. One entry ends some of them, and the next is proposed once that is
//! applied: if many were applied in one step, changes would leave the history before any watch is told of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::state::leases::Leases;
use protocol::state::store::Store;
use protocol::state::{LeaseId, LeaseStatus};
use protocol::wire::Answer;
use raft::{RequestNumber, Term, Time};

/// How many leases one entry ends at most, and with how many keys; a lease with more ends alone.
const BATCH: usize = 256;
const BATCH_KEYS: usize = 1_000;

/// How soon an end that could not be proposed is proposed again.
const AGAIN: Duration = Duration::from_millis(30);

/// Until when leases live, as the leader counts.
#[derive(Default)]
pub(crate) struct LeaseClock {
    /// In which term it counts; `None`: we do not lead, or have applied nothing of our term.
    term: Option<Term>,
    deadlines: BTreeMap<LeaseId, Time>,
    order: BTreeSet<(Time, LeaseId)>,
    ending: Option<Ending>,
    /// Leases with claims that are due while no claim may begin: their end would let the next in the queue in.
    postponed: BTreeSet<LeaseId>,
    /// Leases with claims from before this term that have not been kept alive in it.
    inherited: BTreeSet<LeaseId>,
}

/// Leases whose end is proposed: it may be in the log until the command was refused.
struct Ending {
    by: RequestNumber,
    leases: BTreeSet<LeaseId>,
}

impl LeaseClock {
    fn set(&mut self, lease: LeaseId, deadline: Time) {
        self.postponed.remove(&lease);
        self.inherited.remove(&lease);
        if let Some(before) = self.deadlines.insert(lease, deadline) {
            self.order.remove(&(before, lease));
        }
        self.order.insert((deadline, lease));
    }

    /// Forgets leases that ended before their time, once they are as many as the others.
    fn tidy(&mut self, leases: &Leases) {
        if self.deadlines.len() <= 2 * leases.len() + BATCH {
            return;
        }
        let order = &mut self.order;
        self.deadlines.retain(|lease, at| {
            let is_there = leases.get(*lease).is_some();
            if !is_there {
                order.remove(&(*at, *lease));
            }
            is_there
        });
    }

    /// The leases whose time is over, as many as one entry ends; they are counted no more.
    fn due(&mut self, leases: &Leases, now: Time) -> BTreeSet<LeaseId> {
        let (mut due, mut keys) = (BTreeSet::new(), 0);
        while due.len() < BATCH
            && let Some((_, lease)) = self.order.first().copied().filter(|(at, _)| *at <= now)
        {
            if let Some(held) = leases.get(lease) {
                keys += held.keys.len();
                if keys > BATCH_KEYS && !due.is_empty() {
                    break;
                }
                due.insert(lease);
            }
            self.order.pop_first();
            self.deadlines.remove(&lease);
        }
        due
    }

    fn is_ending(&self, lease: LeaseId) -> bool {
        let ending = self.ending.as_ref();
        ending.is_some_and(|ending| ending.leases.contains(&lease))
    }

    /// A command of the leader is not in the log: if it was to end leases, they end later.
    fn end_later(&mut self, refused: RequestNumber, at: Time) {
        if let Some(ending) = self.ending.take_if(|ending| ending.by == refused) {
            for lease in ending.leases {
                self.set(lease, at);
            }
        }
    }

    /// The leader has applied an entry of its own term, which starts the clock or may grant a lease.
    pub(crate) fn on_applied(
        &mut self,
        store: &Store,
        term: Term,
        answer: Option<&Answer>,
        now: Time,
    ) {
        if self.term != Some(term) {
            *self = LeaseClock {
                term: Some(term),
                ..LeaseClock::default()
            };
            for (lease, held) in store.leases().iter() {
                let deadline = now + Duration::from_millis(held.ttl_ms);
                self.set(lease, deadline);
            }
            self.inherited = store.claims().map(|claim| claim.lease).collect();
        }
        if let Some(Answer::Granted(grant)) = answer
            && store.leases().get(grant.lease).is_some()
        {
            self.prolong(grant.lease, grant.ttl_ms, now);
        }
        self.tidy(store.leases());
    }

    /// Whether a claim may be that of a process which is gone. The next leader would give it its whole time again.
    pub(crate) fn has_doubtful_claim(&self, store: &Store) -> bool {
        let mut inherited = self.inherited.iter();
        inherited.any(|lease| store.holds_claim(*lease))
    }

    pub(super) fn prolong(&mut self, lease: LeaseId, ttl_ms: u64, now: Time) {
        if !self.is_ending(lease) {
            let deadline = now + Duration::from_millis(ttl_ms);
            self.set(lease, deadline);
        }
    }

    pub(super) fn status(&self, lease: LeaseId, store: &Store, now: Time) -> Answer {
        let Some(held) = store.leases().get(lease) else {
            return Answer::NoSuchLease;
        };
        let deadline = self.deadlines.get(&lease);
        let remaining = deadline.map_or(Duration::ZERO, |at| at.since(now));
        Answer::Lease(LeaseStatus {
            lease,
            ttl_ms: held.ttl_ms,
            remaining_ms: remaining.as_millis() as u64,
            keys: held.keys.len() as u64,
        })
    }

    /// Takes the leases whose time is over. Returns `None` if there is nothing to end, or an end is under way.
    pub(super) fn take_due(&mut self, store: &Store, now: Time) -> Option<BTreeSet<LeaseId>> {
        if self.term.is_none() || self.ending.is_some() {
            return None;
        }
        let due = self.due(store.leases(), now);
        (!due.is_empty() || !self.postponed.is_empty()).then_some(due)
    }

    pub(super) fn on_expiry_proposed(&mut self, by: RequestNumber, leases: BTreeSet<LeaseId>) {
        self.ending = Some(Ending { by, leases });
    }

    /// Whether the clock runs in this term, and the lease's end has not been proposed.
    pub(super) fn may_prolong(&self, lease: LeaseId, term: Term) -> bool {
        self.term == Some(term) && !self.is_ending(lease)
    }

    /// While claims are frozen they end only all together, so that no waiting one begins.
    pub(super) fn postpone_claims(
        &mut self,
        due: &mut BTreeSet<LeaseId>,
        store: &Store,
        are_frozen: bool,
        now: Time,
    ) {
        let deadlines = &self.deadlines;
        let is_alive = |lease| deadlines.get(&lease).is_some_and(|at| now < *at);
        let must_wait = are_frozen && store.claims().any(|claim| is_alive(claim.lease));
        if must_wait {
            let claims = due.extract_if(.., |lease| store.holds_claim(*lease));
            return self.postponed.extend(claims);
        }
        for lease in std::mem::take(&mut self.postponed) {
            self.set(lease, now);
        }
    }

    /// A command of a leader was applied. While leases are ending, all that is applied is of this one's own term.
    pub(crate) fn on_own_applied(&mut self, number: RequestNumber) {
        let ending = &mut self.ending;
        ending.take_if(|ending| ending.by == number);
    }

    /// A command of our own did not get into the log.
    pub(crate) fn on_expiry_refused(&mut self, number: RequestNumber, now: Time) {
        self.end_later(number, now + AGAIN);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let LeaseClock { order, ending, .. } = self;
        let first = order.first().filter(|_| ending.is_none());
        first.map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_end_leaves_the_other_leases_as_they_are() {
        let (lease, by) = (LeaseId(1), RequestNumber(2));
        let leases = BTreeSet::from([lease]);
        let mut clock = LeaseClock {
            ending: Some(Ending { by, leases }),
            ..LeaseClock::default()
        };
        clock.end_later(RequestNumber(1), Time(30));
        assert!(clock.is_ending(lease), "another command was refused");
        assert!(clock.deadlines.is_empty());
        clock.end_later(by, Time(30));
        assert!(!clock.is_ending(lease));
        assert_eq!(clock.deadlines, [(lease, Time(30))].into());
    }

    #[test]
    fn one_entry_ends_a_bounded_part() {
        let held = |keys: &[usize]| {
            let (mut clock, mut leases) = (LeaseClock::default(), Leases::default());
            for (keys, lease) in keys.iter().zip(1..).map(|(keys, n)| (*keys, LeaseId(n))) {
                leases.insert(lease, 1_000);
                for key in 0..keys {
                    leases.attach(&key.to_string().into(), LeaseId::NONE, lease);
                }
                clock.set(lease, Time(10));
            }
            (clock, leases)
        };
        let parts = |keys: &[usize]| {
            let (mut clock, leases) = held(keys);
            let due = || Some(clock.due(&leases, Time(10)).len()).filter(|due| *due > 0);
            std::iter::from_fn(due).collect::<Vec<usize>>()
        };
        assert_eq!(parts(&[0; 600]), [BATCH, BATCH, 600 - 2 * BATCH]);
        assert_eq!(parts(&[500, 500, 1, 2_000, 999, 1]), [2, 1, 1, 2]);
        let (mut clock, _) = held(&[1]);
        assert!(clock.due(&Leases::default(), Time(10)).is_empty());
        assert!(clock.order.is_empty(), "a lease that was revoked");
    }
}
