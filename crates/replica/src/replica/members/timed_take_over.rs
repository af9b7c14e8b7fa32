//! `--take-over-after` at work: asking the peer, noticing its signs, and taking over. `pair/silence.rs` has the timing.
//!
//! A node that takes over may know that its peer had gone on without it: it has no vote in its own log, or the topic
//! `leader` says so. Its services' files are then known to be old, and it records that before any claim begins.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raft::{Configuration, NodeKey, Raft, Time};

use crate::channel::frame::{Header, VERSION};
use crate::channel::link::Link;
use crate::name::Name;
use crate::pair::silence::Silence;
use crate::pair::{OutdateFiles, PairEvent};
use crate::replica::status::hint::StoredHint;
use crate::replica::{Effect, Phase, Replica};
use crate::topic::Topic;
use crate::trouble::Trouble;
use crate::wire::{Hello, PairReport, Report, Write, name};

/// How long a node waits before it reports that. A peer that is there answers sooner.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// How soon the records of old files are proposed again if they have not been applied.
const PROPOSE_AGAIN: Duration = Duration::from_secs(2);

/// The state of a node that was started with `--take-over-after`.
pub(crate) struct TimedTakeOver {
    silence: Silence,
    outdate_files: OutdateFiles,
    /// The last message of another node on the topic `leader`.
    hint: Option<StoredHint>,
    /// The peer that had gone on without this node, until that is recorded, and when to propose the records.
    missed: Option<(Name, Time)>,
    /// A peer that was started with another time, or with none.
    differing: Option<Name>,
    /// This node and its peer were both voters after the last step.
    was_paired: bool,
    /// Since when this node cannot work without an answer or a take-over.
    waits_since: Option<Time>,
}

impl TimedTakeOver {
    pub(crate) fn new(after: Duration, outdate_files: OutdateFiles) -> TimedTakeOver {
        TimedTakeOver {
            silence: Silence::new(after),
            outdate_files,
            hint: None,
            missed: None,
            differing: None,
            was_paired: false,
            waits_since: None,
        }
    }
}

/// The members that may take over from `me`. There are none beside a third voter or a witness with a vote.
fn rivals(configuration: &Configuration, me: NodeKey) -> impl Iterator<Item = (NodeKey, &str)> {
    let is_pair = configuration.is_member(me)
        && configuration.all_voters().count() <= 2
        && !configuration
            .all_voters()
            .any(|key| configuration.is_witness(key));
    let members = configuration.all_members().filter(move |_| is_pair);
    members
        .filter(|key| !configuration.is_witness(*key))
        .filter_map(|key| Some((key, configuration.name(key)?)))
        .filter(move |(_, member)| Some(*member) != configuration.name(me))
}

impl Replica {
    fn rivals(&self) -> impl Iterator<Item = (NodeKey, &str)> {
        let raft = self.raft.iter();
        raft.flat_map(|raft| rivals(raft.configuration(), raft.me()))
    }

    /// The other voter, or else a member without a vote.
    fn rival(&self) -> Option<Name> {
        let rival = self.rivals().max_by_key(|(key, _)| self.is_voter(*key));
        name(rival?.1)
    }

    pub(crate) fn votes_alone(&self) -> bool {
        let votes_alone = |raft: &Raft| raft.configuration().all_voters().eq([raft.me()]);
        self.raft.as_ref().is_some_and(votes_alone)
    }

    // The permit.

    /// Whether a claim with this time to live has to run out, since the peer may take over before its end.
    pub(crate) fn lacks_permit_for(&self, ttl: Duration) -> bool {
        !self.is_permitted_for(ttl) && self.votes_alone() && self.rivals().next().is_some()
    }

    /// Whether the peer cannot take over by time before this much has passed.
    pub(super) fn is_permitted_for(&self, ttl: Duration) -> bool {
        let timed = self.timed_take_over.as_ref();
        timed.is_none_or(|timed| timed.silence.permits(ttl, self.now))
    }

    /// Whether no claim may begin, and this node is not the only leader for certain.
    pub(crate) fn awaits_permit(&self) -> bool {
        let timed = self.timed_take_over.as_ref();
        self.lacks_permit_for(Duration::MAX) || timed.is_some_and(|timed| timed.missed.is_some())
    }

    /// An operator vouches that the peer is off.
    pub(super) fn permit_by_operator(&mut self) {
        if let Some(timed) = &mut self.timed_take_over {
            timed.silence.permit_from(self.now);
        }
    }

    /// The peer without which this node cannot work: it needs that node's vote, or its answer.
    pub(super) fn awaited_peer(&self) -> Option<Name> {
        self.timed_take_over.as_ref()?;
        let voters = self.rivals().filter(|(key, _)| self.is_voter(*key));
        let needs_one_vote = !self.is_led() && voters.count() == 1;
        let waits = needs_one_vote || self.lacks_permit_for(Duration::ZERO);
        waits.then(|| self.rival()).flatten()
    }

