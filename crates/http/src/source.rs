//! The cluster that is shown: through a node of this process, or a client's connection.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use raft_over_mqtt::admin::{ClusterFacts, ClusterVerdict};
use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::service::ServiceStatus;
use raft_over_mqtt::{Client, Cluster, RaftNode, Result};

/// Connects as a client.
pub type Connect =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<Client>> + Send>> + Send + Sync>;

/// The cluster's keys as they are now, where they can change.
pub type Keys = Arc<dyn Fn() -> Option<KeyRing> + Send + Sync>;

/// Where everything that is shown comes from.
#[derive(Clone)]
pub enum Source {
    /// A node of this process.
    Node {
        /// The node.
        node: RaftNode,
        /// The node id.
        name: String,
        /// Asks the other nodes how they are, while the dashboard is open. `None` where the broker lets the node
        /// have no session beside its own.
        connect: Option<Connect>,
        /// For that connection.
        keys: Keys,
    },
    /// A connection to a cluster.
    Client(Client),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Node { name, .. } => f.debug_tuple("Node").field(name).finish(),
            Source::Client(client) => f.debug_tuple("Client").field(client).finish(),
        }
    }
}

impl Source {
    pub(crate) fn cluster(&self) -> Cluster {
        match self {
            Source::Node { node, .. } => node.clone().into(),
            Source::Client(client) => client.clone().into(),
        }
    }

    /// The name of this process's node.
    pub(crate) fn name(&self) -> Option<String> {
        match self {
            Source::Node { name, .. } => Some(name.clone()),
            Source::Client(_) => None,
        }
    }

    /// The reason why this process cannot reach a leader, if it knows one without asking.
    pub(crate) fn missing(&self) -> Option<&'static str> {
        let status = match self {
            Source::Node { node, .. } => node.status(),
            Source::Client(client) => return (!client.is_connected()).then_some("no broker"),
        };
        match (status.connected, status.role, &status.leader) {
            (false, _, _) => Some("no broker"),
            (_, None, _) => Some("the cluster is not formed"),
            (_, _, None) => Some("no leader"),
            _ => None,
        }
    }

    /// A connection that asks single nodes, if there can be one.
    pub(crate) async fn client(&self) -> Result<Option<Client>> {
        match self {
            Source::Node { connect, .. } => match connect {
                Some(connect) if self.allows_sessions().await => connect().await.map(Some),
                _ => Ok(None),
            },
            Source::Client(client) => Ok(Some(client.clone())),
        }
    }

    /// Whether that connection ends no session of the node.
    pub(crate) async fn allows_sessions(&self) -> bool {
        match self {
            Source::Node { node, .. } => node.allows_sessions().await,
            Source::Client(_) => true,
        }
    }

    /// The keys for that connection, where they can change.
    pub(crate) fn keys(&self) -> Option<KeyRing> {
        match self {
            Source::Node { keys, .. } => keys(),
            Source::Client(_) => None,
        }
    }
}

/// The verdict on these facts and services at this moment.
pub(crate) fn judge(mut facts: ClusterFacts, services: Option<&[ServiceStatus]>) -> ClusterVerdict {
    facts.services = services.map(<[_]>::to_vec);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    facts.verdict(now.as_millis() as u64)
}
