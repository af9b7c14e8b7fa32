//! Leading: one publish per append, commit by quorum, reads by round, a lease by the clock.
//!
//! Every append, empty or not, is a *round*. A follower's answer echoes the newest round it has
//! heard, so one answer tells three things: what the follower holds (commit), that it still
//! followed when that round was sent (CheckQuorum and the lease, by the round's send time), and
//! that no newer leader had its promise then (ReadIndex, by the round's number).
//!
//! While nothing is written, the voters answer heartbeats in turn: each names as many voters as make a
//! quorum with the leader, and one in five names a learner. If that quorum does not answer, the leader asks
//! all voters.
//!
//! An append counts as under way until a *quorum* has acknowledged it, so one slow follower delays no other
//! node. While the window is full, proposals gather in the log and leave together.
//!
//! Each append has a round number. One echo of it tells the leader what the follower holds, that it still follows (for
//! the lease), and that it has promised nothing to a newer leader (for reads).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::catch_up::Streams;
use crate::configuration::{Configuration, Members};
use crate::effect::{ChangeRefusal, Effect, Refusal, Rejection};
use crate::entry::{Command, Entry, Payload};
use crate::id::{ChangeId, Index, LeaseEpoch, NodeKey, Round, StreamId, Time};
use crate::message::{Acknowledge, Append, Body};
use crate::raft::{Options, Raft, State};
use crate::reads::Read;
use crate::round_trip::RoundTrip;
use crate::transfer::Transfer;

/// How many rounds' send times are remembered; an echo of an older one confirms nothing.
const MAX_ROUNDS: usize = 4_096;

/// The shortest time between two heartbeats.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1);

/// The leader waits for the answers to a heartbeat for at least the heartbeat interval divided by this, or
/// the rest of the election timeout if that is shorter. Then it asks all voters.
const HEARTBEAT_PATIENCE: u32 = 4;

/// A learner that has answered this leader is asked with one of so many heartbeats. Nothing waits for its answer.
const HEARTBEATS_PER_LEARNER: u64 = 5;

/// What a leader knows while it leads.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub(crate) won_at: Time,
    /// The no-op that opened this term: nothing counts as committed before it.
    pub(crate) opened: Index,
    /// The newest lease epoch of this leadership, and the entry that opened it.
    pub(crate) epoch: LeaseEpoch,
    pub(crate) epoch_opened: Index,
    /// The newest epoch in the log when this node won.
    pub(crate) previous_epoch: LeaseEpoch,
    /// Every older leader's lease has ended by then.
    pub(crate) exclusive_from: Time,
    /// This leader hands leadership over, and claims no more to be the only leader.
    pub(crate) withdrawn: bool,
    /// When this leader last lost its broker, if it rides out outages.
    pub(crate) cut_off_at: Option<Time>,
    pub(crate) transfer: Option<Transfer>,
    /// The last node that was asked to take over and did not.
    pub(crate) asked_in_vain: Option<NodeKey>,
    /// The requested change whose caller waits for the configuration to be committed.
    pub(crate) change: Option<ChangeId>,
    /// A learner that is to vote answers every heartbeat.
    pub(crate) to_vote: BTreeSet<NodeKey>,
    progress: BTreeMap<NodeKey, Progress>,
    /// The newest round that a quorum has confirmed, where this node itself counts as ahead of all.
    quorum: Option<(Round, Time)>,
    /// The log has been broadcast up to here.
    pub(crate) sent: Index,
    /// Broadcast appends that no quorum has acknowledged, by their last index.
    in_flight: VecDeque<Index>,
    /// The newest round, and when each remembered one was sent, ascending.
    pub(crate) round: Round,
    sent_at: VecDeque<(Round, Time)>,
    /// The newest round that went to all; the others went to one node each.
    broadcast: Round,
    /// The last round that went to all twice: an answer to it may be to either message.
    repeated: Round,
    heartbeat_at: Time,
    /// The last heartbeat that asked only some members, until a quorum has confirmed it.
    unconfirmed: Option<Round>,
    /// When to ask for overdue acknowledgements.
    probe_at: Option<Time>,
    probes: u32,
    round_trip: RoundTrip,
    /// When to tell the followers of the commit.
    tell_commit_at: Option<Time>,
    /// The size of all commands in the log that are not known to be committed, also those that older leaders
    /// proposed: if only this leader's own counted, each new leader could add as much again.
    uncommitted_bytes: usize,
    pub(crate) reads: VecDeque<Read>,
    pub(crate) streams: Streams,
}

/// What a leader knows of one other member.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The member's disk holds the leader's log up to here.
    match_index: Index,
    /// The newest round that it echoed, and when that was sent.
    confirmed: Option<(Round, Time)>,
    /// The first round since then that it was asked to answer and has not, and when that was sent.
    owes: Option<(Round, Time)>,
    /// The newest round that it was asked to answer.
    asked: Round,
    /// Its own clock when it last acknowledged.
    clock: Time,
}

impl Raft {
    // Taking and leaving the lead.

