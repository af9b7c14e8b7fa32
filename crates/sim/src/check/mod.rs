//! Checks Raft's safety invariants during a simulation, and stops at the first violation.
//!
//! The checker, called the *judge*, sees every node and every disk. Its only input is a sequence of
//! [`Fact`]s, each about one node at one time. A test can therefore alter one fact of a real run
//! and verify that the right check fails (`check/tests.rs`).
//!
//! `observe.rs` collects the facts. The other files each check a group of invariants:
//!
//! - `log.rs`: one leader per term, log matching, leader completeness and state machine safety.
//! - `claims.rs`: exclusive leadership and fencing tokens.
//! - `members.rs`: membership changes and quorums.
//! - `votes.rs`: one vote per voter and term.
//! - `promise.rs`: data is on disk before a message acknowledges it.
//! - `conduct.rs`: when a node may campaign, keep leading, and claim to be the only leader.
//!
//! `history/` and `linearizability/` check linearizability at the end of the run.

mod claims;
mod conduct;
mod log;
mod members;
mod observe;
mod promise;
#[cfg(test)]
pub(crate) mod tests;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use raft::message::TimeoutNow;
use raft::{
    Configuration, Durable, Entry, HardState, Index, LogPosition, NodeKey, SessionId, Term,
};
use replica::{Formation, Holds};

use self::claims::{Claim, Claims, Promise, Won};
use self::conduct::{Conduct, Leading, Pace, Stood};
use self::log::{Logs, Mirror};
use self::members::Proposal;
pub(crate) use self::members::is_quorum;
use self::votes::Votes;
use crate::disk::Disk;
use crate::event::Micros;

/// The check that found a promise broken: the first word of every failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checker {
    OneLeaderPerTerm,
    OneFormation,
    LogMatching,
    LeaderCompleteness,
    StateMachineSafety,
    /// What is committed is on the disks of a majority.
    CommitDurability,
    /// Term, commit index, applied index and revision of a process never go back.
    Monotonicity,
    OneVotePerTerm,
    /// A leader has the votes of a quorum of the configuration in its log.
    ElectionQuorum,
    /// Voters change one joint step at a time.
    MemberChanges,
    PersistBeforePromise,
    ExclusiveLeadership,
    FencingTokens,
    /// Only a voter with a session that has committed what opened its lease epoch, and has not
    /// released it, claims to be the only leader, and no longer than the lease.
    LeaseConditions,
    /// A new leader waits for older leases to end, unless the newest in its log was released to it, or is its own and it
    /// has waited for that already.
    LeaseWait,
    /// A leader hands over for a metric only after its tenure, ever longer where the lead changes
    /// often.
    HandOverPace,
    /// A leader that no quorum confirms steps down.
    CheckQuorum,
    Undisturbed,
    /// A node asks for pre-votes before it campaigns, unless the leader's session ended or the leader asked
    /// the node to take over.
    PreVote,
    /// Only a node that the leader asked takes over, in time and with the log that the leader knew of.
    TakeOver,
    /// A node that knows of a commit has the configuration in force there.
    Configuration,
    /// A write that was acknowledged is in the state of every node.
    AcknowledgedWrites,
    /// Real time and the revisions in the answers agree with each other and with the values.
    RevisionOrder,
    /// Every answer is what a model of the state says of its place in the log.
    StateModel,
    /// And of a time between question and answer.
    StateOrder,
    /// What is asked for is done once at most, and never if it was answered as not done.
    ExactlyOnce,
    /// A watch tells every change of its range once, in order.
    WatchCompleteness,
    /// A lease lives as long as its holder may count on it.
    LeaseExpiry,
    /// A lock has never more holders than places.
    LockExclusion,
    /// The tokens of a lock grow from holder to holder.
    LockTokens,
    /// A node gives up its cluster only where no key of users is lost, and no lease cut short.
    Retirement,
    /// Clusters that have met become one, unless an operator has to choose.
    Convergence,
    #[cfg(feature = "porcupine")]
    Linearizability,
}

