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
//! key does not protect these messages. `docs/messaging.md` says what the broker has to allow, and what it can lose.

mod client;
mod connection;
mod consumer;
mod dead_letter;
mod endpoint;
mod exact;
mod filter;
mod handling;
mod idle_check;
mod inbox;
mod loss_watch;
mod message;
mod options;
mod output;
mod recorded_filters;
mod retained;
mod subscription;
mod time_slice;
mod traits;
mod will;
mod window;

#[doc(inline)]
pub use mqtt::{Properties, Qos};
#[doc(inline)]
pub use replica::ConsumerStatus;

pub use self::client::Messaging;
pub(crate) use self::endpoint::Endpoint;
pub use self::message::{Message, MessagingError, PublishOptions};
pub use self::options::ConsumeOptions;
pub use self::output::Output;
pub use self::subscription::Subscription;
pub use self::will::LastWill;

/// How many bytes of messages may wait for one subscription or consumer.
const BUFFER_BYTES: usize = 32 << 20;
