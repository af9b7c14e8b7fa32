//! Helpers that start nodes and clients, and wait for a condition with a deadline.

pub(crate) mod consumers;
pub(crate) mod machines;
pub(crate) mod watches;

use std::time::Duration;

use mqtt::{Events, Options, Publisher, Qos, SessionSetup};
use raft_over_mqtt::{Mqtt, NodeBuilder, RaftNode, Status};
use testkit::{TempDir, wait_for_async};

/// Long enough for anything that works at all, on a busy machine.
pub(crate) const SOON: Duration = Duration::from_secs(30);

/// Long enough that a busy machine does not let it lapse.
pub(crate) const STEADY_LEASE: Duration = Duration::from_secs(3);

pub(crate) const NAMES: [&str; 3] = ["gw-1", "gw-2", "gw-3"];

pub(crate) fn mqtt(url: &str) -> Mqtt {
    Mqtt::new(url).expect("a URL")
}

/// One of three voters, with its data below `dir`.
pub(crate) fn voter(mqtt: Mqtt, name: &str, dir: &TempDir) -> NodeBuilder {
    RaftNode::initialize(mqtt, name)
        .voters(NAMES)
        .data_dir(dir.path().join(name))
        .insecure()
}

/// For a test that an unplanned election would fail. At full size, the node keeps its timing.
pub(crate) fn steady(node: NodeBuilder) -> NodeBuilder {
    match testkit::is_full() {
        true => node,
        false => node.election_timeout(STEADY_LEASE),
    }
}

/// Starts a node for each name, one after the other.
pub(crate) async fn start_all<'a>(
    names: impl IntoIterator<Item = &'a str>,
    node: impl Fn(&'a str) -> NodeBuilder,
) -> Vec<RaftNode> {
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(node(name).start().await.expect("the node starts"));
    }
    nodes
}

/// A client of the broker that subscribes to these topics, in a session that reconnects.
pub(crate) fn subscribe(
    url: &str,
    id: &'static str,
    qos: Qos,
    filters: &[impl ToString],
) -> (Publisher, Events) {
    let options = Options::new(url.parse().expect("a URL"));
    let filters: Vec<String> = filters.iter().map(ToString::to_string).collect();
    let setup = move |epoch: mqtt::SessionEpoch| {
        SessionSetup::without_will(
            format!("{id}-{}", epoch.0),
            filters.iter().map(|filter| (filter.clone(), qos)).collect(),
        )
    };
    mqtt::connect(options, setup).expect("usable options")
}

/// What comes of `what`, which has to come before the deadline.
pub(crate) async fn within<T>(deadline: Duration, what: impl Future<Output = T>) -> T {
    tokio::time::timeout(deadline, what).await.expect("in time")
}

/// Waits until `condition` holds; `what` names it where it does not before the deadline.
pub(crate) async fn until(deadline: Duration, what: &str, condition: impl FnMut() -> bool) {
    let came = wait_for_async(deadline, condition).await;
    assert!(came, "{what} never came");
}

/// Waits until the status of a node is as wanted, and returns it.
pub(crate) async fn until_status(
    deadline: Duration,
    node: &RaftNode,
    is_wanted: impl FnMut(&Status) -> bool,
) -> Status {
    let mut status = node.watch_status();
    let waited = tokio::time::timeout(deadline, status.wait_for(is_wanted)).await;
    let waited = waited.unwrap_or_else(|_| panic!("never came: {:?}", node.status()));
    waited.expect("it runs").clone()
}
