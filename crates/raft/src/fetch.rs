//! Pulling what is committed: observers pull entries and snapshots, witnesses pull snapshots.
//!
//! An *observer*, a node that is a member of no set, follows the broadcast without a word. What it
//! misses it asks for, of a voter that is not the leader where there is one, so that the leader
//! does and sends nothing for it, however many there are. A *witness* does the same for a snapshot:
//! it has no state to make one of.
//!
//! ```text
//! leader            observer                        another voter
//!    │── append (gap) ─►│                                 │
//!    │                  │── Fetch { after: commit } ─────►│  keeps nothing of it
//!    │── append (gap) ─►│  held                           │
//!    │                  │◄── Fetched { entries } × window─│  committed ones alone
//!    │                  │── Fetch … ─────────────────────►│
//!    │                  │◄── Fetched, ends ───────────────│  now what was held fits
//! ```
//!
//! **Why any voter's answer may be trusted.** It holds nothing but what the voter knows to be
//! committed, and there is only one committed sequence. A voter answers in its present term, and only if
//! it has heard that term's leader L, so L was elected; the asker takes the answer in that term,
//! which it enters if it is new, and in no other. Whatever the sender knows to be committed was
//! committed by L or before L was elected, so L's log holds it (leader completeness). Hence
//!
//! - what an answer contains is *verified*: it equals the log of the asker's term's leader;
//! - it contradicts nothing that was verified before, and nothing that is committed here: where it
//!   does, a peer is faulty ([`Rejection::ConflictBelowCommit`]);
//! - what it contradicts beyond that is a tail that an older leader left here and that is committed
//!   nowhere: that goes, as it does when an append contradicts it.
//!
//! An observer enters no term but one that is known to have had a leader. No node takes a term from
//! an observer: one that had followed a mere candidate into a term could neither follow the leader
//! that goes on nor depose it.
//!
//! Under load the broadcast is always ahead of what is committed. So entries that do not fit yet
//! are held, as many as one answer has, and tried again after each answer.
//!
//! A question is repeated when its answer is overdue. If both answers then come, the link is narrow, and the asker
//! doubles its wait.
//!
//! A voter keeps no state of the askers but which it answered within the last [`WINDOW`], and when.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::checksum::Checksum;
use crate::effect::Rejection;
use crate::entry::{Entry, Snapshot};
use crate::follow::{Incoming, Misfit, Received, has_no_voters, terms_ascend};
use crate::id::{Index, LogPosition, NodeKey, StreamId, Time};
use crate::log::Fit;
use crate::message::{Body, CommittedEntries, Fetch, Fetched, SnapshotPart, SnapshotPiece};
use crate::raft::{Raft, State};

/// The time over which answers are counted.
const WINDOW: Duration = Duration::from_millis(10);

/// How many full answers are sent within it, each of `max_in_flight` messages of `max_append_bytes`, or as many messages
/// in shorter answers. Further askers are told to come again.
const MAX_SERVED: usize = 4;

/// How many get any answer at all within it.
const MAX_ANSWERED: usize = 64;

/// How much of the window lies between two answers to one asker, at least.
const ASKER_SHARE: u32 = 8;

/// How often a node is asked without an answer before another is: a question or its answer may be lost, and a
/// part of a snapshot is of no use with another node.
const TIMES: usize = 2;

/// After how many answers without anything new another node is asked.
const PATIENT_ANSWERS: u32 = 3;

/// How often the wait for an answer is doubled at most because answers came twice.
const MAX_DOUBLINGS: u32 = 6;

/// How many questions count as open at most.
const MAX_OPEN_QUESTIONS: u32 = 8;

/// How many election timeouts such a wait lasts at most.
const LONGEST_WAIT: u32 = 2;

/// A broadcast append, as an observer sees it.
#[derive(Clone, Debug)]
pub(crate) struct Broadcast {
    pub(crate) prev: LogPosition,
    pub(crate) commit_index: Index,
    pub(crate) entries: Vec<Entry>,
    pub(crate) checksum: Option<Checksum>,
}

