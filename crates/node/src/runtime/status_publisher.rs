//! Publishes the node's status and the list of online nodes to its handles.

use std::time::Duration;

use raft::Time;
use replica::{Metric, Replica};

use crate::clock;
use crate::log::{Claim, ClusterLog};
use crate::node::shared::Shared;
use crate::node::status::Status;
use crate::presence::agreed::AgreedMembers;
use crate::runtime::broker_sessions::BrokerSessions;
use crate::runtime::integrations::Integrations;
use crate::terms::in_own_terms;

/// How old the shown state of the log may be.
const SHOW_INTERVAL: Duration = Duration::from_millis(100);

/// The least time between two updates of the list of online nodes, for each node in it: a longer list costs more.
const SHOW_EACH: Duration = Duration::from_micros(100);

/// The same while no event has shown a change.
const REFRESH_EACH: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct StatusPublisher {
    changed: bool,
    is_leader: bool,
    shown_at: Time,
    /// When the list of online nodes may be updated again.
    nodes_at: Time,
    /// When it may be updated without news.
    refresh_at: Time,
    /// Whether the list may have changed since its last update.
    nodes_late: bool,
}

/// The parts of the driver that a status is made of.
pub(super) struct View<'a> {
    pub(super) replica: &'a Replica,
    pub(super) sessions: &'a BrokerSessions,
    pub(super) shared: &'a Shared,
    pub(super) integrations: &'a mut Integrations,
    pub(super) cluster_log: &'a mut ClusterLog,
    /// Whether a broker or a direct path is up. The last node of a pair may have neither, and not count as cut off.
    pub(super) is_connected: bool,
    pub(super) is_cut_off: bool,
    pub(super) is_stopping: bool,
}

impl StatusPublisher {
    /// Makes this step publish the status.
    pub(super) fn mark_changed(&mut self) {
        self.changed = true;
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.nodes_late.then_some(self.nodes_at)
    }

    /// Publishes changes at once, and the log's progress at intervals.
    pub(super) fn publish(&mut self, node: &mut View<'_>) {
        let is_leader = node.shared.current_lease().is_some();
        let now = clock::now();
        node.cluster_log.time(!node.is_cut_off, now);
        if self.is_leader != is_leader {
            node.log_claim(now);
            node.integrations.on_node_changed();
        }
        let is_news = std::mem::take(&mut self.changed) || self.is_leader != is_leader;
        let stale = now.since(self.shown_at) >= SHOW_INTERVAL;
        self.nodes_late |= is_news;
        if (self.nodes_late || stale && now >= self.refresh_at) && now >= self.nodes_at {
            self.publish_nodes(node, now);
        }
        if !is_news && !stale {
            return;
        }
        self.is_leader = is_leader;
        self.shown_at = now;
        let status = node.status();
        node.cluster_log
            .report_unrepaired(status.trouble.as_deref(), now);
        node.shared.status.send_if_modified(|shown| {
            let changed = *shown != status;
            *shown = status;
            changed
        });
    }

    fn publish_nodes(&mut self, node: &View<'_>, now: Time) {
        self.nodes_late = false;
        let mut nodes = node.replica.active_nodes();
        let each = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        self.nodes_at = now + SHOW_EACH.saturating_mul(each);
        self.refresh_at = now + REFRESH_EACH.saturating_mul(each);
        match nodes.iter().position(|it| it.name == *node.replica.name()) {
            Some(index) => {
                let own = nodes.remove(index);
                node.shared.online.set(
                    own,
                    nodes.into_iter().chain(node.integrations.active_nodes()),
                    node.is_connected,
                );
            }
            None if node.is_cut_off && node.sessions.has_tried() => node.shared.online.disconnect(),
            // The node is starting, or moving to another cluster.
            None => {}
        }
        let agreed = node.replica.agreed();
        node.shared.online.set_agreed(AgreedMembers {
            revision: agreed.revision(),
            nodes: agreed.nodes().cloned().collect(),
        });
    }
}

impl View<'_> {
    /// Logs that the claim to be the only leader began or ended.
    fn log_claim(&mut self, now: Time) {
        let claim = match self.shared.current_lease() {
            Some(lease) => Claim::Held(lease.epoch.token().0),
            None if self.is_stopping => Claim::Stopping,
            None if self.is_cut_off => Claim::CutOff,
            None => Claim::Ended,
        };
        self.cluster_log.claim(&claim, now);
    }

    pub(super) fn status(&self) -> Status {
        let status = self.replica.status();
        let missing = self.replica.missing_voters();
        let legacy = self
            .integrations
            .legacy_status(self.shared.status.borrow().legacy.as_ref());
        Status {
            connected: !self.is_cut_off,
            brokers: self.sessions.brokers(),
            role: self.replica.role(),
            witness: self.replica.is_witness(),
            term: status.term,
            leader: status.leader,
            metric: self.replica.metric().value(),
            leader_metric: self.replica.leader_metric().map(Metric::value),
            is_leader: self.shared.current_lease().is_some(),
            lease: self.replica.raft().map(|it| it.settings().settings.lease()),
            last_index: status.last_index,
            commit_index: status.commit_index,
            applied_index: status.applied_index,
            applied_digest: status.applied_digest,
            voters: status.voters,
            pair: self.replica.pair_status(),
            missing_voters: missing.iter().map(|name| name.to_string()).collect(),
            trouble: status.trouble.as_deref().map(in_own_terms),
            legacy,
        }
    }
}
