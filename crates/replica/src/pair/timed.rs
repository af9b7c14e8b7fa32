//! `--take-over-after` at work: asking the peer, noticing its signs, and taking over. `silence.rs` has the timing.
//!
//! A node that takes over may know that its peer had gone on without it: it has no vote in its own log, or the topic
//! `leader` says so. Its services' files are then known to be old, and it records that before any claim begins.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raft::{NodeKey, Raft, Time};

use super::peer::{rivals, votes_alone};
use super::silence::Silence;
use super::{Action, Pair, PairEvent, Situation};
use crate::channel::frame::{Header, VERSION};
use crate::channel::link::Link;
use crate::name::Name;
use crate::replica::StoredHint;
use crate::topic::Topic;
use crate::trouble::Trouble;
use crate::wire::{Hello, PairReport, Report, name};

/// How long a node waits before it reports that. A peer that is there answers sooner.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// How soon the records of old files are proposed again if they have not been applied.
const PROPOSE_AGAIN: Duration = Duration::from_secs(2);

/// The state of a node that was started with `--take-over-after`.
pub(super) struct TimedTakeOver {
    silence: Silence,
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
    pub(super) fn new(after: Duration) -> TimedTakeOver {
        TimedTakeOver {
            silence: Silence::new(after),
            hint: None,
            missed: None,
            differing: None,
            was_paired: false,
            waits_since: None,
        }
    }

    fn has_gone_on_without_us(&self, node: &Situation<'_>, peer: &Name) -> bool {
        let Some(raft) = node.raft else { return false };
        // A broker that has lost power may bring back a hint from before the end of our log.
        let is_newer = |hint: &StoredHint| {
            hint.term > raft.last().term.0 || hint.alone > Some(raft.configuration_index().0)
        };
        let hint = self.hint.as_ref();
        !node.is_voter(node.key)
            || hint.is_some_and(|hint| hint.leader == peer.as_str() && is_newer(hint))
    }
}

impl Situation<'_> {
    fn rivals(&self) -> impl Iterator<Item = (NodeKey, &str)> {
        let raft = self.raft.into_iter();
        raft.flat_map(|raft| rivals(raft.configuration(), raft.me()))
    }

    fn is_rival(&self, other: &Name) -> bool {
        self.rivals().any(|(_, member)| member == other.as_str())
    }

    /// The other voter, or else a member without a vote.
    fn rival(&self) -> Option<Name> {
        let rival = self.rivals().max_by_key(|(key, _)| self.is_voter(*key));
        name(rival?.1)
    }

    /// The time of the question that a report answers. An older build does not say it, and never takes over by itself.
    fn answered_question(&self, report: &Report) -> Option<Time> {
        match report.pair {
            Some(pair) => pair.asked_at.map(Time).filter(|at| *at <= self.now),
            None => Some(self.now),
        }
    }
}

impl Pair {
    // The permit.

    pub(crate) fn takes_over_by_time(&self) -> bool {
        self.timed.is_some()
    }

    /// Whether a claim with this time to live has to run out, since the peer may take over before its end.
    pub(crate) fn lacks_permit_for(&self, ttl: Duration, raft: Option<&Raft>, now: Time) -> bool {
        let is_alone = |raft: &Raft| {
            let (configuration, me) = (raft.configuration(), raft.me());
            votes_alone(configuration, me) && rivals(configuration, me).next().is_some()
        };
        !self.is_permitted_for(ttl, now) && raft.is_some_and(is_alone)
    }

    /// Whether the peer cannot take over by time before this much has passed.
    pub(super) fn is_permitted_for(&self, ttl: Duration, now: Time) -> bool {
        let timed = self.timed.as_ref();
        timed.is_none_or(|timed| timed.silence.permits(ttl, now))
    }

    /// Whether no claim may begin, and this node is not the only leader for certain.
    pub(crate) fn awaits_permit(&self, raft: Option<&Raft>, now: Time) -> bool {
        let timed = self.timed.as_ref();
        self.lacks_permit_for(Duration::MAX, raft, now)
            || timed.is_some_and(|timed| timed.missed.is_some())
    }

