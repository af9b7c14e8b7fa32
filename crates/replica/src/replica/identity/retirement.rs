//! Two clusters that were founded out of each other's hearing, and meet: one of them ends by itself where
//! nothing is lost by it.
//!
//! A cluster may end so if a node founded it by itself (`--auto`), it holds no keys of users, and it ranks second
//! (`precedence.rs`).
//!
//! ```text
//! a (leads the one that ends)                      x (of the other)
//!   │ ◄── Hello { their record, led, bare } ─────────│  for some seconds
//!   │     yields meanwhile, until its last lease has ended
//!   │ ─── put _/retired ──► log ──► every node that applies it forgets its disk, and joins as a new node
//! ```
//!
//! Whether it is *bare* (it holds nothing but the list of nodes) is decided where the entry is applied, which
//! is the same state on every node. No node applies what comes after it, so no write is acknowledged and
//! lost. A cluster that holds keys of users stays, and its operator is told (`conflicts.rs`).
//!
//! It ends only once the other cluster has committed tokens as high as its own: until then the other leader knows
//! them in memory alone.
//!
//! A node that finds no leader of its cluster, and has seen no key of users in it, leaves by itself where the
//! cluster does not need it: it has no vote, or its cluster ended while it was offline, which shows by the
//! new node keys of the others.

use std::cmp::Ordering;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use raft::{LogPosition, NodeKey, Payload, Raft, Time};

use crate::formation::strangers::Rank;
use crate::name::Name;
use crate::replica::{Event, Phase, Replica};
use crate::state::reserved::{DRAINS, SERVICES};
use crate::state::store::Store;
use crate::state::store::claims::TOKEN_FLOOR;
use crate::state::{Action, KeyRange, NODES};
use crate::trouble::Trouble;
use crate::wire::{Formation, Hello, Holds, Write, command, name};

/// The key that names a node of the cluster that this one gave way to.
const RETIRED: &[u8] = b"_/retired";

/// For how long the other cluster must have been there: it is asked at least twice.
const MET_FOR: Duration = Duration::from_secs(8);

/// For how long the comparison with one cluster stands against those with a third: it is asked twice meanwhile.
const STANDS_FOR: Duration = Duration::from_secs(12);

/// How long the other cluster gets to raise its tokens. It cannot while one of its members runs an older build.
const TOKENS_AWAITED: Duration = Duration::from_secs(30);

/// How soon to try again where something was written meanwhile.
const AGAIN: Duration = Duration::from_secs(10);

/// For how long a lease of a caller in this process is taken for a claim that the log lacks.
const OWN_LEASE_COUNTS: Duration = Duration::from_secs(60);

/// How long a leader stays to tell the others.
const LINGERS: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Retirement {
    outcome: Outcome,
    /// The digest of the cluster that the outcome is about, and when it was last heard.
    compared: Option<([u8; 32], Time)>,
    /// A node of the cluster that ours is to give way to, and since when that is so.
    other: Option<(Name, Time)>,
    /// The highest token of that cluster; `None` if its build does not say it.
    their_token: Option<u64>,
    /// Since when nothing but that token has delayed the end.
    awaits_tokens_since: Option<Time>,
    lineage: Lineage,
    propose_at: Time,
    /// The end is decided: the node of the other cluster, and when this node stops.
    decided: Option<(Name, Time)>,
    /// Until when a caller in this process may count on a lease, which this node's log may lack.
    leased_until: Time,
    /// The cached summary of the whole log, and where the log ended then.
    whole: Mutex<Option<(LogPosition, Whole)>>,
}

impl Retirement {
    /// Takes the outcome of a comparison with the cluster of `from`. Where several are there, one counts for as
    /// long as it is heard, and first one that ours gives way to: else each would start the wait for the other anew.
    fn note_outcome(&mut self, outcome: Outcome, cluster: [u8; 32], from: &Name, now: Time) {
        let is_third = |(known, at)| known != cluster && now.since(at) < STANDS_FOR;
        let begins_to_end = outcome == Outcome::Ours && self.outcome != Outcome::Ours;
        if self.compared.is_some_and(is_third) && !begins_to_end {
            return;
        }
        let since = self.other.take().map_or(now, |(_, at)| at);
        self.other = (outcome == Outcome::Ours).then(|| (from.clone(), since));
        self.outcome = outcome;
        self.compared = Some((cluster, now));
    }

    pub(crate) fn note_lease(&mut self, until: Time) {
        self.leased_until = self.leased_until.max(until);
    }
}

/// Whether a state holds nothing but the list of nodes.
fn is_bare(store: &Store) -> bool {
    is_bare_but_for(store, |_| false)
}

