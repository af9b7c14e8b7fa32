//! Of two clusters on one broker, only one may hold claims: locks, elections and shards.
//!
//! The leaders rank their clusters (`rank.rs`). The first one *bids*. The second one *yields*: it serves no user
//! keys, renews and grants no lease, and once its claims have run out it echoes the bid. So does a cluster without a leader.
//!
//! ```text
//! a (bids)                                          x (yields)
//!   │ ─── Hello { bid 7 } ──────────────────────────►│  renews no lease; its programs stop
//!   │     claims that are held go on, none begins    │  its claims end, all with one entry
//!   │ ◄── Hello { echo 7, highest token, term } ─────│
//!   │     raises its tokens and term above those; claims begin again
//! ```
//!
//! A leader also waits for nodes that may be of another cluster and have not said so yet.
//!
//! Safety does not need the two to agree on the rank, which may change at any time. A bid is drawn anew whenever a
//! leader begins to bid, so an echo was sent after that, by a cluster that needs an echo itself before it claims again.
//! The model is `spec/Meeting.tla`.

use std::cmp::Ordering;
use std::time::Duration;

use protocol::channel::keys::Nonces;
use protocol::name::Name;
use protocol::state::reserved::MISSING_WRITES;
use protocol::state::tokens::{Floors, INDEX_RAISE, Told};
use protocol::wire::{Answer, Report, Write};
use raft::{Index, NodeKey, Raft, Term, Time};

use super::others::{Announced, ForeignClusterState};
use super::rank::Rank;
use super::situation::Situation;
use super::{Action, SplitBrain};
use crate::presence::agreed::AgreedRole;
use crate::trouble::Trouble;

/// How long a founder waits for the nodes that it has heard to join it, on a fast link and in commits on a slow one.
const RIVALS_JOIN: Duration = Duration::from_secs(1);
const RIVALS_JOIN_COMMITS: u32 = 3;

/// How soon the floor of tokens is proposed again if it has not been applied.
const PROPOSE_AGAIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Handshake {
    stance: Stance,
    pub(super) floors: Floors,
    pub(super) told: Told,
    /// Since when this leader knows of a term that is not below its own.
    outrun_at: Option<Time>,
    propose_at: Time,
    /// The floor in the state, and whether a claim with a token at or below it is left.
    outdated: (u64, bool),
    /// The nodes that could have founded a cluster when this one did, and until when they are waited for.
    rivals: (Vec<Name>, Time),
    was_barred: bool,
    was_frozen: bool,
    /// The cluster with keys that this one has yielded to, and its leader then. It counts even while it is offline.
    yielded_to: Option<([u8; 32], Name)>,
    /// Another cluster ranked first when it last had a leader, and may only be electing the next one.
    is_outranked: bool,
}

/// A leader's position towards other clusters.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stance {
    #[default]
    None,
    Bids {
        term: Term,
        bid: u64,
    },
    /// No entry after `since` begins a claim.
    Yields {
        term: Term,
        since: Index,
    },
}

impl SplitBrain {
    /// Whether both nodes of a pair have gone on alone, and wait for an operator.
    pub(crate) fn is_split(&self) -> bool {
        self.split_from().is_some()
    }

    pub(crate) fn split_from(&self) -> Option<&Name> {
        let mut others = self.others.all();
        let split = others.find(|(_, _, state)| state.rank.by_operator() == Some(Ordering::Equal));
        split.map(|(name, ..)| name)
    }

    /// This node takes over. Puts all later tokens above those that the others can have reached, and returns their floor.
    pub(crate) fn on_take_over(&mut self, node: &Situation<'_>) -> u64 {
        self.leave_history();
        // The other history is to learn of the choice at once.
        self.others.on_reconnected(node.now);
        let known = node.highest_token().max(self.told_revision());
        let by_clock = node.clock.and_then(|clock| clock.highest_token(known));
        let highest = by_clock.unwrap_or_else(|| {
            let since_tie = node.clock.and_then(|it| node.logged_state().token_at(it));
            known.max(since_tie.unwrap_or(0)) + INDEX_RAISE
        });
        let mut members = node
            .raft
            .iter()
            .flat_map(|raft| raft.configuration().all_members());
        let is_odd = members.any(|key| key < node.key);
        // The take-over itself logs the floor.
        self.handshake.propose_at = node.now + PROPOSE_AGAIN;
        self.handshake.floors.skip_tokens(highest, is_odd)
    }

