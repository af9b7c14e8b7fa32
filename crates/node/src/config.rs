//! Types and defaults for the settings of [`NodeBuilder`](crate::NodeBuilder), [`Mqtt`](crate::Mqtt) and
//! [`Client`](crate::Client).
//!
//! This node connects over TLS, encrypts its messages with a cluster key, and hands over to a better metric after two
//! seconds:
//!
//! ```no_run
//! use std::time::Duration;
//! use raft_over_mqtt::config::HandOver;
//! use raft_over_mqtt::{KeyFile, Mqtt, RaftNode};
//!
//! # async fn example() -> raft_over_mqtt::Result<()> {
//! let mqtt = Mqtt::new("mqtts://broker.example")?.credentials("plant-a", "secret");
//! let node = RaftNode::initialize(mqtt, "gw-1")
//!     .voters(["gw-1", "gw-2", "gw-3"])
//!     .data_dir("/var/lib/my-program")
//!     .keys(KeyFile::read("cluster.key".as_ref())?.ring())
//!     .hand_over(Some(HandOver { hold: Duration::from_secs(2), ..HandOver::default() }))
//!     .start()
//!     .await?;
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use mqtt::Version;
#[doc(inline)]
pub use replica::{Autopilot, Failover, HandOver, KeyRing};

pub use crate::log::LogFunction;
pub use crate::node::builder::{DEFAULT_CLUSTER, DEFAULT_PREFIX, REQUEST_TIMEOUT};
pub use crate::timeout::Timeout;