impl Broadcast {
    fn size(&self) -> usize {
        self.entries.iter().map(Entry::size).sum()
    }
}

/// What an observer has heard of this term's leader and cannot place yet.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// By where they belong.
    appends: BTreeMap<Index, Broadcast>,
    bytes: usize,
    /// The leader's log reaches at least to here; `None` while nothing is missing.
    missing: Option<Index>,
    /// How far the leader has said that its log is committed.
    committed: Index,
}

impl Held {
    /// Keeps `append`, in place of the oldest ones where there is no room.
    fn push(&mut self, append: Broadcast, bound: usize) {
        self.missing = self.missing.max(Some(append.prev.index));
        self.committed = self.committed.max(append.commit_index);
        if append.entries.is_empty() {
            return;
        }
        self.bytes += append.size();
        if let Some(older) = self.appends.insert(append.prev.index, append) {
            self.bytes -= older.size();
        }
        while self.bytes > bound
            && let Some((_, oldest)) = self.appends.pop_first()
        {
            self.bytes -= oldest.size();
        }
    }

    /// The first one, if it may follow on a log that ends at `last`.
    fn pop(&mut self, last: Index) -> Option<Broadcast> {
        let first = self.appends.first_entry().filter(|e| *e.key() <= last)?;
        let append = first.remove();
        self.bytes -= append.size();
        Some(append)
    }
}

/// Which voters this node asks, and when.
#[derive(Debug, Default)]
pub(crate) struct Fetching {
    /// Voters that are there, as far as is known.
    sources: Vec<NodeKey>,
    /// A snapshot is wanted in place of the log's beginning.
    snapshot: bool,
    /// The voter that was asked last.
    asked: Option<NodeKey>,
    asked_at: Time,
    ask_at: Time,
    /// Questions without an answer since the last one that had something new.
    silent: u32,
    /// Answers since then that had not, though there is more.
    behind: u32,
    /// How often the wait for an answer has proved too short since an answer last had a gap.
    doublings: u32,
    /// Questions whose answer has not ended, lost ones included.
    open_questions: u32,
    /// A question was asked since the last doubling.
    may_double: bool,
    /// The answer that is arriving has repeated a part of an earlier one.
    overlaps: bool,
    /// Where among the sources this node begins, so that not all ask the same.
    offset: Option<usize>,
    incoming: Option<Incoming>,
}

impl Fetching {
    /// All has arrived, or a gap shows that answers are lost rather than slow.
    fn forget_slowness(&mut self) {
        (self.doublings, self.open_questions) = (0, 0);
    }

    /// Doubles the wait for answers, once for each question.
    fn double_wait(&mut self) {
        if std::mem::take(&mut self.may_double) {
            self.doublings = (self.doublings + 1).min(MAX_DOUBLINGS);
        }
    }
}

/// The askers that this node has answered within the last [`WINDOW`], and with how many messages of data.
#[derive(Debug, Default)]
pub(crate) struct Serving(VecDeque<(Time, NodeKey, usize)>);

impl Serving {
    /// Whether `from` may be answered at all at `now`, and with more than a word.
    fn admit(&mut self, from: NodeKey, full_answer: usize, now: Time) -> Option<bool> {
        while self
            .0
            .pop_front_if(|(at, ..)| *at + WINDOW <= now)
            .is_some()
        {}
        let gap = WINDOW / ASKER_SHARE;
        let lately = |(at, key, _): &(Time, NodeKey, usize)| *key == from && now < *at + gap;
        if self.0.len() >= MAX_ANSWERED || self.0.iter().any(lately) {
            return None;
        }
        let sent: usize = self.0.iter().map(|(.., messages)| messages).sum();
        Some(sent <= (MAX_SERVED - 1) * full_answer)
    }
}

impl Raft {
    /// Whether more is committed, by what the leader has said in this term, than this node has: what it
    /// knows of the cluster may be long past.
    pub fn is_behind(&self) -> bool {
        self.following.held.missing.is_some() || self.following.held.committed > self.commit_index
    }

