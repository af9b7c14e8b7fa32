//! Runs a node on tokio.
//!
//! The `replica` crate holds a node's logic, and performs no I/O. This module connects it to the network, the clock and
//! the disk. `start.rs` checks the settings and opens the data directory, `driver.rs` is the event loop, and
//! `writer.rs` writes to disk on a separate thread. The loop leaves the brokers to `broker_sessions.rs`, and
//! what the handles see to `status_publisher.rs`.

mod broker_mark;
mod broker_sessions;
pub(crate) mod disk_watch;
pub(crate) mod driver;
pub(crate) mod from_clients;
mod idle_runtime;
mod inspection;
mod integrations;
mod leader_topic;
#[cfg(target_os = "linux")]
mod resume_file;
#[cfg(not(target_os = "linux"))]
mod resume_file {
    use replica::Resumption;

    pub(crate) enum ResumeFile {}

    impl ResumeFile {
        pub(crate) fn open(_: &std::path::Path, _: raft::NodeKey) -> Option<ResumeFile> {
            None
        }

        pub(crate) fn stored(&self) -> Resumption {
            match *self {}
        }

        pub(crate) fn store(&mut self, _: Resumption) {}
    }
}
mod service_topics;
pub(crate) mod start;
mod status_publisher;
pub(crate) mod system_state;
mod timing;
#[cfg(target_os = "linux")]
pub(crate) mod volatile_dir;
#[cfg(not(target_os = "linux"))]
pub(crate) mod volatile_dir {
    pub(crate) fn is_memory(_: &std::path::Path) -> bool {
        false
    }

    pub(crate) fn warning(_: &std::path::Path) -> Option<String> {
        None
    }
}
pub(crate) mod writer;
