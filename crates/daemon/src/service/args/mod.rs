//! The flags of `mqraft run`, which are also the keys of a `[service.NAME]` section.
//!
//! Start with `run.rs`, which turns the flags into settings. A new flag also needs a row in
//! `keys.rs` before a section can use it.

pub mod account;
pub mod keys;
pub(crate) mod kind;
pub(crate) mod placement;
#[cfg(target_os = "linux")]
pub(crate) mod resources;
mod run;

pub use run::RunArgs;