impl fmt::Display for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Checker::OneLeaderPerTerm => "one-leader-per-term",
            Checker::OneFormation => "one-formation",
            Checker::LogMatching => "log-matching",
            Checker::LeaderCompleteness => "leader-completeness",
            Checker::StateMachineSafety => "state-machine-safety",
            Checker::CommitDurability => "commit-durability",
            Checker::Monotonicity => "monotonicity",
            Checker::OneVotePerTerm => "one-vote-per-term",
            Checker::ElectionQuorum => "election-quorum",
            Checker::MemberChanges => "member-changes",
            Checker::PersistBeforePromise => "persist-before-promise",
            Checker::ExclusiveLeadership => "exclusive-leadership",
            Checker::FencingTokens => "fencing-tokens",
            Checker::LeaseConditions => "lease-conditions",
            Checker::LeaseWait => "lease-wait",
            Checker::HandOverPace => "hand-over-pace",
            Checker::CheckQuorum => "check-quorum",
            Checker::Undisturbed => "undisturbed",
            Checker::PreVote => "pre-vote",
            Checker::TakeOver => "take-over",
            Checker::Configuration => "configuration",
            Checker::AcknowledgedWrites => "acknowledged-writes",
            Checker::RevisionOrder => "revision-order",
            Checker::StateModel => "state-model",
            Checker::StateOrder => "state-order",
            Checker::ExactlyOnce => "exactly-once",
            Checker::WatchCompleteness => "watch-completeness",
            Checker::LeaseExpiry => "lease-expiry",
            Checker::LockExclusion => "lock-exclusion",
            Checker::LockTokens => "lock-tokens",
            Checker::Retirement => "retirement",
            Checker::Convergence => "convergence",
            #[cfg(feature = "porcupine")]
            Checker::Linearizability => "linearizability",
        })
    }
}

/// The node that a fact is about, and when it was so.
#[derive(Clone, Copy, Debug)]
pub(crate) struct At<'a> {
    pub(crate) now: Micros,
    pub(crate) host: usize,
    pub(crate) name: &'a str,
}

