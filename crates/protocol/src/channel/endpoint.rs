//! One process's end of the sealed conversation: seals what goes out, opens and admits what
//! comes in, and answers handshakes by itself.
//!
//! Nodes and clients share it. It knows two clusters: the *lobby*, where every process with the cluster's
//! name and key may speak, and the *formed* cluster, once that is known.
//!
//! This file holds what an endpoint knows of itself and how large a packet each peer takes; `send.rs` and
//! `receive.rs` hold the two directions.

mod receive;
mod send;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use raft::NodeKey;

use crate::channel::frame::{Destination, Sealer, VERSION};
use crate::channel::keys::{ClusterId, Incarnation, KeyRing, Nonces};
use crate::channel::link::LinkSession;
use crate::channel::parts::{ANY_PACKET, Assembly, LEAST_PACKET};
use crate::channel::peers::Peers;
use crate::channel::speaker::Speaker;
use crate::name::Name;
use crate::topic::{Topic, Topics};
use crate::wire::{Formation, Neighbour};
use send::Gathered;

pub use receive::Incoming;
pub use send::Publish;

/// Where a node listens for direct connections, as an admitted process has said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announced {
    /// Its name.
    pub node: Name,
    /// Its node id.
    pub key: NodeKey,
    /// Each as `ADDRESS:PORT`, unchecked. `None`: it has no listener.
    pub addresses: Option<Vec<String>>,
    /// Another node has said so, which has a direct path to this one.
    pub is_hearsay: bool,
}

/// One process's end of the conversation.
pub struct Endpoint {
    /// The name in this process's topics.
    pub name: Name,
    /// The node's permanent identity.
    pub key: NodeKey,
    /// Identifies this process among the node's restarts.
    pub incarnation: Incarnation,
    /// The cluster's topics.
    pub topics: Topics,
    /// The cluster keys.
    pub ring: KeyRing,
    /// The keys that were accepted last and are no more; empty where none was replaced.
    pub retired: KeyRing,
    /// The source of challenges.
    pub nonces: Nonces,
    /// The other processes, with their replay windows.
    pub peers: Peers,
    /// The newest frame version that this process says it reads. Only tests lower it, to imitate another release.
    pub speaks: u8,
    /// The lease that follows from this node's failover time.
    lease_ms: Option<u32>,
    /// The number of this node's tiebreaker.
    pub tiebreaker: Option<u8>,
    /// Where this node listens for direct connections.
    pub addresses: Option<Vec<String>>,
    /// The direct paths to announce in a handshake.
    pub neighbours: Option<Vec<Neighbour>>,
    announced: Vec<Announced>,
    broadcast_topic: String,
    /// The largest packet that all brokers take which this process uses.
    takes: usize,
    /// The largest packet that reaches all receivers of broadcasts.
    all_take: usize,
    /// A peer has stated the largest packet that reaches it.
    heard_takes: bool,
    assembly: Assembly,
    parsed: BTreeMap<Box<str>, Topic>,
    lobby: (ClusterId, Sealer),
    formed: Option<(ClusterId, Sealer)>,
    /// This node ignores hellos to all, since voters answer them: each observer that joins would have to be
    /// admitted by each other one.
    pub observes: bool,
    /// It ignores all other broadcasts in the lobby too: there are too many nodes to answer.
    pub deaf_to_lobby: bool,
    /// Whether to ignore broadcast hellos of empty nodes, because many nodes may be starting.
    pub defers_hellos: bool,
    /// Whether to ignore vote requests from peers that are not admitted, which saves a handshake.
    pub ignores_candidates: bool,
    /// The process has had sessions with several brokers, so that each frame comes more than once.
    pub has_several: bool,
    /// Never repeats within an incarnation, whatever the cluster: with the frame key it makes
    /// every nonce unique.
    sequence: u64,
    out: Vec<Publish>,
    /// Where a body is written before its frame is made: it has the room already.
    written: Vec<u8>,
    /// Questions and answers to processes that take several in one frame.
    gathered: BTreeMap<Name, Gathered>,
    admitted: Vec<(Name, NodeKey, Incarnation)>,
    /// The newest challenge of each peer, while echoes are withheld.
    withheld: Option<BTreeMap<NodeKey, (Name, u64)>>,
}

