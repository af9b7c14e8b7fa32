//! Two histories of one cluster: a data directory was put back from an old copy, and its node has led since.
//!
//! Raft assumes that no disk goes back. An image of a sole voter elects itself, in terms that the real history has used
//! too, so equal positions in two logs may hold different entries. Therefore a node asks each leading process once
//! whether it holds the node's last committed entry, by position and checksum. A leader that has compacted that entry
//! is asked whether it knows the client that wrote last: clients' ids are random, and the state remembers them.
//!
//! ```text
//! b (intact)                                        a (old image, leads)
//!   │ ◄── Append ─────────────────────────────────────│
//!   │ ─── Hello { committed: index, term, checksum } ►│  lacks it
//!   │ ◄── Hello { forked from b } ────────────────────│
//! ```
//!
//! From then on the two ignore each other in consensus, and are two clusters to each other (`precedence.rs`). The
//! question delays no failover: a node waits for the answer only after a restart, its own or the leader's, and
//! before it takes a snapshot.
//!
//! An image of one voter among several can vote twice, so that a term has two leaders. An uncommitted entry of one of them
//! then passes for the other's. Therefore a node that had uncommitted entries asks again once they are committed.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::message::Body as RaftBody;
use raft::{ClientId, Index, Message, NodeKey, Payload, Raft, Term, Time};

use crate::channel::keys::Incarnation;
use crate::formation::suspects::Sign;
use crate::name::Name;
use crate::replica::Replica;
use crate::wire::{Committed, Hello, Holds, Report, to_vec};

/// How many leading processes are remembered.
const MAX_LEADERS: usize = 16;

/// How many entries a checksum covers at most, and how much of each command: clients' ids are random.
const CHECKED_ENTRIES: u64 = 64;
const CHECKED_BYTES: usize = 256;

const ASK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Forks {
    leaders: BTreeMap<NodeKey, (Incarnation, Check)>,
    tail: Option<Tail>,
}

/// The entries that were uncommitted in our log when a leader was first heard, until it has compared them.
struct Tail {
    leader: NodeKey,
    end: Index,
    asked_at: Option<Time>,
}

impl Forks {
    /// Every leading process is asked again.
    pub(crate) fn forget_leaders(&mut self) {
        self.leaders.clear();
    }
}

enum Check {
    Passed,
    Open {
        ask_at: Time,
        /// Equal positions in its log and ours may hold different entries.
        holds_appends: bool,
        /// The newest message that waits for the answer.
        held: Option<Box<Message>>,
        /// Looked up once the process has said that it cannot compare our entry.
        last_writer: Option<(ClientId, Index)>,
    },
}

/// A checksum of so many entries up to `last`, if all are in memory. One would not do: each term begins with the same.
fn checksum(raft: &Raft, last: Index, entries: u64) -> Option<u32> {
    let mut crc = crc32fast::Hasher::new();
    for back in 0..entries.min(CHECKED_ENTRIES) {
        match &raft.entry(Index(last.0.checked_sub(back)?))?.payload {
            Payload::Command(command) => {
                crc.update(&command.client.0.to_be_bytes());
                crc.update(&command.data[..command.data.len().min(CHECKED_BYTES)]);
            }
            other => crc.update(&to_vec(other)),
        }
    }
    Some(crc.finalize())
}

