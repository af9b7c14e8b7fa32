//! Direct paths: MQTT between nodes without the broker, and from a client to the node on its machine.
//!
//! `mqtt::direct` has the protocol. This module decides where to listen and whom to call:
//!
//! - `setting.rs`: the address that the user gave, and the rules for it;
//! - `pass.rs`: the keys for the login, and the name under which a client finds its machine's node;
//! - `listening.rs`: the listener, and the addresses to announce;
//! - `book.rs`: the addresses of other nodes, and the file that keeps them over a restart;
//! - `calling.rs`: connecting again and again;
//! - `paths.rs`: all of it as one link of the pure node.

mod book;
mod calling;
mod listening;
pub(crate) mod pass;
pub(crate) mod paths;
pub(crate) mod setting;
