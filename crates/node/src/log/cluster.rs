//! Log lines about a node's cluster: the membership, elections, the quorum, and this node's claim to be the only
//! leader.
//!
//! Levels: a lost quorum is an error. A voter that failed, and no leader for longer than an election takes, are
//! warnings. Leaders, members, transfers and voters that were stopped are information, the steps of an election
//! are for debugging. A node that may create a new cluster repairs most problems by itself, so it logs them as
//! information, and as errors only if they last.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft::{Role, Time};
use replica::{Event, LeaseReason, TransferReason, Trouble, VoterState};
use tracing::Level;

use super::repeats::Repeats;
use super::{Fields, Log, timing};

/// How many election timeouts an election takes at most, as long as a majority is there: two for the timeout
/// itself, which is drawn from T to 2T, and one for a split vote.
const ELECTION: u32 = 3;

/// The shortest stall of the process that is logged.
const STALL: Duration = Duration::from_secs(1);

/// How long a node that may create a new cluster gets to repair a problem. Two clusters take about 12 s to merge.
const SELF_REPAIR: Duration = Duration::from_secs(20);

/// Logs what happens to the cluster of one node.
#[derive(Default)]
pub(crate) struct ClusterLog {
    log: Log,
    cluster: String,
    repeats: Repeats,
    seen: Seen,
    election_timeout: Duration,
    /// The present timeout, which is longer on a slow link or disk.
    pub(crate) campaign_timeout: Duration,
    /// When the lack of a leader last had a known reason: no broker, or no quorum.
    explained_at: Time,
    leaderless_since: Option<Time>,
    last_leader: Option<Arc<str>>,
    /// The term in which it was last heard, while there is no leader.
    left_term: Option<u64>,
    /// No broker was reachable at some time since then.
    was_cut_off: bool,
    /// This process last stood still until then.
    stalled_at: Option<Time>,
    /// The node has had a leader before.
    had_leader: bool,
    is_warned: bool,
    /// The flags of commands that reach this cluster.
    pub(super) connection: String,
    /// New nodes get a vote by themselves, since the cluster was founded without a list of voters.
    pub(crate) gives_votes: bool,
    pub(crate) has_tiebreaker: bool,
    /// The node replaces a cluster that has lost its majority.
    pub(crate) refounds: bool,
    /// When to report a problem that such a node has not repaired.
    unrepaired_at: Option<Time>,
    has_quorum: bool,
    /// The log has said that writes are unavailable, and not yet that they work again.
    is_outage_told: bool,
    /// Another cluster of the same name, or another process with the same node key, is there.
    has_conflict: bool,
    /// The successor in a transfer that is under way.
    successor: Option<String>,
    /// This node transfers leadership because it is shutting down.
    is_stopping: bool,
}

/// A node's role, term and leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) role: Option<Role>,
    pub(crate) is_witness: bool,
    pub(crate) term: u64,
    pub(crate) leader: Option<String>,
}

/// This node's claim to be the only leader: `is_leader`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The claim is held, with this fencing token.
    Held(u64),
    /// The claim was given up because the node stops.
    Stopping,
    /// The claim ended while no broker is reachable.
    CutOff,
    /// The claim ended.
    Ended,
}

impl ClusterLog {
    pub(crate) fn new(
        log: Log,
        cluster: String,
        brokers: &[String],
        election_timeout: Duration,
    ) -> ClusterLog {
        ClusterLog {
            log,
            connection: format!(
                "--broker {}{}",
                brokers.join(" --broker "),
                match cluster.as_str() {
                    "default" => String::new(),
                    cluster => format!(" --cluster {cluster}"),
                }
            ),
            cluster,
            election_timeout,
            campaign_timeout: election_timeout,
            has_quorum: true,
            ..ClusterLog::default()
        }
    }

