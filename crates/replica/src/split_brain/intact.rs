//! The intact node of a pair takes over when its peer is back without what it had stored.
//!
//! A node that has no leader waits for its peer, because that may have gone on alone, with writes and claims that this
//! node lacks. The wait is over once the machine with the peer's name shows that those are gone:
//!
//! | its hello shows | it has |
//! |---|---|
//! | another node id, and no more of the log than this node has; or a cluster that it founded and is alone in | a new disk |
//! | the peer's node id, and a log that ends before an entry that needed its vote | an old image |
//! | the peer's node id, and another history, which it leads without having taken over | an old image |
//! | another node id or older keys, while a history with older keys has a leader | a new disk or an old image |
//!
//! The node still leaves the take-over to any online node with a newer log (`replica/take_over.rs`).
//!
//! Claims that such a machine has granted meanwhile are ended by the handshake, like those of any other history.

use std::cmp::Ordering;
use std::time::Duration;

use protocol::name::Name;
use protocol::wire::{Hello, Holds, Report, name};
use raft::{Index, NodeKey, Time};

use super::situation::Situation;
use super::{Action, SplitBrain};
use crate::pair::Loss;
use crate::pair::peer::needed_peer;
use crate::presence::OBSERVER;

/// How long an election or a tiebreaker has to find a leader first, on a fast link and in commits on a slow one.
const PATIENCE: Duration = Duration::from_secs(2);
const PATIENCE_COMMITS: u32 = 4;

const ASK_INTERVAL: Duration = Duration::from_secs(1);

impl Situation<'_> {
    /// For a node of a pair: the other voter, without which it cannot lead. Any third member is online.
    pub(super) fn needed_peer(&self) -> Option<(Name, NodeKey)> {
        let configuration = self.pair_skipped_tokens.and(self.raft)?.configuration();
        // Without keys, the nodes have no reason to prefer this cluster to a new one.
        let is_heard = |key, member: &str| self.reaches(key, member) && !self.is_free_of_keys();
        let (key, peer) = needed_peer(configuration, self.key, is_heard)?;
        Some((name(peer)?, key))
    }

    /// The node id of the node that is online under this name.
    fn bearer_of(&self, name: &Name) -> Option<NodeKey> {
        let bearer = self.presence.get(name).filter(|node| node.role != OBSERVER);
        bearer.map(|node| node.key)
    }

    /// From when on this node has been without a leader for too long.
    fn overdue_at(&self) -> Option<Time> {
        let since = self.leaderless_since.filter(|_| !self.is_led)?;
        Some(since + self.time_limit(PATIENCE, PATIENCE_COMMITS))
    }

    /// The committed entry of a question, if this node's log ends before it.
    pub(crate) fn lacks(&self, question: &Hello) -> Option<Index> {
        let index = question.report.as_ref()?.committed?.position.index;
        (index > self.raft?.last_index()).then_some(index)
    }

    /// Whether the peer has answered that it lacks an entry which it must have stored.
    fn has_forgotten(&self, peer: NodeKey, report: &Report) -> bool {
        self.raft.is_some_and(|raft| {
            // The votes are being given to it, and it need not have caught up yet.
            let is_joining = raft.configuration().outgoing.keys().eq([&self.key]);
            self.is_voter(peer) && !is_joining && report.lacks == Some(raft.known_committed())
        })
    }

    /// Whether a node with another node id holds nothing that this one lacks.
    fn is_new(&self, key: NodeKey, hello: &Hello, report: &Report) -> bool {
        let (Holds::Formed(theirs), Some(raft)) = (&hello.holds, self.raft) else {
            return false;
        };
        match Some(theirs) == self.formation {
            true => {
                let committed = report.committed.map(|mark| mark.position.index);
                !report.is_led && committed <= Some(raft.known_committed())
            }
            false => theirs.is_auto() && theirs.voters.contains_key(&key) && report.members == 1,
        }
    }
}

impl SplitBrain {
    /// Asks the node that has the peer's name how it stands, while no leader is found.
    pub(crate) fn ask_for_peer(&mut self, node: &Situation<'_>) {
        if self.peer_deadline(node).is_some_and(|at| node.now >= at)
            && let Some((peer, _)) = node.needed_peer()
            && let Some(bearer) = node.bearer_of(&peer)
        {
            self.ask_peer_at = node.now + ASK_INTERVAL;
            self.act(Action::Ask(peer, bearer));
        }
    }

    pub(super) fn peer_deadline(&self, node: &Situation<'_>) -> Option<Time> {
        let at = node
            .overdue_at()
            .filter(|_| node.is_running && node.is_connected)?;
        node.bearer_of(&node.needed_peer()?.0)?;
        Some(at.max(self.ask_peer_at))
    }

    /// Takes over if this hello shows that the peer's disk is lost or has gone back.
    pub(super) fn judge_peer(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        key: NodeKey,
        hello: &Hello,
    ) {
        let (Some(overdue_at), Some(report)) = (node.overdue_at(), hello.report.as_deref()) else {
            return;
        };
        let Some((_, peer)) = node.needed_peer().filter(|(name, _)| name == from) else {
            return;
        };
        let is_overdue = node.now >= overdue_at && node.bearer_of(from) == Some(key);
        let fork = self.others.state(key).filter(|state| state.is_fork);
        let hears_older_keys =
            (self.others.leaders()).any(|(_, it)| it.rank.by_keys() == Some(Ordering::Greater));
        let loss = match fork {
            _ if hears_older_keys && key != peer => is_overdue.then_some(Loss::NewDisk),
            Some(_) if hears_older_keys && self.has_older_keys(key) => {
                is_overdue.then_some(Loss::OldImage)
            }
            Some(fork) => {
                let has_taken_over = fork.rank.by_operator() == Some(Ordering::Less);
                let leads_alone = report.leads && report.active_members == 1;
                // A node tells whether it has taken over only once it knows of the other history.
                let has_told = report.forked_from.is_some();
                (key == peer && leads_alone && has_told && !has_taken_over)
                    .then_some(Loss::OldImage)
            }
            None if !is_overdue => None,
            None if key == peer => node.has_forgotten(peer, report).then_some(Loss::OldImage),
            None => node.is_new(key, hello, report).then_some(Loss::NewDisk),
        };
        if let Some(loss) = loss.filter(|_| !node.is_silent && !self.is_retiring()) {
            self.act(Action::TakeOver(from.clone(), loss));
        }
    }
}