    /// An operator vouches that the peer is off.
    pub(super) fn permit_by_operator(&mut self, node: &Situation<'_>) {
        if let Some(timed) = &mut self.timed {
            timed.silence.permit_from(node.now);
        }
    }

    /// The peer without which this node cannot work: it needs that node's vote, or its answer.
    fn awaited_peer(&self, node: &Situation<'_>) -> Option<Name> {
        self.timed.as_ref()?;
        let voters = node.rivals().filter(|(key, _)| node.is_voter(*key));
        let needs_one_vote = !node.is_led && voters.count() == 1;
        let waits = needs_one_vote || self.lacks_permit_for(Duration::ZERO, node.raft, node.now);
        waits.then(|| node.rival()).flatten()
    }

    // Inputs.

    /// A session has begun on this link.
    pub(crate) fn on_connected(&mut self, link: Link) {
        let Some(timed) = &mut self.timed else { return };
        timed.silence.ask_now();
        if link == Link::FIRST {
            timed.silence.count_anew();
            self.act(Action::ReadHint);
        }
    }

    /// Takes note of a message on the topic `leader`, and returns whether this node has a use for it.
    pub(crate) fn on_leader_hint(&mut self, payload: &[u8]) -> bool {
        let timed = self.timed.as_mut();
        timed
            .map(|timed| timed.hint = StoredHint::parse(payload))
            .is_some()
    }

    /// Looks at a frame before it is opened: even one under another cluster key shows that the peer's process runs.
    pub(crate) fn on_frame(
        &mut self,
        node: &Situation<'_>,
        over: Link,
        topic: &Topic,
        frame: &Bytes,
    ) {
        let (Topic::Broadcast { from } | Topic::Unicast { from, .. }) = topic else {
            return;
        };
        let Some(timed) = &mut self.timed else { return };
        // A new disk under the peer's name has nothing of the peer's.
        let sender = Header::parse(frame, VERSION).ok().map(|it| it.node_key);
        let is_sender =
            |(key, member)| from.as_str() == member && sender.is_none_or(|it| it == key);
        if node.rivals().any(is_sender) {
            timed.silence.count_anew();
        } else if over == Link::FIRST
            && let Some(asked_at) = timed.silence.on_frame(frame, node.now)
        {
            self.take_over_after_silence(node, asked_at);
        }
    }

    /// This node's part of a hello. `asked_at` is the time of the question, by the asker's clock.
    pub(crate) fn report(&self, node: &Situation<'_>, asked_at: Option<Time>) -> PairReport {
        let after = self.timed.as_ref().map(|timed| timed.silence.after());
        PairReport {
            votes_alone: node.votes_alone(),
            take_over_ms: after.map(|after| after.as_millis() as u64),
            asked_at: asked_at.map(|at| at.0),
        }
    }

