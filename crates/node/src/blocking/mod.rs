//! Leader election, presence, messaging and keys for programs without async.
//!
//! [`NodeBuilder::start_blocking`](crate::NodeBuilder::start_blocking) runs a node on a thread of its own, so your
//! program needs no tokio runtime, and the node keeps working while your threads are busy.
//!
//! ```no_run
//! use std::time::Duration;
//! use raft_over_mqtt::RaftNode;
//!
//! fn main() -> raft_over_mqtt::Result<()> {
//!     let node = RaftNode::elect("mqtt://127.0.0.1", "gw-1")?.cluster("poller").start_blocking()?;
//!     node.try_lead(|leadership| {
//!         while leadership.is_held() {
//!             println!("polling, with {} nodes online", node.active_nodes().len());
//!             leadership.sleep(Duration::from_secs(1));
//!         }
//!         Ok(())
//!     })
//! }
//! ```
//!
//! For anything that this module does not wrap, pass the async call to [`RaftNode::block_on`].

// The wrappers are `inline`, so that only the programs that call them compile the futures behind them.

// This comes first in the API reference: see `lib.rs`.
mod node;

mod changes;
#[cfg(feature = "consumers")]
mod consumer;
mod driver;
mod kv;
mod leadership;
mod messaging;

pub use self::changes::{PresenceChanges, Watch};
#[cfg(feature = "consumers")]
pub use self::consumer::Output;
pub use self::kv::Kv;
pub use self::leadership::Leadership;
pub use self::messaging::{Messaging, Subscription};
pub use self::node::RaftNode;
