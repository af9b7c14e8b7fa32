//! Publish and subscribe, and handle messages on the leader without losing any in a failover.
//!
//! [`RaftNode::consume`](crate::RaftNode::consume) runs a handler for each message, on one node at a time:
//!
//! ```no_run
//! # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
//! node.consume("alarms", ["sensors/#"], async |message, out| {
//!     out.publish("alarms/high", message.payload).await
//! })
//! .await
//! # }
//! ```
//!
//! [`Messaging`] is an ordinary MQTT client, which works on every node, and also without one:
//!
//! ```no_run
//! # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
//! let mqtt = node.messaging();
//! let mut pings = mqtt.subscribe("ping/+").await?;
//! while let Some(ping) = pings.next().await {
//!     mqtt.publish("pong", ping.payload).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Both use connections of their own, so their traffic does not queue in front of the cluster's heartbeats. The cluster
//! key does not protect these messages. `docs/messaging.md` is the guide, and says how to set the broker up.
//!
//! # Connections
//!
//! Each consumer has up to two connections. [`Messaging`] has one, and so has each subscription whose filter overlaps another.
//! Messaging is therefore refused if the broker allows a user only one connection (Mosquitto's
//! `use_username_as_clientid`), or the node has [`one_session`](crate::NodeBuilder::one_session). If the user name
//! comes from a certificate, that cannot be detected, and the log reports repeated disconnects instead.
//!
//! A message must cross the link within a minute, or within the keep-alive if that is longer. A silent broker is given
//! up after the same time, or within a second or two once another connection of the node has had to reconnect.
//!
//! # Watching a consumer
//!
//! [`RaftNode::health`](crate::RaftNode::health) returns a [`ConsumerStatus`] for each consumer, unless the leader has
//! version 0.4. For metrics, add a `mqraft node --http` to the cluster, which leaves the lead to nodes with consumers.
//!
//! The lead moves to a node that can run all of the leader's work and more, such as a further consumer or filter. The
//! other nodes then show `lacks work` as their metric, which is `5e307` in JSON. If a consumer fails on all nodes, the
//! lead moves only when another node's back-off has passed.
//!
//! # Testing a consumer
//!
//! The broker of `testing::TestCluster` keeps sessions until `stop_broker()`. This test publishes while there is no
//! leader:
//!
//! ```
//! use raft_over_mqtt::{Result, testing::TestCluster};
//!
//! #[tokio::main] // in your tests: #[tokio::test]
//! async fn main() -> Result<()> {
//!     let mut cluster = TestCluster::start(["a", "b", "c"]).await;
//!     for node in cluster.nodes() {
//!         tokio::spawn(async move {
//!             node.consume("echo", ["in"], async |message, out| {
//!                 out.publish("out", message.payload).await
//!             })
//!             .await
//!         });
//!     }
//!     cluster.wait_for_consumer("echo").await;
//!     let mqtt = cluster.client().await.messaging();
//!     let mut echoes = mqtt.subscribe("out").await?;
//!     cluster.kill(cluster.leader().await.name());
//!     mqtt.publish("in", "hello").await?;
//!     assert_eq!(echoes.next().await.unwrap().text(), "hello");
//!     Ok(())
//! }
//! ```

mod backlog;
mod client;
mod connection;
mod endpoint;
pub(crate) mod filter;
pub(crate) mod message;
mod subscription;
pub(crate) mod time_slice;
pub(crate) mod traits;
mod will;

#[doc(inline)]
pub use mqtt::{Properties, Qos};
#[doc(inline)]
pub use replica::ConsumerStatus;

pub use self::client::Messaging;
pub(crate) use self::endpoint::Endpoint;
pub use self::message::{Message, PublishOptions};
pub use self::subscription::Subscription;
pub use self::will::LastWill;
#[cfg(feature = "consumers")]
pub use crate::consumer::{ConsumeOptions, Output};
pub use crate::error::messaging::{MessagingError, NotNow};

/// How many bytes of messages may wait for one subscription or consumer.
pub(crate) const BUFFER_BYTES: usize = 32 << 20;
