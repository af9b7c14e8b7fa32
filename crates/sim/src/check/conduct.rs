//! How nodes lead and campaign: what they promise beyond the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::message::TimeoutNow;
use raft::{Configuration, LeaseEpoch, LogPosition, Members, NodeKey, SessionId, Term, Time};
use replica::{Input, Link};

use super::claims::Promise;
use super::{At, Checker};
use crate::node::{Host, Kind, Process};
use crate::world::World;

/// A leader that no quorum confirms steps down after one election timeout: twice that is more
/// than any rounding of it.
const PATIENCE: u32 = 2;

/// In which sessions leaders led, and which nodes asked before a campaign or were told of a leader's end.
#[derive(Debug, Default)]
pub(super) struct Conduct {
    spoken_in: BTreeMap<Term, BTreeSet<BTreeSet<SessionId>>>,
    /// Which of a leader's sessions a node heard end in a term.
    heard: BTreeMap<(NodeKey, Term), BTreeSet<SessionId>>,
    asked_first: BTreeMap<NodeKey, Term>,
    /// In which term, since its last vote and its last leader.
    told: BTreeMap<NodeKey, Term>,
    campaigned: BTreeMap<NodeKey, Term>,
    /// How many campaigns began after the end of a leader was heard of, after asking, and as a leader
    /// wanted.
    pub(super) begun: [u64; 3],
    /// Which nodes the leader of which term asked to take over, with which logs and when by their clocks.
    handed: BTreeMap<(NodeKey, Term), Vec<TimeoutNow>>,
    /// The last term that each node has led.
    pub(super) led: BTreeMap<NodeKey, Term>,
    /// The epochs that were released to the leader of a term after its election.
    released_late: BTreeMap<(NodeKey, Term), BTreeSet<LeaseEpoch>>,
    /// Lease epochs that were given up for that.
    released: BTreeSet<LeaseEpoch>,
    /// With which log a node began its newest campaign, and when by its own clock.
    stood: BTreeMap<NodeKey, Stood>,
}

/// How a campaign began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stood {
    pub(super) term: Term,
    /// Its term before that step. A node that takes its term from the clock skips those in between.
    pub(super) from: Term,
    pub(super) last: LogPosition,
    pub(super) now: Time,
    pub(super) timeout: Duration,
    /// It led, and rises above the terms of another cluster.
    pub(super) skips_terms: bool,
}

impl Conduct {
    /// A node leads a term, and is heard in these sessions at once.
    pub(super) fn speaks(&mut self, term: Term, sessions: BTreeSet<SessionId>) {
        self.spoken_in.entry(term).or_default().insert(sessions);
    }

    /// A node of this term hears that a session ended. Its leader is gone for it if all sessions in
    /// which that was heard at one time have ended, and each in this term.
    pub(super) fn hears_end(&mut self, key: NodeKey, term: Term, session: SessionId) {
        let Some(spoken_in) = self.spoken_in.get(&term) else {
            return;
        };
        if !spoken_in.iter().any(|sessions| sessions.contains(&session)) {
            return;
        }
        let heard = self.heard.entry((key, term)).or_default();
        heard.insert(session);
        let ended = |sessions: &BTreeSet<_>| !sessions.is_empty() && sessions.is_subset(heard);
        if spoken_in.iter().any(ended) {
            let told = self.told.entry(key).or_default();
            *told = term.max(*told);
        }
    }

    /// Whether a node was told of a leader's end, and has not stood since.
    pub(super) fn is_told(&self, key: NodeKey) -> bool {
        self.told.contains_key(&key)
    }

    /// Whether it would make a difference if this node followed a leader of this term.
    pub(super) fn waits(&self, key: NodeKey, term: Term) -> bool {
        self.told.get(&key).is_some_and(|told| *told < term)
    }

    /// A node has a leader of this term, or gives its vote to another: what it was told of
    /// an earlier leader is over.
    pub(super) fn follows(&mut self, key: NodeKey, term: Term) {
        if self.waits(key, term) {
            self.told.remove(&key);
        }
    }

