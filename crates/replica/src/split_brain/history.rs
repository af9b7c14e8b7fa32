//! Two histories of one cluster: a data directory was put back from an old copy, and its node has led since.
//!
//! Raft assumes that no disk goes back. An image of a sole voter elects itself, in terms that the real history has used
//! too, so equal positions in two logs may hold different entries. Consensus refuses an append whose checksum shows that
//! (`raft/src/checksum`). But a leader's log may also end before the node's committed entries, or begin after them.
//! Therefore a node asks each leader, once in each term, whether it holds the node's last committed entry. A leader that
//! has compacted that entry is asked whether it knows the client that wrote last: clients' ids are random, and the state
//! remembers them.
//!
//! ```text
//! b (intact)                                        a (old image, leads)
//!   │ ◄── Append ─────────────────────────────────────│
//!   │ ─── Hello { committed: index, term, checksum } ►│  lacks it
//!   │ ◄── Hello { forked from b } ────────────────────│
//! ```
//!
//! From then on the two ignore each other in consensus, and are two clusters to each other (`handshake.rs`). The
//! question delays no failover: a node waits for the answer only after a restart, its own or the leader's, and
//! before it takes a snapshot.
//!
//! The question also has a checksum of the last 64 entries. Release 0.6.0 requires it, and compares it if either node
//! lacks the chained one.

use std::time::Duration;

use litemap::LiteMap;
use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::{Committed, Hello, Holds, Report, to_vec};
use raft::message::Body as RaftBody;
use raft::{ClientId, Index, Message, NodeKey, Payload, Raft, Term, Time};

use super::others::Sign;
use super::situation::Situation;
use super::{Action, SplitBrain};

/// How many leading processes are remembered.
const MAX_LEADERS: usize = 16;

/// How many entries the fallback checksum covers at most, and how much of each command: clients' ids are random.
const CHECKED_ENTRIES: u64 = 64;
const CHECKED_BYTES: usize = 256;

/// How many messages of one leader wait for its answer at most.
const MAX_HELD: usize = 8;

const ASK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct History {
    leaders: LiteMap<NodeKey, Leader>,
}

/// A process that has led in this node's hearing.
struct Leader {
    incarnation: Incarnation,
    /// An answer holds for this term only: by the next, this node may have committed entries under another leader.
    term: Term,
    check: Check,
    ask_at: Time,
}

impl History {
    /// Every leading process is asked again.
    pub(super) fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    /// Consensus has refused a message of this node for its checksum.
    pub(super) fn on_diverged(&mut self, key: NodeKey) {
        if let Some(leader) = self.leaders.get_mut(&key) {
            (leader.check, leader.ask_at) = (Check::Diverged, Time(0));
        }
    }

    fn leader(&mut self, (key, incarnation): (NodeKey, Incarnation)) -> Option<&mut Leader> {
        self.leaders
            .get_mut(&key)
            .filter(|leader| leader.incarnation == incarnation)
    }

    fn has_diverged(&self, (key, incarnation): (NodeKey, Incarnation)) -> bool {
        let leader = self
            .leaders
            .get(&key)
            .filter(|leader| leader.incarnation == incarnation);
        leader.is_some_and(|leader| matches!(leader.check, Check::Diverged))
    }
}

enum Check {
    Passed,
    /// Its log is known to differ. It is asked only so that its answer makes it a foreign node.
    Diverged,
    Open {
        /// Equal positions in its log and ours may hold different entries.
        holds_appends: bool,
        /// The messages that wait for the answer: see [`hold`].
        held: Vec<Message>,
        /// Looked up once the process has said that it cannot compare our entry.
        last_writer: Option<(ClientId, Index)>,
    },
}

/// Keeps the newest message, and before it the first appends that carry entries. Without those the node would have to
/// ask for the entries again, which costs a round trip.
fn hold(held: &mut Vec<Message>, message: Message) {
    let has_entries =
        |it: &Message| matches!(&it.body, RaftBody::Append(append) if !append.entries.is_empty());
    let is_full = held.len() >= MAX_HELD;
    held.pop_if(|last| is_full || !has_entries(last));
    held.push(message);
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
            // A log that was stored by an older release lacks the lease's source.
            Payload::Configuration(configuration, _) => {
                crc.update(&to_vec(&Payload::Configuration(
                    configuration.clone(),
                    None,
                )));
            }
            other => crc.update(&to_vec(other)),
        }
    }
    Some(crc.finalize())
}

/// Whether a learner sends this node, the only voter, a snapshot of entries that were committed without it. No
/// comparison would show what such a snapshot overwrites.
fn bypasses_sole_voter(raft: &Raft, from: NodeKey, message: &Message) -> bool {
    let RaftBody::SnapshotChunk(chunk) = &message.body else {
        return false;
    };
    let (configuration, last) = (raft.configuration(), chunk.meta.last);
    configuration.all_voters().eq([raft.me()])
        && configuration.is_member(from)
        && last.index > raft.known_committed()
        && raft.position_at(last.index) != Some(last)
}