    /// Takes the lead; `released` names the lease epoch that need not be waited out.
    pub(crate) fn become_leader(&mut self, released: Option<LeaseEpoch>) {
        self.following.heard_at = None;
        let last = self.log.last().index;
        let (term, number) = (self.term(), 0);
        let inherited = self.log.range(self.commit_index + 1, last);
        let leadership = Leadership {
            won_at: self.now,
            opened: last + 1,
            epoch: LeaseEpoch { term, number },
            epoch_opened: last + 1,
            previous_epoch: self.log.epoch(),
            exclusive_from: self.earlier_leases_end(released).max(self.now),
            withdrawn: false,
            cut_off_at: None,
            transfer: None,
            asked_in_vain: None,
            change: None,
            to_vote: BTreeSet::new(),
            progress: BTreeMap::new(),
            quorum: None,
            sent: last,
            in_flight: VecDeque::new(),
            round: Round(0),
            sent_at: VecDeque::new(),
            broadcast: Round(0),
            repeated: Round(0),
            heartbeat_at: self.now,
            unconfirmed: None,
            probe_at: None,
            probes: 0,
            round_trip: RoundTrip::default(),
            tell_commit_at: None,
            uncommitted_bytes: inherited.map(command_bytes).sum(),
            reads: VecDeque::new(),
            streams: Streams::default(),
        };
        self.state = State::Leader(Box::new(leadership));
        self.election_succeeded();
        self.append_as_leader(vec![Payload::Noop]);
        self.advance_commit();
    }

    /// Becomes a follower, and refuses the reads and the change of members that still wait.
    pub(crate) fn leave_leadership(&mut self) {
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let reads = std::mem::take(&mut leadership.reads);
        let change = leadership.change.take();
        self.end_own_lease();
        self.state = State::Follower;
        if let Some(id) = change {
            let refusal = ChangeRefusal::Deposed;
            self.emit(Effect::ChangeRefused { id, refusal });
        }
        let refusal = self.not_leader();
        for read in reads {
            self.emit(Effect::ReadRefused {
                id: read.id,
                refusal,
            });
        }
    }

    // Proposals.

    pub(crate) fn on_propose(&mut self, commands: Vec<Command>) {
        let mut payloads = Vec::with_capacity(commands.len());
        let mut admitted = 0;
        for command in commands {
            match self.admit(&command, admitted) {
                Ok(()) => {
                    admitted += command.size();
                    payloads.push(Payload::Command(command));
                }
                Err(refusal) => {
                    let Command {
                        client, request, ..
                    } = command;
                    self.emit(Effect::ProposalRefused {
                        client,
                        request,
                        refusal,
                    });
                }
            }
        }
        if !payloads.is_empty() {
            self.append_as_leader(payloads);
            self.advance_commit();
        }
    }

    /// Whether `command` is taken after `admitted` bytes of the same proposal.
    fn admit(&mut self, command: &Command, admitted: usize) -> Result<(), Refusal> {
        let limit = self.options.max_command_bytes;
        let bound = self.options.max_uncommitted_bytes;
        // The other voters may commit entries that this node's own disk does not hold yet: the budget alone
        // does not bound what waits for the disk.
        let unpersisted = self.options.max_unpersisted_bytes;
        let disk_has_room = self.backlog.has_room(admitted, command.size(), unpersisted);
        let refusal = self.not_leader();
        let witness = self.is_witness();
        let State::Leader(leadership) = &mut self.state else {
            return Err(refusal);
        };
        if self.sessions.is_empty() || witness {
            return Err(Refusal::NotLeader { leader: None });
        }
        if command.data.len() > limit {
            return Err(Refusal::TooLarge { limit });
        }
        // With nothing else uncommitted, a command of any permitted size is taken: otherwise no leader would.
        let held = leadership.uncommitted_bytes;
        let leaving = leadership.transfer.as_ref().is_some_and(Transfer::is_due);
        if leaving || (held > 0 && held + command.size() > bound) || !disk_has_room {
            return Err(Refusal::Busy);
        }
        leadership.uncommitted_bytes += command.size();
        Ok(())
    }

    pub(crate) fn append_as_leader(&mut self, payloads: Vec<Payload>) {
        let term = self.term();
        let first = self.log.last().index.0 + 1;
        let entries = payloads
            .into_iter()
            .zip(first..)
            .map(|(payload, index)| Entry::new(Index(index), term, payload))
            .collect();
        self.append_entries(entries);
        self.count_quorum();
        self.broadcast_entries();
    }

    // Publishing.

    /// Broadcasts what the window has room for.
    fn broadcast_entries(&mut self) {
        let last = self.log.last().index;
        loop {
            let State::Leader(leadership) = &mut self.state else {
                return;
            };
            if leadership.sent >= last || leadership.in_flight.len() >= self.options.max_in_flight {
                return;
            }
            let sent = leadership.sent;
            let entries = self.log.slice(sent + 1, last, self.append_bytes());
            let through = entries
                .last()
                .expect("the log goes beyond what was sent")
                .index;
            self.broadcast_append(sent, entries, None);
            let commit_index = self.commit_index;
            let State::Leader(leadership) = &mut self.state else {
                return;
            };
            leadership.sent = through;
            // A single voter commits before it sends: such entries need no acknowledgement.
            if through > commit_index {
                leadership.in_flight.push_back(through);
            }
            leadership.probes = 0;
            self.schedule_probe();
        }
    }

    /// Broadcasts an empty append that all voters answer, and learners that are to vote: a probe, a read's round, or
    /// news of this leader.
    pub(crate) fn broadcast_round(&mut self) {
        let State::Leader(leadership) = &self.state else {
            return;
        };
        let mut members: BTreeSet<NodeKey> = self.configuration().all_voters().collect();
        members.extend(&leadership.to_vote);
        members.remove(&self.me);
        self.broadcast_question(members.into_iter().collect());
    }

    /// Broadcasts an empty append that `members` answer, and any follower with something new to report.
    fn broadcast_question(&mut self, members: Vec<NodeKey>) {
        if let State::Leader(leadership) = &self.state {
            self.broadcast_append(leadership.sent, Vec::new(), Some(members));
        }
    }