    // Observing.

    /// Takes a broadcast append, or finds that something before it is missing.
    pub(crate) fn observe(&mut self, from: NodeKey, append: Broadcast) {
        if self.log.fit(append.prev, &append.entries) == Fit::Mismatch {
            return self.miss(append);
        }
        self.place(from, append);
        self.place_held(from);
    }

    fn miss(&mut self, append: Broadcast) {
        let bound = self.answer_bytes();
        if self.following.held.missing.is_none() {
            self.fetching.ask_at = self.soonest();
        }
        self.following.held.push(append, bound);
    }

    fn place(&mut self, from: NodeKey, append: Broadcast) {
        let Broadcast {
            prev,
            commit_index,
            entries,
            checksum,
        } = append;
        let through = entries.last().map_or(prev.index, |entry| entry.index);
        match self.try_append(prev, entries, checksum) {
            Ok(()) => {
                self.following.verified = self.following.verified.max(through);
                self.commit_to(commit_index.min(self.following.verified));
            }
            // The disk is behind: what was left is missing by the next append.
            Err(Misfit::Gap | Misfit::NoRoom) => {}
            Err(Misfit::Diverged(index)) => self.reject_peer(from, Rejection::Diverged { index }),
            Err(Misfit::BelowCommit(index)) => {
                self.reject_peer(from, Rejection::ConflictBelowCommit { index });
            }
        }
    }

    /// Tries again what did not fit before, and sees whether anything is missing still.
    fn place_held(&mut self, leader: NodeKey) {
        while let Some(append) = self.following.held.pop(self.log.last().index) {
            self.place(leader, append);
        }
        let verified = self.following.verified;
        let held = &mut self.following.held;
        if held.appends.is_empty() && held.missing.is_some_and(|index| index <= verified) {
            held.missing = None;
            self.fetching.asked = None;
            self.fetching.forget_slowness();
        }
    }

    // Asking.

    pub(crate) fn on_sources(&mut self, sources: Vec<NodeKey>) {
        if sources.iter().any(|it| !self.fetching.sources.contains(it)) {
            self.on_voter_returned();
        }
        if sources != self.fetching.sources {
            if self.fetching.asked == self.following.leader {
                self.fetching.asked = None;
            }
            self.fetching.sources = sources;
            self.fetching.silent = 0;
            self.fetching.behind = 0;
            // The answer may have been lost with a session that has ended.
            self.fetching.ask_at = self.fetching.ask_at.min(self.soonest());
        }
    }

    pub(crate) fn on_fetch_snapshot(&mut self) {
        if !self.fetching.snapshot {
            self.fetching.snapshot = true;
            self.fetching.ask_at = self.soonest();
        }
    }

    /// When to ask, if anything is missing and there is a leader: without one no voter answers.
    pub(crate) fn fetch_deadline(&self) -> Option<Time> {
        let follows = matches!(self.state, State::Follower) && !self.sessions.is_empty();
        let wants = self.following.held.missing.is_some() || self.fetching.snapshot;
        let wants = wants && !self.disk_is_full();
        let led = self.following.live_leader().is_some();
        (follows && wants && led).then_some(self.fetching.ask_at)
    }

    pub(crate) fn fetch_if_due(&mut self) {
        if self.fetch_deadline().is_some_and(|at| self.now >= at) {
            self.ask_for_committed();
        }
    }

