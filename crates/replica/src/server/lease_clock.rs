//! Expires leases. The leader's clock decides when, and an entry in the log ends them.
//!
//! A holder counts its lease from when it asked, and the leader from when it answered, so the holder's time ends first.
//! Three rules keep that true:
//!
//! - A keep-alive is answered only after a quorum has confirmed the leader, so a replaced leader renews nothing. A sole
//!   voter needs no confirmation, and neither does the leader of a pair with a fence (`pair/missing.rs`).
//! - A new leader gives every lease its whole time again, once it has applied an entry of its own term. All renewals of
//!   its predecessor were requested before that, also with lease reads.
//! - A lease is not renewed once its end has been proposed.
//!
//! Thousands of leases may expire together. One entry ends a batch, and the next waits until that is applied. Otherwise
//! their changes could leave the history before any watch has seen them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::state::leases::Leases;
use protocol::state::store::Store;
use protocol::state::{LeaseGrant, LeaseId, LeaseStatus};
use protocol::wire::{Answer, Write};
use raft::{RequestNumber, Term, Time};

use crate::context::Context;
use crate::server::Server;

/// The most leases and keys that one entry ends. A lease with more keys ends alone.
const BATCH: usize = 256;
const BATCH_KEYS: usize = 1_000;

/// The pause before a refused expiry is proposed again.
const AGAIN: Duration = Duration::from_millis(30);

/// The deadlines of all leases, on the leader's clock.
#[derive(Default)]
pub(super) struct LeaseClock {
    /// The term in which the clock runs. `None` until this node leads and has applied an entry of its term.
    term: Option<Term>,
    deadlines: BTreeMap<LeaseId, Time>,
    order: BTreeSet<(Time, LeaseId)>,
    ending: Option<Ending>,
    /// Expired leases with claims that are kept while claims are frozen, since their end would admit the next waiter.
    postponed: BTreeSet<LeaseId>,
    /// Leases with claims from before this term that have not been kept alive in it.
    inherited: BTreeSet<LeaseId>,
}

/// Leases whose end has been proposed, and the number of that command.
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

    /// Drops the deadlines of revoked leases, once they outnumber the others.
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

    /// Removes and returns one batch of expired leases.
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

    /// If the refused command was to end leases, they expire again at `at`.
    fn end_later(&mut self, refused: RequestNumber, at: Time) {
        if let Some(ending) = self.ending.take_if(|ending| ending.by == refused) {
            for lease in ending.leases {
                self.set(lease, at);
            }
        }
    }

    /// The leader has applied an entry of its own term, which starts the clock or may grant a lease.
    pub(super) fn on_applied(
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

    fn prolong(&mut self, lease: LeaseId, ttl_ms: u64, now: Time) {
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
    fn take_due(&mut self, store: &Store, now: Time) -> Option<BTreeSet<LeaseId>> {
        if self.term.is_none() || self.ending.is_some() {
            return None;
        }
        let due = self.due(store.leases(), now);
        (!due.is_empty() || !self.postponed.is_empty()).then_some(due)
    }

    /// Whether the clock runs in this term, and the lease's end has not been proposed.
    fn may_prolong(&self, lease: LeaseId, term: Term) -> bool {
        self.term == Some(term) && !self.is_ending(lease)
    }

    /// While claims are frozen they end only all together, so that no waiting one begins.
    fn postpone_claims(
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

    /// A leader's own command was applied. While leases are ending, it can only be one of this term.
    pub(super) fn on_own_applied(&mut self, number: RequestNumber) {
        let ending = &mut self.ending;
        ending.take_if(|ending| ending.by == number);
    }

    /// A command of our own did not get into the log.
    pub(super) fn on_expiry_refused(&mut self, number: RequestNumber, now: Time) {
        self.end_later(number, now + AGAIN);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let LeaseClock { order, ending, .. } = self;
        let first = order.first().filter(|_| ending.is_none());
        first.map(|(at, _)| *at)
    }
}

impl Server {
    /// Gives a lease its whole time again. Fails if its end has been proposed, or the clock does not run in this term.
    pub(crate) fn renew(&mut self, cx: &Context, grant: LeaseGrant) -> bool {
        let may_renew = self.lease_clock.may_prolong(grant.lease, cx.term());
        if may_renew {
            self.lease_clock.prolong(grant.lease, grant.ttl_ms, cx.now);
        }
        may_renew
    }

    /// Takes the leases to pass to [`Server::end_leases`]. Returns `None` if there is nothing to do.
    pub(crate) fn take_expired(&mut self, cx: &Context) -> Option<BTreeSet<LeaseId>> {
        self.lease_clock.take_due(&cx.store, cx.now)
    }

    pub(crate) fn end_leases(
        &mut self,
        cx: &mut Context,
        mut leases: BTreeSet<LeaseId>,
        are_claims_frozen: bool,
    ) {
        self.lease_clock
            .postpone_claims(&mut leases, &cx.store, are_claims_frozen, cx.now);
        if !leases.is_empty() {
            let by = cx.propose_own(Write::Expire(leases.iter().copied().collect()));
            self.lease_clock.ending = Some(Ending { by, leases });
        }
    }

    /// Whether a claim may belong to a process that is gone. The next leader would give it its whole time again.
    pub(crate) fn has_doubtful_claim(&self, cx: &Context) -> bool {
        let mut inherited = self.lease_clock.inherited.iter();
        inherited.any(|lease| cx.store.holds_claim(*lease))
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
    fn a_lease_whose_end_is_proposed_is_not_renewed() {
        let (lease, term) = (LeaseId(1), Term(2));
        let mut clock = LeaseClock {
            term: Some(term),
            ..LeaseClock::default()
        };
        assert!(clock.may_prolong(lease, term));
        clock.ending = Some(Ending {
            by: RequestNumber(1),
            leases: [lease].into(),
        });
        assert!(!clock.may_prolong(lease, term));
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