fn is_bare_but_for(store: &Store, is_dispensable: impl Fn(&Bytes) -> bool) -> bool {
    let is_presence =
        |key: &Bytes| key.starts_with(NODES) || *key == RETIRED || *key == TOKEN_FLOOR;
    store.leases().len() == 0
        && store
            .keys()
            .all(|key| is_presence(key) || is_dispensable(key))
}

/// The name of a node of the other cluster, if the end of this one is the last thing written to a bare state.
fn retired_for(store: &Store) -> Option<Bytes> {
    let end = store.get(RETIRED);
    let other = end.value?.0;
    (end.modified == store.revision() && is_bare(store)).then_some(other)
}

/// A summary of the state after all entries of the log, committed or not.
#[derive(Clone, Copy, Default)]
struct Whole {
    is_free_of_keys: bool,
    longest_lease: Duration,
    /// The longest of the leases that hold a claim.
    longest_claim: Duration,
    highest_token: u64,
    token_floor: u64,
}

impl Whole {
    fn of(store: &Store) -> Whole {
        let longest = store.leases().iter().map(|(_, held)| held.ttl_ms).max();
        Whole {
            longest_claim: store.longest_claim(),
            highest_token: store.highest_token(),
            token_floor: store.token_floor(),
            is_free_of_keys: store.is_free_of_user_keys(),
            longest_lease: Duration::from_millis(longest.unwrap_or(0)),
        }
    }
}

/// The cluster that ends by itself when two have met.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Outcome {
    #[default]
    Neither,
    Ours,
    Theirs,
}

/// Whether one of two clusters that have met was recovered, or restored, from the other.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Lineage {
    #[default]
    None,
    /// The other one from ours; it has had a leader since then.
    Superseded,
    /// Our cluster from the other one.
    Supersedes,
}

impl Replica {
    /// Whether users have written nothing that is still there. Locks and elections end with their leases.
    pub(super) fn is_free_of_keys(&self) -> bool {
        match self.is_led() {
            true => self.store.is_free_of_user_keys(),
            false => self.is_log_free_of_keys(),
        }
    }

    /// Whether state and log, with its entries that are not applied, are free of users' keys.
    pub(super) fn is_log_free_of_keys(&self) -> bool {
        self.store.is_free_of_user_keys() && self.whole().is_free_of_keys
    }

    /// No fencing token that this node knows of is higher.
    pub(super) fn highest_token(&self) -> u64 {
        match self.is_led() {
            true => self.store.highest_token(),
            false => self.whole().highest_token,
        }
    }

    /// The floor of tokens, also while a node that was restarted has not applied its log.
    pub(super) fn token_floor(&self) -> u64 {
        match self.roll_call.applied_term == self.term() {
            true => self.store.token_floor(),
            false => self.whole().token_floor,
        }
    }

    /// A copy of the state that the log goes on from; `None` if a witness cannot read its snapshot.
    pub(super) fn saved_state(&self) -> Option<Store> {
        match self.raft.as_ref().and_then(Raft::snapshot) {
            Some(kept) if self.witness => Store::restore(&kept.data).ok(),
            _ => Some(self.store.clone()),
        }
    }

    /// For how long a claim of this cluster may still be alive if all its nodes stop now.
    pub(super) fn longest_claim(&self) -> Duration {
        match self.is_led() {
            true => self.store.longest_claim(),
            false if self.have_claims_run_out() => Duration::ZERO,
            false => self.whole().longest_claim,
        }
    }

    /// Summarises the state after all entries of the log: without a leader a node that was restarted has
    /// applied nothing of it, and a witness never does.
    fn whole(&self) -> Whole {
        let Some(raft) = &self.raft else {
            return Whole::of(&self.store);
        };
        let end = raft.last();
        let found = self.retirement.whole.lock();
        let mut found = found.unwrap_or_else(PoisonError::into_inner);
        if let Some((judged, whole)) = *found
            && judged == end
        {
            return whole;
        }
        let whole = match self.saved_state() {
            Some(mut store) => {
                for entry in raft.entries(store.applied() + 1) {
                    store.apply(&entry);
                    // A write behind the cluster's end is never applied, and so was never acknowledged.
                    let is_own =
                        matches!(&entry.payload, Payload::Command(c) if c.client == command::OWN);
                    if is_own && retired_for(&store).is_some() {
                        break;
                    }
                }
                Whole::of(&store)
            }
            // An unreadable snapshot may be the last copy of the users' keys.
            None => Whole::default(),
        };
        *found = Some((end, whole));
        whole
    }