    fn ask_for_committed(&mut self) {
        let (source, rounds) = self.source();
        let mut patience = self.patience(rounds);
        if source.is_none() && rounds == 0 {
            // Nobody is asked. The statuses of other voters take one round trip, however slow the link is.
            patience = patience.min(self.rank_delay().max(5 * self.options.rank_delay));
        }
        let fetching = &mut self.fetching;
        fetching.asked_at = self.now;
        fetching.ask_at = self.now + patience;
        fetching.silent = fetching.silent.saturating_add(1);
        (fetching.asked, fetching.may_double) = (source.or(fetching.asked), true);
        let Some(to) = source else {
            return; // Only the leader is known: give the others time to show themselves.
        };
        fetching.open_questions = (fetching.open_questions + 1).min(MAX_OPEN_QUESTIONS);
        let incoming = fetching.incoming.as_ref();
        let part = incoming.and_then(|incoming| incoming.part_from(to));
        let snapshot = self.following.held.missing.is_none();
        let after = match snapshot {
            true => self.snapshot_index(),
            false => self.commit_index,
        };
        let request = Fetch {
            after,
            part,
            snapshot,
        };
        self.send_when_durable(to, Body::Fetch(request));
    }

    /// The voter to ask: the one that answered last, otherwise each of the others in turn, and then the
    /// leader. And how often all of them were asked without an answer.
    fn source(&mut self) -> (Option<NodeKey>, u32) {
        let leader = self.following.live_leader();
        let configuration = self.configuration();
        let mut others: Vec<NodeKey> = match self.fetching.sources.is_empty() {
            true => configuration.voters.keys().copied().collect(),
            false => self.fetching.sources.clone(),
        };
        // The first configuration is all that a new node has, however much the cluster has grown since.
        let is_sole_voter =
            self.configuration_index() > Index(1) && configuration.all_voters().eq(leader);
        others.retain(|key| *key != self.me && Some(*key) != leader);
        // A voter that answered that it has nothing is asked less often than one that may not have heard.
        let passed = (self.fetching.behind / PATIENT_ANSWERS) as usize * TIMES;
        let turn = self.fetching.silent as usize + passed;
        let answered = self.fetching.asked;
        if turn == 0 && (answered == leader || answered.is_some_and(|key| others.contains(&key))) {
            return (answered, 0);
        }
        let drawn = self.rng.below(Duration::from_micros(1 << 16)).as_micros() as usize;
        let offset = *self.fetching.offset.get_or_insert(drawn);
        // Without another voter to ask, as long is waited: the others may show themselves.
        // A node of a crowd has received their statuses already.
        let awaits_others = !is_sole_voter && self.pace.broadcast_time.is_zero();
        let count = others.len().max(usize::from(awaits_others));
        let round = TIMES * count + 1;
        let source = match turn % round / TIMES {
            n if n == count => leader,
            n => others.get((offset + n) % count).copied(),
        };
        (source, (turn / round) as u32)
    }

    /// Not before the last question's answer could be followed by another.
    fn soonest(&self) -> Time {
        let pace = self.options.min_probe.max(WINDOW / ASKER_SHARE * 2);
        self.now.max(self.fetching.asked_at + pace)
    }

    /// How long to wait for an answer, or for news, after so many times without an answer: δ is a round
    /// trip at least.
    fn patience(&mut self, times: u32) -> Duration {
        let base = 4 * self.rank_delay();
        let wait = base.saturating_mul(1 << times.min(10));
        let timeout = self.election_timeout();
        // A voter that has let a long wait pass may be gone.
        let is_answering = self.fetching.silent == 0;
        let wait = wait.min(timeout) * (1 << (self.fetching.doublings * u32::from(is_answering)));
        let wait = wait.min(LONGEST_WAIT * timeout);
        wait + self.rng.below(wait / 4)
    }

    fn snapshot_index(&self) -> Index {
        let held = self.snapshot.as_ref();
        held.map_or(Index(0), |held| held.meta.last.index)
    }

    /// The most that one answer has.
    fn answer_bytes(&self) -> usize {
        self.options.max_append_bytes * self.options.max_in_flight
    }

