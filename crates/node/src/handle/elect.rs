//! The settings for programs that only want a leader and presence.

use std::time::Duration;

use replica::{MAX_REPLICAS, Preset, Storage};

use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};
use crate::handle::builder::NodeBuilder;
use crate::handle::node::RaftNode;
use crate::state::command::Command;
use crate::timeout::deadline_in;

/// How long [`RaftNode::take_over`] tries, in request timeouts: the node may first have to wait for others to reconnect.
const TAKE_OVER_TIMEOUTS: u32 = 3;

/// How soon it repeats its order, on a fast link.
const TAKE_OVER_RETRY: Duration = Duration::from_millis(500);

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
    /// node.try_lead(async |leadership| {
    ///     println!("gw-1 leads, with fencing token {}", leadership.token());
    ///     std::future::pending().await // your work
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// # What this mode trusts
    ///
    /// The broker must be a single process, neither clustered nor bridged, because it decides which nodes continue when
    /// others are gone. On any other broker, set [`replicas`](NodeBuilder::replicas). The node warns once unless it can
    /// see that the broker is a single process, or you [say so](NodeBuilder::single_broker).
    ///
    /// Once the program stores keys, nodes that are [shut down](RaftNode::shutdown) pass their votes on,
    /// but crashes need a majority of the voters, or one of two that saw the other fail. A new node waits for those keys
    /// if the broker, a peer or this machine's default directories show them. [`take_over`](RaftNode::take_over) ends
    /// either wait.
    ///
    /// The first leader comes after about 5 s, because a leader that is cut off may work for that long. Give all nodes
    /// the same [`failover`](NodeBuilder::failover) time, or none.
    ///
    /// # Defaults
    ///
    /// Later calls on the builder override these, but `voters` and `fence` are refused.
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
        let Preset {
            tiebreaker,
            hand_over,
            follows_clear_changes,
        } = Preset::ELECT;
        let node = RaftNode::initialize(mqtt, name)
            .refound()
            .tiebreaker(tiebreaker.to_string())
            .hand_over(Some(hand_over))
            .insecure();
        Ok(NodeBuilder {
            follows_clear_changes,
            has_default_data_dir: true,
            ..node
        })
    }

    /// Continues without the nodes that this one is waiting for, and returns once keys can be read again.
    ///
    /// Call this when you know that the missing nodes are off. It works for nodes of [`elect`](RaftNode::elect) and of a
    /// pair, and changes nothing while the cluster has a leader. Of the online members, that with the newest writes leads.
    ///
    /// **Writes that only the missing nodes have are lost, and a node without data starts an empty cluster.** When nodes
    /// of `elect` return to a cluster that has continued without them, they save their state as `set-aside-N.snapshot` in
    /// their data directories, and join it again. An empty cluster is separate from theirs: if it has stored keys by
    /// then, one of the two yields, and an operator has to choose.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if there is still no leader after three request timeouts, as when this node has no data and
    /// a running one has. [`Error::NotYet`] while another cluster that takes precedence is online.
    pub async fn take_over(&self) -> Result<()> {
        let limit = self.kv().timeout().saturating_mul(TAKE_OVER_TIMEOUTS);
        let (deadline, kv) = (
            deadline_in(limit),
            self.kv().with_timeout_or_longer(TAKE_OVER_RETRY),
        );
        loop {
            self.send(Command::TakeOver).await?;
            // Any user key will do.
            match kv.read("take-over").await {
                Err(error) if error.is_transient() && tokio::time::Instant::now() < deadline => {}
                Err(Error::TimedOut(_)) => return Err(Error::TimedOut(limit)),
                result => return result.map(drop),
            }
        }
    }
}

/// # Options of `elect`
impl NodeBuilder {
    /// Makes [`RaftNode::elect`] safe on any broker, also a clustered or bridged one.
    ///
    /// `count` is the most processes that ever run at once, from 1 to 9, and must be the same on all nodes. A node leads
    /// only while more than half that many back it, so one of three does not lead. A new process backs no leader for its
    /// first 5 s. Nodes need neither disks nor stable names, and use no tiebreaker.
    ///
    /// **A process must have ended before its replacement starts.** A frozen or terminating one still counts. Nodes warn
    /// if they see more processes or another number, but cannot see across a partition.
    pub fn replicas(mut self, count: usize) -> NodeBuilder {
        self.replicas = Some(count);
        self
    }

    /// Declares that the broker is a single process, so that [`RaftNode::elect`] does not warn that it trusts it.
    pub fn single_broker(mut self) -> NodeBuilder {
        self.has_single_broker = true;
        self
    }

    /// Declares that the data directories of all nodes end with their processes, as on a container's own disk.
    ///
    /// Nodes of [`RaftNode::elect`] then stop waiting for keys once all nodes that stored them are known to have ended:
    /// they were [shut down](RaftNode::shutdown), others have their names, or all [replicas](Self::replicas) are online.
    /// Without `replicas`, they wait a minute for nodes that were killed.
    /// The newest copy that is left continues, or else an empty cluster.
    ///
    /// Nodes recognise directories in memory by themselves, but only if the broker delivers their retained statuses.
    pub fn ephemeral(mut self) -> NodeBuilder {
        self.storage = Some(Storage::Ephemeral);
        self
    }

    /// Checks these options, and returns the number of replicas.
    pub(crate) fn checked_replicas(&self) -> Result<Option<u8>> {
        let refused = |why: String| Err(Error::Voters(why));
        let options = [
            ("replicas", self.replicas.is_some()),
            ("ephemeral", self.storage == Some(Storage::Ephemeral)),
        ];
        if let Some((option, _)) = options
            .iter()
            .find(|(_, is_set)| *is_set && !self.mode.is_elect())
        {
            return refused(format!(
                "`{option}` is an option of `elect`: create the node with that, or leave the option out"
            ));
        }
        let Some(count) = self.replicas else {
            return Ok(None);
        };
        if self.fence.is_some() || self.take_over_after.is_some() {
            return refused("with `replicas`, a minority never continues: leave --fence and --take-over-after out".to_owned());
        }
        if self.frame_version < 3 {
            let why = "`replicas` needs frame version 3: finish the upgrade, and leave --frame-version out";
            return Err(Error::FrameVersion(why.to_owned()));
        }
        match u8::try_from(count) {
            Ok(count @ 1..=MAX_REPLICAS) => Ok(Some(count)),
            _ => refused(format!(
                "`replicas` is the most processes that run at once, from 1 to {MAX_REPLICAS}, not {count}"
            )),
        }
    }
}
