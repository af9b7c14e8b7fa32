//! One handle to a cluster, for code that works alike through a node and through a client.

use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::node::RaftNode;

/// How long a node may take to say that it leads, on a fast link.
const LEADER_WAIT: Duration = Duration::from_secs(1);

/// Either a [`RaftNode`] or a [`Client`], for code that works with both. Cloning is cheap.
///
/// ```no_run
/// use raft_over_mqtt::Cluster;
///
/// async fn open_door(cluster: impl Into<Cluster>) -> raft_over_mqtt::Result<()> {
///     cluster.into().kv().put("door", "open").await?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
pub enum Cluster {
    /// A node in this process.
    Node(RaftNode),
    /// A client in this process.
    Client(Client),
}

/// The leader of a cluster, from [`Cluster::leader`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Leader {
    /// The leader's name.
    pub name: String,
    /// The term in which it leads.
    pub term: u64,
    /// The leader's metric, or 0 if it has none.
    pub metric: f64,
}

impl From<RaftNode> for Cluster {
    fn from(node: RaftNode) -> Cluster {
        Cluster::Node(node)
    }
}

impl From<Client> for Cluster {
    fn from(client: Client) -> Cluster {
        Cluster::Client(client)
    }
}

impl Cluster {
    /// Returns the MQTT client for the program's own messages.
    pub fn messaging(&self) -> crate::messaging::Messaging {
        match self {
            Cluster::Node(node) => node.messaging(),
            Cluster::Client(client) => client.messaging(),
        }
    }

    /// Returns a handle to the key-value store.
    pub fn kv(&self) -> Kv {
        match self {
            Cluster::Node(node) => node.kv(),
            Cluster::Client(client) => client.kv(),
        }
    }

    /// Returns the current leader, if one is known. No quorum confirms the answer, so it may be outdated.
    ///
    /// # Errors
    /// [`Error::Closed`] once the client is closed.
    pub async fn leader(&self) -> Result<Option<Leader>> {
        Ok(match self {
            Cluster::Node(node) => {
                let status = node.status();
                status.leader.map(|name| Leader {
                    name,
                    term: status.term,
                    metric: status.leader_metric.unwrap_or_default(),
                })
            }
            Cluster::Client(client) => {
                let status = client.leading(client.status_wait(LEADER_WAIT)).await?;
                status.map(|status| Leader {
                    metric: status.metric_if_set().unwrap_or_default(),
                    name: status.node,
                    term: status.term,
                })
            }
        })
    }

    /// Returns the reason why there is no connection to a broker, or `None` while there is one.
    #[doc(hidden)]
    pub fn broker_fault(&self) -> Option<String> {
        match self {
            Cluster::Node(node) => {
                (!node.status().connected).then(|| "this node has no session".to_owned())
            }
            Cluster::Client(client) => client.broker_fault(),
        }
    }

    /// Waits until the node has stopped. For a client, this never returns.
    ///
    /// # Errors
    /// Returns the error that stopped the node.
    pub async fn stopped(&self) -> std::result::Result<(), Arc<Error>> {
        match self {
            Cluster::Node(node) => node.stopped().await,
            Cluster::Client(_) => std::future::pending().await,
        }
    }

    /// Shuts the node down, or closes the client, for all handles.
    ///
    /// # Errors
    /// As [`RaftNode::shutdown`].
    pub async fn close(self) -> Result<()> {
        match self {
            Cluster::Node(node) => node.shutdown().await,
            Cluster::Client(client) => {
                client.close().await;
                Ok(())
            }
        }
    }
}
