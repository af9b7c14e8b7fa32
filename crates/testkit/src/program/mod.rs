//! Runs the `mqraft` program in tests and benchmarks.
//!
//! [`Bench`] runs command lines as a user types them. [`Nodes`] is a whole cluster whose nodes are killed and started
//! again. Both start a [`Process`].

mod bench;
mod browser;
pub mod http;
pub mod machines;
mod nodes;
pub mod page;
mod process;
pub mod recorded;
#[cfg(target_os = "linux")]
pub mod terminal;
mod usage;
pub mod writer;

pub use bench::{Answer, Bench, VOTERS, client};
pub use browser::Browser;
pub use nodes::{Node, Nodes, Report, Status};
pub use process::{
    Process, children_of, is_dead, logs_of, take_node, todays_program, written_so_far,
};
pub use usage::Usage;
