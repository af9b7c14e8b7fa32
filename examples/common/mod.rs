//! What the examples share: a broker, a temporary directory, and a cluster of three nodes.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

// Other programs find it as `raft_over_mqtt::broker::EmbeddedBroker`, with the feature `broker`.
use mqtt::broker::EmbeddedBroker;
use raft_over_mqtt::{Mqtt, NodeBuilder, RaftNode};

const VOTERS: [&str; 3] = ["gw-1", "gw-2", "gw-3"];

/// Three nodes in this process, which have a leader. In production each runs on a machine of its own.
pub(crate) async fn cluster(name: &str) -> Result<(Vec<RaftNode>, Setup), Box<dyn Error>> {
    let setup = Setup::new(name).await?;
    let mut nodes = Vec::new();
    for (metric, id) in (1..).zip(VOTERS) {
        nodes.push(setup.node(id)?.metric(f64::from(metric)).start().await?);
    }
    for node in &nodes {
        node.wait_for_leader(Duration::from_secs(30)).await?;
    }
    Ok((nodes, setup))
}

/// The broker and the directory of an example. Dropping it removes what it has made.
pub(crate) struct Setup {
    /// The broker: the program's first argument, or else one inside this process.
    pub(crate) url: String,
    cluster: String,
    directory: PathBuf,
    _broker: Option<EmbeddedBroker>,
}

impl Setup {
    async fn new(cluster: &str) -> Result<Setup, Box<dyn Error>> {
        let (url, broker) = match std::env::args().nth(1) {
            Some(url) => (url, None),
            None => {
                let broker = EmbeddedBroker::start().await?;
                (broker.url(), Some(broker))
            }
        };
        let directory =
            std::env::temp_dir().join(format!("mqraft-{cluster}-{}", std::process::id()));
        std::fs::create_dir_all(&directory)?;
        Ok(Setup {
            url,
            cluster: cluster.to_owned(),
            directory,
            _broker: broker,
        })
    }

    /// A node of the cluster. In production it has a cluster key in place of `insecure`.
    pub(crate) fn node(&self, id: &str) -> raft_over_mqtt::Result<NodeBuilder> {
        Ok(RaftNode::initialize(Mqtt::new(&self.url)?, id)
            .cluster(&self.cluster)
            .voters(VOTERS)
            .data_dir(self.directory.join(id))
            .insecure())
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Long enough for a person to see, short enough for a test.
#[allow(dead_code, reason = "not every example waits")]
pub(crate) const A_WHILE: Duration = Duration::from_millis(300);
