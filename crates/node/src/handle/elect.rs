//! The settings for programs that only want a leader and presence.

use replica::HandOver;

use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};
use crate::handle::builder::NodeBuilder;
use crate::handle::node::RaftNode;

impl RaftNode {
    /// Configures a node for leader election and presence. `broker` is a URL or an [`Mqtt`].
    ///
    /// Nodes with the same broker find each other, and the one with the lowest [metric](NodeBuilder::metric) leads. Any
    /// number of them has a leader, down to the last one left. A node needs no list of voters and no data directory, and
    /// needs a [cluster key](NodeBuilder::cluster_key) only if the broker is on another machine.
    ///
    /// ```no_run
    /// use raft_over_mqtt::RaftNode;
    ///
    /// # async fn example() -> raft_over_mqtt::Result<()> {
    /// let node = RaftNode::elect("mqtt://127.0.0.1", "gw-1")?.metric(10.0).start().await?;
    /// node.lead(async |leadership| {
    ///     println!("gw-1 leads, with fencing token {}", leadership.token());
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// # What this mode trusts
    ///
    /// The broker must be a single process, neither clustered nor bridged, because it decides which nodes continue when
    /// others are gone. Once the program stores keys, the cluster is never replaced by a new one, so it has a leader only
    /// while a majority of its voters is running, or the survivor of a pair.
    ///
    /// Give all nodes the same [`failover`](NodeBuilder::failover) time, or none.
    ///
    /// # Defaults
    ///
    /// Any later call on the builder overrides these.
    ///
    /// - The node uses [`refound`](NodeBuilder::refound), and the broker as [`tiebreaker`](NodeBuilder::tiebreaker).
    /// - The lead follows a metric that is better by a fifth or more within a second, unless the metric has swung that
    ///   far eight times in a minute. Any other difference must last for 3.5 s.
    /// - The data directory is below `$XDG_STATE_HOME/raft-over-mqtt` or `~/.local/state/raft-over-mqtt`, and its path
    ///   depends on the broker's address, the cluster and the name. Set [`data_dir`](NodeBuilder::data_dir) if you store
    ///   keys, so that they do not depend on that address.
    ///
    /// # Errors
    ///
    /// Returns an error if `broker` is not a valid URL.
    pub fn elect<B>(broker: B, name: impl Into<String>) -> Result<NodeBuilder>
    where
        B: TryInto<Mqtt, Error: Into<Error>>,
    {
        let mqtt = broker.try_into().map_err(Into::into)?;
        let node = RaftNode::initialize(mqtt, name)
            .refound()
            .tiebreaker("broker")
            .hand_over(Some(HandOver::EAGER))
            .insecure();
        Ok(NodeBuilder {
            follows_clear_changes: true,
            has_default_data_dir: true,
            ..node
        })
    }
}