    /// Whether this node's cluster has no leader, and does not need the node: it has no vote, or too many
    /// voters have begun anew under their names for the others ever to decide again.
    fn is_stranded(&self) -> bool {
        let is_needed = self.voters().contains_key(&self.endpoint.key) && !self.has_lost_majority();
        !self.is_led() && !is_needed
    }

    /// Whether an empty node that joined this cluster would be stranded, and leave again for one that has a leader.
    pub(super) fn would_strand_newcomers(&self) -> bool {
        let is_auto = self.lobby.formation().is_some_and(Formation::is_auto);
        is_auto && !self.is_led() && self.conflicts.strangers.leaders().next().is_some()
    }

    /// Whether the voters that have not begun anew under their names are no quorum.
    pub(super) fn has_lost_majority(&self) -> bool {
        let voters = self.voters();
        let is_intact = |key: NodeKey| {
            let voter = voters.get(&key).and_then(|voter| name(voter));
            let node = voter.and_then(|voter| self.presence.get(&voter));
            node.is_none_or(|node| node.key == key)
        };
        let configuration = self.raft.as_ref().map(Raft::configuration);
        match configuration.filter(|known| known.is_joint()) {
            Some(joint) => !joint.has_quorum(is_intact),
            None => 2 * voters.keys().filter(|key| is_intact(**key)).count() <= voters.len(),
        }
    }

    /// A node of another formed cluster said how that stands.
    pub(super) fn compare_clusters(&mut self, from: &Name, hello: &Hello, rank: Rank) {
        let (Some(ours), Holds::Formed(theirs)) = (self.lobby.formation(), &hello.holds) else {
            return;
        };
        // A witness does not know it. An older build does not say it either, and an operator has to choose.
        let Some(standing) = hello.standing else {
            return;
        };
        let lineage = match self.retirement.lineage {
            Lineage::None if ours.is_recovered_from(theirs) => Lineage::Supersedes,
            Lineage::None if standing.is_led && theirs.is_recovered_from(ours) => {
                Lineage::Superseded
            }
            // Also while the other one has no leader for a moment.
            known => known,
        };
        let ours_may_end = ours.is_auto() && self.is_free_of_keys();
        let theirs_may_end = theirs.is_auto() && standing.is_bare;
        let outcome = match rank {
            Rank::Unled if self.refounding.is_on && theirs_may_end && self.is_led() => {
                Outcome::Theirs
            }
            Rank::Unled => Outcome::Neither,
            _ if ours_may_end && (rank == Rank::Second || self.is_stranded()) => Outcome::Ours,
            // The other cluster joins none that has no leader.
            Rank::First | Rank::FirstByName if theirs_may_end && self.is_led() => Outcome::Theirs,
            _ => Outcome::Neither,
        };
        self.retirement
            .note_outcome(outcome, theirs.digest(), from, self.now);
        self.retirement.lineage = lineage;
        if self
            .retirement
            .other
            .as_ref()
            .is_some_and(|(other, _)| other == from)
        {
            self.retirement.their_token = hello.report.as_ref().map(|said| said.highest_token);
        }
    }

    /// The trouble to report about another cluster of our name.
    pub(super) fn other_cluster(&self, other: Name) -> Trouble {
        let mut strangers = self.conflicts.strangers.all();
        if let Some((.., said)) = strangers.find(|(name, _, said)| **name == other && said.is_fork)
        {
            let goes_on = match said.in_pair {
                None => return Trouble::Fork { other },
                Some(Ordering::Equal) => return Trouble::Split,
                Some(Ordering::Greater) => self.endpoint.name.clone(),
                Some(Ordering::Less) => other.clone(),
            };
            return Trouble::Diverged { other, goes_on };
        }
        match (self.retirement.outcome, self.retirement.lineage) {
            (Outcome::Ours, _) => Trouble::GivesWay { other },
            (Outcome::Theirs, _) => Trouble::TakesIn { other },
            (Outcome::Neither, Lineage::Superseded) => Trouble::Superseded { other },
            (Outcome::Neither, Lineage::Supersedes) => Trouble::Supersedes { other },
            (Outcome::Neither, Lineage::None) => Trouble::OtherCluster { other },
        }
    }

    /// The node whose cluster ours gives way to now, if it does.
    fn gives_way(&self) -> Option<&Name> {
        let (other, since) = self.retirement.other.as_ref()?;
        let is_time = self.now.since(*since) >= MET_FOR;
        (is_time && self.is_free_of_keys()).then_some(other)
    }

    /// Whether [`Replica::other_cluster`] says that this cluster yields.
    pub(super) fn is_ending_or_superseded(&self) -> bool {
        self.retirement.outcome == Outcome::Ours || self.retirement.lineage == Lineage::Superseded
    }

