//! The second subscription of the leader and the next leaders, which fills their buffers.
//!
//! It has QoS 0 and a clean session, so the broker delivers messages, marks and reports to every node in one order, and
//! queues nothing for it. `crates/replica/src/consumer/buffer.rs` has the rules.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use mqtt::Incoming;
use raft::Time;
use replica::consumer::{Answers, Buffer};
use replica::{ActiveNode, PresenceRole};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::consume::Consumer;
use crate::messaging::message::checksum;
use crate::mutex::lock;

/// The ends of the consumer's topics for marks, which its session receives too, and for reports.
pub(super) const MARKS: &str = "-marks";
pub(super) const REPORTS: &str = "-reports";

pub(super) const BUFFER_LIMIT: usize = 64 << 20;

/// How many standbys listen.
pub(super) const STANDBYS: usize = 2;

/// How long the broker may take to return a mark, and the same in commit times.
const ECHO_TIMEOUT: Duration = Duration::from_secs(2);
const ECHO_COMMITS: u32 = 6;

/// What the listening task shares with the leader's connection.
pub(super) struct Listener {
    state: Mutex<State>,
    changed: Notify,
    pub(super) must_reconnect: Notify,
}

pub(super) struct State {
    pub(super) buffer: Buffer<Incoming>,
    /// Whether the broker lets this node use the topics of marks and reports, once that is known.
    pub(super) has_access: Option<bool>,
    /// Whether a mark that is published now will be heard.
    pub(super) is_subscribed: bool,
    /// The term in which this node has last handled messages without reporting them.
    pub(super) unreported_term: Option<u64>,
    /// When the buffer's latest start came.
    pub(super) started_at: Time,
    /// The answers of the standbys, while this node waits for them.
    pub(super) answers: Option<Answers>,
}

/// Returns the checksum and the size of a message.
pub(super) fn measure(message: &Incoming) -> (u32, usize) {
    let size = message.topic.len() + message.payload.len() + message.properties.size();
    (checksum(&message.topic, &message.payload), size)
}

impl Listener {
    pub(super) fn new() -> Listener {
        Listener {
            state: Mutex::new(State {
                buffer: Buffer::new(BUFFER_LIMIT),
                has_access: None,
                is_subscribed: false,
                unreported_term: None,
                started_at: Time(0),
                answers: None,
            }),
            changed: Notify::new(),
            must_reconnect: Notify::new(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Waits until `holds`, which must not depend on single messages. Returns false if the deadline passes first.
    pub(super) async fn wait_for(&self, deadline: Instant, holds: impl Fn(&State) -> bool) -> bool {
        loop {
            let changed = self.changed.notified();
            if holds(&self.state()) {
                return true;
            }
            if timeout_at(deadline, changed).await.is_err() {
                return false;
            }
        }
    }

    /// Gives up a connection that has missed a mark.
    pub(super) fn reconnect(&self) {
        self.on_interrupted();
        self.must_reconnect.notify_one();
    }

    pub(super) fn on_interrupted(&self) {
        self.update(|state| {
            state.buffer.on_interrupted();
            state.is_subscribed = false;
        });
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_waiters();
    }
}

impl Consumer {
    /// Whether the options, the filters and the broker allow a second subscription.
    ///
    /// One to a filter such as `$share/…` would take messages away from the session. A broker that does not number messages
    /// in sequence does not show where it has dropped some, and may keep no order between topics.
    pub(super) fn may_listen(&self) -> bool {
        self.options.standbys_listen
            && self.filters.iter().all(|it| !it.starts_with('$'))
            && self.traits().keeps_ids.get() != Some(&false)
    }

    /// Waits a while for the listener to find out whether the node can report, and to resume if any buffer may have messages.
    pub(super) async fn await_listener(&self) {
        let is_alone = self.count_standbys() == 0;
        let is_ready = |state: &State| match state.has_access {
            Some(true) => {
                state.buffer.is_on()
                    || state.buffer.is_empty() && is_alone
                    || state.is_subscribed && state.buffer.is_full()
            }
            access => access.is_some(),
        };
        let deadline = self.echo_deadline();
        self.listener.wait_for(deadline, is_ready).await;
        // A merge needs the result of this test, which may still be running in a new process.
        let may_merge = {
            let state = self.listener.state();
            state.is_subscribed && !(state.buffer.is_empty() && is_alone)
        };
        if may_merge {
            let _ = timeout_at(deadline, self.traits().await_id_test()).await;
        }
    }

    /// Returns the nodes that are online and could lead, except for this one of them.
    pub(super) fn candidates(&self, except: Option<&str>) -> Vec<ActiveNode> {
        let mut nodes = self.node.presence_manager().active_nodes();
        nodes.retain(|it| {
            let can_lead = !matches!(it.role(), PresenceRole::Witness | PresenceRole::Legacy);
            can_lead && Some(it.name.as_str()) != except
        });
        nodes
    }

    /// Returns how many other nodes should be listening.
    pub(super) fn count_standbys(&self) -> usize {
        self.candidates(Some(self.node.name())).len().min(STANDBYS)
    }

    /// Nodes with different filters hear different messages.
    pub(super) fn filters_checksum(&self) -> u32 {
        crc32fast::hash(self.filters.join("\0").as_bytes())
    }

    pub(super) fn echo_deadline(&self) -> Instant {
        Instant::now() + ECHO_TIMEOUT.max(ECHO_COMMITS * self.node.kv().commit_time())
    }
}