impl SplitBrain {
    /// Passes a message to consensus, unless it is of another history or may be.
    pub(crate) fn on_consensus(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        message: Message,
    ) {
        if self.others.is_fork(key, incarnation) {
            return;
        }
        // The asker may have just left this history for the other one.
        let may_lose = || (self.others.all()).any(|(.., it)| it.is_fork && !it.rank.is_first());
        if matches!(message.body, RaftBody::Fetch(_)) && may_lose() {
            return;
        }
        if self.others.has_suspects(|other| other == key) && node.is_member(key) {
            self.others.on_member_heard(from);
        }
        let is_snapshot = matches!(message.body, RaftBody::SnapshotChunk(_));
        if !is_snapshot && !matches!(message.body, RaftBody::Append(_)) {
            return self.act(Action::Consensus(raft::Input::Message {
                from: key,
                message,
            }));
        }
        let has_lapsed = |leader: &mut Leader| {
            matches!(leader.check, Check::Passed) && message.term > leader.term
        };
        if self
            .history
            .leader((key, incarnation))
            .is_none_or(has_lapsed)
        {
            self.open_check(node, from, (key, incarnation), &message);
        }
        // Consensus refuses these by itself.
        let is_refused = node.raft.is_some_and(|raft| {
            let has_other_leader = raft.leader().is_some_and(|leader| leader != key);
            message.term < raft.term() || (message.term == raft.term() && has_other_leader)
        });
        if !is_refused
            && node
                .raft
                .is_some_and(|raft| bypasses_sole_voter(raft, key, &message))
        {
            self.history.on_diverged(key);
        }
        match self
            .history
            .leaders
            .get_mut(&key)
            .map(|leader| &mut leader.check)
        {
            Some(Check::Diverged) => {}
            Some(Check::Open {
                holds_appends,
                held,
                ..
            }) if (is_snapshot || *holds_appends) && !is_refused => hold(held, message),
            _ => self.act(Action::Consensus(raft::Input::Message {
                from: key,
                message,
            })),
        }
    }

    /// Asks a process that has just sent entries or a snapshot, if a question to it is open and due.
    pub(crate) fn ask_about_history(&mut self, node: &Situation<'_>, name: &Name, key: NodeKey) {
        let Some(leader) = self.history.leaders.get_mut(&key) else {
            return;
        };
        if !matches!(leader.check, Check::Passed) && node.now >= leader.ask_at {
            leader.ask_at = node.now + ASK_INTERVAL;
            self.act(Action::Ask(name.clone(), key));
        }
    }

    /// A process leads a term in which it has not been checked.
    fn open_check(
        &mut self,
        node: &Situation<'_>,
        name: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        message: &Message,
    ) {
        let term = message.term;
        let Some(raft) = node.raft else { return };
        let leaders = &mut self.history.leaders;
        // Observers come by the thousand, so they ask only after their own start.
        let may_ask = raft.configuration().is_member(raft.me()) || leaders.is_empty();
        // A successor that is elected while we watch was checked as a follower of its predecessor.
        let is_predecessor = |(other, leader): (&NodeKey, &Leader)| {
            let has_restarted = *other == key && leader.incarnation != incarnation;
            !has_restarted && matches!(leader.check, Check::Passed)
        };
        let is_failover = term > raft.last().term && leaders.iter().any(is_predecessor);
        let check = match may_ask && raft.possibly_acknowledged() > Index(1) {
            true => Check::Open {
                holds_appends: !is_failover,
                held: Vec::new(),
                last_writer: None,
            },
            false => Check::Passed,
        };
        if term < raft.term() && matches!(check, Check::Open { .. }) {
            self.others.suspect(name, key, Sign::Frame, node.now);
        }
        if term > raft.term() || raft.leader().is_none() {
            // Earlier leaders may lack the entries that we commit under this one.
            leaders.retain(|_, leader| !matches!(leader.check, Check::Passed));
        }
        if leaders.len() >= MAX_LEADERS
            && let Some((&first, _)) = leaders.first()
        {
            leaders.remove(&first);
        }
        let leader = Leader {
            incarnation,
            term,
            check,
            ask_at: node.now,
        };
        leaders.insert(key, leader);
    }

    /// Our last entry that may have been acknowledged, as a question to the node with this key.
    pub(super) fn committed_mark(&self, node: &Situation<'_>, to: NodeKey) -> Option<Committed> {
        let raft = node.raft?;
        let index = raft.possibly_acknowledged();
        let entries = (index - raft.first_index()).min(CHECKED_ENTRIES);
        Some(Committed {
            position: raft.position_at(index)?,
            entries,
            checksum: checksum(raft, index, entries)?,
            chained: raft.checksum_at(index),
            last_writer: match self.history.leaders.get(&to).map(|leader| &leader.check) {
                Some(Check::Open { last_writer, .. }) => *last_writer,
                _ => None,
            },
        })
    }

