//! The options of [`RaftNode::elect`], and continuing without nodes that are missing.

use std::time::Duration;

use replica::{MAX_REPLICAS, Storage};

use crate::error::{Error, Result};
use crate::kv::command::Command;
use crate::node::RaftNode;
use crate::node::builder::NodeBuilder;
use crate::timeout::deadline_in;

/// How long [`RaftNode::take_over`] tries, in request timeouts: the node may first have to wait for others to reconnect.
const TAKE_OVER_TIMEOUTS: u32 = 3;

/// How soon it repeats its order, on a fast link.
const TAKE_OVER_RETRY: Duration = Duration::from_millis(500);

/// # Continuing after a crash
impl RaftNode {
    /// Continues without the nodes that this one is waiting for, and returns once keys can be read again.
    ///
    /// Call this when you know that the missing nodes are off. It works for nodes of [`elect`](RaftNode::elect) and of a
    /// pair. Of the online members, that with the newest writes leads. If the cluster has a leader that refuses keys
    /// because writes may be missing, this accepts their loss. It changes nothing while the cluster serves keys.
    ///
    /// **Writes that only the missing nodes have are lost, and a node without data starts an empty cluster.** When nodes
    /// of `elect` return to a cluster that has continued without them, they save their state as `set-aside-N.snapshot` in
    /// their data directories, and join it again. An empty cluster is separate from theirs: if it has stored keys by
    /// then, one of the two yields, possibly the new one, and an operator has to choose.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if there is still no leader after three request timeouts, as when this node has no data and
    /// a running one has: call it on that node. [`Error::NotYet`] while another cluster that takes precedence is online.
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
    /// only while more than half that many back it, so one of three does not lead. Each process backs one leader at a
    /// time, and a new one first waits out a lease, by default about 5 s. Nodes need neither disks nor stable names, and use
    /// no tiebreaker.
    ///
    /// **A process must have ended before its replacement starts.** A frozen or terminating one still counts. Nodes warn
    /// if they see too few processes, too many or another number, but cannot see across a partition.
    ///
    /// A rolling update can add this option. Upgrade releases without it first, because they back no leader. A witness
    /// backs none either.
    ///
    /// The leader's fencing token grows if one of its backers has also backed the previous leader. Otherwise that depends
    /// on the broker's retained messages or on the time of day.
    ///
    /// # On a RabbitMQ cluster
    ///
    /// A broker node that is cut off keeps serving its subscriptions, but accepts no new ones, so a replica that connects
    /// there has to wait. Two replicas that were there before still have a leader, but its consumer gets no messages until
    /// the partition ends. How soon RabbitMQ notices a partition depends on `net_ticktime`, which is 60 s by default, and
    /// was 8 s in our tests.
    ///
    /// Afterwards, that node's copy of the consumer's queue sometimes stays behind, and delivers nothing. So a consumer
    /// that is idle for 10 s sends itself a marker, and reconnects with a warning if nothing arrives in another 10 s. A new
    /// connection to the same broker node did not help in our tests, which restart a node that is still behind after 40 s.
    pub fn replicas(mut self, count: usize) -> NodeBuilder {
        self.replicas = Some(count);
        self
    }

    /// Declares that the broker is a single process, so that [`RaftNode::elect`] does not check that.
    ///
    /// Without this or [`replicas`](Self::replicas), a leader needs a majority of the online nodes once these are known to
    /// use several broker processes.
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
    /// Nodes recognise directories in memory by themselves, but only if the broker delivers their retained statuses, so
    /// set this for a tmpfs too.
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
        match u8::try_from(count) {
            Ok(count @ 1..=MAX_REPLICAS) => Ok(Some(count)),
            _ => refused(format!(
                "`replicas` is the most processes that run at once, from 1 to {MAX_REPLICAS}, not {count}"
            )),
        }
    }
}