    pub(super) fn say(
        &mut self,
        kind: &str,
        now: Time,
        level: Level,
        message: &str,
        fields: Fields<'_>,
    ) {
        let message = match level {
            // Seldom seen, they must not use up what others may say.
            Level::DEBUG => Some(message.to_owned()),
            _ => self.repeats.bounded(kind, message, now),
        };
        if let Some(message) = message {
            let kind = kind.split(' ').next().unwrap_or_default();
            let fields = Fields { kind, ..fields };
            self.log
                .say(level, &crate::terms::in_own_terms(&message), fields);
        }
    }

    /// Role, term or leader may have changed.
    pub(crate) fn status(&mut self, seen: Seen, now: Time) {
        if seen == self.seen {
            return;
        }
        let term = seen.term;
        let (level, message) = match (seen.role, &seen.leader) {
            (None, _) => return,
            (Some(Role::Leader), _) => (Level::INFO, format!("became leader, term {term}")),
            (Some(Role::Candidate), _) => (Level::DEBUG, format!("starting election, term {term}")),
            (Some(Role::PreCandidate), _) => {
                (Level::DEBUG, format!("starting pre-vote, term {term}"))
            }
            (_, Some(leader)) => (Level::INFO, format!("following {leader}, term {term}")),
            (_, None) => (Level::DEBUG, format!("no leader, term {term}")),
        };
        let has_leader = level == Level::INFO;
        let gap = self
            .leaderless_since
            .filter(|_| has_leader && self.had_leader);
        // The same leader in the same term led all the time: only this node did not hear it. So it may be with another
        // one, if no broker was reachable.
        let is_same =
            self.left_term == Some(term) && self.last_leader.as_deref() == seen.leader.as_deref();
        let follows = seen.role != Some(Role::Leader);
        let is_contact = is_same || follows && self.was_cut_off;
        let without = if is_contact { "contact" } else { "a leader" };
        let gap = gap.map(|since| format!("{} without {without}", rounded(now.since(since))));
        let leads = seen.role == Some(Role::Leader);
        let former = self
            .last_leader
            .take_if(|former| leads && *former != self.log.node);
        let former = former.map(|former| format!("in place of {former}"));
        let notes: Vec<String> = former.into_iter().chain(gap).collect();
        let notes = match notes.is_empty() {
            true => String::new(),
            false => format!(" ({})", notes.join(", ")),
        };
        let duty = match seen.role {
            Some(Role::Leader) if seen.is_witness => {
                "; a witness leads only until another voter can take over"
            }
            _ => "",
        };
        let news = match has_leader && std::mem::take(&mut self.is_outage_told) {
            true if follows => "; writes through this node are available again",
            true => "; writes are available again",
            false => "",
        };
        match has_leader {
            true => self.leaderless_since = None,
            false => {
                self.leaderless_since.get_or_insert(now);
                self.left_term.get_or_insert(self.seen.term);
            }
        }
        if has_leader {
            self.left_term = None;
            self.was_cut_off = false;
        }
        self.had_leader |= has_leader;
        self.is_warned &= !has_leader;
        if seen.role != Some(Role::Leader) {
            self.successor = None;
        }
        if let Some(leader) = &seen.leader {
            self.last_leader = Some(leader.as_str().into());
        }
        let fields = Fields {
            term: Some(term),
            leader: seen.leader.as_deref(),
            ..Fields::default()
        };
        self.say(
            "leader",
            now,
            level,
            &format!("{message}{notes}{duty}{news}"),
            fields,
        );
        self.seen = seen;
    }

    /// Warns if there has been no leader for longer than an election takes, and nothing else says why.
    pub(crate) fn time(&mut self, is_connected: bool, now: Time) {
        let Some(since) = self.leaderless_since else {
            // The broker is back before the leader was missed.
            self.is_outage_told &= !is_connected || !self.has_quorum;
            return;
        };
        self.was_cut_off |= !is_connected;
        if !is_connected || !self.has_quorum {
            self.explained_at = now;
        }
        let lasts = now.since(since);
        let unexplained = lasts.min(now.since(self.explained_at));
        if self.is_warned || unexplained < ELECTION * self.campaign_timeout {
            return;
        }
        self.is_warned = true;
        self.is_outage_told = true;
        let term = self.seen.term;
        let message = format!(
            "no leader heard for {}, term {term}; writes through this node are unavailable",
            rounded(lasts)
        );
        let fields = Fields {
            term: Some(term),
            ..Fields::default()
        };
        self.say("no leader", now, Level::WARN, &message, fields);
    }

