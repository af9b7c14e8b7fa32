//! Nodes that use this cluster's topics with another cluster key.
//!
//! Two sides with different keys cannot compare their histories, so split-brain handling would never stop one of them.
//! As in `formation/evidence.rs`, a node therefore waits while there is evidence of the other side:
//!
//! | evidence | this node does not | until |
//! |---|---|---|
//! | A node leads with another key, whatever its name and disk. | take over by time, or resume alone after a start | that node is gone |
//! | The peer has continued this cluster with another key. | take over by time, even after a restart | the two have met, or an operator decides |

use std::time::Duration;

use protocol::name::Name;
use protocol::wire::name;
use raft::{Raft, Time};

use super::{Pair, Situation};
use crate::trouble::Trouble;

/// A node with another key counts as running for this long after its last frame, or for two election timeouts.
const SIGN_LASTS: Duration = Duration::from_secs(10);

/// A status alone may be left from a process that died together with the broker.
fn is_recent(sign_at: Option<Time>, node: &Situation<'_>) -> bool {
    let timeout = node.raft.map_or(Duration::ZERO, Raft::election_timeout);
    sign_at.is_some_and(|at| node.now.since(at) < SIGN_LASTS.max(2 * timeout))
}

impl Pair {
    /// Takes a frame that may not be readable. `is_from_peer` tells whether it has the peer's name and node id.
    pub(super) fn note_foreign_leader(
        &mut self,
        node: &Situation<'_>,
        from: &Name,
        is_from_peer: bool,
    ) {
        if node.other_key.get(from.as_str()) == Some(&true) {
            self.foreign_leader_at = Some(node.now);
            self.notebook.notes.is_outdated |= is_from_peer && !node.is_led && self.timed.is_some();
        }
    }

    /// A node that runs with another cluster key, and whether it leads: any leader, or else the peer.
    pub(super) fn node_with_other_key(&self, node: &Situation<'_>) -> Option<(Name, bool)> {
        if node.other_key.is_empty() {
            return None;
        }
        let peer = node.rival().filter(|peer| {
            node.other_key.contains_key(peer.as_str()) && is_recent(self.sign_at, node)
        });
        let leader = self.foreign_leader(node).map(|leader| (leader, true));
        leader.or(peer.map(|peer| (peer, false)))
    }

    /// A node that leads with another cluster key, and so may be running the services.
    pub(super) fn foreign_leader(&self, node: &Situation<'_>) -> Option<Name> {
        let leaders = node.other_key.iter().filter(|(_, leads)| **leads);
        let leader = leaders
            .filter_map(|(leader, _)| name(leader))
            .max_by_key(|leader| node.is_rival(leader));
        leader.filter(|_| is_recent(self.foreign_leader_at, node))
    }

    /// Decides whether this node leaves the work to a leader with another key. The side that worked first continues.
    pub(super) fn defer_to_foreign_leader(&mut self, node: &Situation<'_>) {
        self.has_followed |= node.is_led && !node.leads();
        let came_first = |leader| !self.has_followed || node.is_rival(&leader);
        self.defers_to_peer = !self.has_worked
            && self.foreign_leader(node).is_some_and(came_first)
            && node.votes_alone();
        self.has_worked |= !self.defers_to_peer && node.is_exclusive();
    }

    /// Whether the peer is known to have continued this cluster with another key.
    pub(super) fn is_outdated(&self, node: &Situation<'_>) -> bool {
        let hint = self
            .timed
            .as_ref()
            .and_then(|it| it.old_files.newer_hint(node, &node.rival()?));
        let is_hinted = hint.is_some_and(|hint| {
            self.timed
                .as_ref()
                .is_some_and(|it| it.old_files.has_other_key)
                && hint.alone.is_some()
                && hint.cluster_id == node.cluster_id.map(|id| id.to_string())
        });
        self.notebook.notes.is_outdated || is_hinted
    }

    pub(super) fn other_key_trouble(&self, node: &Situation<'_>) -> Option<Trouble> {
        let (peer, peer_leads) = self.node_with_other_key(node)?;
        let node = node.name.clone();
        Some(Trouble::PeerHasOtherKey {
            node,
            peer,
            peer_leads,
        })
    }
}
