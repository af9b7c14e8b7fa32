//! Direct MQTT connections, which keep a cluster working without its broker.
//!
//! Nodes connect to each other, and a client connects to the node on its machine. `mqtt::direct` implements the
//! protocol. This module decides where to listen and which peers to connect to:
//!
//! - `setting.rs` validates the configured address.
//! - `pass.rs` derives the login keys, and the name under which a client finds its local node.
//! - `listening.rs` runs the listener, and chooses the addresses to announce.
//! - `book.rs` remembers the addresses of other nodes across restarts.
//! - `calling.rs` connects and reconnects to a peer.
//! - `paths.rs` presents all these connections to the replica as one link.

mod book;
mod calling;
mod listening;
pub(crate) mod pass;
pub(crate) mod paths;
pub(crate) mod setting;