    /// This node has lost its last broker.
    pub(crate) fn cut_off(&mut self) {
        self.is_outage_told = true;
    }

    /// The node did nothing for this long after it was to do something.
    pub(crate) fn stalled(&mut self, late: Duration, now: Time) {
        if late < self.election_timeout.max(STALL) {
            return;
        }
        self.stalled_at = Some(now);
        let message = format!(
            "this process stood still for {}: it was paused, or the machine is overloaded",
            rounded(late)
        );
        self.say("stalled", now, Level::WARN, &message, Fields::default());
    }

    /// This node gained or lost its claim to be the only leader.
    pub(crate) fn claim(&mut self, claim: &Claim, now: Time) {
        let seen = self.seen.clone();
        let leads = seen.role == Some(Role::Leader);
        let since_stall = self.stalled_at.map(|at| now.since(at));
        let has_just_stalled = since_stall.is_some_and(|since| since < self.election_timeout);
        let (level, why) = match claim {
            Claim::Held(token) => {
                let message = format!(
                    "is_leader is true: no other node can be leader now; fencing token {token}"
                );
                let fields = Fields {
                    term: Some(seen.term),
                    token: Some(*token),
                    ..Fields::default()
                };
                return self.say("claim", now, Level::INFO, &message, fields);
            }
            Claim::Stopping => (Level::INFO, "this node is shutting down".to_owned()),
            Claim::CutOff => (Level::WARN, "no broker is reachable".to_owned()),
            Claim::Ended => match (&self.successor, &seen.leader) {
                (Some(to), _) => (Level::INFO, format!("leadership goes to {to}")),
                (None, Some(leader)) if !leads => (
                    Level::WARN,
                    format!("{leader} is leader, term {}", seen.term),
                ),
                _ if has_just_stalled => {
                    let why = "its lease ended while this process stood still";
                    (Level::WARN, why.to_owned())
                }
                _ if self.has_conflict && self.refounds => {
                    let why = "nodes of an earlier cluster are back, and only one of the two may continue";
                    (Level::WARN, why.to_owned())
                }
                _ if self.has_conflict => {
                    let why = "another cluster or process uses this one's name or key";
                    (Level::WARN, why.to_owned())
                }
                _ => {
                    let why = "no majority of the voters answered in time: they are down, or this node is cut off";
                    (Level::WARN, why.to_owned())
                }
            },
        };
        let fields = Fields {
            term: Some(seen.term),
            leader: seen.leader.as_deref(),
            ..Fields::default()
        };
        let message = format!("is_leader is false: {why}");
        self.say("claim", now, level, &message, fields);
    }

