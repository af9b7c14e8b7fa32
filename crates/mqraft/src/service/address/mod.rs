//! `--address`: an IP address that only the holder of the claim has.
//!
//! The address is added with a short lifetime and refreshed while the claim is renewed, so the kernel removes it even if
//! every process of ours is dead. Under a short claim that can take longer than the claim lasts. The holder then leaves a
//! key that says by how much, and deletes it when it has removed the address itself. A successor that finds the key waits.
//!
//! `spec.rs` reads the flag, `lifetime.rs` has the times, `interface.rs` finds the interface and judges its link,
//! `netlink.rs` speaks to the kernel, `announce.rs` to the neighbours, and `floating.rs` does these in order.

mod announce;
mod floating;
mod interface;
mod lifetime;
mod netlink;
mod spec;

pub(super) use floating::{Floating, clear_lingering, remove};
pub(super) use interface::{check_link, find};
pub(crate) use spec::Address;
