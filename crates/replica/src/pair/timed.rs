//! `--take-over-after` at work: asking the peer, noticing its signs, and taking over. `silence.rs` has the timing.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::frame::Header;
use protocol::channel::link::{Link, LinkSession};
use protocol::leader_record::LeaderRecord;
use protocol::name::Name;
use protocol::topic::Topic;
use protocol::wire::{Hello, PairReport, Report, name};
use raft::{NodeKey, Raft, SessionId, Time};

use super::meeting_place::MeetingPlace;
use super::notes::{Notes, StoredPermit};
use super::old_files::OldFiles;
use super::peer::{rivals, votes_alone};
use super::silence::Silence;
use super::{Action, Pair, PairEvent, Situation};
use crate::trouble::Trouble;

/// How long a node waits before it reports that. A peer that is there answers sooner.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// How often a permit that is being prolonged is stored within the time.
const STORED_PERMITS: u32 = 4;

/// The state of a node that was started with `--take-over-after`.
pub(super) struct TimedTakeOver {
    silence: Silence,
    pub(super) place: MeetingPlace,
    pub(super) old_files: OldFiles,
    /// The present boot of the machine, if it can be told from others.
    boot: Option<u64>,
    /// A peer that was started with another time, or with none.
    differing: Option<Name>,
    /// This node and its peer were both voters after the last step.
    was_paired: bool,
    /// Since when this node cannot work without an answer or a take-over.
    waits_since: Option<Time>,
}

impl TimedTakeOver {
    pub(super) fn new(
        after: Duration,
        boot: Option<u64>,
        notes: &Notes,
        trusts_first_broker: bool,
        now: Time,
    ) -> TimedTakeOver {
        let mut timed = TimedTakeOver {
            silence: Silence::new(after),
            place: MeetingPlace::new(trusts_first_broker),
            old_files: OldFiles::default(),
            boot,
            differing: None,
            was_paired: false,
            waits_since: None,
        };
        if let Some(permit) = notes.permit.filter(|it| timed.is_usable(Some(*it), now)) {
            timed.silence.permit_from(Time(permit.micros));
        }
        timed
    }

    /// Whether a process that starts now would get a permit from this record.
    pub(super) fn is_usable(&self, stored: Option<StoredPermit>, now: Time) -> bool {
        stored.is_some_and(
            |StoredPermit {
                 boot,
                 after_ms,
                 micros,
             }| {
                // The peer may have had the shorter time too.
                let is_comparable = Some(boot) == self.boot && after_ms == self.after_ms();
                is_comparable
                    && Time(micros) <= now
                    && now <= self.silence.end_of_permit(Time(micros))
            },
        )
    }

    pub(super) fn after(&self) -> Duration {
        self.silence.after()
    }

    fn after_ms(&self) -> u64 {
        self.silence.after().as_millis() as u64
    }

    /// Notes the broker, and the permit of a node that votes alone.
    pub(super) fn take_notes(&self, node: &Situation<'_>, notes: &mut Notes) {
        self.place.record(notes, node.rival(), node.votes_alone());
        let is_needed = node.votes_alone() && node.rivals().next().is_some();
        let is_valid = !self.silence.has_lapsed(node.now) && !self.old_files.is_pending();
        let permitted_at = self
            .silence
            .permitted_at()
            .filter(|_| is_needed && is_valid);
        let (Some(at), Some(boot)) = (permitted_at, self.boot) else {
            notes.permit = None;
            return;
        };
        let stored = notes
            .permit
            .filter(|it| self.is_usable(Some(*it), node.now));
        let interval = self.silence.after() / STORED_PERMITS;
        if stored.is_none_or(|stored| at >= Time(stored.micros) + interval) {
            let (after_ms, micros) = (self.after_ms(), at.0);
            notes.permit = Some(StoredPermit {
                boot,
                after_ms,
                micros,
            });
        }
    }
}