    /// Logs an event of the cluster. Other events are not for the log.
    pub(crate) fn event(&mut self, event: &Event, now: Time) {
        match event {
            Event::Joined {
                voters,
                part,
                is_restart,
            } => {
                let joined_voters = voters;
                let joined = if *is_restart { "rejoined" } else { "joined" };
                let (cluster, voters) = (&self.cluster, voters.join(", "));
                let mut message = format!("{joined} cluster {cluster} as {part}");
                if joined_voters.is_empty() {
                    return self.say("members", now, Level::INFO, &message, Fields::default());
                }
                message += &format!("; voters: {voters}");
                let fields = Fields {
                    voters: Some(&voters),
                    ..Fields::default()
                };
                self.say("members", now, Level::INFO, &message, fields);
                self.tolerance(joined_voters, 0, now);
            }
            Event::SlowStart { awaited, crowd } => {
                let awaited = awaited.as_ref().map_or("the other nodes", |it| it.as_str());
                let mut message = format!(
                    "no leader yet: waiting for {awaited} to answer, or to create the cluster"
                );
                if let Some(nodes) = crowd {
                    message += &format!(
                        "; {nodes} other nodes are starting, which may overload the broker"
                    );
                }
                self.say("waiting", now, Level::WARN, &message, Fields::default());
            }
            Event::Waiting { missing } if missing.is_empty() => {
                let message = format!(
                    "cluster {} is not formed yet, and this node forms none: start a node with --auto and without --join, or all voters with --voters. If the cluster runs already, give this node its --cluster and --prefix: `mqraft status` names them",
                    self.cluster
                );
                self.say("waiting", now, Level::WARN, &message, Fields::default());
            }
            Event::Waiting { missing } => {
                let missing = missing.join(", ");
                let message = format!(
                    "waiting for {missing}: the first start of cluster {} needs all voters",
                    self.cluster
                );
                self.say("waiting", now, Level::INFO, &message, Fields::default());
            }
            Event::Members {
                voters,
                learners,
                is_first,
            } => {
                let (all_voters, spares) = (voters, learners.len());
                let voters = voters.join(", ");
                // A machine with a new disk and its former node id have one name.
                let names = BTreeSet::from_iter(learners.iter().map(String::as_str));
                let learners = match names.len() == spares {
                    _ if spares == 0 => String::new(),
                    true => format!("; learners: {}", learners.join(", ")),
                    false => format!(
                        "; learners: {}, with a former node id",
                        Vec::from_iter(names).join(", ")
                    ),
                };
                let what = if *is_first {
                    "members"
                } else {
                    "members changed"
                };
                let message = format!("{what}; voters: {voters}{learners}");
                let fields = Fields {
                    voters: Some(&voters),
                    ..Fields::default()
                };
                self.say("members", now, Level::INFO, &message, fields);
                self.tolerance(all_voters, spares, now);
            }
            Event::Voter {
                name,
                state,
                online,
                voters,
            } => {
                let is_quorum = |online: usize| 2 * online > *voters;
                let reason = matches!(state, VoterState::Stopped).then_some("stopped");
                let (mut level, state, is_gone) = match state {
                    VoterState::Online => (Level::INFO, "is online", false),
                    VoterState::Stopped => (Level::INFO, "was stopped", true),
                    VoterState::Offline => (Level::WARN, "is offline", true),
                    VoterState::NotSeen => (
                        Level::WARN,
                        "has been offline since before this node started",
                        true,
                    ),
                };
                let outlook = match is_quorum(*online) {
                    false if self.has_tiebreaker && *voters == 2 => "; the tiebreaker decides",
                    true if is_gone && !is_quorum(*online - 1) => {
                        "; writes stop if one more goes offline"
                    }
                    true => "",
                    false => {
                        level = Level::WARN;
                        ", no majority: writes are unavailable"
                    }
                };
                if self.refounds {
                    level = Level::INFO;
                }
                let message =
                    format!("voter {name} {state}: {online} of {voters} voters online{outlook}");
                let fields = Fields {
                    peer: Some(name),
                    reason,
                    ..Fields::default()
                };
                self.say(&format!("voter {name}"), now, level, &message, fields);
            }
            Event::Transfer { to, reason } => {
                self.successor = Some(to.clone());
                self.is_stopping = *reason == TransferReason::ShutDown;
                let message = format!("transferring leadership to {to}: {reason}");
                let reason = reason.to_string();
                let fields = Fields {
                    reason: Some(&reason),
                    peer: Some(to),
                    ..Fields::default()
                };
                self.say("transfer", now, Level::INFO, &message, fields);
            }
            Event::NoSuccessor => {
                let message = "leadership is not transferred: no other voter can take over now; the others elect a leader once they can";
                self.say("transfer", now, Level::WARN, message, Fields::default());
            }
            Event::TransferFailed { to } => {
                self.successor = None;
                let outlook = match self.is_stopping {
                    true => "; a majority that remains elects a leader",
                    false => "; this node remains leader",
                };
                let message =
                    format!("leadership was not transferred: {to} did not take over{outlook}");
                let fields = Fields {
                    peer: Some(to),
                    ..Fields::default()
                };
                self.say("transfer", now, Level::WARN, &message, fields);
            }
            Event::Pair(event) => self.pair(event, now),
            Event::Autopilot(why) => {
                let message = format!("autopilot: {why}");
                self.say("autopilot", now, Level::INFO, &message, Fields::default());
            }
            Event::LeaseChanged { lease, reason } => {
                let level = match reason {
                    LeaseReason::Stall(Some(_)) => Level::WARN,
                    _ => Level::INFO,
                };
                let message = timing::lease_changed(*lease, reason);
                self.say("timing", now, level, &message, Fields::default());
            }
            Event::LeaseLapsed { stall, failover } => {
                let message = timing::lease_lapsed(*stall, *failover);
                self.say("timing", now, Level::WARN, &message, Fields::default());
            }
            Event::ShorterFailover { node } => {
                let message = timing::shorter_failover(node);
                self.say("timing", now, Level::WARN, &message, Fields::default());
            }
            Event::LongerLease { lease } => {
                let message = timing::longer_lease(*lease);
                self.say("timing", now, Level::WARN, &message, Fields::default());
            }
            Event::HoldersEnded { keeps_keys } => {
                let outcome = match keeps_keys {
                    true => "the newest copy that is left continues, and may lack the last writes",
                    false => "the keys are lost, and an empty cluster starts",
                };
                let message = format!(
                    "the missing nodes stored the keys in ephemeral directories, and have ended: {outcome}"
                );
                self.say("problem", now, Level::WARN, &message, Fields::default());
            }
            Event::TooShort(short) => {
                self.say(
                    "timing",
                    now,
                    Level::WARN,
                    &timing::too_short(short),
                    Fields::default(),
                );
            }
            Event::Trouble(trouble) => self.problem(trouble, now),
            Event::TroubleEnded(trouble) => self.resolved(trouble, now),
            _ => {}
        }
    }