    /// A node of this term asks whether others would vote for it.
    pub(super) fn asks_first(&mut self, key: NodeKey, term: Term) {
        self.asked_first.insert(key, term);
    }

    /// The leader of a term asks a node to take over.
    pub(super) fn hands(&mut self, to: NodeKey, term: Term, request: TimeoutNow) {
        self.released.extend(request.released);
        self.handed.entry((to, term)).or_default().push(request);
    }

    pub(super) fn releases(&mut self, to: NodeKey, term: Term, epoch: LeaseEpoch) {
        self.released.insert(epoch);
        self.released_late
            .entry((to, term))
            .or_default()
            .insert(epoch);
    }

    /// What was released to a node when it was asked to take over and lead `term`, or since it leads that.
    pub(super) fn released(&self, key: NodeKey, term: Term) -> BTreeSet<LeaseEpoch> {
        let handed = self.handed.get(&(key, Term(term.0 - 1)));
        let released = handed.into_iter().flatten().map(|request| request.released);
        let late = self.released_late.get(&(key, term)).into_iter().flatten();
        released.flatten().chain(late.copied()).collect()
    }

    /// A node may call itself the only leader, now or later.
    pub(super) fn may_claim(&self, at: At, promise: &Promise) {
        let Promise {
            epoch,
            ahead,
            lease,
            committed,
            connected,
            votes,
            ..
        } = promise;
        let why = if !connected {
            "it has no session".to_owned()
        } else if committed != epoch {
            format!("the newest epoch that it has committed is {committed}")
        } else if self.released.contains(epoch) {
            "it has released that".to_owned()
        } else if !votes {
            "it has no vote".to_owned()
        } else if ahead > lease {
            format!("it claims {ahead:?} ahead, and the lease is {lease:?}")
        } else {
            return;
        };
        at.broken(
            Checker::LeaseConditions,
            format_args!("claims lease epoch {epoch}: {why}"),
        );
    }

    /// A node begins a campaign.
    pub(super) fn stands(&mut self, key: NodeKey, stood: Stood) {
        self.stood.insert(key, stood);
    }

    /// A node asks for votes as one that the leader wants to take over. It is that only with the
    /// log that the leader knew of, and within an election timeout. The leader itself may succeed itself.
    fn takes_over(&self, at: At, key: NodeKey, term: Term) {
        let before = Term(term.0 - 1);
        let stood = self.stood.get(&key).filter(|stood| stood.term == term);
        let wanted = |request: &TimeoutNow| {
            let in_time = |stood: &&Stood| {
                request.clock <= stood.now && stood.now < request.clock + stood.timeout
            };
            let as_known = |stood: &&Stood| stood.last == request.last;
            stood.filter(in_time).filter(as_known).is_some()
        };
        let handed = self
            .handed
            .get(&(key, before))
            .map_or(&[][..], Vec::as_slice);
        let was_leader = self.led.get(&key) == Some(&before);
        if !handed.iter().any(wanted)
            && !was_leader
            && !stood.is_some_and(|stood| stood.skips_terms)
        {
            at.broken(
                Checker::TakeOver,
                format_args!(
                    "takes over in term {term}, as it stood {stood:?}; what it was asked: {handed:?}"
                ),
            );
        }
    }

    /// A node stands for election in a new term: one that merely heard nothing asks first.
    pub(super) fn campaigns(&mut self, at: At, key: NodeKey, term: Term, takes_over: bool) {
        if self.campaigned.insert(key, term) == Some(term) {
            return;
        }
        if takes_over {
            self.told.remove(&key);
            self.begun[2] += 1;
            return self.takes_over(at, key, term);
        }
        let before = Term(term.0 - 1);
        let told = self.told.remove(&key).is_some();
        let stood = self.stood.get(&key).filter(|stood| stood.term == term);
        let asked_in = self.asked_first.get(&key).copied();
        let asked_first =
            asked_in.is_some_and(|it| it == before || Some(it) == stood.map(|it| it.from));
        self.begun[usize::from(asked_first)] += 1;
        if !told && !asked_first {
            at.broken(
                Checker::PreVote,
                format_args!(
                    "campaigns in term {term}: it neither asked first in term {before} nor was told \
                     that its last leader's session ended"
                ),
            );
        }
    }
}

