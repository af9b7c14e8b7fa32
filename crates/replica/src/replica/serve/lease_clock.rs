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

use raft::{RequestNumber, Role, Term, Time};

use crate::replica::Replica;
use crate::state::leases::Leases;
use crate::state::{LeaseId, LeaseStatus};
use crate::wire::{Answer, Write};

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
}

impl Replica {
    /// An entry was applied: in our own term it begins, or changes, what we count.
    pub(crate) fn count_leases(&mut self, term: Term, answer: Option<&Answer>) {
        if self.role() != Some(Role::Leader) || term != self.term() {
            return;
        }
        if self.lease_clock.term != Some(term) {
            self.lease_clock = LeaseClock {
                term: Some(term),
                ..LeaseClock::default()
            };
            for (lease, held) in self.store.leases().iter() {
                let deadline = self.now + Duration::from_millis(held.ttl_ms);
                self.lease_clock.set(lease, deadline);
            }
            self.lease_clock.inherited = self.store.claims().map(|claim| claim.lease).collect();
        }
        if let Some(Answer::Granted(grant)) = answer
            && self.store.leases().get(grant.lease).is_some()
        {
            self.prolong(grant.lease, grant.ttl_ms);
        }
        self.lease_clock.tidy(self.store.leases());
    }

    /// Whether a claim may be that of a process which is gone. The next leader would give it its whole time again.
    pub(crate) fn has_doubtful_claim(&self) -> bool {
        let mut inherited = self.lease_clock.inherited.iter();
        inherited.any(|lease| self.store.holds_claim(*lease))
    }

    pub(crate) fn stop_counting_leases(&mut self) {
        self.lease_clock = LeaseClock::default();
    }

    fn prolong(&mut self, lease: LeaseId, ttl_ms: u64) {
        if !self.lease_clock.is_ending(lease) {
            let deadline = self.now + Duration::from_millis(ttl_ms);
            self.lease_clock.set(lease, deadline);
        }
    }

    /// A quorum has confirmed that we lead: the lease lives, if there is one.
    pub(super) fn keep_alive(&mut self, lease: LeaseId) -> Answer {
        let Some(grant) = self.store.grant_of(lease) else {
            return Answer::NoSuchLease;
        };
        let ttl = Duration::from_millis(grant.ttl_ms);
        let must_run_out = self.split_brain.has_outdated_claims(&self.situation())
            || self.ask_pair(|pair, node| pair.lacks_permit_for(ttl, node.raft, node.now));
        // The lease's end is on its way into the log: whether it gets there is to be seen.
        if self.lease_clock.term != Some(self.term())
            || self.lease_clock.is_ending(lease)
            || self.yields()
            || (must_run_out && self.store.holds_claim(lease))
        {
            return Answer::Busy;
        }
        self.prolong(lease, grant.ttl_ms);
        Answer::Granted(grant)
    }

    /// With lease reads, a new leader commits nothing until its predecessor's lease has ended. That wait would stop the
    /// service of a machine whose standby has failed while it led. A sole voter knows all that will be committed, so it
    /// renews a claim that its whole log keeps. It gives the claim its whole time again when it begins to count.
    pub(super) fn renew_before_commit(&self, lease: LeaseId) -> Option<Answer> {
        let waits = self.raft.as_ref()?.waits_as_sole_voter();
        let is_frozen = || self.split_brain.has_cause_to_freeze(&self.situation());
        if !waits || !self.store.holds_claim(lease) || is_frozen() {
            return None;
        }
        let logged = self.situation().logged_state();
        let grant = logged.grant_of(lease)?;
        (logged.token_floor() == self.store.token_floor()).then_some(Answer::Granted(grant))
    }

    pub(super) fn lease_status(&self, lease: LeaseId) -> Answer {
        let Some(held) = self.store.leases().get(lease) else {
            return Answer::NoSuchLease;
        };
        let deadline = self.lease_clock.deadlines.get(&lease);
        let remaining = deadline.map_or(Duration::ZERO, |at| at.since(self.now));
        Answer::Lease(LeaseStatus {
            lease,
            ttl_ms: held.ttl_ms,
            remaining_ms: remaining.as_millis() as u64,
            keys: held.keys.len() as u64,
        })
    }

    /// Proposes the end of those whose time is over, unless the end of others is under way.
    pub(crate) fn end_leases(&mut self) {
        if self.lease_clock.term.is_none() || self.lease_clock.ending.is_some() {
            return;
        }
        let mut leases = self.lease_clock.due(self.store.leases(), self.now);
        self.postpone_claims(&mut leases);
        if !leases.is_empty() {
            let write = Write::Expire(leases.iter().copied().collect());
            let by = self.propose_own(write);
            self.lease_clock.ending = Some(Ending { by, leases });
        }
    }

    /// While claims are frozen they end only all together, so that no waiting one begins.
    fn postpone_claims(&mut self, due: &mut BTreeSet<LeaseId>) {
        if due.is_empty() && self.lease_clock.postponed.is_empty() {
            return;
        }
        let (now, deadlines) = (self.now, &self.lease_clock.deadlines);
        let is_alive = |lease| deadlines.get(&lease).is_some_and(|at| now < *at);
        let must_wait =
            self.are_claims_frozen() && self.store.claims().any(|claim| is_alive(claim.lease));
        if must_wait {
            let claims = due.extract_if(.., |lease| self.store.holds_claim(*lease));
            return self.lease_clock.postponed.extend(claims);
        }
        for lease in std::mem::take(&mut self.lease_clock.postponed) {
            self.lease_clock.set(lease, now);
        }
    }

    /// A command of a leader was applied. While leases are ending, all that is applied is of this one's own term.
    pub(crate) fn on_own_applied(&mut self, number: RequestNumber) {
        let ending = &mut self.lease_clock.ending;
        ending.take_if(|ending| ending.by == number);
    }

    /// A command of our own did not get into the log.
    pub(crate) fn on_expiry_refused(&mut self, number: RequestNumber) {
        self.lease_clock.end_later(number, self.now + AGAIN);
    }

    pub(crate) fn leases_deadline(&self) -> Option<Time> {
        let LeaseClock { order, ending, .. } = &self.lease_clock;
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