    fn problem(&mut self, trouble: &Trouble, now: Time) {
        self.has_conflict |= is_conflict(trouble);
        let level = match trouble {
            _ if trouble.is_outage() => {
                self.has_quorum = false;
                self.is_outage_told = true;
                Level::ERROR
            }
            Trouble::Yields { .. } => Level::ERROR,
            Trouble::TakesIn { .. } | Trouble::GivesWay { .. } | Trouble::Rejoins { .. } => {
                Level::WARN
            }
            _ if is_conflict(trouble) => Level::ERROR,
            _ => Level::WARN,
        };
        let message = trouble.to_string();
        if self.refounds && may_repair_itself(trouble) {
            self.unrepaired_at.get_or_insert(now + SELF_REPAIR);
            return self.say("problem", now, Level::INFO, &message, Fields::default());
        }
        self.say("problem", now, level, &message, Fields::default());
    }

    /// Logs the node's `problems` as an error if they have outlasted the time for a repair.
    pub(crate) fn report_unrepaired(&mut self, problems: Option<&str>, now: Time) {
        match problems {
            None => self.unrepaired_at = None,
            Some(problems) if self.unrepaired_at.take_if(|at| now >= *at).is_some() => {
                self.say("problem", now, Level::ERROR, problems, Fields::default());
            }
            Some(_) => {}
        }
    }

    fn resolved(&mut self, trouble: &Trouble, now: Time) {
        self.has_conflict &= !is_conflict(trouble);
        let message = match trouble {
            _ if trouble.is_outage() => {
                self.has_quorum = true;
                "quorum restored; electing a leader".to_owned()
            }
            _ => format!("resolved: {}", trouble.summary()),
        };
        self.say("problem", now, Level::INFO, &message, Fields::default());
    }
}

fn may_repair_itself(trouble: &Trouble) -> bool {
    matches!(
        trouble,
        Trouble::NoQuorum { .. }
            | Trouble::Undecided { .. }
            | Trouble::Leaderless { .. }
            | Trouble::OtherCluster { .. }
            | Trouble::TakesIn { .. }
            | Trouble::GivesWay { .. }
            | Trouble::Yields { .. }
    )
}

