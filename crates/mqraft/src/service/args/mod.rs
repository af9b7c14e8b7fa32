//! The flags of a service, which are also the keys of its section in a node's configuration.

pub(crate) mod account;
pub(crate) mod keys;
pub(crate) mod kind;
pub(crate) mod placement;
#[cfg(target_os = "linux")]
pub(crate) mod resources;
mod run;

pub(crate) use run::RunArgs;