impl<'a> At<'a> {
    pub(crate) fn new(now: Micros, host: usize, name: &'a replica::Name) -> At<'a> {
        let name = name.as_str();
        At { now, host, name }
    }

    /// Ends the run.
    pub(crate) fn broken(self, checker: Checker, what: fmt::Arguments) -> ! {
        let At { now, host, name } = self;
        let (seconds, micros) = (now / 1_000_000, now % 1_000_000);
        panic!("{checker}: {name} (host {host}) at {seconds}.{micros:06} s: {what}");
    }
}

/// What the judge is told.
#[derive(Clone, Debug)]
pub(crate) enum Fact {
    /// A process has come so far.
    Progress(Progress),
    /// A node was elected. At the last entry that was committed before, or where its log begins
    /// if that is later, it holds `held`; what it had when it was elected ends at `last`.
    Leads {
        key: NodeKey,
        term: Term,
        held: Option<LogPosition>,
        last: LogPosition,
        /// In force in its log.
        configuration: Configuration,
        won: Won,
    },
    /// A node was elected, and left that term within the same step.
    WonAndLeft { term: Term, won: Won },
    /// A leader puts another configuration into its log.
    Proposes(Proposal),
    /// A node sends what only the leader of a term sends. Since it last did it was heard in these
    /// sessions at once, or in these.
    SpeaksAsLeader {
        key: NodeKey,
        term: Term,
        sessions: Vec<BTreeSet<SessionId>>,
    },
    /// A log takes entries, the first after one of the term `before`, and gives up what it held
    /// from `cut` on.
    Took {
        entries: Vec<Entry>,
        before: Option<Term>,
        cut: Option<LogPosition>,
    },
    /// A candidate's own entry has reached no disk and no other node.
    Vanished(LogPosition),
    /// A node of this term says that these are committed.
    Committed { term: Term, entries: Vec<Entry> },
    /// A node of this term says that all up to here is committed, and keeps a snapshot of it.
    Compacted { term: Term, last: LogPosition },
    /// The newest commit is on the disks of these, and this configuration is in force where it was
    /// made. Those whose disks are without it might be elected, each by its own configuration, if
    /// all vote for it whose logs are not ahead of its own.
    OnDisks {
        last: LogPosition,
        holders: BTreeSet<NodeKey>,
        configuration: Configuration,
        rivals: Vec<Rival>,
    },
    /// A state machine has come to an index.
    Applied {
        index: Index,
        digest: u32,
        revision: u64,
    },
    /// What the disk of a node says now.
    Stored { key: NodeKey, hard_state: HardState },
    /// A node gives its vote.
    Votes {
        key: NodeKey,
        term: Term,
        candidate: NodeKey,
        /// It asks for others' votes because the leader wants it to take over.
        takes_over: bool,
    },
    /// The leader of a term asks a node to take over.
    Hands {
        to: NodeKey,
        term: Term,
        request: TimeoutNow,
    },
    /// A former leader releases its epoch to the leader of a term.
    Releases {
        to: NodeKey,
        term: Term,
        epoch: raft::LeaseEpoch,
    },
    /// A node begins a campaign.
    Stands { key: NodeKey, stood: Stood },
    /// A node asks whether others would vote for it, in its present term.
    AsksFirst { key: NodeKey, term: Term },
    /// A node has a leader of this term, after it was told of an earlier one's end.
    Follows { key: NodeKey, term: Term },
    /// A node of this term hears that a session ended.
    HearsEnd {
        key: NodeKey,
        term: Term,
        session: SessionId,
    },
    /// A leader goes on leading, so long on its clock after it heard of a quorum.
    LeadsOn {
        unheard: Duration,
        timeout: Duration,
    },
    /// A node that knows that all up to `commit` is committed goes by this configuration there.
    Configured {
        commit: Index,
        configuration: Configuration,
    },
    /// A node may call itself the only leader now or later.
    Claims(Promise),
    /// A leader hands over because another has the better metric: so long it has led, and so long
    /// it leads at least.
    HandsOver { led: Duration, tenure: Duration },
    /// A node called itself the only leader.
    Claimed(Claim),
    /// The cluster that has a leader.
    Formed(Formation),
}

/// How far a process has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Which process of its host.
    life: u64,
    term: Term,
    commit: Index,
    applied: Index,
    revision: u64,
}

/// What was last seen of one process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    /// The entry with which a candidate goes on alone, until it leads.
    unsent: Option<LogPosition>,
    progress: Progress,
    leads: bool,
    stored: HardState,
    /// The commit index on the disk that the process started from.
    commit_at_start: Index,
    lease: Option<raft::Lease>,
    log: Mirror,
    leading: Leading,
    /// The last inputs told of the end of a session.
    has_just_lost_a_session: bool,
    pace: Pace,
    /// By how much its ranks were apart.
    delta: Duration,
    /// Sessions of whose end the process was told with its last inputs.
    ends: Vec<SessionId>,
}

impl Seen {
    fn leads(&self) -> bool {
        self.leads
    }

    /// How far the node knows its log to be committed, also from before its restart.
    fn known_commit(&self) -> Index {
        self.progress.commit.max(self.commit_at_start)
    }

    /// Nothing yet of a process that starts from this.
    pub(crate) fn of(durable: &Durable) -> Seen {
        let snapshot = durable.snapshot.as_ref().map(|s| &s.meta);
        Seen {
            log: Mirror::of(snapshot, &durable.entries),
            commit_at_start: durable.hard_state.committed,
            ..Seen::default()
        }
    }
}

/// What has been established for good of one cluster.
#[derive(Debug, Default)]
pub(crate) struct Judge {
    /// Which formation has had a leader.
    formation: Option<Formation>,
    logs: Logs,
    votes: Votes,
    claims: Claims,
    conduct: Conduct,
    /// When a leader last asked another node to take over.
    pub(crate) handed_at: Option<Micros>,
    progress: BTreeMap<usize, Progress>,
    /// Claims in force, by host.
    claiming: BTreeMap<usize, Claim>,
    /// Disks that were wiped or given up: what they held was promised once.
    pub(crate) graveyard: Vec<Disk>,
    pub(crate) elections: u64,
    /// How many campaigns by will were of a later rank than the first, and how often a δ changed.
    later_ranks: u64,
    deltas: u64,
    pub(crate) snapshots: u64,
    #[cfg(feature = "porcupine")]
    pub(crate) searched: crate::linearizability::Searched,
    #[cfg(test)]
    record: tests::Record,
}