fn is_conflict(trouble: &Trouble) -> bool {
    matches!(
        trouble,
        Trouble::OtherCluster { .. }
            | Trouble::Fork { .. }
            | Trouble::Split
            | Trouble::Diverged { .. }
            | Trouble::Rejoins { .. }
            | Trouble::TakesIn { .. }
            | Trouble::GivesWay { .. }
            | Trouble::Superseded { .. }
            | Trouble::Supersedes { .. }
            | Trouble::Twin { .. }
    )
}

/// A time as people read it: whole seconds, and milliseconds below one.
fn rounded(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        secs => format!("{secs} s"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// A log, and the lines that it has written.
    fn log() -> (ClusterLog, Arc<Mutex<Vec<String>>>) {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let written = Arc::clone(&lines);
        let log = Log {
            node: "a".into(),
            hook: crate::log::Hook::new(Some(Arc::new(move |line: &str| {
                written.lock().expect("no panic").push(line.to_owned());
            }))),
            history: Arc::default(),
            stderr: Default::default(),
        };
        (
            ClusterLog::new(log, "plant".to_owned(), &[], TIMEOUT),
            lines,
        )
    }

    fn seen(role: Role, term: u64, leader: Option<&str>) -> Seen {
        Seen {
            role: Some(role),
            is_witness: false,
            term,
            leader: leader.map(str::to_owned),
        }
    }

    fn at(ms: u64) -> Time {
        Time(0) + Duration::from_millis(ms)
    }

    #[test]
    fn a_problem_that_a_new_cluster_would_repair_is_an_error_only_if_it_lasts() {
        let errors = |log: &ClusterLog| {
            let lines = log.log.history.after(0).into_iter();
            lines.filter(|line| line.level != "info").count()
        };
        let (mut log, _) = log();
        log.refounds = true;
        let leaderless = Event::Trouble(Trouble::Leaderless { voters: Vec::new() });
        log.event(&leaderless, at(0));
        log.report_unrepaired(None, at(5_000));
        log.event(&leaderless, at(10_000));
        log.report_unrepaired(Some("no quorum"), at(29_000));
        assert_eq!(errors(&log), 0);
        for ms in [30_000, 31_000] {
            log.report_unrepaired(Some("no quorum"), at(ms));
        }
        assert_eq!(errors(&log), 1);
    }

    /// The leader dies, no other is found for a while, then this node wins, claims, and loses the claim.
    #[test]
    fn an_outage_is_told_from_its_beginning_to_its_end() {
        let (mut log, lines) = log();
        log.status(seen(Role::Follower, 2, Some("b")), at(0));
        log.status(seen(Role::Follower, 2, None), at(1_000));
        log.status(seen(Role::Candidate, 3, None), at(1_500));
        for ms in [2_000, 3_999, 4_000, 5_000] {
            log.time(true, at(ms));
        }
        log.status(seen(Role::Leader, 4, Some("a")), at(6_000));
        log.claim(&Claim::Held(7), at(7_000));
        log.claim(&Claim::Ended, at(9_000));
        log.status(seen(Role::Follower, 5, Some("c")), at(9_500));
        let expected = [
            "following b, term 2",
            "no leader heard for 3 s, term 3; writes through this node are unavailable",
            "became leader, term 4 (in place of b, 5 s without a leader); writes are available again",
            "is_leader is true: no other node can be leader now; fencing token 7",
            "is_leader is false: no majority of the voters answered in time: they are down, or this node is cut off",
            "following c, term 5",
        ];
        assert_eq!(*lines.lock().expect("no panic"), expected);
    }

    /// A node without a broker has said so: that it knows no leader is no news.
    #[test]
    fn a_missing_leader_is_not_reported_where_its_reason_is_known() {
        let (mut log, lines) = log();
        log.status(seen(Role::Follower, 2, Some("b")), at(0));
        log.status(seen(Role::Follower, 2, None), at(1_000));
        log.time(false, at(60_000));
        log.time(true, at(60_001));
        assert_eq!(lines.lock().expect("no panic").len(), 1);
        log.time(true, at(63_001));
        assert_eq!(lines.lock().expect("no panic").len(), 2);
    }

    /// The leader went on in its term: only this node did not hear it.
    #[test]
    fn a_node_that_was_cut_off_does_not_say_that_there_was_no_leader() {
        let (mut log, lines) = log();
        log.status(seen(Role::Follower, 2, Some("b")), at(0));
        log.status(seen(Role::Follower, 2, None), at(1_000));
        log.time(true, at(4_000));
        log.status(seen(Role::Follower, 2, Some("b")), at(9_000));
        let expected = [
            "following b, term 2",
            "no leader heard for 3 s, term 2; writes through this node are unavailable",
            "following b, term 2 (8 s without contact); writes through this node are available again",
        ];
        assert_eq!(*lines.lock().expect("no panic"), expected);

        // Another one leads by the time that the broker is back: whether there was none meanwhile is not known here.
        log.status(seen(Role::Follower, 2, None), at(20_000));
        log.time(false, at(25_000));
        log.status(seen(Role::Follower, 3, Some("c")), at(30_000));
        let expected = "following c, term 3 (10 s without contact)";
        assert_eq!(
            lines.lock().expect("no panic").last().expect("a line"),
            expected
        );
    }

    #[test]
    fn a_broker_that_was_back_at_once_is_no_outage_later() {
        let (mut log, lines) = log();
        log.status(seen(Role::Follower, 2, Some("b")), at(0));
        log.cut_off();
        log.time(false, at(10));
        log.time(true, at(500));
        log.status(seen(Role::Follower, 3, Some("c")), at(90_000));
        let expected = ["following b, term 2", "following c, term 3"];
        assert_eq!(*lines.lock().expect("no panic"), expected);
    }

    /// The steps between, which are for debugging, do not count as lines about leaders.
    #[test]
    fn many_elections_name_each_leader() {
        let (mut log, lines) = log();
        for term in 1..=25 {
            log.status(seen(Role::Follower, term, None), at(term * 1_000));
            log.status(seen(Role::PreCandidate, term, None), at(term * 1_000 + 1));
            log.status(seen(Role::Follower, term, Some("b")), at(term * 1_000 + 2));
        }
        let lines = lines.lock().expect("no panic");
        let leaders = lines.iter().filter(|line| line.starts_with("following b"));
        assert_eq!(leaders.count(), 25, "{lines:?}");
    }

    #[test]
    fn a_lease_that_ended_during_a_pause_is_told_as_such() {
        let (mut log, lines) = log();
        log.status(seen(Role::Leader, 2, Some("a")), at(0));
        log.stalled(Duration::from_secs(3), at(4_000));
        log.claim(&Claim::Ended, at(4_001));
        log.claim(&Claim::Ended, at(9_000));
        let expected = [
            "became leader, term 2",
            "this process stood still for 3 s: it was paused, or the machine is overloaded",
            "is_leader is false: its lease ended while this process stood still",
            "is_leader is false: no majority of the voters answered in time: they are down, or this node is cut off",
        ];
        assert_eq!(*lines.lock().expect("no panic"), expected);
    }

    #[test]
    fn a_voter_that_goes_offline_is_told_with_its_meaning() {
        let (mut log, lines) = log();
        for (state, online) in [
            (VoterState::Stopped, 2),
            (VoterState::Offline, 1),
            (VoterState::Online, 2),
            (VoterState::NotSeen, 2),
            (VoterState::Online, 3),
        ] {
            let name = "c".to_owned();
            let event = Event::Voter {
                name,
                state,
                online,
                voters: 3,
            };
            log.event(&event, at(0));
        }
        let expected = [
            "voter c was stopped: 2 of 3 voters online; writes stop if one more goes offline",
            "voter c is offline: 1 of 3 voters online, no majority: writes are unavailable",
            "voter c is online: 2 of 3 voters online",
            "voter c has been offline since before this node started: 2 of 3 voters online; writes stop if one more goes offline",
            "voter c is online: 3 of 3 voters online",
        ];
        assert_eq!(*lines.lock().expect("no panic"), expected);
    }
}
