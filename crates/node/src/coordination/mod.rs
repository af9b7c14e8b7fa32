//! Locks, semaphores, named elections, barriers and work sharing.
//!
//! All of these are held under a [`Session`], which is a lease that renews itself. If the process dies or is cut off,
//! the lease expires and whatever it held passes to the next in line. They work on any node or client, not only on the
//! leader.
//!
//! ```no_run
//! use std::time::Duration;
//! use raft_over_mqtt::coordination::Session;
//!
//! # async fn run_the_press(token: u64) {}
//! # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
//! let session = Session::begin(&node.kv(), Duration::from_secs(5)).await?;
//! let lock = session.lock("press-7").await?;
//! tokio::select! {
//!     () = run_the_press(lock.token().value()) => {}
//!     () = lock.lost() => println!("the lock was lost"),
//! }
//! lock.release().await
//! # }
//! ```
//!
//! | To | Use |
//! |---|---|
//! | hold a lock or one permit of a semaphore | [`Session::lock`], [`Session::semaphore`] |
//! | run each of several tasks on one machine at a time | [`Kv::while_elected`](crate::kv::Kv::while_elected) |
//! | keep waiting for a lock through outages | [`Contender`] |
//! | wait until several processes are ready | [`Session::barrier`] |
//! | divide shards among processes | [`Session::work`] |

// These come first in the API reference: see `lib.rs`.
pub(crate) mod contender;
pub(crate) mod lock;

mod barrier;
pub(crate) mod session;
mod supervised;
mod work;

#[doc(inline)]
pub use raft::Time;

pub use crate::clock::{now, sleep_until};
pub use crate::coordination::contender::{Claim, Contender};
pub use crate::coordination::lock::{Fence, Held, LockToken, MAX_LOCK_NAME};
pub use crate::coordination::session::Session;
pub use crate::coordination::work::{Assignment, Work};