    /// Tells the followers that this leader lives. Only as many members answer as make a quorum, if possible.
    fn broadcast_heartbeat(&mut self) {
        let Some(members) = self.next_to_answer() else {
            return self.broadcast_round();
        };
        self.broadcast_question(members);
        if let State::Leader(leadership) = &mut self.state {
            leadership.unconfirmed = Some(leadership.round);
            leadership.probes = 0;
        }
        self.schedule_probe();
    }

    /// Broadcasts the round of a read. After a long silence it stands in for a rare heartbeat, and costs as little.
    pub(crate) fn broadcast_read_round(&mut self) {
        let interval = self.heartbeat_interval();
        let is_rare = self.options.follows_lease && interval >= Options::RARE_HEARTBEATS;
        let was_idle = matches!(&self.state, State::Leader(leadership)
            if leadership.heartbeat_at < self.now + interval / 2);
        match (is_rare && was_idle)
            .then(|| self.quorum_in_turn())
            .flatten()
        {
            Some(members) => self.broadcast_question(members),
            None => self.broadcast_round(),
        }
    }

    /// The members that are to answer the next heartbeat: as many of the answering voters as make a quorum
    /// with this node, those first that were asked longest ago; all silent voters; the learner whose turn it
    /// is, those that owe an answer, and those that are to vote. `None` if all voters are to answer, because more
    /// depends on it or too few answer.
    fn next_to_answer(&self) -> Option<Vec<NodeKey>> {
        let State::Leader(leadership) = &self.state else {
            return None;
        };
        self.quorum_in_turn()
            .filter(|_| !leadership.waits_for_quorum())
    }

    /// The same, whatever waits for a quorum already.
    fn quorum_in_turn(&self) -> Option<Vec<NodeKey>> {
        let State::Leader(leadership) = &self.state else {
            return None;
        };
        let configuration = self.configuration();
        let is_busy = configuration.is_joint()
            || leadership.transfer.is_some()
            || self.commit_index < leadership.sent;
        if is_busy {
            return None;
        }
        let progress = |key: &NodeKey| leadership.progress.get(key).copied().unwrap_or_default();
        let others = |members: &Members| -> Vec<NodeKey> {
            let mut keys: Vec<NodeKey> = members.keys().copied().collect();
            keys.retain(|key| *key != self.me);
            keys.sort_by_key(|key| progress(key).asked);
            keys
        };
        let answers =
            |key: &NodeKey| progress(key).confirmed.is_some() && progress(key).owes.is_none();
        let (mut asked, silent): (Vec<NodeKey>, Vec<NodeKey>) =
            others(&configuration.voters).into_iter().partition(answers);
        let needed = configuration.voters.len() / 2;
        if asked.len() < needed {
            return None;
        }
        asked.truncate(needed);
        asked.extend(silent);
        // One that did not answer is asked again at once: only its silence is to count, not its turn.
        let is_asked =
            |key: &NodeKey| leadership.to_vote.contains(key) || progress(key).owes.is_some();
        let (always, in_turn): (Vec<NodeKey>, Vec<NodeKey>) = others(&configuration.learners)
            .into_iter()
            .partition(is_asked);
        asked.extend(always);
        let last_asked = in_turn.last().map_or(0, |key| progress(key).asked.0);
        let is_due = leadership.round.0 + 1 >= last_asked + HEARTBEATS_PER_LEARNER;
        let next = in_turn.first().copied();
        asked.extend(next.filter(|key| is_due || progress(key).confirmed.is_none()));
        Some(asked)
    }

    /// Broadcasts the newest round once more, with the new commit index. It asks no member to answer, so it
    /// costs no acknowledgements. It does not put off the next heartbeat.
    fn broadcast_commit(&mut self) {
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        leadership.tell_commit_at = None;
        leadership.repeated = leadership.broadcast;
        let (round, sent) = (leadership.broadcast, leadership.sent);
        let append = Append {
            asked: Some(Vec::new()),
            ..self.append_of(round, StreamId(0), sent, Vec::new())
        };
        self.broadcast(Body::Append(append));
    }

    fn broadcast_append(&mut self, prev: Index, entries: Vec<Entry>, asked: Option<Vec<NodeKey>>) {
        let append = self.next_append(StreamId(0), prev, entries);
        let append = Append { asked, ..append };
        let round = append.round;
        self.note_asked(&append);
        self.broadcast(Body::Append(append));
        let interval = self.time_to_heartbeat();
        let now = self.now;
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        leadership.broadcast = round;
        leadership.heartbeat_at = now + interval;
        leadership.tell_commit_at = None;
    }

    /// Remembers which members are to answer.
    fn note_asked(&mut self, append: &Append) {
        let now = self.now;
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let note = |progress: &mut Progress| {
            progress.asked = append.round;
            progress.owes.get_or_insert((append.round, now));
        };
        match &append.asked {
            Some(asked) => asked
                .iter()
                .for_each(|key| note(leadership.progress.entry(*key).or_default())),
            None => leadership.progress.values_mut().for_each(note),
        }
    }

    /// The next round's append.
    pub(crate) fn next_append(
        &mut self,
        stream: StreamId,
        prev: Index,
        entries: Vec<Entry>,
    ) -> Append {
        let round = self.next_round();
        self.append_of(round, stream, prev, entries)
    }

