//! Tests of how `mqraft run` starts, supervises and stops processes.

mod demotion;
mod descendants;
mod kinds;
mod stdin;
pub(crate) mod watchdog;