    /// The topic `leader` tells that tokens and terms have come so far, or is to tell it.
    pub(crate) fn on_told(&mut self, revision: u64, term: Term) {
        self.handshake.told.note(revision, term);
    }

    pub(crate) fn told_term(&self) -> Term {
        self.handshake.told.term
    }

    pub(crate) fn told_revision(&self) -> u64 {
        self.handshake.told.revision
    }

    /// Whether this leader cannot tell yet if its revision is behind the broker's.
    fn may_be_behind_broker(&self, node: &Situation<'_>) -> bool {
        node.applied_term != node.term() && self.told_revision() > node.store.revision()
    }

    /// How this node and its cluster stand, for the process with this key.
    pub(crate) fn report(&self, node: &Situation<'_>, to: NodeKey) -> Report {
        let mut report = Report {
            leads: node.leads(),
            is_led: node.is_led,
            term: node.term(),
            members: node.member_count(),
            committed: self.committed_mark(node, to),
            has_first_leader: node.has_first_leader(),
            is_yielding: self.superior().is_some() || self.would_strand_newcomers(node),
            ..Report::default()
        };
        if let Some(state) = self.others.state(to) {
            let announced = self.announcement(node, to, state);
            (report.bid, report.echo) = (announced.bid, announced.echo);
            report.knows_founder = announced.knows_founder;
            report.may_work = self.may_work(node);
            report.highest_token = node.highest_token();
            report.highest_term = node.raft.map_or(Term(0), |raft| raft.last().term);
            report.longest_claim_ms = self.longest_claim(node).as_millis() as u64;
            report.active_members = announced.active_members;
            report.token_floor = node.pair_token_floor().filter(|_| state.is_fork);
            report.pairings = report.token_floor.map(|_| node.pairings());
            report.keys = state
                .is_fork
                .then(|| node.keys_report(to, Some(state)))
                .flatten();
            report.forked_from = state.is_fork.then_some(state.incarnation.0.into());
        }
        report
    }

    /// The facts that a foreign node has to learn at once when they change.
    fn announcement(
        &self,
        node: &Situation<'_>,
        key: NodeKey,
        state: &ForeignClusterState,
    ) -> Announced {
        // Not even while it restarts does a node of a pair give way against an operator's choice, or before it.
        // Newer keys are no such choice: while their history has no leader, the other one may do the work.
        let may_echo = state.rank.by_operator().is_none_or(Ordering::is_lt)
            || state.rank.by_keys().is_some() && !node.is_led;
        Announced {
            leads: node.leads(),
            is_led: node.is_led,
            active_members: if state.is_fork {
                self.active_members(node)
            } else {
                0
            },
            bid: self.bid(node),
            echo: state
                .report
                .bid
                .filter(|_| may_echo && self.have_claims_ended(node)),
            knows_founder: self.knows_founder(node, state.newcomer.clone(), key)
                && self.may_displace(node, state.has_keys),
            token_floor: node.store.token_floor(),
            may_lack_writes: node.store.pair(MISSING_WRITES).is_some(),
            gives_way: node.queued_proposals == 0 && node.gives_way_to(key, state),
        }
    }

    fn bid(&self, node: &Situation<'_>) -> Option<u64> {
        match self.handshake.stance {
            Stance::Bids { term, bid } if node.leads() && term == node.term() => Some(bid),
            _ => None,
        }
    }

    /// Whether this node can vouch that no claim of its cluster is alive, and that a restart would begin none.
    pub(super) fn have_claims_ended(&self, node: &Situation<'_>) -> bool {
        match self.handshake.stance {
            _ if node.may_resume => false,
            _ if self.retirement.is_committed => true,
            Stance::Yields { term, since } if node.leads() && term == node.term() => {
                let is_applied = node.applied_term == term && node.store.applied() >= since;
                // A leader that was replaced knows nothing of its successor's claims.
                let lease = node.raft.and_then(Raft::lease);
                let is_confirmed = lease.is_some_and(|lease| node.now < lease.until);
                is_applied && is_confirmed && node.store.claims().next().is_none()
            }
            _ => !node.is_led && self.have_claims_run_out(node),
        }
    }

    /// The leader of another cluster that goes on in the place of ours.
    pub(crate) fn senior(&self) -> Option<(&Name, &ForeignClusterState)> {
        let mut leaders = self.others.leaders();
        leaders.find(|(_, state)| state.outranks_us())
    }