impl Judge {
    pub(crate) fn commits(&self) -> u64 {
        self.logs.commits()
    }

    /// What is committed from `first` on.
    pub(crate) fn committed(&self, first: Index) -> Vec<Entry> {
        let all = first.0..=self.commits();
        all.map(|index| self.logs.committed(Index(index))).collect()
    }

    /// All voters were wiped by hand: a new world, if the old one had never had a leader.
    pub(crate) fn start_over(&mut self) {
        assert!(
            !self.logs.had_leader(),
            "only a leaderless cluster is wiped"
        );
        *self = Judge::default();
    }

    /// Takes a fact, or panics if it breaks a promise.
    pub(crate) fn learn(&mut self, at: At, fact: Fact) {
        #[cfg(test)]
        self.record.add(at, &fact);
        match fact {
            Fact::Progress(progress) => self.progresses(at, progress),
            Fact::Leads {
                key,
                term,
                held,
                last,
                configuration,
                won,
            } => {
                self.logs.leads(at, key, term, held, last);
                self.votes.elect(at, key, term, &configuration);
                self.claims.won(term, won);
                self.conduct.led.insert(key, term);
            }
            Fact::WonAndLeft { term, won } => self.claims.won_and_left(term, won),
            Fact::Proposes(proposal) => members::proposes(at, &proposal),
            Fact::SpeaksAsLeader {
                key,
                term,
                sessions,
            } => {
                self.logs.speaks_as_leader(at, key, term);
                for sessions in sessions {
                    self.conduct.speaks(term, sessions);
                }
            }
            Fact::Took {
                entries,
                before,
                cut,
            } => self.logs.took(at, &entries, before, cut),
            Fact::Vanished(entry) => self.logs.forget(entry),
            Fact::Committed { term, entries } => self.logs.commits_entries(at, &entries, term),
            Fact::Compacted { term, last } => self.logs.commits_compacted(at, last, term),
            Fact::OnDisks {
                last,
                holders,
                configuration,
                rivals,
            } => held_by_majority(at, last, &holders, &configuration, &rivals),
            Fact::Applied {
                index,
                digest,
                revision,
            } => self.logs.applied(at, index, digest, revision),
            Fact::Stored { key, hard_state } => self.votes.stored(at, key, hard_state),
            Fact::Votes {
                key,
                term,
                candidate,
                takes_over,
            } => {
                match key == candidate {
                    true => self.conduct.campaigns(at, key, term, takes_over),
                    false => self.conduct.follows(key, term),
                }
                self.votes.cast(at, key, term, candidate);
            }
            Fact::Hands { to, term, request } => {
                self.handed_at = Some(at.now);
                self.conduct.hands(to, term, request);
            }
            Fact::Releases { to, term, epoch } => self.conduct.releases(to, term, epoch),
            Fact::Stands { key, stood } => self.conduct.stands(key, stood),
            Fact::AsksFirst { key, term } => self.conduct.asks_first(key, term),
            Fact::Follows { key, term } => self.conduct.follows(key, term),
            Fact::HearsEnd { key, term, session } => self.conduct.hears_end(key, term, session),
            Fact::LeadsOn { unheard, timeout } => conduct::leads_on(at, unheard, timeout),
            Fact::Configured {
                commit,
                configuration,
            } => self.configured(at, commit, &configuration),
            Fact::Claims(promise) => {
                self.claims.may_be(at, &promise, &self.conduct);
                self.conduct.may_claim(at, &promise);
            }
            Fact::HandsOver { led, tenure } => conduct::hands_over(at, led, tenure),
            Fact::Claimed(claim) => self.claims.held(at, claim),
            Fact::Formed(formation) => self.learn_formation(at, formation),
        }
    }