    // What comes in.

    pub(crate) fn on_take_over_session(&mut self, link: Link) {
        let Some(timed) = &mut self.timed_take_over else {
            return;
        };
        timed.silence.ask_now();
        if link == Link::FIRST {
            timed.silence.count_anew();
            let topic = self.endpoint.topics.leader();
            self.effects.push(Effect::Read(topic));
        }
    }

    /// Takes note of a message on the topic `leader`, and tells whether it is one.
    pub(crate) fn note_leader_hint(&mut self, topic: &str, payload: &[u8]) -> bool {
        let root = self.endpoint.topics.root();
        let timed = self.timed_take_over.as_mut();
        let Some(timed) = timed.filter(|_| topic.strip_prefix(root) == Some("/leader")) else {
            return false;
        };
        timed.hint = StoredHint::parse(payload);
        true
    }

    /// Looks at a frame before it is opened: even one under another cluster key shows that the peer's process runs.
    pub(crate) fn watch_for_peer(&mut self, over: Link, topic: &Topic, frame: &Bytes) {
        let (Topic::Broadcast { from } | Topic::Unicast { from, .. }) = topic else {
            return;
        };
        if self.timed_take_over.is_none() {
            return;
        }
        // A new disk under the peer's name has nothing of the peer's.
        let sender = Header::parse(frame, VERSION).ok().map(|it| it.node_key);
        let is_sender =
            |(key, member)| from.as_str() == member && sender.is_none_or(|it| it == key);
        let is_sign = self.rivals().any(is_sender);
        let Some(TimedTakeOver { silence, .. }) = &mut self.timed_take_over else {
            return;
        };
        if is_sign {
            silence.count_anew();
        } else if over == Link::FIRST
            && let Some(asked_at) = silence.on_frame(frame, self.now)
        {
            self.take_over_after_silence(asked_at);
        }
    }

    /// This node's part of a hello. `asked_at` is the time of the question, by the asker's clock.
    pub(crate) fn pair_report(&self, asked_at: Option<Time>) -> Option<PairReport> {
        let after = self.timed_take_over.as_ref().map(|it| it.silence.after());
        self.pair.as_ref().map(|_| PairReport {
            votes_alone: self.votes_alone(),
            take_over_ms: after.map(|after| after.as_millis() as u64),
            asked_at: asked_at.map(|at| at.0),
        })
    }

    /// A fresh hello, which split-brain handling has seen already.
    pub(crate) fn on_peer_hello(&mut self, from: &Name, key: NodeKey, hello: &Hello) {
        let is_rival = self.rivals().any(|(_, member)| member == from.as_str());
        let report = hello.report.as_deref();
        let Some(report) = report.filter(|_| is_rival && self.timed_take_over.is_some()) else {
            return;
        };
        let asked_at = self.answered_question(report).filter(|_| !hello.question);
        // A peer that votes alone may hold claims, until it has echoed this node's bid.
        let is_harmless = match self.split_brain.is_foreign(key) {
            true => self.split_brain.is_unopposed(&self.situation()),
            false => !report.pair.map_or(report.leads, |pair| pair.votes_alone),
        };
        let Some(timed) = &mut self.timed_take_over else {
            return;
        };
        if let Some(asked_at) = asked_at.filter(|_| is_harmless) {
            timed.silence.permit_from(asked_at);
        }
        let theirs = report.pair.and_then(|pair| pair.take_over_ms);
        let ours = timed.silence.after().as_millis() as u64;
        timed.differing = (theirs != Some(ours)).then(|| from.clone());
        let theirs = Duration::from_millis(theirs.unwrap_or(0).min(u32::MAX.into()));
        timed.silence.set_peer_after(theirs);
    }

    /// The time of the question that a report answers. An older build does not say it, and never takes over by itself.
    fn answered_question(&self, report: &Report) -> Option<Time> {
        match report.pair {
            Some(pair) => pair.asked_at.map(Time).filter(|at| *at <= self.now),
            None => Some(self.now),
        }
    }

    // Taking over.

    fn take_over_after_silence(&mut self, asked_at: Time) {
        let is_able = self.phase == Phase::Running
            && self.leaving.is_none()
            && self.disk.trouble().is_none()
            && !self.is_silent()
            && !self.split_brain.is_retiring();
        let Some(peer) = self.awaited_peer().filter(|_| is_able) else {
            return;
        };
        let has_missed_writes = self.has_gone_on_without_us(&peer);
        let Some(timed) = &mut self.timed_take_over else {
            return;
        };
        timed.silence.permit_from(asked_at);
        timed.silence.count_anew();
        if has_missed_writes {
            timed.missed = Some((peer.clone(), self.now));
        }
        let event = PairEvent::TakesOver {
            peer: peer.to_string(),
            after: timed.silence.after(),
            has_missed_writes,
        };
        self.take_over(event);
    }

