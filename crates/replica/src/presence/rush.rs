//! Notices that a whole site is connecting, as after a power cut or a restart of the broker.
//!
//! Every node gets every birth, so answers can be queued for a long time. Silence then says little about the voters,
//! and asking them again would only lengthen the queue.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::name::Name;
use raft::Time;

use super::{MAX_NODES, Presence};

/// How many other nodes make a crowd.
pub(crate) const CROWD: usize = 10;

/// The longest average gap between the births of nodes that connect together.
const BIRTH_GAP: Duration = Duration::from_secs(1);

/// The time that the voters get for each node, when all ask them at the end of a rush.
const ANSWER_TIME: Duration = Duration::from_millis(10);

/// How much longer a site stays busy, while its nodes catch up and the votes move, and what each node adds to that.
const SETTLING: Duration = Duration::from_secs(10);
const SETTLING_EACH: Duration = Duration::from_millis(50);

/// The time that a message to all may take for each node of a crowd.
const DELIVERY_TIME: Duration = Duration::from_micros(500);

/// Whether `nodes` births within `elapsed` count as a rush.
pub(crate) fn is_rush(nodes: usize, elapsed: Duration) -> bool {
    nodes >= CROWD && elapsed < BIRTH_GAP * nodes as u32
}

#[derive(Default)]
pub(crate) struct Rush {
    connected_at: Time,
    /// The nodes whose births have arrived since then.
    nodes: BTreeSet<Name>,
    /// When the rush is over, unless another birth arrives.
    pub(crate) ends_at: Time,
    /// When the questions that have waited for its end should be answered.
    pub(crate) answered_at: Time,
    settled_at: Time,
    /// When all nodes should have a leader again, and have made their handshakes with it.
    pub(crate) greeted_at: Time,
}

impl Rush {
    pub(crate) fn on_connected(&mut self, now: Time) {
        self.connected_at = now;
        self.nodes.clear();
    }

    /// Whether this process has seen a rush.
    pub(crate) fn has_begun(&self) -> bool {
        self.ends_at > Time(0)
    }

    /// Whether delays at this time may be due to the rush, and so say nothing about the link.
    pub(crate) fn causes_load(&self, at: Time) -> bool {
        at < self.settled_at
    }

    /// A node that keeps restarting counts once, so it cannot prolong a rush for ever.
    pub(super) fn on_birth(&mut self, node: &Name, now: Time) {
        if self.nodes.len() < MAX_NODES {
            self.nodes.insert(node.clone());
        }
        let nodes = self.nodes.len();
        if is_rush(nodes, now.since(self.connected_at)) {
            self.ends_at = now + BIRTH_GAP;
            self.answered_at = self.ends_at + ANSWER_TIME * nodes as u32;
            self.settled_at = self.answered_at + SETTLING + SETTLING_EACH * nodes as u32;
        }
    }
}

impl Presence {
    /// About how many other nodes get every status, or zero if they are no crowd.
    fn crowd(&self) -> u32 {
        let nodes = self.rush.nodes.len().min(self.nodes.len());
        if nodes >= CROWD { nodes as u32 } else { 0 }
    }

    /// How long the broker may take to pass a message on to a crowd.
    pub(crate) fn broadcast_time(&self) -> Duration {
        DELIVERY_TIME * self.crowd()
    }

    pub(crate) fn on_leader_changed(&mut self, is_elected: bool, now: Time) {
        if self.crowd() > 0 {
            let each = if is_elected {
                ANSWER_TIME
            } else {
                SETTLING_EACH
            };
            self.rush.greeted_at = now + each * self.crowd();
        }
    }
}