impl Situation<'_> {
    /// The time of the question that a report answers.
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
        self.defers_to_peer || !self.is_permitted_for(ttl, now) && raft.is_some_and(is_alone)
    }

    /// Whether the peer cannot take over by time before this much has passed.
    pub(super) fn is_permitted_for(&self, ttl: Duration, now: Time) -> bool {
        let timed = self.timed.as_ref();
        let is_in_time = timed.is_none_or(|timed| timed.silence.permits(ttl, now));
        !self.defers_to_peer && (self.is_vouched() || is_in_time)
    }

    /// Whether nothing may begin that lasts this long.
    pub(crate) fn awaits_permit(&self, time: Duration, raft: Option<&Raft>, now: Time) -> bool {
        let timed = self.timed.as_ref();
        self.lacks_permit_for(time, raft, now) || timed.is_some_and(|it| it.old_files.is_pending())
    }

    /// The tags of the services' copies that have not changed since this node began to vote alone.
    pub(crate) fn unchanged_copies(&self) -> &[String] {
        self.timed
            .as_ref()
            .map_or(&[], |it| it.old_files.unchanged())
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

    /// The same, once the wait has lasted. Split-brain handling has more to say of a peer with another history.
    pub(super) fn overdue_peer(&self, node: &Situation<'_>) -> Option<Name> {
        let is_overdue = has_lasted(node, self.timed.as_ref()?.waits_since?);
        let peer = self.awaited_peer(node);
        peer.filter(|_| is_overdue && !node.split_brain.has_foreign_nodes())
    }

    // Inputs.

    pub(crate) fn on_connected(&mut self, node: &Situation<'_>, session: LinkSession) {
        // The peer's retained status counts until its frames have had time to arrive.
        (self.sign_at, self.foreign_leader_at) = (Some(node.now), Some(node.now));
        let Some(timed) = &mut self.timed else { return };
        timed.silence.ask_now();
        if session.link == Link::FIRST {
            timed.silence.count_anew();
            let id = session.id(node.incarnation);
            timed.place.on_connected(id, &self.notebook.notes, node.now);
            self.act(Action::ReadHint);
        }
    }

    /// Takes note of a message on the topic `leader`.
    pub(crate) fn on_leader_hint(&mut self, hint: Option<&LeaderRecord>, is_verified: bool) {
        if let Some(timed) = &mut self.timed {
            timed.old_files.on_hint(hint, is_verified);
        }
    }

    /// The broker has delivered a status that is signed with the cluster key.
    pub(crate) fn on_status(
        &mut self,
        node: &Situation<'_>,
        of: &Name,
        session: SessionId,
        is_online: bool,
        is_retained: bool,
    ) {
        let Some(timed) = &mut self.timed else { return };
        if is_retained {
            timed
                .place
                .on_retained(session, is_online, &self.notebook.notes);
        }
        // A will may come after the birth of a later session.
        if of != node.name && (is_online || is_retained) {
            timed.place.on_other_session(of, session);
        }
    }

    /// The broker has delivered a frame of this node that is sealed with the cluster key.
    pub(crate) fn on_met(&mut self, node: &Situation<'_>, other: &Name) {
        let (Some(timed), Some(raft)) = (&mut self.timed, node.raft) else {
            return;
        };
        // Two members without a vote may meet on a broker that the voter does not use.
        let configuration = raft.configuration();
        let counts = |key| configuration.is_voter(key) || node.votes_alone();
        let is_other = |key| configuration.name(key) == Some(other.as_str()) && counts(key);
        if other != node.name && configuration.all_members().any(is_other) {
            timed.place.on_met(&mut self.notebook.notes);
        }
    }

    /// Whether [`Pair::on_met`] could change anything.
    pub(crate) fn awaits_meeting(&self) -> bool {
        self.timed.as_ref().is_some_and(|it| !it.place.is_known())
    }

    /// Looks at a frame before it is opened: even one under another cluster key shows that the peer's process runs.
    /// So does the frame of any leader with another key, which may be the peer's machine with a new disk.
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
        // A new disk under the peer's name has nothing of the peer's.
        let sender = Header::parse(frame).ok().map(|it| it.node_key);
        let is_sender =
            |(key, member)| from.as_str() == member && sender.is_none_or(|it| it == key);
        let is_sign = node.rivals().any(is_sender);
        self.note_foreign_leader(node, from, is_sign);
        if is_sign {
            self.sign_at = Some(node.now);
        }
        let Some(timed) = &mut self.timed else { return };
        if is_sign || node.other_key.get(from.as_str()) == Some(&true) {
            timed.silence.count_anew();
        } else if over == Link::FIRST
            && timed.place.is_known()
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
            machine: after.and(node.machine),
            waives: self.announces_waiver(),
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
        timed.differing = (theirs != Some(timed.after_ms())).then(|| from.clone());
        let theirs = Duration::from_millis(theirs.unwrap_or(0).min(u32::MAX.into()));
        timed.silence.set_peer_after(theirs);
        if let Some(pair) = report
            .pair
            .filter(|_| self.is_peer(key) && !node.split_brain.is_foreign(key))
        {
            self.note_waiver(pair, node.peers.incarnation(key));
        }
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
        let peer = self
            .awaited_peer(node)
            .filter(|_| is_able && !self.is_outdated(node) && !self.is_bound_by_waiver(node));
        let (Some(peer), Some(timed)) = (peer, &mut self.timed) else {
            return;
        };
        let was_shut_down = std::mem::take(&mut self.notebook.notes.was_shut_down);
        let has_missed_writes = timed.old_files.on_take_over(node, &peer, was_shut_down);
        timed.silence.permit_from(asked_at);
        timed.silence.count_anew();
        let event = PairEvent::TakesOver {
            peer: peer.to_string(),
            after: timed.silence.after(),
            has_missed_writes,
        };
        self.act(Action::TakeOver(event));
    }

    // Each step.

    pub(crate) fn keep_timed_take_over(&mut self, node: &Situation<'_>) {
        // The permit outlasts the operator's word, but only for a node that was at work when its peer returned.
        let works_by_order = self.is_vouched() && node.is_exclusive();
        let (Some(timed), Some(raft)) = (&mut self.timed, node.raft) else {
            return;
        };
        let has_rival = node.rivals().next().is_some();
        let (silence, is_paired) = (&mut timed.silence, raft.partner().is_some());
        // A peer that voted alone gave no permit, and this node may have to replace it from now on.
        if !std::mem::replace(&mut timed.was_paired, is_paired) && is_paired {
            silence.ask_now();
        }
        if node.split_brain.senior().is_some() {
            // The other side goes on, and counts on this node's silence like any peer.
            silence.drop_permit();
        } else if !has_rival || works_by_order {
            silence.permit_from(node.now);
        }
        if raft.configuration().member_count() == 1 && node.is_member(node.key) {
            timed.place.on_met(&mut self.notebook.notes);
        }
        timed
            .old_files
            .compare_copies(node, has_rival && node.votes_alone());
        let record = timed.old_files.record(node);
        if self
            .question_deadline(node)
            .is_some_and(|at| node.now >= at)
        {
            self.ask_rivals(node);
        }
        self.actions.extend(record);
        let waits = self.awaited_peer(node).is_some();
        if let Some(timed) = &mut self.timed {
            timed.waits_since = waits.then(|| timed.waits_since.unwrap_or(node.now));
        }
    }

    pub(super) fn ask_rivals(&mut self, node: &Situation<'_>) {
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
        let rival = node.rivals().next();
        rival.map(|_| timed.silence.ask_at(node.votes_alone(), node.now))
    }

    /// Whether this node has no order, and has not met its peer on the broker that it uses.
    pub(super) fn is_on_other_broker(&self, node: &Situation<'_>) -> bool {
        let since = self.timed.as_ref().and_then(|it| it.place.unknown_since());
        let is_elsewhere = since.is_some_and(|since| has_lasted(node, since));
        is_elsewhere && node.reaches_broker && !self.is_vouched()
    }

    /// `outage` is the trouble of a missing majority.
    pub(super) fn take_over_trouble(
        &self,
        node: &Situation<'_>,
        outage: Option<&Trouble>,
    ) -> Option<Trouble> {
        let timed = self.timed.as_ref()?;
        let (me, after) = (node.name.clone(), timed.silence.after());
        match self.overdue_peer(node) {
            _ if self.node_with_other_key(node).is_some() => {
                let is_blocked = node.votes_alone() && self.overdue_peer(node).is_some();
                self.other_key_trouble(node).filter(|_| is_blocked)
            }
            Some(peer) if self.is_outdated(node) => Some(Trouble::Outdated { node: me, peer }),
            _ if self.is_on_other_broker(node) => Some(Trouble::OtherBroker {
                node: me,
                peer: node.rival()?,
            }),
            Some(peer) if node.votes_alone() => Some(Trouble::NoPermit {
                node: me,
                peer,
                after,
            }),
            Some(peer) if outage.is_some() && !self.is_bound_by_waiver(node) => {
                Some(Trouble::TakesOverLater {
                    node: me,
                    peer,
                    after,
                })
            }
            _ => {
                let other = timed.differing.clone().filter(|it| node.is_rival(it))?;
                Some(Trouble::OtherTakeOverTime { other, after })
            }
        }
    }
}

fn has_lasted(node: &Situation<'_>, since: Time) -> bool {
    node.now.since(since) >= node.time_limit(REPORTED_AFTER, 2)
}