    pub(crate) fn on_fetched(&mut self, from: NodeKey, fetched: Fetched) {
        let follows = matches!(self.state, State::Follower);
        if !follows || self.fetching.asked != Some(from) {
            // It was not asked, or this node has not waited for long enough.
            if !matches!(fetched, Fetched::Nothing) {
                self.fetching.double_wait();
            }
            return;
        }
        let ends = match &fetched {
            Fetched::Nothing => true,
            Fetched::Entries(committed) => committed.ends,
            Fetched::Snapshot(piece) => piece.ends,
        };
        match fetched {
            Fetched::Nothing => self.on_nothing(),
            Fetched::Entries(committed) => self.on_committed(from, committed),
            Fetched::Snapshot(piece) => self.on_piece(from, piece),
        }
        let fetching = &mut self.fetching;
        fetching.open_questions = fetching.open_questions.saturating_sub(ends.into());
        fetching.overlaps &= !ends;
        if let Some(leader) = self.following.leader {
            self.place_held(leader);
        }
    }

    /// Whether there is more, only the leader knows, and the voter that answered may be busy.
    fn on_nothing(&mut self) {
        let more = self.following.held.committed > self.commit_index || self.fetching.snapshot;
        let longest = self.options.election_timeout;
        // Without entries that are missing this node is behind; without a snapshot it only holds
        // more than it needs to, and perhaps no voter has one yet.
        let hurries = self.following.held.missing.is_some();
        let fetching = &mut self.fetching;
        fetching.silent = 0;
        // Quick at first with each, and slower once many have been asked: those that were members
        // once and those that are new may all wait for the leader alone.
        let many = fetching.behind / (4 * PATIENT_ANSWERS);
        let doublings = fetching.behind % PATIENT_ANSWERS + many.min(8);
        let wait = self.options.commit_notice.saturating_mul(1 << doublings);
        let (wait, answers) = match hurries {
            true => (wait.min(longest), 1),
            false => (longest, PATIENT_ANSWERS),
        };
        fetching.behind = match more {
            true => fetching.behind.saturating_add(answers),
            false => 1,
        };
        fetching.ask_at = self.now + wait + self.rng.below(wait / 2);
    }

    /// A part of an answer had something new. The end of an answer that overlapped another one causes no question,
    /// or both would go on side by side.
    fn on_headway(&mut self, ends: bool) {
        self.fetching.silent = 0;
        self.fetching.behind = 0;
        self.fetching.ask_at = match ends && !self.fetching.overlaps {
            true => self.soonest(),
            false => self.now + self.patience(0),
        };
    }

    /// A part of an answer has come twice, so the first was slow and not lost. On a narrow link each further question
    /// would queue one more answer in front of the one that is needed.
    fn on_repetition(&mut self) {
        let fetching = &mut self.fetching;
        if fetching.open_questions <= 1 {
            return; // The network has repeated it.
        }
        fetching.double_wait();
        (fetching.overlaps, fetching.silent) = (true, 0);
        self.fetching.ask_at = self.now + self.patience(0);
    }

    fn on_committed(&mut self, from: NodeKey, committed: CommittedEntries) {
        let CommittedEntries {
            prev,
            ends,
            entries,
            checksum,
        } = committed;
        if !terms_ascend(prev.term, &entries, self.term()) {
            return self.reject_peer(from, Rejection::DisorderedEntries);
        }
        if entries.iter().any(has_no_voters) {
            return self.reject_peer(from, Rejection::NoVoters);
        }
        let through = entries.last().map_or(prev.index, |entry| entry.index);
        if through <= self.commit_index {
            return self.on_repetition();
        }
        match self.try_append(prev, entries, checksum) {
            Ok(()) => {
                self.following.verified = self.following.verified.max(through);
                self.commit_to(through);
                self.on_headway(ends);
            }
            Err(Misfit::Gap) if prev.index <= self.commit_index => {
                let index = prev.index;
                self.reject_peer(from, Rejection::ConflictBelowCommit { index });
            }
            // A part of the answer was lost: asked for again.
            Err(Misfit::Gap) => self.fetching.forget_slowness(),
            // The rest is asked for as soon as the disk has room.
            Err(Misfit::NoRoom) => self.fetching.ask_at = self.soonest(),
            Err(Misfit::Diverged(index)) => self.reject_peer(from, Rejection::Diverged { index }),
            Err(Misfit::BelowCommit(index)) => {
                self.reject_peer(from, Rejection::ConflictBelowCommit { index });
            }
        }
    }