    /// The leader of a cluster that is to give way has it decided.
    pub(crate) fn propose_retirement(&mut self) {
        let ready_since = self.retirement.awaits_tokens_since.take();
        if self.conflicts.strangers.first().is_none() {
            self.retirement.other = None;
            self.retirement.compared = None;
            self.retirement.outcome = Outcome::Neither;
            self.retirement.lineage = Lineage::None;
        }
        if self.retirement.other.is_none()
            || self.now < self.retirement.propose_at
            || self.is_retiring()
        {
            return;
        }
        let Some(other) = self.gives_way().cloned() else {
            return;
        };
        if self.is_stranded() && self.have_leases_run_out() && self.have_claims_run_out() {
            if !self.awaits_tokens(ready_since) {
                self.retire_now(other);
            }
            return;
        }
        let leads = self.leads() && self.roll_call.applied_term == self.term();
        let records = [SERVICES, DRAINS].map(|prefix| KeyRange::Prefix(prefix.into()));
        let is_record = |key: &Bytes| records.iter().any(|range| range.contains(key));
        if !leads || self.is_mixed() || !is_bare_but_for(&self.store, is_record) {
            return;
        }
        if self.awaits_tokens(ready_since) {
            return;
        }
        let value = Bytes::copy_from_slice(other.as_str().as_bytes());
        self.retirement.propose_at = self.now + AGAIN;
        // The records of services outlast their leases, and the machines write them anew in the other cluster.
        let mut actions = Vec::from(records.map(Action::Delete));
        actions.push(Action::put(Bytes::from_static(RETIRED), value));
        self.propose_own(Write::Own(actions));
    }

    /// Whether the other cluster has yet to raise its tokens, and has time left for that.
    fn awaits_tokens(&mut self, since: Option<Time>) -> bool {
        let since = since.unwrap_or(self.now);
        self.retirement.awaits_tokens_since = Some(since);
        let theirs = self.retirement.their_token;
        theirs.is_some_and(|theirs| theirs < self.highest_token())
            && self.now.since(since) < TOKENS_AWAITED
    }

    /// Whether there has been no leader for so long that every lease has run out.
    fn have_leases_run_out(&self) -> bool {
        let longest = self.whole().longest_lease;
        let since = self.conflicts.leaderless_since;
        let in_log = longest.is_zero() || since.is_some_and(|at| self.now.since(at) >= longest);
        in_log && self.now >= self.retirement.leased_until
    }

    /// Whether all claims have run out. A caller's lease may be for anything and last a year: it counts only for a
    /// while.
    pub(super) fn have_claims_run_out(&self) -> bool {
        let Some(since) = self.conflicts.leaderless_since else {
            return false;
        };
        let own = self.retirement.leased_until.min(since + OWN_LEASE_COUNTS);
        // An ordinary election is no time without a leader, but there is none without a majority.
        let election = match self.refounding.is_majority_lost() {
            true => Duration::ZERO,
            false => 3 * self.campaign_timeout(),
        };
        let least = self.whole().longest_claim.max(election);
        self.now >= own.max(since + least)
    }

    /// This node leaves its cluster by itself: for that of `other`, or with its own name for a new one.
    pub(super) fn retire_now(&mut self, other: Name) {
        self.retirement.decided = Some((other, self.now));
    }

    /// Whether the cluster has ended: nothing more of it is applied, and no node is let in.
    pub(crate) fn is_retiring(&self) -> bool {
        self.retirement.decided.is_some()
    }

    /// A leader's own command was applied, or a snapshot: perhaps its end, as the last thing
    /// that was written.
    pub(crate) fn notice_retirement(&mut self) {
        let Some(other) = retired_for(&self.store) else {
            return;
        };
        let other = std::str::from_utf8(&other).ok().and_then(name);
        let other = other.unwrap_or_else(|| self.endpoint.name.clone());
        let lingers = if self.leads() {
            LINGERS
        } else {
            Duration::ZERO
        };
        self.retirement.decided = Some((other, self.now + lingers));
    }

    /// The last of a step.
    pub(crate) fn retire(&mut self) {
        if let Some((other, at)) = &self.retirement.decided
            && self.now >= *at
            && self.phase == Phase::Running
        {
            let other = other.clone();
            self.flush_publishes();
            self.shut_down();
            self.event(Event::Retired(other));
        }
    }

    pub(crate) fn retirement_deadline(&self) -> Option<Time> {
        let decided = self.retirement.decided.as_ref();
        decided
            .filter(|_| self.phase == Phase::Running)
            .map(|(_, at)| *at)
    }
}
