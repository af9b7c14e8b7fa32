//! `--address`: an IP address that only the holder of the claim has.
//!
//! The address is added with a short lifetime and refreshed while the claim is renewed, so the kernel removes it even if
//! every process of ours is dead. Under a short claim that can take longer than the claim lasts. The holder then leaves a
//! key that says by how much, and deletes it when it has removed the address itself. A successor that finds the key waits.
//!
//! - `spec`, `lifetime`, `schedule`, `frames`: the flag, the times, when to announce and probe, and with which bytes; pure;
//! - `netlink` and `route`, `changes`, `neighbours`: requests to the kernel, its notifications, and the sockets on the link;
//! - `interface`: where an address belongs, and whether it can be used there;
//! - `held`, `floating`: one refresh, and all of them during a claim;
//! - `source`: keeping sessions with a broker off these addresses.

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

pub(super) use floating::{Floating, clear_lingering};
pub(super) use held::remove;
pub(super) use interface::{check_link, find};
pub(crate) use source::{own_addresses, source_for};
pub(crate) use spec::Address;
