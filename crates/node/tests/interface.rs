//! What a program can do with the library's types beside calling them: name, print and match them.

use std::time::Duration;

use mqtt::broker::EmbeddedBroker;
use raft_over_mqtt::{
    Client, ClusterKey, Error, FoundError, KeyError, Mqtt, OpenError, OptionsError,
    OtherPrefixError, PrefixError, RaftNode, RandomError, RequestError, SavedError, TlsError,
    TopicLengthError, UrlError, WriteError,
};
use testkit::{TempDir, Text};

use crate::common::{SOON, mqtt, until_status};

/// Each type within an error has a name, so that a program can match it and hand it on.
fn ground(error: Error) -> Option<String> {
    let ground = match error {
        Error::Mqtt(OptionsError::Url(UrlError::Host)) => "no host".to_owned(),
        Error::Mqtt(OptionsError::Tls(error)) => TlsError::to_string(&error),
        Error::Prefix(error) => PrefixError::to_string(&error),
        Error::OtherPrefix { source, .. } => OtherPrefixError::to_string(&source),
        Error::TopicLength(error) => TopicLengthError::to_string(&error),
        Error::Open(OpenError::Locked { path: _ }) => "in use".to_owned(),
        Error::Disk(error) => WriteError::to_string(&error),
        Error::Snapshot { source, .. } | Error::Copy(source) => SavedError::to_string(&source),
        Error::Found(error) => FoundError::to_string(&error),
        Error::TooLarge(RequestError::TooLarge) => "too large".to_owned(),
        Error::Random(error) => RandomError::to_string(&error),
        _ => return None,
    };
    Some(ground)
}

#[test]
fn an_error_is_matched_down_to_its_ground() {
    let error = Mqtt::new("mqtt://").expect_err("no host");
    assert_eq!(ground(error).as_deref(), Some("no host"));
    assert_eq!(ground(Error::Busy), None);
}

#[test]
fn a_cluster_key_is_parsed_as_other_values_are() {
    let key = raft_over_mqtt::generate_cluster_key().expect("random bytes");
    let parsed: ClusterKey = key.to_text().parse().expect("a key");
    assert_eq!(parsed.to_text(), key.to_text());
    assert_eq!("mqraft".parse::<ClusterKey>().err(), Some(KeyError::Prefix));
}

#[test]
fn what_is_printed_holds_no_secret() {
    let key = raft_over_mqtt::generate_cluster_key().expect("random bytes");
    let text = key.to_text();
    let (_, digits) = text.rsplit_once(' ').unwrap_or(("", &text));
    let mqtt = Mqtt::new("mqtt://127.0.0.1").expect("a URL");
    let mqtt = mqtt.credentials("plant-a", "a secret");
    let builder = RaftNode::initialize(mqtt, "gw-1").cluster_key(key);
    let shown = format!("{builder:?}");
    shown.assert_contains("gw-1");
    shown.assert_lacks("a secret");
    shown.assert_lacks(digits);
}

/// At its first start a cluster says which voters it waits for, to a node's owner and to a client.
#[tokio::test]
async fn a_cluster_that_is_not_formed_names_the_missing_voters() {
    let broker = EmbeddedBroker::start().await.expect("a broker");
    let dir = TempDir::new().expect("a directory");
    let start = |id: &str| {
        RaftNode::initialize(mqtt(&broker.url()), id)
            .cluster("plant-a")
            .voters(["gw-1", "gw-2"])
            .data_dir(dir.path().join(id))
            .insecure()
            .start()
    };
    let node = start("gw-1").await.expect("it starts");
    until_status(SOON, &node, |status| {
        status.connected && !status.missing_voters.is_empty()
    })
    .await;
    let client = Client::connect(mqtt(&broker.url()), "raft", "plant-a", None, SOON).await;
    let client = client.expect("a client");
    for waited in [
        node.wait_for_leader(Duration::from_millis(1)).await,
        client.wait_for_leader(Duration::from_secs(1)).await,
    ] {
        let Err(Error::NotFormed { missing, .. }) = waited else {
            panic!("{waited:?}");
        };
        assert_eq!(missing, ["gw-2"]);
    }
    let _other = start("gw-2").await.expect("it starts");
    let leader = node.wait_for_leader(SOON).await.expect("both are there");
    assert!(["gw-1", "gw-2"].contains(&leader.as_str()));
    assert_eq!(
        client.wait_for_leader(SOON).await.expect("it leads"),
        leader
    );
    assert!(client.members().await.expect("it answers").members.len() == 2);
    assert!(client.not_formed().is_empty(), "it has answered");
    client.close().await;
}
