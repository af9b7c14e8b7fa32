//! The questions that a runtime asks of a node between steps.

use std::time::Duration;

use protocol::channel::endpoint::Announced;
use protocol::channel::keys::{Incarnation, KeyRing};
use protocol::name::{Metric, Name};
use protocol::state::store::Store;
use protocol::wire::{Gatherings, Members};
use raft::{Raft, Role, Term};

use crate::context::Phase;
use crate::presence::Interest;
use crate::presence::agreed::Agreed;
use crate::replica::Replica;
use crate::work::{Availability, WorkSummary};

impl Replica {
    /// The node's name.
    pub fn name(&self) -> &Name {
        &self.cx.endpoint.name
    }

    /// Whether these are the cluster keys that the node has.
    pub fn has_keys(&self, ring: &KeyRing) -> bool {
        self.cx.endpoint.ring.is_same(ring)
    }

    /// Whether the node was started as a witness: it holds the log for others and no state.
    pub fn is_witness(&self) -> bool {
        self.cx.witness
    }

    /// The metric that the program has set, even while the node has stepped down.
    pub fn metric(&self) -> Metric {
        self.steering.metric()
    }

    /// The metric that the leader last published.
    pub fn leader_metric(&self) -> Option<Metric> {
        let leader = self.cx.leader()?;
        if leader == self.cx.endpoint.name {
            return Some(self.cx.metric);
        }
        self.cx.presence.get(&leader).map(|node| node.metric)
    }

    /// This node's copy of the replicated state, which may lag behind the leader's.
    pub fn store(&self) -> &Store {
        &self.cx.store
    }

    /// The voters that this node still waits for to form its cluster.
    pub fn missing_voters(&self) -> Vec<Name> {
        match self.cx.lobby.formation() {
            Some(_) => Vec::new(),
            None => self.cx.lobby.missing(),
        }
    }

    /// The id of the cluster that this node belongs to.
    pub fn cluster_id(&self) -> Option<crate::ClusterId> {
        self.cx.endpoint.cluster_id()
    }

    /// Consensus, for inspection by tests and the simulator.
    pub fn raft(&self) -> Option<&Raft> {
        self.cx.raft.as_ref()
    }

    /// The random id of this run of the node.
    pub fn incarnation(&self) -> Incarnation {
        self.cx.endpoint.incarnation
    }

    #[cfg(test)]
    pub(crate) fn peers(&self) -> &protocol::channel::peers::Peers {
        &self.cx.endpoint.peers
    }

    /// The node's role in consensus; `None` while its cluster is not formed.
    pub fn role(&self) -> Option<Role> {
        self.cx.role()
    }

    /// The newest term that the node has taken part in.
    pub fn term(&self) -> Term {
        self.cx.term()
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<Name> {
        self.cx.leader()
    }

    /// Whether the node belongs to a cluster, either according to its disk or because it has formed or joined one
    /// since.
    pub fn is_formed(&self) -> bool {
        self.cx.is_formed()
    }

    /// The members of the cluster, as this node knows them.
    pub fn members(&self) -> Members {
        self.cx.members()
    }

    /// Whether this cluster gives votes to new nodes by itself.
    ///
    /// It does if one node created it, or if it was restored or recovered and this node runs with `--auto`.
    pub fn grows(&self) -> bool {
        self.cx.grows()
    }

    /// How long a message to another node, a write to a disk and the answer take, as lately measured.
    pub fn commit_time(&self) -> Duration {
        self.cx.commit_time()
    }

    /// The timeout of an election or a transfer.
    pub fn campaign_timeout(&self) -> Duration {
        self.cx.campaign_timeout()
    }

    /// Whether a whole site is connecting, and no other node waits for this one. A new session would only add to the load.
    pub fn expects_slow_broker(&self) -> bool {
        self.cx.expects_slow_broker()
    }

    /// How long messages may wait to be read together. Waking up for each one costs more than handling it.
    pub fn read_pause(&self) -> Duration {
        self.cx.read_pause(self.name_probe.is_under_way())
    }

    /// The addresses that other nodes have announced since the last call, if this node has any itself.
    pub fn take_announced(&mut self) -> Vec<Announced> {
        self.cx.endpoint.take_announced()
    }

    /// Whether the cluster has a member with this node id; `None` while this node is in no cluster.
    pub fn has_member(&self, key: raft::NodeKey) -> Option<bool> {
        self.cx.raft.is_some().then(|| self.cx.is_member(key))
    }

    /// Whether the node has stopped, and needs no further steps.
    pub fn has_stopped(&self) -> bool {
        self.cx.phase == Phase::Stopped
    }

    /// When to renew leases, if the leader gathers keep-alives.
    pub fn gatherings(&self) -> Option<Gatherings> {
        self.cx.requests.gatherings()
    }

    /// The nodes that are online by this node's copy of the state. The list is empty on a witness, and while a member
    /// runs a build that does not know it.
    pub fn agreed(&self) -> &Agreed {
        self.roll_call.agreed()
    }

    /// The last [`Input::SetAvailability`](crate::Input::SetAvailability).
    pub fn availability(&self) -> Availability {
        self.steering.availability()
    }

    /// The last [`Input::SetInterest`](crate::Input::SetInterest).
    pub fn interest(&self) -> Interest {
        self.steering.interest()
    }

    /// The last [`Input::SetWork`](crate::Input::SetWork).
    pub fn work(&self) -> &WorkSummary {
        self.steering.work()
    }

    #[cfg(test)]
    pub(crate) fn successor_at_stop(&self) -> Option<raft::NodeKey> {
        self.steering.successor_at_stop(&self.cx)
    }
}
