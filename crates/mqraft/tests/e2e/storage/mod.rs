//! Tests of the replicated state, its memory use, and full or slow disks.

mod full_disk;
mod full_state;
mod memory;
mod released;
mod slow_disk;
mod state;
mod watches;
