//! `Messaging`: publishing and subscribing.

use futures_util::FutureExt;
use raft_over_mqtt::{ErrorKind, blocking};
use testkit::{Broker, Certificates, Text, require_mosquitto};

use crate::common::consumers::next_text;
use crate::common::{SOON, mqtt, within};

#[tokio::test]
async fn calls_wait_for_the_broker_unless_they_are_cancelled() {
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(&dir);
    let mut broker = Broker::builder()
        .tls(&certificates)
        .user("ann", "secret")
        .start();
    let settings = mqtt(&broker.tls_url()).tls(Some(certificates.ca.clone()), None, None);
    let stranger = settings.clone().credentials("ann", "wrong").messaging();
    assert_eq!(
        within(SOON, stranger.publish("a", ""))
            .await
            .unwrap_err()
            .kind(),
        ErrorKind::Broker
    );
    let client = settings.credentials("ann", "secret").messaging();
    let mut subscription = client.subscribe("a").await.unwrap();
    broker.kill();
    assert!(client.publish("a", "cancelled").now_or_never().is_none());
    let (published, ()) = tokio::join!(within(SOON, client.publish("a", "waited")), async {
        broker.restart()
    });
    published.unwrap();
    assert_eq!(next_text(&mut subscription).await, "waited");
}

#[tokio::test]
async fn mistakes_are_named() {
    require_mosquitto!();
    let broker = Broker::builder().acl("topic readwrite open\n").start();
    let client = mqtt(&broker.url()).messaging();
    assert_eq!(
        client.publish("a/#", "").await.unwrap_err().kind(),
        ErrorKind::Invalid
    );
    assert_eq!(
        client.publish("a\n", "").await.unwrap_err().kind(),
        ErrorKind::Invalid
    );
    assert_eq!(
        client.subscribe("a/#/b").await.unwrap_err().kind(),
        ErrorKind::Invalid
    );
    client
        .publish("shut", "")
        .await
        .unwrap_err()
        .to_string()
        .assert_contains("refused \"shut\"");
    let client = mqtt(&broker.url())
        .credentials("ann", "")
        .password_file("/no/such/file")
        .messaging();
    client
        .publish("open", "")
        .await
        .unwrap_err()
        .to_string()
        .assert_contains("/no/such/file");
}

#[test]
fn a_program_without_async_publishes_subscribes_and_consumes() {
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let client = blocking::Messaging::new(mqtt(&broker.url())).unwrap();
    let mut answers = client.subscribe("out").unwrap();
    let node = raft_over_mqtt::RaftNode::elect(broker.url(), "a").unwrap();
    let node = node.data_dir(dir.path()).start_blocking().unwrap();
    let consumer = node.clone();
    let consumer = std::thread::spawn(move || {
        consumer.consume("echo", ["in"], |message, out| {
            out.publish("out", message.payload)
        })
    });
    assert!(testkit::wait_for(SOON, || matches!(
        node.get("_/consumer/echo"),
        Ok(Some(_))
    )));
    node.messaging().publish("in", "hello").unwrap();
    assert_eq!(answers.next_timeout(SOON).unwrap().text(), "hello");
    node.shutdown().unwrap();
    consumer.join().unwrap().unwrap();
}