    /// The leader of the cluster that ours yields to, whether or not it is online.
    pub(crate) fn superior(&self) -> Option<&Name> {
        let earlier = self.handshake.yielded_to.as_ref().map(|(_, name)| name);
        self.senior().map(|(name, _)| name).or(earlier)
    }

    /// The answer to a request for user keys, if they belong to another cluster.
    pub(crate) fn refusal_of_keys(&self, node: &Situation<'_>) -> Option<Answer> {
        // The winner counts even without a leader, since it steps down for a moment to raise its term.
        let mut forks = self.others.all().filter(|(_, _, it)| it.is_fork);
        let may_have_lost = forks.any(|(_, _, it)| match it.rank.by_operator() {
            Some(order) => order.is_lt(),
            // A first hello lacks the floor of tokens, which tells whether that history has taken over.
            None => {
                node.rejoins
                    && node.pair_token_floor().is_some()
                    && it.report.is_led
                    && it.report.pair.is_some()
                    && it.report.token_floor.is_none()
            }
        });
        if self.superior().is_some() || may_have_lost {
            return Some(self.not_while_contested());
        }
        // This node may have yielded to that cluster before its restart, and would then answer with older keys.
        if let Some(other) = self.others.suspected_stranger(|key| node.is_member(key))
            && !node.is_free_of_keys()
        {
            return Some(Answer::NotYet(format!(
                "{other} seems to lead another cluster of this name, and has yet to answer"
            )));
        }
        if self.handshake.is_outranked {
            return Some(Answer::NotYet(
                "another cluster of this name takes precedence and may be electing a leader: if this lasts, stop its nodes"
                    .to_owned(),
            ));
        }
        // That cluster may have no leader yet. A first key here would let this one outrank it.
        let (other, ..) = self
            .others
            .all()
            .find(|(_, _, state)| state.has_keys && !state.is_fork)?;
        (node.formation?.is_auto() && node.is_free_of_keys()).then(|| Answer::NotYet(format!(
"{other} has the keys of another cluster of this name: start that cluster's other nodes, or stop {other}"
)))
    }

    /// The program vouches that the cluster which this one has yielded to is gone.
    pub(crate) fn forget_superior(&mut self) {
        self.handshake.yielded_to = None;
    }

    /// Remembers the rank of a foreign leader. Where clusters replace each other without an operator, the absence of the
    /// first one is an outage, and no decision for the second.
    pub(super) fn remember_rank(
        &mut self,
        node: &Situation<'_>,
        leader: &Name,
        state: &ForeignClusterState,
    ) {
        if !node.mode.is_elect() || state.is_fork || !state.report.leads {
            return;
        }
        if state.outranks_us() && state.has_keys && node.is_led && !node.is_free_of_keys() {
            self.handshake.yielded_to = Some((state.cluster, leader.clone()));
        } else if !state.outranks_us() {
            self.handshake
                .yielded_to
                .take_if(|(cluster, _)| *cluster == state.cluster);
        }
    }

    /// Whether this leader renews and grants no leases, so that its claims run out.
    pub(crate) fn yields(&self, node: &Situation<'_>) -> bool {
        node.leads() && (self.superior().is_some() || self.is_split())
    }

    /// Whether every other cluster that is there has let its claims run out for this leader.
    pub(crate) fn is_unopposed(&self, node: &Situation<'_>) -> bool {
        let others = &self.others;
        let has_echo = |bid| !self.yields(node) && others.all_echo(bid);
        others.first().is_none() && self.handshake.yielded_to.is_none()
            || self.bid(node).is_some_and(has_echo)
    }

    /// Whether another cluster keeps this node from being the only leader.
    fn is_opposed(&self, node: &Situation<'_>) -> bool {
        self.awaits_operator(node)
            || !(self.is_unopposed(node) || self.are_others_waiting(node))
            || self.handshake.floors.term >= node.term()
            || self.handshake.told.term >= node.term()
    }

    /// Whether only an operator can tell which cluster holds the right state: the other one was formed on purpose, or
    /// nothing but the founders' names ranks the two. Claims go on in one of them, exclusive leadership in neither.
    fn awaits_operator(&self, node: &Situation<'_>) -> bool {
        // The other cluster holds no keys either, or it would rank first.
        let has_nothing_to_lose = || node.mode.is_elect() && node.is_free_of_keys();
        let others = &self.others;
        others.all().any(|(_, _, state)| state.is_deliberate)
            || others
                .leaders()
                .any(|(_, state)| state.rank == Rank::FIRST_BY_NAME && !has_nothing_to_lose())
    }