    /// Whether a hello of a node with our formation record shows that its history is not ours.
    pub(super) fn is_fork(
        &self,
        node: &Situation<'_>,
        (key, incarnation): (NodeKey, Incarnation),
        hello: &Hello,
    ) -> bool {
        let is_ours = matches!(&hello.holds, Holds::Formed(of) if Some(of) == node.formation);
        let Some(report) = hello.report.as_ref().filter(|_| is_ours) else {
            return false;
        };
        if self.has_converged(node, report) {
            return false;
        }
        let names_us = report.forked_from == Some(node.incarnation.0.into());
        let is_known =
            self.others.is_fork(key, incarnation) || self.history.has_diverged((key, incarnation));
        key != node.key
            && (names_us || is_known || self.holds_committed(node, report) == Some(false))
    }

    /// Whether both nodes have committed the same entry of their present term. A history without committed entries of
    /// its own can end by following a third node.
    fn has_converged(&self, node: &Situation<'_>, report: &Report) -> bool {
        let is_of_term = |it: Committed| it.position.term == node.term() && it.chained.is_some();
        node.is_led
            && report.is_led
            && !(node.leads() && report.leads)
            && report.term == node.term()
            && report.committed.is_some_and(is_of_term)
            && self.holds_committed(node, report) == Some(true)
    }

    /// Whether our log holds another node's committed entry; `None` if it need not, or if that cannot be told.
    fn holds_committed(&self, node: &Situation<'_>, report: &Report) -> Option<bool> {
        let (raft, theirs) = (node.raft?, report.committed?);
        let index = theirs.position.index;
        if !self.is_complete_for(node, report) && index > raft.known_committed() {
            return None;
        }
        if index >= raft.first_index() {
            let is_same = match raft.checksum_at(index).zip(theirs.chained) {
                Some((ours, theirs)) => ours == theirs,
                None => {
                    checksum(raft, index, theirs.entries).is_none_or(|ours| ours == theirs.checksum)
                }
            };
            return Some(is_same && raft.position_at(index) == Some(theirs.position));
        }
        if theirs.position.term > raft.position_at(raft.first_index())?.term {
            return Some(false);
        }
        let (client, written) = theirs.last_writer?;
        Some(node.witness || node.store.sessions.may_have_written(client, written))
    }

    /// A leader holds all that was committed up to its term.
    fn is_complete_for(&self, node: &Situation<'_>, report: &Report) -> bool {
        node.leads() && node.term() >= report.term
    }

    /// Whether the sender of this question may follow us.
    pub(crate) fn has_compared(&self, node: &Situation<'_>, question: &Hello) -> bool {
        let report = question.report.as_ref();
        report.is_some_and(|report| {
            self.is_complete_for(node, report) && self.holds_committed(node, report) == Some(true)
        })
    }

    /// A node has answered, and has found no other history than ours.
    pub(super) fn close_check(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        hello: &Hello,
    ) {
        let Some(leader) = self.history.leader((key, incarnation)) else {
            return;
        };
        let Check::Open {
            last_writer, held, ..
        } = &mut leader.check
        else {
            return;
        };
        let Some(report) = &hello.report else { return };
        if !report.has_compared {
            if report.leads && last_writer.is_none() {
                self.ask_for_last_writer(node, from, key);
            }
            return;
        }
        let held = std::mem::take(held);
        (leader.check, leader.term) = (Check::Passed, report.term);
        for message in held {
            self.act(Action::Consensus(raft::Input::Message {
                from: key,
                message,
            }));
        }
    }

    /// Not sent at first: after a restart it takes a copy of the state to find it.
    fn ask_for_last_writer(&mut self, node: &Situation<'_>, name: &Name, key: NodeKey) {
        let Some(raft) = node.raft else { return };
        let committed = raft.possibly_acknowledged();
        let writer = match node.store.applied() == committed {
            true => node.store.sessions.last_writer(),
            false => {
                let mut store = node.saved_state().unwrap_or_default();
                let entries = raft.entries_through(store.applied() + 1, committed);
                entries.iter().for_each(|entry| drop(store.apply(entry)));
                store.sessions.last_writer()
            }
        };
        if let Some(leader) = self.history.leaders.get_mut(&key)
            && let Check::Open { last_writer, .. } = &mut leader.check
        {
            *last_writer = Some(writer);
        }
        self.act(Action::Ask(name.clone(), key));
    }

    /// The process is of another history: if it is ever heard again, it is asked again.
    pub(super) fn fail_check(&mut self, key: NodeKey) {
        self.history.leaders.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use raft::{Durable, Entry, HardState, LeaseSource, Options};

    use super::*;

    #[test]
    fn the_checksum_that_older_nodes_compare_leaves_out_the_source_of_the_lease() {
        let [dropped, recorded] = [None, Some(LeaseSource::Operator)].map(|source| {
            let entry = Entry::new(
                Index(1),
                Term(1),
                Payload::Configuration(Box::default(), source),
            );
            let durable = Durable::of_log(HardState::new(Term(1), None), vec![entry]);
            let raft = Raft::new(NodeKey(1), Options::default(), 7, durable, Time(0));
            checksum(&raft, Index(1), 1).expect("the entry is in memory")
        });
        assert_eq!(dropped, recorded);
    }
}