impl Endpoint {
    /// Creates an endpoint that belongs to no cluster yet.
    pub fn new(
        name: Name,
        key: NodeKey,
        incarnation: Incarnation,
        topics: Topics,
        ring: KeyRing,
        nonces: Nonces,
    ) -> Endpoint {
        let cluster = ClusterId::new(topics.root(), None);
        let sealer = Sealer::new(&ring, cluster, name.clone(), key, incarnation);
        Endpoint {
            broadcast_topic: topics.broadcast(&name),
            parsed: BTreeMap::new(),
            name,
            key,
            incarnation,
            topics,
            ring,
            retired: KeyRing::default(),
            nonces,
            peers: Peers::default(),
            speaks: VERSION,
            takes: ANY_PACKET,
            all_take: ANY_PACKET,
            heard_takes: false,
            assembly: Assembly::default(),
            lobby: (cluster, sealer),
            formed: None,
            observes: false,
            deaf_to_lobby: false,
            defers_hellos: false,
            ignores_candidates: false,
            has_several: false,
            sequence: 0,
            out: Vec::new(),
            written: Vec::new(),
            gathered: BTreeMap::new(),
            lease_ms: None,
            tiebreaker: None,
            addresses: None,
            neighbours: None,
            announced: Vec::new(),
            admitted: Vec::new(),
            withheld: None,
        }
    }

    /// From now on frames are sealed under the first of these keys and opened under any. Processes
    /// that were admitted stay so: they proved that they live, and their frames still name them.
    pub fn set_ring(&mut self, ring: KeyRing) {
        let sealer = |cluster| {
            Sealer::new(
                &ring,
                cluster,
                self.name.clone(),
                self.key,
                self.incarnation,
            )
        };
        self.lobby.1 = sealer(self.lobby.0);
        self.formed = self
            .formed
            .take()
            .map(|(cluster, _)| (cluster, sealer(cluster)));
        let gone = self.ring.without(&ring);
        if !gone.is_insecure() {
            self.retired = gone;
        }
        self.ring = ring;
        self.peers.forget_openers();
    }

    /// Tells its peers which lease follows from its failover time.
    pub fn asking_for_lease(self, lease: Option<std::time::Duration>) -> Endpoint {
        let lease_ms = lease.map(|lease| lease.as_millis() as u32);
        Endpoint { lease_ms, ..self }
    }

    /// The brokers that this process uses take packets of so many bytes.
    pub fn set_takes(&mut self, bytes: usize) {
        self.takes = bytes.clamp(LEAST_PACKET as usize, ANY_PACKET);
    }

    /// The largest packet that they take.
    pub fn takes(&self) -> usize {
        self.takes
    }

    /// Packets of so many bytes reach all receivers of broadcasts.
    pub fn set_all_take(&mut self, bytes: usize) {
        self.all_take = bytes;
    }

    /// Whether a peer has stated the largest packet that reaches it, since the last call.
    pub fn heard_takes(&mut self) -> bool {
        std::mem::take(&mut self.heard_takes)
    }

    /// The largest packet to this receiver, or `None` if it has not been admitted.
    fn packet_to(&self, to: Destination<'_>) -> Option<usize> {
        let theirs = match to {
            Destination::All => self.all_take,
            Destination::One(name) => self.peers.takes_as(name)? as usize,
        };
        Some(self.takes.min(theirs))
    }

    /// From now on this endpoint is of the cluster that `formation` formed.
    pub fn join(&mut self, formation: &Formation) {
        let cluster = ClusterId::new(self.topics.root(), Some(&formation.digest()));
        let name = self.name.clone();
        let sealer = Sealer::new(&self.ring, cluster, name, self.key, self.incarnation);
        self.formed = Some((cluster, sealer));
    }

    /// Returns the cluster that this endpoint has joined.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.formed.as_ref().map(|(id, _)| *id)
    }

    /// Whether this endpoint belongs to a cluster.
    pub fn has_joined(&self) -> bool {
        self.formed.is_some()
    }

    /// This process in one of its sessions, as its statuses name it.
    pub fn speaker(&self, session: LinkSession) -> Speaker<'_> {
        Speaker {
            root: self.topics.root(),
            name: &self.name,
            key: self.key,
            incarnation: self.incarnation,
            session,
        }
    }
}
