//! Helpers that turn the fuzzer's raw bytes into structured inputs for the fuzz targets.

mod message;
mod reader;

pub use message::{answer, message, sessions};
pub use reader::Reader;