    fn learn_formation(&mut self, at: At, formation: Formation) {
        let known = self.formation.get_or_insert_with(|| formation.clone());
        if *known != formation {
            at.broken(
                Checker::OneFormation,
                format_args!("two formations have had a leader: {known:?} and {formation:?}"),
            );
        }
    }

    /// A node goes by the last configuration in what it knows to be committed.
    fn configured(&self, at: At, commit: Index, configuration: &Configuration) {
        let expected = self.logs.configuration_at(commit);
        if expected != Some(configuration) {
            at.broken(
                Checker::Configuration,
                format_args!("has {configuration:?} at {commit}, where {expected:?} is in force"),
            );
        }
    }

    /// How often a node stood for election.
    pub(crate) fn campaigns(&self) -> u64 {
        self.conduct.begun.iter().sum()
    }

    /// How elections went, by a few words each.
    pub(crate) fn coverage(&self) -> [(&'static str, u64); 5] {
        let [by_will, by_asking, by_transfer] = self.conduct.begun;
        [
            ("campaign by the leader's will", by_will),
            ("campaign by will, of a later rank", self.later_ranks),
            ("campaign after a pre-vote", by_asking),
            ("campaign at the leader's wish", by_transfer),
            ("delta changes", self.deltas),
        ]
    }

    pub(crate) fn configurations_that_count(&self) -> Vec<Configuration> {
        self.logs.configurations_that_count()
    }

    fn progresses(&mut self, at: At, now: Progress) {
        let was = self.progress.insert(at.host, now).unwrap_or_default();
        let back = now.term < was.term
            || now.commit < was.commit
            || now.applied < was.applied
            || now.revision < was.revision;
        if now.life == was.life && back {
            at.broken(
                Checker::Monotonicity,
                format_args!("{was:?} is followed by {now:?}"),
            );
        }
    }

    // Leases.

    fn claim(&mut self, at: At, claim: Option<Claim>) {
        if self.claiming.get(&at.host) == claim.as_ref() {
            return;
        }
        self.claim_ends(at);
        if let Some(claim) = claim {
            let from = claim.from.max(at.now);
            self.claiming.insert(at.host, Claim { from, ..claim });
        }
    }

    /// A claim changes or its process is gone: what of it came true?
    fn claim_ends(&mut self, at: At) {
        let Some(claim) = self.claiming.remove(&at.host) else {
            return;
        };
        let until = claim.until.min(at.now);
        if until > claim.from {
            self.learn(at, Fact::Claimed(Claim { until, ..claim }));
        }
    }

    pub(crate) fn exclusive(&self) -> Micros {
        self.claims.total()
    }
}

/// A node without an entry, the configuration on its disk, and the nodes that might vote for it.
#[derive(Clone, Debug)]
pub(crate) struct Rival {
    key: NodeKey,
    configuration: Configuration,
    supporters: BTreeSet<NodeKey>,
}

fn held_by_majority(
    at: At,
    last: LogPosition,
    holders: &BTreeSet<NodeKey>,
    configuration: &Configuration,
    rivals: &[Rival],
) {
    if !is_quorum(configuration, holders) {
        at.broken(
            Checker::CommitDurability,
            format_args!(
                "commits {}.{}, which the disks of {holders:?} hold, no quorum of {configuration:?}",
                last.index, last.term
            ),
        );
    }
    let wins = |rival: &&Rival| is_quorum(&rival.configuration, &rival.supporters);
    if let Some(rival) = rivals.iter().find(wins) {
        at.broken(
            Checker::CommitDurability,
            format_args!(
                "commits {}.{}, and {}, without it, would be elected by {:?} of {:?}",
                last.index, last.term, rival.key, rival.supporters, rival.configuration
            ),
        );
    }
}

/// What a formation record on disk says.
pub(crate) fn holds(record: &[u8]) -> Option<Holds> {
    minicbor::decode(record).ok()
}