    fn append_of(
        &self,
        round: Round,
        stream: StreamId,
        prev: Index,
        entries: Vec<Entry>,
    ) -> Append {
        let prev = self
            .log
            .position_at(prev)
            .expect("what precedes an append is in the log");
        Append {
            round,
            sessions: self.sessions,
            stream,
            prev,
            commit_index: self.commit_index,
            checksum: self.log.checksum_at(prev.index + entries.len() as u64),
            entries,
            asked: None,
        }
    }

    pub(crate) fn next_round(&mut self) -> Round {
        let now = self.now;
        let State::Leader(leadership) = &mut self.state else {
            return Round(0);
        };
        leadership.round = leadership.round.next();
        leadership.sent_at.push_back((leadership.round, now));
        if leadership.sent_at.len() > MAX_ROUNDS {
            leadership.sent_at.pop_front();
        }
        leadership.round
    }

    /// No longer than two fifths of the lease, so that a lost heartbeat does not end it; but not
    /// without pause, whatever lease the configuration names.
    pub fn heartbeat_interval(&self) -> Duration {
        self.options
            .heartbeat_interval
            .min(self.lease_claim() * 2 / 5)
            .max(MIN_HEARTBEAT_INTERVAL)
    }

    /// A leader that reconnected, or lost one of its brokers, announces its sessions, so that the will
    /// of an old one is known for what it is.
    pub(crate) fn announce_sessions(&mut self) {
        self.broadcast_round();
    }

    // Answers.

    pub(crate) fn on_acknowledge(&mut self, from: NodeKey, acknowledge: Acknowledge) {
        let State::Leader(leadership) = &self.state else {
            return self.on_late_answer();
        };
        if acknowledge.match_index > leadership.sent {
            let match_index = acknowledge.match_index;
            return self.reject_peer(from, Rejection::AcknowledgedTooMuch { match_index });
        }
        if let Some(epoch) = acknowledge.released {
            self.on_released(epoch);
        }
        if self.configuration().is_member(from) {
            self.confirm_round(from, acknowledge.round);
            self.note_clock(from, acknowledge.round, acknowledge.clock);
            self.advance_match(from, acknowledge.match_index);
        }
        self.advance_stream(from, acknowledge.stream, acknowledge.match_index);
    }

    /// Takes note that `from` still followed when `round` was sent.
    pub(crate) fn confirm_round(&mut self, from: NodeKey, round: Round) {
        let now = self.now;
        let is_member = self.configuration().is_member(from);
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let Some(sent_at) = leadership.time_of(round).filter(|_| is_member) else {
            return;
        };
        let progress = leadership.progress.entry(from).or_default();
        if progress
            .confirmed
            .is_none_or(|(confirmed, _)| confirmed < round)
        {
            progress.confirmed = Some((round, sent_at));
            progress.owes.take_if(|(owed, _)| *owed <= round);
            if round != leadership.repeated {
                leadership.round_trip.sample(now.since(sent_at));
                self.time_answer(from, sent_at);
            }
            self.count_quorum();
            self.answer_reads();
        }
    }

    /// The newest answer tells a member's clock, not the greatest: the clock of a machine that was restarted
    /// counts from zero again.
    fn note_clock(&mut self, from: NodeKey, round: Round, clock: Time) {
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let progress = leadership.progress.entry(from).or_default();
        if progress.confirmed.is_none_or(|(newest, _)| newest <= round) {
            progress.clock = clock;
        }
    }

    fn advance_match(&mut self, from: NodeKey, match_index: Index) {
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let progress = leadership.progress.entry(from).or_default();
        if match_index > progress.match_index {
            progress.match_index = match_index;
            self.advance_commit();
        }
    }

    /// Commits what a quorum holds on disk, if it is of this term (Raft §5.4.2), and makes use
    /// of the room.
    pub(crate) fn advance_commit(&mut self) {
        if self.is_storing_sole_vote() {
            return;
        }
        let (me, own) = (self.me, self.log.persisted());
        let State::Leader(leadership) = &self.state else {
            return;
        };
        if self.must_let_leases_end(leadership) {
            return;
        }
        let held = |key| match key == me {
            true => Some(own),
            false => leadership
                .progress
                .get(&key)
                .map(|progress| progress.match_index),
        };
        let Some(index) = self.configuration().quorum_value(held) else {
            return;
        };
        if index > self.commit_index && self.log.term_at(index) == Some(self.term()) {
            self.settle(index);
            self.commit_to(index);
            self.schedule_commit_notice();
            self.broadcast_entries();
            self.answer_reads();
        }
    }

    /// Frees the window and the budget of what is about to be committed.
    fn settle(&mut self, index: Index) {
        let committed = self.log.range(self.commit_index + 1, index);
        let bytes: usize = committed.map(command_bytes).sum();
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        leadership.uncommitted_bytes -= bytes;
        while leadership
            .in_flight
            .pop_front_if(|through| *through <= index)
            .is_some()
        {}
        leadership.probes = 0;
        self.schedule_probe();
    }

    // Time.

    pub(crate) fn lead(&mut self) {
        if let State::Leader(leadership) = &self.state {
            self.probe_if_silent(self.quorum_confirmed_at(leadership));
        }
        if self.has_lost_quorum() {
            self.election.lost_quorum_in = Some(self.term());
            return self.become_follower();
        }
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let heartbeat_due = self.now >= leadership.heartbeat_at;
        let probe_due = leadership.probe_is_due(self.now);
        let commit_due = leadership.tell_commit_at.is_some_and(|at| self.now >= at);
        if probe_due {
            leadership.probes = leadership.probes.saturating_add(1);
        }
        if probe_due {
            self.broadcast_round();
        } else if heartbeat_due {
            self.broadcast_heartbeat();
        } else if commit_due {
            self.broadcast_commit();
        }
        if probe_due {
            self.schedule_probe();
        }
        self.resume_stalled_streams();
        self.advance_commit();
        self.answer_reads();
        self.advance_configuration();
        self.hand_over_as_witness();
        self.continue_transfer();
    }