/// A leader hands over for a metric.
pub(super) fn hands_over(at: At, led: Duration, tenure: Duration) {
    if led < tenure {
        at.broken(
            Checker::HandOverPace,
            format_args!("hands over after {led:?}, and keeps the lead for {tenure:?} at least"),
        );
    }
}

/// A leader goes on, this long on its clock after it heard of a quorum.
pub(super) fn leads_on(at: At, unheard: Duration, timeout: Duration) {
    if unheard > PATIENCE * timeout {
        at.broken(
            Checker::CheckQuorum,
            format_args!(
                "leads {unheard:?} after it last heard of a quorum, with an election timeout of \
                 {timeout:?}"
            ),
        );
    }
}

/// For how long a change of the leader slows down the next, and how many do.
const MEMORY: Duration = Duration::from_mins(10);
const MAX_DOUBLINGS: usize = 6;

/// For how long after a reconnect a change of the leader is put down to the outage, and does not count.
const AFTER_OUTAGE: Duration = Duration::from_secs(10);

/// How often the lead changed, as one process saw it.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    leader: Option<NodeKey>,
    since: Time,
    changes: Vec<Time>,
    /// The process has stored a leader's entries. If it lost that leader in the same step, `leader` never shows it.
    pub(super) has_followed: bool,
    was_cut_off: bool,
    outage_until: Time,
    /// An outage has brought the present leader.
    is_by_outage: bool,
}

impl Pace {
    pub(super) fn sees(&mut self, leader: Option<NodeKey>, now: Time) {
        if leader.is_none() || leader == self.leader {
            return;
        }
        let had_leader = self.leader.is_some() || self.has_followed;
        self.is_by_outage = had_leader && now < self.outage_until;
        if self.leader.is_some() && !self.is_by_outage {
            self.changes.push(now);
        }
        (self.leader, self.since) = (leader, now);
    }

    /// How long the leader has led, and how many tenures it has to lead.
    pub(super) fn so_far(&self, now: Time) -> (Duration, u32) {
        let lately = |at: &&Time| now.since(**at) < MEMORY;
        let changes = self.changes.iter().filter(lately).count();
        let tenures = u32::from(!self.is_by_outage) << changes.min(MAX_DOUBLINGS);
        (now.since(self.since), tenures)
    }
}

/// What was seen of how a process leads.
#[derive(Clone, Debug, Default)]
pub(super) struct Leading {
    /// The present sessions of the process,
    sessions: BTreeMap<Link, SessionId>,
    /// and what it has had since it last spoke as a leader: it may have announced each.
    meanwhile: Vec<BTreeSet<SessionId>>,
    announced: Option<Term>,
    /// When each other node was last heard, since the process leads.
    heard: BTreeMap<NodeKey, Time>,
    since: Time,
}

impl Leading {
    pub(super) fn is_connected(&self) -> bool {
        !self.sessions.is_empty()
    }

    fn has_now(&mut self) {
        self.meanwhile
            .push(self.sessions.values().copied().collect());
    }

    /// What it was connected to before does not count.
    fn had_only_now(&mut self) {
        let (now, known) = (&self.sessions, self.meanwhile.as_slice());
        let same = |known: &BTreeSet<SessionId>| {
            known.len() == now.len() && now.values().all(|session| known.contains(session))
        };
        if !matches!(known, [only] if same(only)) {
            self.meanwhile.clear();
            self.has_now();
        }
    }

    /// The process speaks as the leader of a term: in which sessions it may have said to be heard.
    pub(super) fn announces(&mut self, term: Term) -> Vec<BTreeSet<SessionId>> {
        if self.announced.replace(term) != Some(term) {
            self.has_now();
        }
        std::mem::take(&mut self.meanwhile)
    }

    pub(super) fn begins(&mut self, now: Time) {
        self.heard.clear();
        self.since = now;
    }