    fn has_gone_on_without_us(&self, peer: &Name) -> bool {
        let (Some(raft), Some(timed)) = (&self.raft, &self.timed_take_over) else {
            return false;
        };
        // A broker that has lost power may bring back a hint from before the end of our log.
        let is_newer = |hint: &StoredHint| {
            hint.term > raft.last().term.0 || hint.alone > Some(raft.configuration_index().0)
        };
        let hint = timed.hint.as_ref();
        !self.is_voter(raft.me())
            || hint.is_some_and(|hint| hint.leader == peer.as_str() && is_newer(hint))
    }

    // Each step.

    pub(crate) fn keep_timed_take_over(&mut self) {
        if self.timed_take_over.is_none() || self.raft.is_none() || self.phase != Phase::Running {
            return;
        }
        let has_rivals = self.rivals().next().is_some();
        let yields = self.split_brain.senior().is_some();
        let is_paired = self.raft.as_ref().and_then(Raft::partner).is_some();
        let Some(timed) = &mut self.timed_take_over else {
            return;
        };
        let silence = &mut timed.silence;
        // A peer that voted alone gave no permit, and this node may have to replace it from now on.
        if !std::mem::replace(&mut timed.was_paired, is_paired) && is_paired {
            silence.ask_now();
        }
        if yields {
            // The other side goes on, and counts on this node's silence like any peer.
            silence.drop_permit();
        } else if !has_rivals {
            silence.permit_from(self.now);
        }
        if self.question_deadline().is_some_and(|at| self.now >= at) {
            self.ask_rivals();
        }
        self.record_old_files();
        self.time_the_wait();
    }

    fn ask_rivals(&mut self) {
        let mut names = BTreeSet::new();
        let rivals = self.rivals().filter(|(_, member)| names.insert(*member));
        let rivals: Vec<_> = rivals
            .filter_map(|(key, member)| Some((name(member)?, key)))
            .collect();
        for (rival, key) in rivals {
            let key = self.presence.get(&rival).map_or(key, |node| node.key);
            self.send_hello(&rival, key, true);
        }
        self.probe();
        let probe = self.endpoint.last_out().cloned().unwrap_or_default();
        if let Some(timed) = &mut self.timed_take_over {
            timed.silence.on_asked(probe, self.now);
        }
    }

    fn question_deadline(&self) -> Option<Time> {
        let timed = self.timed_take_over.as_ref()?;
        self.rivals().next().map(|_| timed.silence.ask_at(self.now))
    }

    pub(crate) fn timed_take_over_deadline(&self) -> Option<Time> {
        self.question_deadline()
            .filter(|_| self.phase == Phase::Running)
    }

    /// Records that the peer has the newest files of the services, once this leader has applied its whole log.
    fn record_old_files(&mut self) {
        let is_current = self.leads() && self.roll_call.applied_term == self.term();
        let timed = self.timed_take_over.as_mut();
        let Some(timed) = timed.filter(|_| is_current) else {
            return;
        };
        let Some((peer, propose_at)) = &mut timed.missed else {
            return;
        };
        let actions = (timed.outdate_files)(&self.store, peer);
        if actions.is_empty() {
            timed.missed = None;
        } else if self.now >= *propose_at {
            *propose_at = self.now + PROPOSE_AGAIN;
            self.propose_own(Write::Own(actions));
        }
    }

    // Reports.

    fn time_the_wait(&mut self) {
        let waits = self.awaited_peer().is_some();
        if let Some(timed) = &mut self.timed_take_over {
            timed.waits_since = waits.then(|| timed.waits_since.unwrap_or(self.now));
        }
    }

    pub(crate) fn timed_take_over_trouble(&self) -> Option<Trouble> {
        let timed = self.timed_take_over.as_ref()?;
        let (node, after) = (self.endpoint.name.clone(), timed.silence.after());
        let has_lasted = |since| self.now.since(since) >= self.time_limit(REPORTED_AFTER, 2);
        let is_awaiting = timed.waits_since.is_some_and(has_lasted);
        // Split-brain handling has more to say about a peer that is there with another history.
        let is_awaiting = is_awaiting && !self.split_brain.has_foreign_nodes();
        match self.awaited_peer().filter(|_| is_awaiting) {
            Some(peer) if self.votes_alone() => Some(Trouble::NoPermit { node, peer, after }),
            Some(peer) if self.no_quorum().is_some() => {
                Some(Trouble::TakesOverLater { node, peer, after })
            }
            _ => {
                let is_rival = |other: &Name| self.rivals().any(|(_, it)| it == other.as_str());
                let other = timed.differing.clone().filter(is_rival)?;
                Some(Trouble::OtherTakeOverTime { other, after })
            }
        }
    }
}
