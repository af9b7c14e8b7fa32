//! The rules of a consumer that need no I/O. The library's `messaging` module runs them.

mod attempts;
mod batch_size;
mod buffer;
mod losses;
mod merge;
#[cfg(test)]
mod model;
mod pieces;
mod receipts;
mod signal;

pub use attempts::{Attempt, Attempts, Plan, pause_after};
pub use batch_size::BatchSize;
pub use buffer::{Buffer, Contents};
pub use losses::{LossCounter, Losses};
pub use merge::{Merge, Merged};
pub use pieces::{Answers, cut_into_pieces};
pub use receipts::{Judgement, Receipt, Receipts};
pub use signal::{Done, Report, Reporter, Request, Signal};

/// How many packet ids there are. After the last comes 1.
const IDS: u32 = u16::MAX as u32;

/// How many steps lead from one packet id to another.
fn distance(from: u16, to: u16) -> u32 {
    (IDS + u32::from(to) - u32::from(from)) % IDS
}