    fn on_piece(&mut self, from: NodeKey, piece: SnapshotPiece) {
        let (last, offset, ends) = (piece.meta.last, piece.offset, piece.ends);
        let replaces = self.fetching.snapshot && last.index > self.snapshot_index();
        if last.index <= self.commit_index && !replaces {
            return self.on_repetition();
        }
        if let Err(reason) = self.check_snapshot(&piece.meta) {
            return self.reject_peer(from, reason);
        }
        if !self.disk_takes_snapshot() {
            return;
        }
        let held = self.fetching.incoming.take();
        let is_same = |part: SnapshotPart| part.last == last;
        let mut incoming = held.filter(|held| held.part_from(from).is_some_and(is_same));
        let before = part_of(&incoming, from);
        let received = self.receive(&mut incoming, (from, StreamId(0)), piece);
        let after = part_of(&incoming, from);
        self.fetching.incoming = incoming;
        match received {
            Ok(Received::Partly(_)) if after > before => self.on_headway(ends),
            Ok(Received::Partly(_)) if Some(offset) < before => self.on_repetition(),
            Ok(Received::Partly(_)) => self.fetching.forget_slowness(),
            Ok(Received::Whole(snapshot)) => self.on_snapshot_fetched(snapshot),
            Err(reason) => self.reject_peer(from, reason),
        }
    }

    fn on_snapshot_fetched(&mut self, snapshot: Snapshot) {
        self.fetching.snapshot = false;
        self.on_headway(true);
        match snapshot.meta.last.index > self.commit_index {
            true => self.install(snapshot),
            false => self.keep_snapshot(snapshot),
        }
    }

    // Answering.

    pub(crate) fn on_fetch(&mut self, from: NodeKey, request: Fetch) {
        let leads = matches!(self.state, State::Leader(_));
        // In a term without a leader the asker would wait for one that may never be.
        if self.sessions.is_empty() || (!leads && self.following.leader.is_none()) {
            return;
        }
        let Some(serves) = self
            .serving
            .admit(from, self.options.max_in_flight, self.now)
        else {
            return;
        };
        let answers = match serves {
            true => self.answers(request),
            false => Vec::new(),
        };
        self.serving.0.push_back((self.now, from, answers.len()));
        if answers.is_empty() {
            return self.send_when_durable(from, Body::Fetched(Fetched::Nothing));
        }
        for answer in answers {
            self.send_when_durable(from, Body::Fetched(answer));
        }
    }

    /// What there is for the asker, as much as one answer has.
    fn answers(&self, request: Fetch) -> Vec<Fetched> {
        if request.snapshot || request.after < self.log.base().index {
            return self.pieces(request);
        }
        let mut answers = Vec::new();
        let mut after = request.after;
        while answers.len() < self.options.max_in_flight {
            let (bytes, commit) = (self.append_bytes(), self.commit_index);
            let Some(prev) = self.log.position_at(after).filter(|_| after < commit) else {
                break;
            };
            let entries = self.log.slice(after + 1, commit, bytes);
            after = entries.last().map_or(commit, |entry| entry.index);
            let ends = after >= commit || answers.len() + 1 == self.options.max_in_flight;
            answers.push(Fetched::Entries(CommittedEntries {
                prev,
                ends,
                entries,
                checksum: self.log.checksum_at(after),
            }));
        }
        answers
    }

    /// Pieces of the newest snapshot, if the asker wants it.
    fn pieces(&self, request: Fetch) -> Vec<Fetched> {
        let held = self.snapshot.as_ref();
        let Some(snapshot) = held.filter(|held| held.meta.last.index > request.after) else {
            return Vec::new();
        };
        let Snapshot { meta, data } = snapshot;
        let length = data.len() as u64;
        let same = |part: &SnapshotPart| part.last == meta.last && part.offset < length;
        let mut offset = request.part.filter(same).map_or(0, |part| part.offset);
        let mut answers = Vec::new();
        while answers.len() < self.options.max_in_flight {
            let end = (offset + self.append_bytes() as u64).min(length);
            let ends = end == length || answers.len() + 1 == self.options.max_in_flight;
            answers.push(Fetched::Snapshot(SnapshotPiece {
                meta: meta.clone(),
                length,
                offset,
                data: data.slice(offset as usize..end as usize),
                ends,
            }));
            offset = end;
            if end == length {
                break;
            }
        }
        answers
    }
}

