//! Implements `--address`, a floating IP address that only the active machine has.
//!
//! The address is added with a short lifetime and refreshed while the claim is renewed, so the
//! kernel removes it even if all our processes die. With a short claim, the address could outlive
//! the claim. The active machine then stores the difference in a key, which it deletes once it has
//! removed the address itself. A successor that finds the key waits that long.
//!
//! - `floating` manages the addresses during a claim, and `held` performs one refresh. Start there.
//! - `spec` parses the flag, `lifetime` and `schedule` compute the timing, and `frames` encodes ARP
//!   and neighbour discovery. These do no I/O.
//! - `netlink` and `route` send requests to the kernel, and `changes` receives its notifications.
//! - `neighbours` announces addresses and listens for conflicts.
//! - `interface` finds the interface for an address and checks that it is usable.
//! - `source` keeps broker connections from using a floating address as their source.

mod changes;
mod floating;
mod frames;
mod held;
mod interface;
mod lifetime;
mod neighbours;
mod netlink;
mod route;
mod schedule;
mod source;
mod spec;

pub use floating::{Floating, clear_lingering};
pub use held::remove;
pub use interface::{check_link, find};
pub use source::{own_addresses, source_for};
pub use spec::Address;
