//! The cluster's verdict and its consumers, for a program's own probe.

use std::time::Duration;

use replica::KeyRange;
use replica::{Availability, ConsumerStatus};
use status::{ClusterVerdict, Level};
use status::{ServiceKeys, ServiceStatus};

use crate::clock;
use crate::error::Result;
use crate::kv::Kv;
use crate::node::RaftNode;
use crate::node::work_monitor::wall_clock;

/// How long the leader may take to list the services, unless the link is slow.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of [`RaftNode::health`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    /// The verdict on the whole cluster, as `mqraft status` gives it.
    pub verdict: ClusterVerdict,
    /// Each consumer's node, progress and losses.
    pub consumers: Vec<ConsumerStatus>,
    /// False while work on this node has failed, is stuck or cannot reach its session.
    ///
    /// Use this for a probe that restarts the process, since it does not depend on other nodes.
    pub is_node_ok: bool,
}

impl Health {
    /// Returns whether nothing in the cluster needs attention.
    pub fn is_ok(&self) -> bool {
        self.verdict.level == Level::Ok
    }
}

/// # Health checks
impl RaftNode {
    /// Asks all nodes how they are, and judges the cluster as `mqraft status` does.
    ///
    /// This takes a few round trips, or a few seconds if a node does not answer. The answers are reused for a second.
    ///
    /// ```no_run
    /// # async fn example(node: raft_over_mqtt::RaftNode) -> raft_over_mqtt::Result<()> {
    /// let health = node.health().await?;
    /// if !health.is_ok() {
    ///     eprintln!("{}", health.verdict);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn health(&self) -> Result<Health> {
        let mut facts = self.cluster_facts().await?;
        let now_ms = wall_clock().as_millis() as u64;
        if facts.verdict(now_ms).level != Level::Down {
            let kv = self.kv().with_timeout_or_longer(SERVICES_TIMEOUT);
            facts.services = kv.read_services().await.ok();
        }
        let verdict = facts.verdict(now_ms);
        let (work, now) = (self.shared().work(), clock::now());
        Ok(Health {
            verdict,
            consumers: facts.consumers,
            is_node_ok: work.availability(now) <= Availability::BackingOff
                && !work.summary(now).has_stopped_consumer(now),
        })
    }
}

impl Kv {
    /// Reads the status of all services. Every node can do that, also without the feature `services`.
    pub(crate) async fn read_services(&self) -> Result<Vec<ServiceStatus>> {
        let prefixes = ServiceKeys::prefixes(None);
        let [queue, records, drains] = prefixes.clone().map(|it| self.list(KeyRange::Prefix(it)));
        let lists = tokio::try_join!(queue, records, drains)?;
        let mut keys = ServiceKeys::default();
        for (prefix, list) in prefixes.iter().zip(<[_; 3]>::from(lists)) {
            keys.replace(prefix, list.pairs);
        }
        Ok(keys.statuses())
    }
}