    pub(crate) fn leader_deadline(&self, leadership: &Leadership) -> Time {
        let confirmed_at = self.quorum_confirmed_at(leadership);
        let quorum_ends = confirmed_at + self.quorum_timeout();
        let waits = self.must_let_leases_end(leadership);
        let optional = [
            leadership.probe_at,
            leadership.tell_commit_at,
            leadership.streams.deadline(),
            leadership.transfer.as_ref().map(Transfer::deadline),
            waits.then_some(leadership.exclusive_from),
            self.probe_due_at(confirmed_at),
        ];
        let required = [leadership.heartbeat_at, quorum_ends];
        let earliest = required
            .into_iter()
            .chain(optional.into_iter().flatten())
            .min();
        earliest.unwrap_or(leadership.heartbeat_at)
    }

    /// The leader asks for overdue acknowledgements with an empty append, each time after a longer pause, in
    /// the end as rarely as it sends heartbeats.
    pub(crate) fn schedule_probe(&mut self) {
        let (now, min, max) = (self.now, self.options.min_probe, self.heartbeat_interval());
        let timeout = self.election_timeout();
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let is_urgent = leadership.has_work();
        let min = if is_urgent {
            min
        } else {
            max.min(timeout.saturating_sub(max).max(timeout / 8)) / HEARTBEAT_PATIENCE
        };
        let overdue = leadership.round_trip.overdue_after().max(min);
        let wait = overdue
            .saturating_mul(1 << leadership.probes.min(10))
            .min(max);
        leadership.probe_at = leadership.waits_for_quorum().then(|| now + wait);
    }

    /// How long the leader waits for the answer of a stream's receiver.
    pub(crate) fn stream_patience(&self) -> Duration {
        let State::Leader(leadership) = &self.state else {
            return Duration::ZERO;
        };
        let overdue = 2 * leadership.round_trip.overdue_after();
        overdue
            .max(4 * self.options.min_probe)
            .min(self.heartbeat_interval())
            .max(2 * self.slow_commit_time())
    }

    fn schedule_commit_notice(&mut self) {
        let at = self.now + self.options.commit_notice;
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        leadership.tell_commit_at.get_or_insert(at);
    }

    /// CheckQuorum: a leader that no quorum has confirmed for T steps down.
    fn has_lost_quorum(&self) -> bool {
        let State::Leader(leadership) = &self.state else {
            return false;
        };
        self.now >= self.quorum_confirmed_at(leadership) + self.quorum_timeout()
    }

    /// When the newest round that a quorum has confirmed was sent; at least the election itself.
    pub(crate) fn quorum_confirmed_at(&self, leadership: &Leadership) -> Time {
        self.quorum_round(leadership)
            .map_or(leadership.won_at, |(_, at)| at.max(leadership.won_at))
    }

    /// The newest round that a quorum has confirmed, and when it was sent. This node confirms any.
    pub(crate) fn quorum_round(&self, leadership: &Leadership) -> Option<(Round, Time)> {
        let own = (leadership.round, self.now);
        leadership.quorum.map(|quorum| quorum.min(own))
    }

    /// Counts again, after an answer or with another configuration.
    fn count_quorum(&mut self) {
        let own = (Round(u64::MAX), Time(u64::MAX));
        let (me, configuration) = (self.me, self.log.configuration());
        let State::Leader(leadership) = &mut self.state else {
            return;
        };
        let progress = &leadership.progress;
        let confirmed = |key| match key == me {
            true => Some(own),
            false => progress.get(&key)?.confirmed,
        };
        leadership.quorum = configuration.quorum_value(confirmed);
    }

    /// Whether a member answers: no round that it was asked to answer has waited for an election timeout, the
    /// time for which it follows no other leader.
    pub(crate) fn is_heard(&self, leadership: &Leadership, key: NodeKey) -> bool {
        let lately = |at: Time| self.now < at + self.answer_timeout(key);
        let answers = |progress: &Progress| {
            progress.confirmed.is_some() && progress.owes.is_none_or(|(_, at)| lately(at))
        };
        key == self.me || leadership.progress.get(&key).is_some_and(answers)
    }

    /// Whether a member has answered a round that was sent within `span`: from a member that is to count
    /// from now on, an older answer would end the lease.
    pub(crate) fn has_answered(
        &self,
        leadership: &Leadership,
        key: NodeKey,
        span: Duration,
    ) -> bool {
        key == self.me || self.now < leadership.confirmed_at(key) + span
    }

    /// Whether the broadcast reaches a member that is to count from now on: what it holds reaches
    /// to the configuration in force at least, and no stream is needed to bring it further.
    pub(crate) fn is_caught_up(&self, leadership: &Leadership, key: NodeKey) -> bool {
        let holds = leadership.match_index(key) >= self.log.configured_at();
        holds && self.is_heard(leadership, key) && !leadership.streams.is_open(key)
    }

    /// Whether a majority of every set that counts in `configuration` was heard lately.
    pub(crate) fn is_live(&self, leadership: &Leadership, configuration: &Configuration) -> bool {
        configuration.has_quorum(|key| self.has_answered(leadership, key, self.answer_timeout(key)))
    }
}

fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Command(command) => command.size(),
        Payload::Noop | Payload::Configuration(..) | Payload::LeaseEpoch(_) => 0,
    }
}

impl Leadership {
    /// How far a member's disk is known to hold this leader's log.
    pub(crate) fn match_index(&self, key: NodeKey) -> Index {
        self.progress.get(&key).map_or(Index(0), |p| p.match_index)
    }

    /// When the newest round was sent that a member has answered.
    pub(crate) fn confirmed_at(&self, key: NodeKey) -> Time {
        let confirmed = self.progress.get(&key).and_then(|p| p.confirmed);
        confirmed.map_or(Time(0), |(_, at)| at)
    }

    /// A member's clock, as it last told it.
    pub(crate) fn clock(&self, key: NodeKey) -> Time {
        self.progress.get(&key).map_or(Time(0), |p| p.clock)
    }

    /// Whether an append or a read waits for a quorum's answers.
    fn has_work(&self) -> bool {
        !self.in_flight.is_empty() || !self.reads.is_empty()
    }

    /// Whether an append, a read or a heartbeat waits for a quorum's answers.
    fn waits_for_quorum(&self) -> bool {
        let confirmed = self.quorum.map(|(round, _)| round);
        self.has_work()
            || self
                .unconfirmed
                .is_some_and(|round| confirmed < Some(round))
    }

    /// Whether overdue acknowledgements are to be asked for now.
    fn probe_is_due(&mut self, now: Time) -> bool {
        if !self.waits_for_quorum() {
            self.probe_at = None;
        }
        self.probe_at.is_some_and(|at| now >= at)
    }