    /// Whether no claim may begin now. Only a leader asks.
    pub(crate) fn are_claims_frozen(&self, node: &Situation<'_>) -> bool {
        let is_suspicious = self.others.has_suspects(|key| node.is_member(key));
        is_suspicious || self.has_cause_to_freeze(node)
    }

    /// Whether more than a suspicion freezes claims. A suspicion alone keeps no claim from being renewed.
    pub(crate) fn has_cause_to_freeze(&self, node: &Situation<'_>) -> bool {
        node.awaits_permit
            || self.awaits_rivals(node)
            || self.others.may_have_left_claims()
            || !self.is_unopposed(node)
            || self.lacks_token_floor(node)
            || self.has_outdated_claims(node)
            || self.may_be_behind_broker(node)
    }

    /// This node has founded its cluster. Others that it has heard may not have heard it, and done the same.
    pub(crate) fn note_rivals(&mut self, node: &Situation<'_>, rivals: Vec<Name>) {
        let until = node.now + node.time_limit(RIVALS_JOIN, RIVALS_JOIN_COMMITS);
        self.handshake.rivals = (rivals, until);
    }

    fn awaits_rivals(&self, node: &Situation<'_>) -> bool {
        let (rivals, until) = &self.handshake.rivals;
        let has_joined = |name| {
            node.agreed
                .get(name)
                .is_some_and(|other| other.role != AgreedRole::Observer)
        };
        node.now < *until && !rivals.iter().all(has_joined)
    }

    /// The answer to a request that has to wait because of another cluster.
    pub(crate) fn not_while_contested(&self) -> Answer {
        Answer::NotYet(match self.superior() {
            _ if self.is_split() => Trouble::Split.to_string(),
            Some(other) => format!(
                "the cluster of {other} takes precedence: if this lasts, the log of this node names the remedy"
            ),
            None => {
                "locks and elections wait until those of another cluster of this name have run out"
                    .to_owned()
            }
        })
    }

    /// Whether a claim is left whose token another cluster may have given out or passed. Then all claims run out, and
    /// their holders take new ones.
    pub(crate) fn has_outdated_claims(&self, node: &Situation<'_>) -> bool {
        let floor = node.store.token_floor();
        let is_known_to_have_none = floor == 0 || self.handshake.outdated == (floor, false);
        !is_known_to_have_none && node.store.claims().any(|claim| claim.created <= floor)
    }

    fn lacks_token_floor(&self, node: &Situation<'_>) -> bool {
        let floor = self.handshake.floors.token;
        floor > 0 && floor > node.store.token_floor()
    }

    /// Whether this leader is yet to raise its tokens above those of a cluster that new voters may never hear.
    pub(crate) fn owes_token_floor(&self, node: &Situation<'_>) -> bool {
        self.lacks_token_floor(node) && !self.yields(node)
    }

    /// Bids or yields, as the ranks are now.
    pub(crate) fn take_stance(&mut self, node: &Situation<'_>, nonces: &mut Nonces) {
        let term = node.term();
        let is_contested = node.leads() && self.others.first().is_some();
        self.handshake.stance = match (self.handshake.stance, self.yields(node)) {
            _ if !is_contested => Stance::None,
            (stance @ Stance::Bids { term: since, .. }, false)
            | (stance @ Stance::Yields { term: since, .. }, true)
                if since == term =>
            {
                stance
            }
            (_, false) => {
                let bid = nonces.draw();
                Stance::Bids { term, bid }
            }
            (_, true) => {
                let last = node.raft.map_or(Index(0), Raft::last_index);
                let since = last + node.queued_proposals;
                Stance::Yields { term, since }
            }
        };
        self.handshake.is_outranked = match self.others.leaders().next() {
            Some(_) => self.senior().is_some_and(|(_, state)| !state.is_fork),
            // A cluster without a leader echoes the bid only after the time of an election.
            None => self.handshake.is_outranked && !self.is_unopposed(node),
        };
    }

