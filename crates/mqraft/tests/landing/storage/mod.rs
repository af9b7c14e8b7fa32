//! The replicated state, and the disks and the memory that hold it.

mod full_disk;
mod full_state;
mod memory;
mod released;
mod slow_disk;
mod state;
mod watches;
