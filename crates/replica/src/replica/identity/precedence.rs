//! Of two clusters on one broker, only one may hold claims: locks, elections and shards.
//!
//! The leaders rank their clusters ([`rank`]). The first one *bids*. The second one *yields*: it renews and grants no
//! lease, and once its claims have run out it echoes the bid. So does a cluster without a leader.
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

use raft::{Index, NodeKey, Raft, Term, Time};

use crate::channel::keys::Incarnation;
use crate::formation::strangers::{Announced, Rank, Said};
use crate::formation::suspects::ANSWER_TIME;
use crate::name::Name;
use crate::presence::agreed::AgreedRole;
use crate::replica::{Event, Phase, Replica};
use crate::state::restore::MAX_TERM;
use crate::state::store::claims::MAX_TOKEN_FLOOR;
use crate::trouble::Trouble;
use crate::wire::{Answer, Formation, Hello, Holds, Report, Write};

/// The term of a cluster's first leader.
const FIRST_TERM: Term = Term(2);

/// How long a founder waits for the nodes that it has heard to join it, on a fast link and in commits on a slow one.
const RIVALS_JOIN: Duration = Duration::from_secs(1);
const RIVALS_JOIN_COMMITS: u32 = 3;

/// How soon the floor of tokens is proposed again if it has not been applied.
const PROPOSE_AGAIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Precedence {
    stance: Stance,
    /// The highest token and term that nodes of other clusters have reported.
    token_floor: u64,
    term_floor: Term,
    propose_at: Time,
    /// The floor in the state, and whether a claim with a token at or below it is left.
    outdated: (u64, bool),
    /// The nodes that could have founded a cluster when this one did, and until when they are waited for.
    rivals: (Vec<Name>, Time),
    was_barred: bool,
    was_frozen: bool,
    told_yielding: Option<Trouble>,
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

/// The facts by which a cluster is ranked. Each side learns the other's from its hello.
struct Credentials {
    is_recovered_from_other: bool,
    /// The other cluster's founder is a member of this one that came back with an empty disk.
    knows_founder: bool,
    /// The cluster was told its voters, or holds keys of users.
    must_stay: bool,
    members: u32,
    active_members: u32,
    term: Term,
    founder: Option<(String, NodeKey)>,
}

impl Credentials {
    /// Nothing for a cluster that still has its first leader: it has never come back from its disks.
    fn seniority(&self) -> u32 {
        match self.term > FIRST_TERM {
            true => self.members,
            false => 0,
        }
    }
}

/// Our rank against a cluster that has a leader.
fn rank(ours: &Credentials, theirs: &Credentials, is_fork: bool) -> Rank {
    let evidence = |of: &Credentials| {
        // Intact nodes do not follow an old image, and it often knows fewer members than they do.
        let history = (of.active_members, if is_fork { of.members } else { 0 });
        let origin = (of.is_recovered_from_other, history, of.knows_founder);
        (origin, of.must_stay, of.seniority())
    };
    match evidence(ours).cmp(&evidence(theirs)) {
        Ordering::Greater => Rank::First,
        Ordering::Equal if ours.founder < theirs.founder => Rank::FirstByName,
        Ordering::Equal | Ordering::Less => Rank::Second,
    }
}

/// The founder of another cluster, if that may be a member of ours with a new disk.
fn newcomer(theirs: &Formation, is_fork: bool) -> Option<(String, NodeKey)> {
    theirs.founder().filter(|_| theirs.is_auto() && !is_fork)
}

impl Replica {
    // Comparing.

    /// Reads the state of another cluster from the hello of one of its nodes.
    pub(super) fn read_stranger(
        &mut self,
        from: &Name,
        process: (NodeKey, Incarnation),
        hello: &Hello,
        is_fork: bool,
    ) -> Option<Said> {
        let Holds::Formed(theirs) = &hello.holds else {
            return None;
        };
        // An older build does not say whether it leads, and the oldest not even whether its cluster has a leader.
        let seems_led = hello.standing.map_or_else(
            || self.presence.get(from).is_some_and(|n| n.role == "leader"),
            |standing| standing.is_led,
        );
        let report = hello.report.as_deref().cloned().unwrap_or_else(|| Report {
            leads: seems_led,
            is_led: seems_led,
            ..Report::default()
        });
        let precedence = &mut self.precedence;
        if report.highest_token <= MAX_TOKEN_FLOOR && report.highest_term.0 < MAX_TERM {
            precedence.token_floor = precedence.token_floor.max(report.highest_token);
            precedence.term_floor = precedence.term_floor.max(report.highest_term);
        }
        let ours = self.lobby.formation()?;
        let supersedes = ours.is_recovered_from(theirs);
        let is_older_build = hello.report.is_none();
        let in_pair = self.compare_in_pair(hello, &report).filter(|_| is_fork);
        let rank = match in_pair {
            Some(Ordering::Greater) if report.is_led => Rank::First,
            Some(_) if report.is_led => Rank::Second,
            _ => self.rank_against(process.0, hello, &report, is_fork),
        };
        Some(Said {
            cluster: theirs.digest(),
            newcomer: newcomer(theirs, is_fork),
            incarnation: process.1,
            is_fork,
            is_deliberate: !is_fork && (supersedes || !theirs.is_auto()),
            rank,
            in_pair,
            // An older build stops renewing leases by its own rule, or has no leader to renew any.
            needs_no_echo: is_older_build && (supersedes || !seems_led),
            report,
        })
    }

    /// Of two histories of a pair, an operator has chosen the one with the higher floor of tokens. `Equal`: neither goes
    /// on. `None` also if one of them has nothing to lose, and can end by itself.
    fn compare_in_pair(&self, hello: &Hello, report: &Report) -> Option<Ordering> {
        let order = self.pair_token_floor()?.cmp(&report.token_floor?);
        let is_bare = self.is_free_of_keys() || hello.standing?.is_bare;
        let one_may_end = is_bare && self.lobby.formation()?.is_auto();
        (order.is_ne() || !one_may_end).then_some(order)
    }

    fn pair_token_floor(&self) -> Option<u64> {
        let pair = self.pair.as_ref().filter(|_| self.is_in_pair())?;
        Some(pair.skipped_tokens.max(self.token_floor()))
    }

    /// Whether both nodes of a pair have gone on alone, and wait for an operator.
    pub(crate) fn is_split(&self) -> bool {
        self.split_from().is_some()
    }

    pub(crate) fn split_from(&self) -> Option<&Name> {
        let mut strangers = self.conflicts.strangers.all();
        let split = strangers.find(|(_, _, said)| said.in_pair == Some(Ordering::Equal));
        split.map(|(name, ..)| name)
    }

    /// Puts all later tokens so far above those that are known, and returns their floor.
    pub(crate) fn skip_tokens(&mut self, margin: u64) -> u64 {
        let known = self.highest_token().max(self.precedence.token_floor);
        self.precedence.token_floor = (known + margin).min(MAX_TOKEN_FLOOR);
        self.precedence.token_floor
    }

    fn rank_against(&self, key: NodeKey, hello: &Hello, report: &Report, is_fork: bool) -> Rank {
        let (Some(ours), Holds::Formed(theirs)) = (self.lobby.formation(), &hello.holds) else {
            return Rank::Unled;
        };
        if !report.is_led {
            return Rank::Unled;
        }
        let is_bare = hello.standing.is_some_and(|standing| standing.is_bare);
        let mut their_side = Credentials {
            is_recovered_from_other: theirs.is_recovered_from(ours),
            knows_founder: report.knows_founder,
            must_stay: !(theirs.is_auto() && is_bare),
            members: report.members,
            active_members: report.active_members,
            term: report.term,
            founder: theirs.founder(),
        };
        let mut our_side = Credentials {
            is_recovered_from_other: ours.is_recovered_from(theirs),
            knows_founder: self.knows_founder(newcomer(theirs, is_fork), key),
            must_stay: !(ours.is_auto() && self.is_free_of_keys()),
            members: self.member_count(),
            active_members: if is_fork { self.active_members() } else { 0 },
            // Without a leader it is about to have its next one.
            term: Term(self.term().0 + u64::from(!self.is_led())),
            founder: ours.founder(),
        };
        if is_fork {
            let leader = self.raft.as_ref().and_then(Raft::leader);
            our_side.founder = leader.map(|key| (String::new(), key));
            their_side.founder = Some((String::new(), key));
        }
        if hello.report.is_none() {
            // An older build ranks by keys and founders alone, and yields only by ending.
            if their_side.must_stay && !our_side.is_recovered_from_other {
                return Rank::Second;
            }
            (our_side.knows_founder, our_side.members) = (false, 0);
        }
        rank(&our_side, &their_side, is_fork)
    }

    /// Whether the founder of another cluster is there, and has the name of one of our members. `speaker` is there.
    fn knows_founder(&self, founder: Option<(String, NodeKey)>, speaker: NodeKey) -> bool {
        let (Some(raft), Some((founder, key))) = (&self.raft, founder) else {
            return false;
        };
        let configuration = raft.configuration();
        let mut members = configuration.all_members();
        let is_there = key == speaker || self.conflicts.strangers.said(key).is_some();
        is_there && members.any(|member| configuration.name(member) == Some(&founder))
    }

    fn member_count(&self) -> u32 {
        let raft = self.raft.as_ref();
        raft.map_or(0, |raft| raft.configuration().all_members().count() as u32)
    }

    /// How many members, this node included, are online and of its history.
    fn active_members(&self) -> u32 {
        let Some(raft) = &self.raft else { return 0 };
        let configuration = raft.configuration();
        let is_active = |key: &NodeKey| match raft.follower(*key) {
            Some(follower) => *key == raft.me() || follower.is_heard,
            None => {
                let is_online = configuration
                    .name(*key)
                    .is_some_and(|name| self.reaches(*key, name));
                is_online && self.conflicts.strangers.said(*key).is_none()
            }
        };
        configuration.all_members().filter(is_active).count() as u32
    }

    // Telling.

    /// How this node and its cluster stand, for the process with this key.
    pub(super) fn report(&self, to: NodeKey) -> Report {
        let mut report = Report {
            leads: self.leads(),
            is_led: self.is_led(),
            term: self.term(),
            members: self.member_count(),
            committed: self.committed_mark(to),
            is_yielding: self.senior().is_some() || self.would_strand_newcomers(),
            ..Report::default()
        };
        if let Some(said) = self.conflicts.strangers.said(to) {
            let told = self.to_tell(to, said);
            (report.bid, report.echo) = (told.bid, told.echo);
            report.knows_founder = told.knows_founder;
            report.highest_token = self.highest_token();
            report.highest_term = self.raft.as_ref().map_or(Term(0), |raft| raft.last().term);
            report.longest_claim_ms = self.longest_claim().as_millis() as u64;
            report.active_members = told.active_members;
            report.token_floor = self.pair_token_floor().filter(|_| said.is_fork);
            report.forked_from = said.is_fork.then_some(said.incarnation.0.into());
        }
        report
    }

    /// The facts that a stranger has to learn at once when they change.
    fn to_tell(&self, key: NodeKey, said: &Said) -> Announced {
        // Not even while it restarts does a node of a pair give way against an operator's choice, or before it.
        let may_echo = said.in_pair.is_none_or(Ordering::is_lt);
        Announced {
            leads: self.leads(),
            active_members: if said.is_fork {
                self.active_members()
            } else {
                0
            },
            bid: self.bid(),
            echo: said
                .report
                .bid
                .filter(|_| may_echo && self.have_claims_ended()),
            knows_founder: self.knows_founder(said.newcomer.clone(), key),
            token_floor: self.store.token_floor(),
        }
    }

    fn bid(&self) -> Option<u64> {
        match self.precedence.stance {
            Stance::Bids { term, bid } if self.leads() && term == self.term() => Some(bid),
            _ => None,
        }
    }

    /// Whether this node can vouch that no claim of its cluster is alive.
    fn have_claims_ended(&self) -> bool {
        match self.precedence.stance {
            Stance::Yields { term, since } if self.leads() && term == self.term() => {
                let is_applied =
                    self.roll_call.applied_term == term && self.store.applied() >= since;
                // A leader that was replaced knows nothing of its successor's claims.
                let lease = self.raft.as_ref().and_then(Raft::lease);
                let is_confirmed = lease.is_some_and(|lease| self.now < lease.until);
                is_applied && is_confirmed && self.store.claims().next().is_none()
            }
            _ => !self.is_led() && self.have_claims_run_out(),
        }
    }

    // Consequences.

    /// The leader of another cluster that goes on in the place of ours.
    pub(crate) fn senior(&self) -> Option<(&Name, &Said)> {
        let mut leaders = self.conflicts.strangers.leaders();
        leaders.find(|(_, said)| said.rank == Rank::Second)
    }

    /// Whether this leader renews and grants no leases, so that its claims run out.
    pub(crate) fn yields(&self) -> bool {
        self.leads() && (self.senior().is_some() || self.is_split())
    }

    /// Whether every other cluster that is there has let its claims run out for this leader.
    fn is_unopposed(&self) -> bool {
        let strangers = &self.conflicts.strangers;
        let has_echo = |bid| !self.yields() && strangers.all_echo(bid);
        strangers.first().is_none() || self.bid().is_some_and(has_echo)
    }

    /// Whether another cluster keeps this node from being the only leader.
    pub(super) fn is_opposed(&self) -> bool {
        self.awaits_operator() || !self.is_unopposed() || self.precedence.term_floor >= self.term()
    }

    /// Whether only an operator can tell which cluster holds the right state: the other one was formed on purpose, or
    /// nothing but the founders' names ranks the two. Claims go on in one of them, exclusive leadership in neither.
    fn awaits_operator(&self) -> bool {
        // The other cluster holds no keys either, or it would rank first.
        let has_nothing_to_lose = || self.refounding.is_on && self.is_free_of_keys();
        let strangers = &self.conflicts.strangers;
        strangers.all().any(|(_, _, said)| said.is_deliberate)
            || strangers
                .leaders()
                .any(|(_, said)| said.rank == Rank::FirstByName && !has_nothing_to_lose())
    }

    /// Whether no claim may begin now. Only a leader asks.
    pub(crate) fn are_claims_frozen(&self) -> bool {
        let is_suspicious = self.conflicts.suspects.any(|key| self.is_member(key));
        is_suspicious
            || self.awaits_rivals()
            || self.conflicts.strangers.may_have_left_claims()
            || !self.is_unopposed()
            || self.lacks_token_floor()
            || self.has_outdated_claims()
    }

    /// This node has founded its cluster. Others that it has heard may not have heard it, and done the same.
    pub(crate) fn note_rivals(&mut self) {
        let until = self.now + self.time_limit(RIVALS_JOIN, RIVALS_JOIN_COMMITS);
        self.precedence.rivals = (self.lobby.rivals(), until);
    }

    fn awaits_rivals(&self) -> bool {
        let (rivals, until) = &self.precedence.rivals;
        let has_joined = |name| {
            self.agreed()
                .get(name)
                .is_some_and(|node| node.role != AgreedRole::Observer)
        };
        self.now < *until && !rivals.iter().all(has_joined)
    }

    /// The answer to a request that has to wait because of another cluster.
    pub(crate) fn not_while_contested(&self) -> Answer {
        Answer::NotYet(match self.senior() {
            _ if self.is_split() => Trouble::Split.to_string(),
            Some((other, _)) => format!("the cluster of {other} goes on in the place of this one"),
            None => {
                "locks and elections wait until those of another cluster of this name have run out"
                    .to_owned()
            }
        })
    }

    /// Whether a claim is left whose token another cluster may have given out or passed. Then all claims run out, and
    /// their holders take new ones.
    pub(crate) fn has_outdated_claims(&self) -> bool {
        let floor = self.store.token_floor();
        let is_known_to_have_none = floor == 0 || self.precedence.outdated == (floor, false);
        !is_known_to_have_none && self.store.claims().any(|claim| claim.created <= floor)
    }

    /// While a member that is online could not apply the floor, tokens stay as they are.
    fn lacks_token_floor(&self) -> bool {
        let floor = self.precedence.token_floor;
        floor > 0 && floor > self.store.token_floor() && self.all_speak(Write::RAISE_VERSION)
    }

    /// Whether this leader is yet to raise its tokens above those of a cluster that new voters may never hear.
    pub(crate) fn owes_token_floor(&self) -> bool {
        self.lacks_token_floor() && !self.yields()
    }

    /// Bids or yields, as the ranks are now.
    pub(crate) fn take_stance(&mut self) {
        let term = self.term();
        let is_contested = self.leads() && self.conflicts.strangers.first().is_some();
        self.precedence.stance = match (self.precedence.stance, self.yields()) {
            _ if !is_contested => Stance::None,
            (stance @ Stance::Bids { term: since, .. }, false)
            | (stance @ Stance::Yields { term: since, .. }, true)
                if since == term =>
            {
                stance
            }
            (_, false) => {
                let bid = self.endpoint.nonces.draw();
                Stance::Bids { term, bid }
            }
            (_, true) => {
                let last = self.raft.as_ref().map_or(Index(0), Raft::last_index);
                let since = last + self.consensus.proposals.len() as u64;
                Stance::Yields { term, since }
            }
        };
    }

    /// Raises tokens and term above those of other clusters, once these give out no more.
    pub(crate) fn rise_above_others(&mut self) {
        if !self.leads() || !self.is_unopposed() {
            return;
        }
        if self.precedence.term_floor >= self.term() && !self.awaits_operator() {
            return self.consensus(raft::Input::SkipTerms(self.precedence.term_floor));
        }
        if self.lacks_token_floor() && self.now >= self.precedence.propose_at {
            self.precedence.propose_at = self.now + PROPOSE_AGAIN;
            self.propose_own(Write::raise_tokens(self.precedence.token_floor));
        }
    }

    /// Tells strangers, callers and operators what has changed in this step.
    pub(crate) fn announce_stance(&mut self) {
        self.precedence.outdated = (self.store.token_floor(), self.has_outdated_claims());
        if self.phase != Phase::Running {
            return;
        }
        self.take_stance();
        let strangers = self.conflicts.strangers.all();
        let news: Vec<(Name, NodeKey, Announced)> = strangers
            .map(|(name, key, said)| (name.clone(), key, self.to_tell(key, said)))
            .collect();
        for (name, key, told) in news {
            if self.conflicts.strangers.is_news(key, told) {
                self.say_hello(&name, key, false);
            }
        }
        self.ask_suspects();
        let is_frozen = self.leads() && self.are_claims_frozen();
        if std::mem::replace(&mut self.precedence.was_frozen, is_frozen) && !is_frozen {
            // Callers in this process ask again at once, so a founder's own program stays the first.
            self.requests.on_new_leader(self.now);
        }
        let is_barred = self.leads() && self.is_barred();
        if std::mem::replace(&mut self.precedence.was_barred, is_barred) != is_barred {
            self.event(Event::StatusChanged);
        }
        let yielding = self.yielding();
        match (self.precedence.told_yielding.take(), yielding.clone()) {
            (None, Some(trouble)) => self.event(Event::Trouble(trouble)),
            (Some(trouble), None) => self.event(Event::TroubleEnded(trouble)),
            _ => {}
        }
        self.precedence.told_yielding = yielding;
    }

    fn ask_suspects(&mut self) {
        let answer_time = self.time_limit(ANSWER_TIME, 3);
        let suspects = &mut self.conflicts.suspects;
        suspects.expire(self.now);
        let Some(raft) = self.raft.as_ref().filter(|raft| raft.leads()) else {
            return;
        };
        let is_member = |key| raft.configuration().is_member(key);
        for (name, key) in suspects.due(is_member, answer_time, self.now) {
            self.say_hello(&name, key, true);
        }
    }

    /// The trouble of a cluster that yields and does not end by itself.
    pub(super) fn yielding(&self) -> Option<Trouble> {
        let (other, _) = self
            .senior()
            .filter(|(_, said)| self.is_led() && said.in_pair.is_none())?;
        let other = other.clone();
        (!self.is_ending_or_superseded()).then_some(Trouble::Yields { other })
    }

    pub(crate) fn precedence_deadline(&self) -> Option<Time> {
        self.conflicts.suspects.deadline().filter(|_| self.leads())
    }
}
