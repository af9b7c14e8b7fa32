//! Internals that `mqraft` and the packages need. These paths may change in any release.

#[cfg(feature = "services")]
pub use ::service::{CheckRules, Tally};
pub use mqtt::input;
pub use raft::AgreedSettings;
#[cfg(feature = "client")]
pub use replica::Survey;
pub use replica::{Excess, KEEP_SESSIONS, LeaseChoice, Queue, reserved, utc};
pub use status::{SERVICES, short_line};
pub use store::leave_to_owner;
pub use tokio::sync::watch;

pub use crate::boxed::{Boxed, boxed};
pub use crate::brokers::client_id::ClientId;
pub use crate::brokers::forbidden_topics::ForbiddenTopics;
pub use crate::brokers::identity::{BrokerKind, EMQX_NODES, SYSTEM_TOPICS, identify};
pub use crate::brokers::session_trial::SessionTrial;
pub use crate::brokers::setup::{checked, plain_session, random, subscriptions};
pub use crate::brokers::topic_watch::{Heard, TopicWatch};
pub use crate::clock::nap;
#[cfg(feature = "coordination")]
pub use crate::coordination::{contender::Progress, lock::queue::check_permits};
pub use crate::fence_command::fence_process_group;
pub use crate::files::abandoned::remove_abandoned;
pub use crate::files::archive::{check_snapshot_path, is_unused_data_dir, replace_file};
pub use crate::files::dir_names::dir_named;
pub use crate::kv::command::TaskEnds;
pub use crate::kv::handle::STALL_TIMEOUT;
pub use crate::log::history::LogLine;
pub use crate::log::outage::{LASTING, Outage};
pub use crate::log::stderr::WarningLimit;
pub use crate::log::{Log, refused};
pub use crate::node::ending::Ending;
pub use crate::node::extension::{Broker, Extension, ExtensionSettings, NodeContext, Step};
pub use crate::node::leadership::FINISH_TIMEOUT;
pub use crate::node::worker::Worker;
pub use crate::runtime::system_state::is_stopping as is_system_stopping;
#[cfg(all(unix, feature = "sync-dir"))]
pub use crate::service::files::{Pause, PlannedChoice, Program, mark_added, size_warning};
#[cfg(feature = "services")]
pub use crate::service::resources::ServiceResources;
pub use crate::terms::{Language, in_own_terms};
pub use crate::watchdog::{
    Running, STUCK_EXIT_CODE, Waiting, Watchdog, Watched, on_process_ending,
};
pub use replica::WorkState;

/// The node's clocks, which follow virtual time in tests.
pub mod clock {
    pub use crate::clock::{now, since_epoch, wait_until};
}

/// Tells a node that it will be shut down once the machine's services have stopped. It no longer fences or outvotes
/// its peer, which would leave both machines down.
pub fn announce_shutdown(node: &crate::RaftNode) {
    node.shared().work().history.on_stopping();
    node.wake();
}

/// Adds a warning to a node's log.
pub fn warn(node: &crate::RaftNode, line: &str) {
    node.logger().warn(line);
}

/// Reports that a consumer has failed, for a package that drops its `consume`.
pub fn fail_consumer(node: &crate::RaftNode, name: &str) {
    node.on_work_failed(Some(name));
}

/// Declares that a handler never blocks its thread, which saves a switch of threads on a runtime with one worker.
#[cfg(feature = "consumers")]
pub fn never_blocks(
    mut options: crate::consumer::ConsumeOptions,
) -> crate::consumer::ConsumeOptions {
    options.never_blocks = true;
    options
}

/// Stops the clock of a handler's timeout until the result is dropped, for a package whose program is not ready yet.
#[cfg(feature = "consumers")]
pub fn pause_timeout(out: &crate::consumer::Output) -> impl Send + use<> {
    out.pause_timeout()
}

/// Returns the leadership under which a package's handler runs.
#[cfg(feature = "consumers")]
pub fn leadership_of(out: &crate::consumer::Output) -> Option<std::sync::Arc<crate::Leadership>> {
    out.leadership()
}

/// Returns the watchdog of the work that this node runs as the leader.
pub fn watchdog_of(node: &crate::RaftNode) -> Watchdog {
    node.shared().watchdog.clone()
}

/// Returns a new watchdog, for the work under a package's locks and elections.
pub fn new_watchdog(kv: &crate::kv::Kv) -> Watchdog {
    kv.watchdog()
}

/// Returns whether a data directory holds a formed cluster. This blocks.
pub fn holds_cluster(data_dir: &std::path::Path) -> bool {
    crate::files::archive::peek(data_dir).is_some()
}
