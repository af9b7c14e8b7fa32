//! Tells operators and other MQTT clients about this node and its cluster.
//!
//! `status.rs` and `hint.rs` maintain the retained status and `leader` messages. `poll.rs` collects the statuses of the
//! other nodes, `paths.rs` tests the paths between them, and `consumers.rs` reports on the consumers.

mod consumers;
mod hint;
mod paths;
mod poll;
mod status;

use crate::context::Context;
use crate::interface::Config;
use consumers::MissingConsumers;
use hint::LeaderHint;
use paths::Site;
use poll::Poll;
use status::RetainedStatus;

pub use consumers::KEEP_SESSIONS;
pub(crate) use hint::Leadership;

/// What this node has published, and what it has learned for its reports.
#[derive(Default)]
pub(crate) struct Announcer {
    /// The program's version.
    version: String,
    /// The URLs of the node's brokers, in the order of their links.
    brokers: Vec<String>,
    status: RetainedStatus,
    hint: LeaderHint,
    missing: MissingConsumers,
    site: Site,
    poll: Poll,
}

impl Announcer {
    pub(crate) fn new(config: &Config) -> Announcer {
        Announcer {
            version: config.version.clone(),
            brokers: config.brokers.clone(),
            status: RetainedStatus::new(),
            site: Site::new(config.machine),
            ..Announcer::default()
        }
    }

    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// A session has begun, so both retained messages are published in it.
    pub(crate) fn on_connected(&mut self, cx: &Context, was_cut_off: bool) {
        self.hint.missing_since = Some(cx.now);
        if let Some(raft) = cx.raft.as_ref().filter(|raft| was_cut_off && raft.leads()) {
            self.hint.doubtful_until = Some(cx.now + raft.configuration().settings.lease());
        }
        self.hint.published = None;
        self.skip_status_gap(cx.now);
    }

    /// The cluster key has changed, so both retained messages are signed again.
    pub(crate) fn on_keys_changed(&mut self) {
        self.status.published = None;
        self.hint.published = None;
    }
}