impl Replica {
    /// Passes a message to consensus, unless it is of another history or may be.
    pub(crate) fn on_consensus(
        &mut self,
        from: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        mut message: Message,
    ) {
        if self.conflicts.strangers.is_fork(key, incarnation) {
            return;
        }
        self.forks.tail = self.forks.tail.take().filter(|_| !self.leads());
        // An observer compares nothing that it fetches. It is told that we have nothing new, so that it asks again soon.
        if self.forks.tail.is_some()
            && let (RaftBody::Fetch(fetch), Some(raft)) = (&mut message.body, &self.raft)
        {
            fetch.after = raft.last_index();
        }
        let is_snapshot = matches!(message.body, RaftBody::SnapshotChunk(_));
        if !is_snapshot && !matches!(message.body, RaftBody::Append(_)) {
            return self.consensus(raft::Input::Message { from: key, message });
        }
        let known = self.forks.leaders.get(&key);
        if known.is_none_or(|(known, _)| *known != incarnation) {
            self.open_check(from, (key, incarnation), message.term);
        }
        // Consensus refuses these by itself.
        let is_refused = self.raft.as_ref().is_some_and(|raft| {
            let has_other_leader = raft.leader().is_some_and(|leader| leader != key);
            message.term < raft.term() || (message.term == raft.term() && has_other_leader)
        });
        let Some((
            _,
            Check::Open {
                ask_at,
                holds_appends,
                held,
                ..
            },
        )) = self.forks.leaders.get_mut(&key)
        else {
            self.consensus(raft::Input::Message { from: key, message });
            return self.ask_about_tail(from, key);
        };
        let asks = self.now >= *ask_at;
        if asks {
            *ask_at = self.now + ASK_INTERVAL;
        }
        match (is_snapshot || *holds_appends) && !is_refused {
            true => *held = Some(Box::new(message)),
            false => self.consensus(raft::Input::Message { from: key, message }),
        }
        if asks {
            self.say_hello(from, key, true);
        }
    }

    fn ask_about_tail(&mut self, name: &Name, key: NodeKey) {
        let (Some(raft), Some(tail)) = (&self.raft, &mut self.forks.tail) else {
            return;
        };
        let is_committed = raft.known_committed() >= tail.end.min(raft.last_index());
        let is_due = tail.asked_at.is_none_or(|at| self.now >= at + ASK_INTERVAL);
        if raft.leader() == Some(key) && is_committed && is_due {
            (tail.leader, tail.asked_at) = (key, Some(self.now));
            self.say_hello(name, key, true);
        }
    }

    /// A process leads that has not done so in our hearing before.
    fn open_check(&mut self, name: &Name, (key, incarnation): (NodeKey, Incarnation), term: Term) {
        let Some(raft) = &self.raft else { return };
        let leaders = &mut self.forks.leaders;
        // Observers come by the thousand, so they ask only after their own start.
        let may_ask = raft.configuration().is_member(raft.me()) || leaders.is_empty();
        // A successor that is elected while we watch was checked as a follower of its predecessor.
        let is_predecessor = |(other, (_, check)): (&NodeKey, &(Incarnation, Check))| {
            *other != key && matches!(check, Check::Passed)
        };
        let is_failover = term > raft.last().term && leaders.iter().any(is_predecessor);
        let check = match may_ask && raft.known_committed() > Index(1) {
            true => Check::Open {
                ask_at: self.now,
                holds_appends: !is_failover,
                held: None,
                last_writer: None,
            },
            false => Check::Passed,
        };
        if term >= raft.term() {
            let has_tail = may_ask && raft.last_index() > raft.known_committed().max(Index(1));
            self.forks.tail = has_tail.then(|| Tail {
                leader: key,
                end: raft.last_index(),
                asked_at: None,
            });
        }
        if term < raft.term() && matches!(check, Check::Open { .. }) {
            let suspects = &mut self.conflicts.suspects;
            suspects.note(name, key, Sign::Frame, self.now);
        }
        if term > raft.term() || raft.leader().is_none() {
            // Earlier leaders may lack the entries that we commit under this one.
            leaders.retain(|_, (_, check)| !matches!(check, Check::Passed));
        }
        if leaders.len() >= MAX_LEADERS {
            leaders.pop_first();
        }
        leaders.insert(key, (incarnation, check));
    }

    /// Our last entry that is known to be committed, or the end of the tail that the node with this key is to compare.
    pub(super) fn committed_mark(&self, to: NodeKey) -> Option<Committed> {
        let raft = self.raft.as_ref()?;
        let tail = self.forks.tail.as_ref();
        let tail = tail.filter(|tail| tail.leader == to && tail.end > raft.first_index());
        let committed = raft.known_committed();
        let index = tail.map_or(committed, |tail| tail.end.min(committed));
        let entries = (index - raft.first_index()).min(CHECKED_ENTRIES);
        Some(Committed {
            position: raft.position_at(index)?,
            entries,
            checksum: checksum(raft, index, entries)?,
            last_writer: match self.forks.leaders.get(&to) {
                Some((_, Check::Open { last_writer, .. })) => *last_writer,
                _ => None,
            },
        })
    }