    /// How long ago a quorum was heard, or the leadership began.
    pub(super) fn unheard(&self, by: &Configuration, me: NodeKey, now: Time) -> Duration {
        let heard = |key: &NodeKey| match *key == me {
            true => now,
            false => self.heard.get(key).copied().unwrap_or(self.since),
        };
        let majority = |set: &Members| {
            let mut heard: Vec<Time> = set.keys().map(heard).collect();
            heard.sort_unstable_by(|a, b| b.cmp(a));
            heard.get(set.len() / 2).copied().unwrap_or(now)
        };
        let heard = majority(&by.voters).min(majority(&by.outgoing));
        now.since(heard)
    }
}

impl World {
    /// Looks at what a node is about to be given.
    pub(crate) fn check_inputs(&mut self, host: usize, inputs: &[Input], now: Time) {
        let seen = &mut self.hosts[host].seen;
        seen.ends.clear();
        seen.has_just_lost_a_session = false;
        if !seen.leads() {
            // Whatever it was connected to before, it is as a leader that it announces it.
            seen.leading.had_only_now();
        }
        for input in inputs {
            match input {
                Input::Connected(session) => {
                    let h = &mut self.hosts[host];
                    // A node of a pair may have run since its start without any session.
                    let is_running = h.replica().is_some_and(|it| it.raft().is_some());
                    let ran_offline = is_running && !h.seen.leading.is_connected();
                    if std::mem::take(&mut h.seen.pace.was_cut_off) || ran_offline {
                        h.seen.pace.outage_until = now + AFTER_OUTAGE;
                    }
                    if let Some(Process::Node(_, plan)) = &h.process
                        && let Some(id) = session_of(&plan.will(*session).payload)
                    {
                        h.seen.leading.sessions.insert(session.link, id);
                        h.seen.leading.has_now();
                    }
                }
                Input::Disconnected(link) => {
                    let seen = &mut self.hosts[host].seen;
                    seen.has_just_lost_a_session |= seen.leading.sessions.remove(link).is_some();
                    seen.leading.has_now();
                    seen.pace.was_cut_off |= !seen.leading.is_connected();
                }
                Input::Received {
                    over: _,
                    topic,
                    payload,
                    retained: false,
                } => {
                    let (path, last) = topic.rsplit_once('/').unwrap_or_default();
                    match last {
                        "status" => self.hosts[host].seen.ends.extend(ended(payload)),
                        from => self.check_heard(host, path, from, now),
                    }
                }
                _ => {}
            }
        }
    }

    /// A leader hears from a node.
    fn check_heard(&mut self, host: usize, path: &str, from: &str, now: Time) {
        if self.hosts[host].seen.leads() && !path.ends_with("/all") {
            let mut hosts = self.hosts.iter();
            let is_double = |h: &Host| matches!(h.kind, Kind::Double(_));
            let is_sender = |h: &&Host| !is_double(h) && h.name.as_str() == from;
            // A stalled link may deliver the frames of a replica that was replaced under another name.
            let replaced = || {
                let members = self.hosts[host].replica()?.raft()?.configuration();
                let mut keys = members.all_members();
                keys.find(|key| members.name(*key) == Some(from))
            };
            if let Some(key) = hosts.find(is_sender).map(|h| h.disk.key).or_else(replaced) {
                self.hosts[host].seen.leading.heard.insert(key, now);
            }
        }
    }
}

/// The session that a status speaks of: how the judge reads it, not how nodes do.
fn session_of(status: &[u8]) -> Option<SessionId> {
    let text = std::str::from_utf8(status).ok()?;
    let (_, rest) = text.split_once("\"session\":\"")?;
    u64::from_str_radix(rest.get(..16)?, 16).ok().map(SessionId)
}

/// The session of whose end a status tells.
fn ended(status: &[u8]) -> Option<SessionId> {
    let text = std::str::from_utf8(status).ok()?;
    let ends = text.contains("\"state\":\"offline\"");
    ends.then(|| session_of(status)).flatten()
}