    fn time_of(&self, round: Round) -> Option<Time> {
        let first = self.sent_at.front()?.0;
        let offset = usize::try_from(round.0.checked_sub(first.0)?).ok()?;
        self.sent_at.get(offset).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::configuration::Settings;
    use crate::effect::{Durable, Input};
    use crate::fixture::formed;
    use crate::id::{ClientId, PersistSeq, ReadId, RequestNumber, SessionId, Term};
    use crate::message::{Message, PreVote, Vote};
    use crate::raft::{Options, Role};
    use crate::reads::MAX_READS;
    use crate::sessions::Sessions;

    const ME: NodeKey = NodeKey(1);
    const PEER: NodeKey = NodeKey(2);
    const MS: Duration = Duration::from_millis(1);

    /// The leader of three in term 2, elected by `PEER`; nothing was acknowledged yet.
    fn leader() -> Raft {
        elected(formed(3))
    }

    fn elected(durable: Durable) -> Raft {
        let mut raft = Raft::new(ME, Options::default(), 7, durable, Time(0));
        raft.step(Input::Sessions(Sessions::of(SessionId(1))), Time(0));
        let now = raft.next_deadline().expect("a voter campaigns");
        raft.step(Input::Tick, now);
        let granted = true;
        let proposed_term = Term(2);
        let pre_vote = PreVote {
            proposed_term,
            granted,
        };
        hear(&mut raft, Term(1), Body::PreVote(pre_vote));
        persist(&mut raft);
        hear(&mut raft, Term(2), Body::Vote(Vote::new(granted)));
        assert_eq!(raft.role(), Role::Leader);
        persist(&mut raft);
        raft
    }

    fn hear(raft: &mut Raft, term: Term, body: Body) -> Vec<Effect> {
        let message = Message { term, body };
        let from = PEER;
        raft.step(Input::Message { from, message }, raft.now)
    }

    /// All that was written is on the disk.
    fn persist(raft: &mut Raft) {
        let writes = (1..).map(PersistSeq).take(9);
        writes.for_each(|seq| {
            if raft.is_writing() {
                raft.step(Input::Persisted(seq), raft.now);
            }
        });
        assert!(!raft.is_writing(), "the disk has nothing left to do");
    }

    fn acknowledge(raft: &mut Raft, round: u64, match_index: u64) {
        let acknowledge = Acknowledge {
            round: Round(round),
            stream: StreamId(0),
            match_index: Index(match_index),
            clock: Time(0),
            released: None,
            vouches: false,
        };
        hear(raft, Term(2), Body::Acknowledge(acknowledge));
    }

    fn propose(raft: &mut Raft) {
        let command = Command::new(ClientId(1), RequestNumber(1), Bytes::new());
        raft.step(Input::Propose(vec![command]), raft.now);
    }

    fn leadership(raft: &mut Raft) -> &mut Leadership {
        match &mut raft.state {
            State::Leader(leadership) => leadership,
            _ => panic!("it leads"),
        }
    }

    /// A release spares the wait if it names the newest epoch in the log, and no other does.
    #[test]
    fn a_release_of_another_epoch_spares_nothing() {
        let epoch = |term, number| LeaseEpoch {
            term: Term(term),
            number,
        };
        let wait = Settings::default().lease_wait();
        let cases = [
            (None, wait),
            (Some(epoch(2, 0)), Duration::ZERO),
            (Some(epoch(1, 0)), wait),
            (Some(epoch(2, 1)), wait),
            (Some(epoch(3, 0)), wait),
        ];
        for (released, expected) in cases {
            let mut raft = leader();
            raft.leave_leadership();
            assert_eq!(
                raft.lease_epoch(),
                epoch(2, 0),
                "its own no-op is the newest"
            );
            raft.become_leader(released);
            let leadership = leadership(&mut raft);
            let waits = leadership.exclusive_from.since(leadership.won_at);
            assert_eq!(waits, expected, "{released:?}");
        }
    }

    /// How long it was from one broadcast to the next, up to the loss of the quorum.
    fn pauses(raft: &mut Raft) -> Vec<Duration> {
        let (mut last, mut pauses) = (raft.now, Vec::new());
        for _ in 0..1_000 {
            if raft.role() != Role::Leader {
                return pauses;
            }
            let now = raft.next_deadline().expect("leaders have one");
            let effects = raft.step(Input::Tick, now);
            if effects.iter().any(|e| matches!(e, Effect::Broadcast(_))) {
                pauses.push(now.since(last));
                last = now;
            }
        }
        panic!("it leads for ever: {pauses:?}");
    }

    /// Of learners that answered once one is asked with each fifth heartbeat, in turn; one that has not
    /// answered yet with each.
    #[test]
    fn learners_are_asked_rarely() {
        let mut durable = formed(2);
        let learners = [NodeKey(8), NodeKey(9)];
        if let Payload::Configuration(formed, _) = &mut durable.entries[0].payload {
            formed.learners = learners.map(|key| (key, key.to_string())).into();
        }
        let mut raft = elected(durable);
        let mut heartbeats = |count: usize| {
            let mut asked = Vec::new();
            while asked.len() < count {
                let now = raft.next_deadline().expect("leaders have one");
                for effect in raft.step(Input::Tick, now) {
                    let Effect::Broadcast(Message { term, body }) = effect else {
                        continue;
                    };
                    let Body::Append(Append {
                        round,
                        asked: Some(members),
                        ..
                    }) = body
                    else {
                        continue;
                    };
                    let match_index = raft.last_index();
                    for from in members.iter().copied() {
                        let body = Body::Acknowledge(Acknowledge {
                            round,
                            stream: StreamId(0),
                            match_index,
                            clock: now,
                            released: None,
                            vouches: false,
                        });
                        let message = Message { term, body };
                        raft.step(Input::Message { from, message }, now);
                    }
                    let is_learner = |key: &NodeKey| learners.contains(key);
                    asked.push(members.into_iter().find(is_learner));
                }
            }
            asked
        };
        let first = heartbeats(6);
        assert!(
            learners.iter().all(|key| first.contains(&Some(*key))),
            "{first:?}"
        );
        let later = heartbeats(20);
        let turns: Vec<NodeKey> = later.into_iter().flatten().collect();
        assert_eq!(turns.len(), 4, "{turns:?}");
        assert!(turns.windows(2).all(|two| two[0] != two[1]), "{turns:?}");
    }

    /// An acknowledgement that does not come is asked for after 3 ms, then after twice as long
    /// each time, and in the end by the heartbeats.
    #[test]
    fn probes_are_ever_further_apart() {
        let mut raft = leader();
        let pauses: Vec<u128> = pauses(&mut raft).iter().map(Duration::as_millis).collect();
        assert_eq!(pauses, [3, 6, 12, 24, 48, 96, 192, 384]);
    }

    /// With a round trip known, what is overdue is judged by it.
    #[test]
    fn probes_wait_for_the_round_trip() {
        let mut raft = leader();
        let round = leadership(&mut raft).round.0;
        raft.now = raft.now + 8 * MS;
        acknowledge(&mut raft, round, 2);
        assert_eq!(raft.commit_index(), Index(2));
        propose(&mut raft);
        let pauses: Vec<u128> = pauses(&mut raft).iter().map(Duration::as_millis).collect();
        assert_eq!(pauses[..5], [24, 48, 96, 192, 384]);
    }

    /// A read with nothing else under way is a round that may be lost like any other.
    #[test]
    fn a_read_is_probed_for() {
        let mut raft = leader();
        let round = leadership(&mut raft).round.0;
        acknowledge(&mut raft, round, 2);
        raft.step(Input::Read(ReadId(1)), raft.now);
        let pauses: Vec<u128> = pauses(&mut raft).iter().map(Duration::as_millis).collect();
        assert_eq!(pauses[..4], [3, 6, 12, 24]);
    }

    /// After a commit the pauses between probes are as short as at first.
    #[test]
    fn a_commit_makes_probes_quick_again() {
        let mut raft = leader();
        for _ in 0..5 {
            let now = raft.next_deadline().expect("leaders have one");
            raft.step(Input::Tick, now);
        }
        propose(&mut raft);
        let probe_at = leadership(&mut raft).probe_at;
        assert_eq!(probe_at, Some(raft.now + 3 * MS), "it was just sent");
        raft.now = raft.now + MS;
        acknowledge(&mut raft, 0, 2);
        assert_eq!(raft.commit_index(), Index(2));
        let probe_at = leadership(&mut raft).probe_at;
        assert_eq!(probe_at, Some(raft.now + 3 * MS), "one is still under way");
    }

    /// After a restart of its machine a voter's clock counts from zero again. A request to take over echoes
    /// the clock that the voter has now: with an echo of the old clock the voter would ignore it.
    #[test]
    fn a_clock_that_starts_anew_is_believed() {
        let mut raft = leader();
        let tell = |raft: &mut Raft, round: Round, clock: u64| {
            let acknowledge = Acknowledge {
                round,
                stream: StreamId(0),
                match_index: Index(2),
                clock: Time(clock),
                released: None,
                vouches: false,
            };
            hear(raft, Term(2), Body::Acknowledge(acknowledge));
            leadership(raft).clock(PEER)
        };
        let before = leadership(&mut raft).round;
        assert_eq!(tell(&mut raft, before, 9_000_000), Time(9_000_000));
        let after = raft.next_round();
        assert_eq!(tell(&mut raft, after, 7), Time(7));
        let overtaken = tell(&mut raft, before, 9_000_000);
        assert_eq!(overtaken, Time(7), "an older answer tells an older time");
    }

    /// A doubled acknowledgement is no second round trip.
    #[test]
    fn an_echo_is_measured_once() {
        let mut raft = leader();
        let round = leadership(&mut raft).round.0;
        raft.now = raft.now + 4 * MS;
        acknowledge(&mut raft, round, 2);
        let overdue = leadership(&mut raft).round_trip.overdue_after();
        assert_eq!(overdue, 12 * MS);
        raft.now = raft.now + 400 * MS;
        acknowledge(&mut raft, round, 2);
        let overdue = leadership(&mut raft).round_trip.overdue_after();
        assert_eq!(overdue, 12 * MS);
    }

    /// A stream's receiver has two round trips' time, but never longer than a heartbeat.
    #[test]
    fn streams_are_patient_by_the_round_trip() {
        let mut raft = leader();
        assert_eq!(raft.stream_patience(), 4 * raft.options.min_probe);
        leadership(&mut raft).round_trip.sample(5 * MS);
        assert_eq!(raft.stream_patience(), 2 * (5 + 4 * 5 / 2) * MS);
        leadership(&mut raft).round_trip.sample(900 * MS);
        assert_eq!(raft.stream_patience(), 400 * MS);
        raft.become_follower();
        assert_eq!(
            raft.stream_patience(),
            Duration::ZERO,
            "who leads nobody waits for nobody"
        );
    }

    /// The send times of 4,096 rounds are remembered, and no more.
    #[test]
    fn an_echo_of_a_forgotten_round_confirms_nothing() {
        let mut raft = leader();
        let first = leadership(&mut raft).round;
        for _ in 1..MAX_ROUNDS {
            raft.next_round();
        }
        assert!(leadership(&mut raft).time_of(first).is_some());
        let newest = raft.next_round();
        assert_eq!(leadership(&mut raft).time_of(first), None);
        assert!(leadership(&mut raft).time_of(first.next()).is_some());
        assert!(leadership(&mut raft).time_of(newest).is_some());
        assert_eq!(leadership(&mut raft).time_of(newest.next()), None);
        assert_eq!(leadership(&mut raft).sent_at.len(), MAX_ROUNDS);
    }

    /// Beyond 65,536 waiting reads the leader is busy.
    #[test]
    fn reads_that_wait_are_bounded() {
        let mut raft = leader();
        let refused = |effects: Vec<Effect>| {
            effects.into_iter().find_map(|effect| match effect {
                Effect::ReadRefused { refusal, .. } => Some(refusal),
                _ => None,
            })
        };
        for id in 0..MAX_READS as u64 {
            let effects = raft.step(Input::Read(ReadId(id)), raft.now);
            assert_eq!(refused(effects), None);
        }
        let effects = raft.step(Input::Read(ReadId(u64::MAX)), raft.now);
        assert_eq!(refused(effects), Some(Refusal::Busy));
    }
    /// A leader rejects the append of another leader of its own term.
    #[test]
    fn a_leader_hears_no_leader_of_its_term() {
        let mut raft = leader();
        let append = raft.next_append(StreamId(0), Index(2), Vec::new());
        let effects = hear(&mut raft, Term(2), Body::Append(append));
        let (from, reason) = (PEER, Rejection::SecondLeader { term: Term(2) });
        assert!(effects.contains(&Effect::Rejected { from, reason }));
        assert_eq!(raft.role(), Role::Leader);
    }

    /// A witness never claims to be the only leader, even while no other node takes leadership over.
    #[test]
    fn a_witness_makes_no_claim() {
        let claims = |witness: bool| {
            let mut durable = formed(3);
            if let Payload::Configuration(formed, _) = &mut durable.entries[0].payload
                && witness
            {
                formed.witnesses.insert(ME);
            }
            let mut raft = elected(durable);
            (0..300).any(|_| {
                raft.now = raft.now + 10 * MS;
                let round = leadership(&mut raft).round.0;
                let last = raft.last_index().0;
                acknowledge(&mut raft, round, last);
                if raft.is_writing() {
                    persist(&mut raft);
                }
                raft.lease().is_some()
            })
        };
        assert!(!claims(true));
        assert!(claims(false));
    }

    /// A leader that is about to lose its vote by a change under way claims no more to be the only leader.
    #[test]
    fn a_leader_that_loses_its_vote_gives_up_its_claim() {
        let mut raft = elected(formed(3));
        while raft.lease().is_none() {
            raft.now = raft.now + 10 * MS;
            let (round, last) = (leadership(&mut raft).round.0, raft.last_index().0);
            acknowledge(&mut raft, round, last);
            if raft.is_writing() {
                persist(&mut raft);
            }
        }
        let mut next = raft.configuration().clone();
        next.voters.retain(|voter, _| *voter == PEER);
        raft.append_as_leader(vec![Payload::Configuration(Box::new(next), None)]);
        assert_eq!(raft.lease(), None);
    }

    /// A release spares the wait only if no leader has opened another lease epoch since.
    #[test]
    fn a_release_is_worth_something_for_the_newest_epoch_alone() {
        let waits = |number| {
            let mut raft = leader();
            raft.become_follower();
            let term = raft.term();
            raft.become_leader(Some(LeaseEpoch { term, number }));
            leadership(&mut raft).exclusive_from.since(raft.now)
        };
        assert_eq!(waits(0), Duration::ZERO);
        assert!(waits(1) > Duration::from_secs(1));
    }
}