    /// Raises tokens and term above those of other clusters, once these give out no more.
    pub(crate) fn rise_above_others(&mut self, node: &Situation<'_>) {
        let is_outrun = node.leads() && self.handshake.told.term >= node.term();
        let outrun_at = is_outrun.then(|| self.handshake.outrun_at.unwrap_or(node.now));
        self.handshake.outrun_at = outrun_at;
        if !node.leads() {
            return;
        }
        if !self.is_unopposed(node) {
            // A cluster that has echoed may end, and take its tokens with it, long before a third one echoes. The floor
            // ranks the histories of a fork, so there it has to wait.
            let has_echo = self
                .bid(node)
                .is_some_and(|bid| self.others.any_echoes(bid));
            if has_echo && !self.handshake.floors.is_of_fork {
                self.raise_token_floor(node);
            }
            return;
        }
        // The term may be that of this leader's successor, which a higher one would depose. A quorum rules that out.
        // Another election before the lease begins would restart the wait for earlier leases.
        let lease = node.raft.and_then(Raft::lease);
        let has_waited = lease.is_some_and(|it| it.from <= node.now)
            && node.raft.and_then(Raft::confirmed_at) >= outrun_at;
        if has_waited && !self.others.has_suspects(|key| node.is_member(key)) {
            self.handshake.floors.note(0, self.handshake.told.term);
        }
        if self.handshake.floors.term >= node.term() && !self.awaits_operator(node) {
            return self.act(Action::Consensus(raft::Input::SkipTerms(
                self.handshake.floors.term,
            )));
        }
        self.handshake.floors.is_of_fork &= self.handshake.floors.token > node.store.token_floor();
        self.raise_token_floor(node);
    }

    fn raise_token_floor(&mut self, node: &Situation<'_>) {
        let is_due = self.lacks_token_floor(node) && node.now >= self.handshake.propose_at;
        if is_due && self.may_raise_floor(node) {
            self.handshake.propose_at = node.now + PROPOSE_AGAIN;
            let Floors {
                token, is_of_fork, ..
            } = self.handshake.floors;
            self.act(Action::Propose(match is_of_fork {
                true => Write::raise_tokens_after_fork(token),
                false => Write::raise_tokens(token),
            }));
        }
    }

    /// The floor of tokens ranks the two histories of a pair. A node without a permit may have lost to a take-over, so
    /// it must not draw level by storing the winner's floor. It makes no claims, and needs no higher tokens yet.
    fn may_raise_floor(&self, node: &Situation<'_>) -> bool {
        !node.awaits_permit || node.pair_skipped_tokens >= Some(self.handshake.floors.token)
    }

    /// Tells foreign nodes, callers and operators what has changed in this step.
    pub(crate) fn announce_stance(&mut self, node: &Situation<'_>, nonces: &mut Nonces) {
        self.handshake.outdated = (node.store.token_floor(), self.has_outdated_claims(node));
        // The leader's echo speaks for all nodes of a cluster that has ended, also if it steps down before it stops.
        if !node.is_running || self.retirement.is_committed && !node.leads() {
            return;
        }
        self.take_stance(node, nonces);
        let others = self.others.all();
        let news: Vec<(Name, NodeKey, Announced)> = others
            .map(|(name, key, state)| (name.clone(), key, self.announcement(node, key, state)))
            .collect();
        for (name, key, announced) in news {
            if self.others.is_news(key, announced) {
                self.act(Action::Notify(name, key));
            }
        }
        self.ask_suspects(node);
        let is_frozen = node.leads() && self.are_claims_frozen(node);
        if std::mem::replace(&mut self.handshake.was_frozen, is_frozen) && !is_frozen {
            // Callers in this process ask again at once, so a founder's own program stays the first.
            self.act(Action::RetryRequests);
        }
        let is_barred = node.leads() && self.is_barred(node);
        if std::mem::replace(&mut self.handshake.was_barred, is_barred) != is_barred {
            self.act(Action::StatusChanged);
        }
    }

    /// The trouble of a cluster that yields and does not end by itself.
    pub(super) fn yielding(&self, node: &Situation<'_>) -> Option<Trouble> {
        let is_ranked = self
            .senior()
            .is_none_or(|(_, state)| state.rank.by_operator().is_none());
        let other = self
            .superior()
            .filter(|_| node.is_led && is_ranked)?
            .clone();
        (!self.is_ending_or_superseded()).then_some(Trouble::Yields { other })
    }

    pub(super) fn handshake_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        self.others.suspects_deadline().filter(|_| node.leads())
    }

    /// Whether no exclusive claim may be made, whatever consensus says.
    pub(crate) fn is_barred(&self, node: &Situation<'_>) -> bool {
        self.is_opposed(node)
            || node.is_silent
            || node.lacks_permit_for_lease
            || self.awaits_contact()
    }
}
