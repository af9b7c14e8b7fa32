//! What a program can do with the library's types beside calling them: name, print and match them.

use raft_over_mqtt::error::{
    FoundError, KeyError, OpenError, OptionsError, OtherPrefixError, PrefixError, RandomError,
    RequestError, SavedError, TlsError, TopicLengthError, UrlError, WriteError,
};
use raft_over_mqtt::{ClusterKey, Error, Mqtt, RaftNode};
use testkit::Text;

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
