//! A running node: its start, its event loop and the thread that writes to its disk.

mod default_dir;
pub(crate) mod disk_watch;
pub(crate) mod driver;
pub(crate) mod fence;
pub(crate) mod from_clients;
mod idle_runtime;
mod side_files;
pub(crate) mod start;
pub(crate) mod system_state;
mod timing;
pub(crate) mod volatile_dir;
pub(crate) mod writer;
