//! The processes that `mqraft run` starts, guards and stops.

mod demotion;
mod descendants;
mod kinds;
mod stdin;
pub(crate) mod watchdog;
