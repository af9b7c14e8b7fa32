//! The rules of a consumer that need no I/O. The library's `messaging` module runs them.

mod losses;

pub use losses::{LossCounter, Losses};