    /// A fresh hello, which split-brain handling has seen already.
    pub(crate) fn on_hello(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        key: NodeKey,
        hello: &Hello,
    ) {
        let report = hello.report.as_deref().filter(|_| node.is_rival(from));
        let (Some(report), Some(timed)) = (report, &mut self.timed) else {
            return;
        };
        let asked_at = node.answered_question(report).filter(|_| !hello.question);
        // A peer that votes alone may hold claims, until it has echoed this node's bid.
        let is_harmless = match node.split_brain.is_foreign(key) {
            true => node.split_brain.is_unopposed(node),
            false => !report.pair.map_or(report.leads, |pair| pair.votes_alone),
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

    /// The questions of [`Action::Ask`] have left, and after them this probe.
    pub(crate) fn on_asked(&mut self, node: &Situation<'_>, probe: Bytes) {
        if let Some(timed) = &mut self.timed {
            timed.silence.on_asked(probe, node.now);
        }
    }

    // Taking over.

    fn take_over_after_silence(&mut self, node: &Situation<'_>, asked_at: Time) {
        let is_able = node.is_running && node.could_go_alone() && !node.split_brain.is_retiring();
        let peer = self.awaited_peer(node).filter(|_| is_able);
        let (Some(peer), Some(timed)) = (peer, &mut self.timed) else {
            return;
        };
        let has_missed_writes = timed.has_gone_on_without_us(node, &peer);
        timed.silence.permit_from(asked_at);
        timed.silence.count_anew();
        if has_missed_writes {
            timed.missed = Some((peer.clone(), node.now));
        }
        let event = PairEvent::TakesOver {
            peer: peer.to_string(),
            after: timed.silence.after(),
            has_missed_writes,
        };
        self.act(Action::TakeOver(event));
    }

    // Each step.

    pub(crate) fn keep_timed_take_over(&mut self, node: &Situation<'_>) {
        let (Some(timed), Some(raft)) = (&mut self.timed, node.raft) else {
            return;
        };
        let (silence, is_paired) = (&mut timed.silence, raft.partner().is_some());
        // A peer that voted alone gave no permit, and this node may have to replace it from now on.
        if !std::mem::replace(&mut timed.was_paired, is_paired) && is_paired {
            silence.ask_now();
        }
        if node.split_brain.senior().is_some() {
            // The other side goes on, and counts on this node's silence like any peer.
            silence.drop_permit();
        } else if node.rivals().next().is_none() {
            silence.permit_from(node.now);
        }
        if self
            .question_deadline(node)
            .is_some_and(|at| node.now >= at)
        {
            self.ask_rivals(node);
        }
        self.record_old_files(node);
        let waits = self.awaited_peer(node).is_some();
        if let Some(timed) = &mut self.timed {
            timed.waits_since = waits.then(|| timed.waits_since.unwrap_or(node.now));
        }
    }

    fn ask_rivals(&mut self, node: &Situation<'_>) {
        let mut names = BTreeSet::new();
        let rivals = node.rivals().filter(|(_, member)| names.insert(*member));
        let rivals = rivals.filter_map(|(key, member)| {
            let rival = name(member)?;
            let key = node.presence.get(&rival).map_or(key, |other| other.key);
            Some((rival, key))
        });
        self.act(Action::Ask(rivals.collect()));
    }

    pub(super) fn question_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let timed = self.timed.as_ref().filter(|_| node.is_running)?;
        node.rivals().next().map(|_| timed.silence.ask_at(node.now))
    }

    /// Records that the peer has the newest files of the services, once this leader has applied its whole log.
    fn record_old_files(&mut self, node: &Situation<'_>) {
        let is_current = node.leads() && node.applied_term == node.term();
        let Some(timed) = self.timed.as_mut().filter(|_| is_current) else {
            return;
        };
        let Some((peer, propose_at)) = &mut timed.missed else {
            return;
        };
        let writes = (node.services.outdate_files)(node.store, peer);
        if writes.is_empty() {
            timed.missed = None;
        } else if node.now >= *propose_at {
            *propose_at = node.now + PROPOSE_AGAIN;
            self.act(Action::Propose(writes));
        }
    }

    /// `outage` is the trouble of a missing majority.
    pub(crate) fn take_over_trouble(
        &self,
        node: &Situation<'_>,
        outage: Option<&Trouble>,
    ) -> Option<Trouble> {
        let timed = self.timed.as_ref()?;
        let has_lasted = |since| node.now.since(since) >= node.time_limit(REPORTED_AFTER, 2);
        let is_awaiting = timed.waits_since.is_some_and(has_lasted);
        // Split-brain handling has more to say about a peer that is there with another history.
        let is_awaiting = is_awaiting && !node.split_brain.has_foreign_nodes();
        let (me, after) = (node.name.clone(), timed.silence.after());
        match self.awaited_peer(node).filter(|_| is_awaiting) {
            Some(peer) if node.votes_alone() => Some(Trouble::NoPermit {
                node: me,
                peer,
                after,
            }),
            Some(peer) if outage.is_some() => Some(Trouble::TakesOverLater {
                node: me,
                peer,
                after,
            }),
            _ => {
                let other = timed.differing.clone().filter(|it| node.is_rival(it))?;
                Some(Trouble::OtherTakeOverTime { other, after })
            }
        }
    }
}
