//! Direct MQTT connections between nodes, or from a client to a node, without a broker.
//!
//! ```text
//!   client ── MQTT 3.1.1 ──► hub of a ◄══ one connection ══► hub of b ◄── client
//!                              │                                │
//!                            node a                           node b
//! ```
//!
//! Each node runs a [`Hub`], which looks like a small broker to a client. Two connected hubs are
//! peers, regardless of which one dialled. Each subscribes at the other on behalf of its node and
//! its clients, and forwards what they publish. A hub never forwards from one hub to another, so
//! messages cannot loop. It keeps no retained messages.
//!
//! Every connection starts with a login in which both ends prove that they hold the cluster key.
//! The connection is still trusted no more than a broker: messages on it are encrypted or signed.
//!
//! Start with `login`. Then `gate` limits connections that have not logged in, `router` has the
//! routing rules, and `hub` does the I/O.

#[cfg(any(test, fuzzing))]
pub(crate) mod checker;
pub(crate) mod dial;
mod gate;
mod hub;
pub(crate) mod login;
mod packets;
mod router;
mod sys;
#[cfg(test)]
mod tests;

pub use dial::is_listening;
pub use gate::Listener;
pub use hub::{Hub, Met};
pub use login::{Keys, Pass};
pub use router::{BROKER_WAIT, HubEvent, HubSetup, Peer};
