//! Durable storage for a node's log, term, vote, latest snapshot and identity.
//!
//! Raft is safe only if votes and acknowledged entries survive a power cut. [`Store::write`]
//! therefore returns only after one `fdatasync` has covered the whole batch, and [`Store::open`]
//! recovers every write that returned. An interrupted write is recovered completely or not at all.
//! The log is truncated only where the bytes prove that a write was never acknowledged. Any other
//! damage is an error that gives its location, and is never repaired automatically.
//!
//! The store assumes that 512-byte sector writes and renames are atomic, and that `fdatasync`
//! really persists data. After a failed write or sync it refuses to continue, because the page
//! cache may have dropped the data. It also refuses a directory that is in use, belongs to another
//! node or has a newer format. It contains no consensus logic.
//!
//! ```text
//! Store ── write ─→ record (CBOR) ─→ frame (checksums, one a batch) ─→ segment files wal-…
//!   │                                 └ judges: end, torn or rot?
//!   ├── snapshots snap-… (`saving.rs`) recover: frames → ledger + entries → raft::Durable
//!   └── identity
//! everything above ─→ trait Disk ─→ RealDisk, or CrashDisk in the simulator
//! ```
//!
//! Start with [`Store`]. Then read `frame.rs`, which tells torn writes from corruption, and
//! `recover.rs`. `docs/internals/disk.md` describes the format, and why this is not an embedded
//! database.
//!
//! # Example
//!
//! ```
//! use raft::{HardState, NodeKey, Persist, PersistSeq, Term};
//! use store::{CrashDisk, Store, StoreOptions};
//!
//! let disk = CrashDisk::new(7);
//! let options = StoreOptions::new("gateway-1", "plant");
//! let (mut store, _) = Store::open(disk.clone(), &options, || NodeKey(1))?;
//! let vote = HardState { term: Term(2), voted_for: Some(NodeKey(1)), ..HardState::default() };
//! let written = store.write(&[Persist {
//!     seq: PersistSeq(1),
//!     hard_state: Some(vote),
//!     ..Persist::default()
//! }])?;
//! assert_eq!(written, PersistSeq(1));
//!
//! disk.crash();
//! let (_, recovered) = Store::open(disk, &options, || unreachable!("not fresh"))?;
//! assert_eq!(recovered.durable.hard_state, vote);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[cfg(feature = "simulation")]
mod crash;
mod directory;
mod disk;
mod error;
mod files;
mod frame;
#[cfg(fuzzing)]
pub mod fuzzing;
mod give_up;
mod identity;
mod ledger;
mod plan;
mod record;
mod recover;
mod saving;
mod segment;
mod snapshot;
mod store;
mod sys;
mod unsynced;

#[cfg(feature = "simulation")]
pub use crash::{Counts, CrashDisk, CrashFile, Crashed};
pub use disk::{Disk, DiskFile, LOCK, RealDisk, RealFile};
pub use error::{OpenError, WriteError};
pub use give_up::give_up;
pub use identity::Identity;
pub use recover::TornTail;
pub use store::{Recovered, Store, StoreOptions};
pub use sys::{leave_to_owner, rename};
pub use unsynced::UnsyncedWrites;