fn part_of(incoming: &Option<Incoming>, from: NodeKey) -> Option<u64> {
    let part = incoming.as_ref()?.part_from(from)?;
    Some(part.offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::effect::{Durable, Effect, Input};
    use crate::entry::{Command, Payload};
    use crate::fixture::formed;
    use crate::id::{ClientId, RequestNumber, SessionId, Term};
    use crate::raft::Options;
    use crate::sessions::Sessions;

    const LEADER: NodeKey = NodeKey(1);
    const OBSERVER: NodeKey = NodeKey(2);

    /// Each fills one message.
    const ENTRIES: u64 = 200;

    /// A node with a disk that takes no time, and the inputs that wait for it.
    struct Node(Raft, VecDeque<Input>);

    impl Node {
        fn new(key: NodeKey, durable: Durable) -> Node {
            let session = Input::Sessions(Sessions::of(SessionId(1)));
            let raft = Raft::new(key, Options::default(), 7, durable, Time(0));
            Node(raft, [session].into())
        }

        /// Returns the messages that the node sends, as inputs of the other one.
        fn step(&mut self, now: Time) -> Vec<Input> {
            let Node(raft, inputs) = self;
            let (from, mut sent) = (raft.me(), Vec::new());
            inputs.push_back(Input::Tick);
            while let Some(input) = inputs.pop_front() {
                for effect in raft.step(input, now) {
                    match effect {
                        Effect::Persist(write) => inputs.push_back(Input::Persisted(write.seq)),
                        Effect::Broadcast(message) | Effect::Send { message, .. } => {
                            sent.push(Input::Message { from, message });
                        }
                        _ => {}
                    }
                }
            }
            sent
        }
    }

    fn is_full(input: &Input) -> bool {
        let Input::Message { message, .. } = input else {
            return false;
        };
        matches!(message.body, Body::Fetched(Fetched::Entries(_)))
    }

    /// How many full messages the leader sends until the observer has its log, if each occupies the link for so long.
    fn full_messages(millis: u64) -> u64 {
        let mut durable = formed(1);
        durable.entries.extend((2..2 + ENTRIES).map(|index| {
            let command = Command {
                client: ClientId(1),
                request: RequestNumber(index),
                data: vec![0; 60_000].into(),
            };
            Entry::new(Index(index), Term(1), Payload::Command(command))
        }));
        let (mut leader, mut observer) =
            (Node::new(LEADER, durable), Node::new(OBSERVER, formed(1)));
        let (mut link, mut free_at, mut count) = (VecDeque::new(), 0, 0);
        for now in (0..10 * ENTRIES * millis).step_by(10) {
            for input in leader.step(Time(now * 1_000)) {
                count += u64::from(is_full(&input));
                free_at = now.max(free_at) + millis * u64::from(is_full(&input));
                link.push_back((free_at, input));
            }
            while let Some((_, input)) = link.pop_front_if(|(at, _)| *at <= now) {
                observer.1.push_back(input);
            }
            leader.1.extend(observer.step(Time(now * 1_000)));
            if observer.0.commit_index() > Index(ENTRIES) {
                break;
            }
        }
        assert!(observer.0.commit_index() > Index(ENTRIES), "{millis} ms");
        count
    }

    #[test]
    fn on_a_narrow_link_little_is_fetched_twice() {
        for millis in [10, 100, 400] {
            let count = full_messages(millis);
            assert!(count <= ENTRIES * 5 / 4, "{count} messages of {millis} ms");
        }
    }
}
