//! MQTT between nodes without a broker in between, and from a client to a node.
//!
//! ```text
//!   client ── MQTT 3.1.1 ──► hub of a ◄══ one connection ══► hub of b ◄── client
//!                              │                                │
//!                            node a                           node b
//! ```
//!
//! Each node has a [`Hub`]. To a client that is a small broker. Two hubs are equals, whichever has connected: each
//! subscribes at the other to what its node and its clients want, and passes on what these publish. A hub passes nothing
//! from one hub to another, so no message can circle, and it retains nothing.
//!
//! Every connection begins with a login in which both ends prove that they hold the cluster key. Like a broker, the path
//! is trusted with nothing: the messages on it are sealed or signed.
//!
//! Read on in `login`, then `gate` (what a stranger can cost), `router` (the rules, without I/O) and `hub`.

#[cfg(any(test, fuzzing))]
pub(crate) mod checker;
pub(crate) mod dial;
mod gate;
mod hub;
pub(crate) mod login;
mod packets;
mod router;
#[cfg(test)]
mod tests;

pub use dial::is_listening;
pub use gate::Listener;
pub use hub::{Hub, Met};
pub use login::{Keys, Pass};
pub use router::{BROKER_WAIT, HubEvent, HubSetup, Peer};
