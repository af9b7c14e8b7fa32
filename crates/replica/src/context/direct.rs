//! Distinguishes direct paths from brokers, and announces the addresses at which this node accepts them.
//!
//! The runtime makes the connections, and presents them all as [`Link::DIRECT`]. They carry the same frames as a broker,
//! so exclusion does not rest on them. A tiebreaker does rest on the broker, and must never take one for the other.
//!
//! Addresses travel in handshakes. Every handshake carries them, so an announcement
//! to all nodes also fetches the addresses of those that had not admitted this process yet.

use protocol::channel::endpoint::Announced;
use protocol::channel::link::Link;
use protocol::wire::Neighbour;

use crate::context::Context;

/// The most nodes that a handshake names, and the most addresses for each. A handshake must fit the smallest packet.
const MAX_NEIGHBOURS: usize = 8;
const NEIGHBOUR_ADDRESSES: usize = 4;

/// What a node knows of its direct paths.
pub(crate) struct DirectPaths {
    has_broker: bool,
    /// The nodes that it is connected with; `None` for a node without direct paths.
    pub(crate) peers: Option<Vec<String>>,
}

impl DirectPaths {
    pub(crate) fn new(has_broker: bool) -> DirectPaths {
        let peers = None;
        DirectPaths { has_broker, peers }
    }
}

impl Context {
    pub(crate) fn set_direct_addresses(&mut self, addresses: Vec<String>) {
        self.endpoint.has_several = true;
        self.direct.peers.get_or_insert_default();
        if self.endpoint.addresses.as_ref() != Some(&addresses) {
            self.endpoint.addresses = Some(addresses);
            self.announce_addresses();
        }
    }

    pub(crate) fn set_direct_neighbours(&mut self, nodes: impl Iterator<Item = Announced>) {
        let neighbour = |Announced {
                             node,
                             key,
                             addresses,
                             ..
                         }| Neighbour {
            node: node.to_string(),
            key,
            addresses: addresses
                .into_iter()
                .flatten()
                .take(NEIGHBOUR_ADDRESSES)
                .collect(),
        };
        let nodes: Vec<Neighbour> = nodes.take(MAX_NEIGHBOURS).map(neighbour).collect();
        let nodes = (!nodes.is_empty()).then_some(nodes);
        if std::mem::replace(&mut self.endpoint.neighbours, nodes) != self.endpoint.neighbours {
            self.announce_addresses();
        }
    }

    pub(crate) fn announce_addresses(&mut self) {
        if !self.live.is_empty() {
            self.endpoint.announce_addresses();
        }
    }

    /// Whether a session with a broker is up. A direct path counts only on a node that was given no broker.
    pub(crate) fn reaches_broker(&self) -> bool {
        self.live.iter().any(|session| self.is_broker(session.link))
    }

    /// Whether this link is a broker, or stands for one on a node that was given none.
    pub(crate) fn is_broker(&self, link: Link) -> bool {
        !link.is_direct() || !self.direct.has_broker
    }
}
