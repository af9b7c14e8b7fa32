//! Turning the fuzzer's bytes into inputs, for all targets.

mod message;
mod reader;

pub use message::{answer, message, sessions};
pub use reader::Reader;
