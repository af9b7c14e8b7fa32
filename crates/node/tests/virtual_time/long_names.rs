//! Names that are too long together for the topics of some brokers.

use raft_over_mqtt::{Error, Mqtt, RaftNode};
use testkit::Text;

use crate::setup::broker;

/// AWS IoT Core ends the session of a client that publishes under a topic of more than 256 bytes. A new
/// cluster is refused before it has stored or sent anything; a node that joins one takes it as it is.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_with_topics_that_are_too_long_is_refused() {
    let broker = broker();
    let dir = testkit::temp_dir();
    let (prefix, name) = ("p".repeat(60) + "/" + &"q".repeat(60), "n".repeat(64));
    let start = |id: &str, voters: Vec<String>| {
        let mqtt = Mqtt::new(broker.url()).expect("a URL");
        RaftNode::initialize(mqtt, id)
            .prefix(&prefix)
            .cluster("plant")
            .voters(voters)
            .data_dir(dir.path().join("data"))
            .insecure()
            .start()
    };
    let Err(error) = start("gw-1", vec!["gw-1".to_owned(), name.clone()]).await else {
        panic!("it starts");
    };
    assert!(matches!(error, Error::TopicLength(_)), "{error}");
    let said = error.to_string();
    said.assert_contains(&format!("shorten the prefix {prefix:?}"));
    assert!(!dir.path().join("data").exists());
    start("gw-1", vec!["gw-1".to_owned()])
        .await
        .expect("names that fit");
}

#[tokio::test(start_paused = true)]
async fn a_node_joins_whatever_the_names_are() {
    let broker = broker();
    let dir = testkit::temp_dir();
    let mqtt = Mqtt::new(broker.url()).expect("a URL");
    let node = RaftNode::initialize(mqtt, "n".repeat(64))
        .prefix(&("p".repeat(60) + "/" + &"q".repeat(60)))
        .cluster("plant")
        .data_dir(dir.path())
        .insecure()
        .start();
    node.await
        .expect("it may join a cluster that works on its broker");
}