    /// Whether a hello of a node with our formation record shows that its history is not ours.
    pub(super) fn is_fork(
        &self,
        (key, incarnation): (NodeKey, Incarnation),
        hello: &Hello,
    ) -> bool {
        let is_ours =
            matches!(&hello.holds, Holds::Formed(of) if Some(of) == self.lobby.formation());
        let Some(report) = hello.report.as_ref().filter(|_| is_ours) else {
            return false;
        };
        let names_us = report.forked_from == Some(self.endpoint.incarnation.0.into());
        let is_known = self.conflicts.strangers.is_fork(key, incarnation);
        key != self.endpoint.key
            && (names_us || is_known || self.holds_committed(report) == Some(false))
    }

    /// Whether our log holds another node's committed entry; `None` if it need not, or if that cannot be told.
    fn holds_committed(&self, report: &Report) -> Option<bool> {
        let (raft, theirs) = (self.raft.as_ref()?, report.committed?);
        let index = theirs.position.index;
        if !self.is_complete_for(report) && index > raft.known_committed() {
            return None;
        }
        if index >= raft.first_index() {
            let ours = checksum(raft, index, theirs.entries);
            let is_same = ours.is_none_or(|ours| ours == theirs.checksum);
            return Some(is_same && raft.position_at(index) == Some(theirs.position));
        }
        if theirs.position.term > raft.position_at(raft.first_index())?.term {
            return Some(false);
        }
        let (client, written) = theirs.last_writer?;
        Some(self.witness || self.store.sessions.may_have_written(client, written))
    }

    /// A leader holds all that was committed up to its term.
    fn is_complete_for(&self, report: &Report) -> bool {
        self.leads() && self.term() >= report.term
    }

    /// Whether the sender of this question may follow us.
    pub(super) fn has_compared(&self, question: &Hello) -> bool {
        let report = question.report.as_ref();
        report.is_some_and(|report| {
            self.is_complete_for(report) && self.holds_committed(report) == Some(true)
        })
    }

    /// A node has answered, and has found no other history than ours.
    pub(super) fn close_check(
        &mut self,
        from: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        hello: &Hello,
    ) {
        let was_asked = |tail: &mut Tail| tail.leader == key && tail.asked_at.is_some();
        self.forks.tail.take_if(was_asked);
        let Some((known, Check::Open { last_writer, .. })) = self.forks.leaders.get(&key) else {
            return;
        };
        match &hello.report {
            _ if *known != incarnation => {}
            Some(report) if !report.has_compared => {
                if report.leads && last_writer.is_none() {
                    self.ask_for_last_writer(from, key);
                }
            }
            // An older build compares nothing.
            _ => self.pass_check(key, incarnation),
        }
    }

    fn pass_check(&mut self, key: NodeKey, incarnation: Incarnation) {
        let open = self.forks.leaders.insert(key, (incarnation, Check::Passed));
        if let Some((
            _,
            Check::Open {
                held: Some(message),
                ..
            },
        )) = open
        {
            let message = *message;
            self.consensus(raft::Input::Message { from: key, message });
        }
    }

    /// Not sent at first: after a restart it takes a copy of the state to find it.
    fn ask_for_last_writer(&mut self, name: &Name, key: NodeKey) {
        let Some(raft) = &self.raft else { return };
        let committed = raft.known_committed();
        let writer = match self.store.applied() == committed {
            true => self.store.sessions.last_writer(),
            false => {
                let mut store = self.saved_state().unwrap_or_default();
                let entries = raft.entries_through(store.applied() + 1, committed);
                entries.iter().for_each(|entry| drop(store.apply(entry)));
                store.sessions.last_writer()
            }
        };
        if let Some((_, Check::Open { last_writer, .. })) = self.forks.leaders.get_mut(&key) {
            *last_writer = Some(writer);
        }
        self.say_hello(name, key, true);
    }

    /// The process is of another history: if it is ever heard again, it is asked again.
    pub(super) fn fail_check(&mut self, key: NodeKey) {
        self.forks.leaders.remove(&key);
    }
}
