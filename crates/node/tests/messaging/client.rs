//! `Messaging`: publishing and subscribing.

use futures_util::FutureExt;
use raft_over_mqtt::messaging::{PublishOptions, Qos, Subscription};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{ErrorKind, Version, blocking};
use testkit::{Broker, Certificates, Text, require_mosquitto};

use crate::common::{SOON, mqtt, until, within};

pub(super) async fn next_text(subscription: &mut Subscription) -> String {
    within(SOON, subscription.next())
        .await
        .unwrap()
        .text()
        .into_owned()
}

#[tokio::test]
async fn overlapping_subscriptions_each_get_a_message_once() {
    for version in [Version::V5, Version::V311] {
        let broker = Broker::start();
        let client = mqtt(&broker.url()).version(version).messaging();
        client
            .publish_with("a/b", "kept", PublishOptions::default().retain(true))
            .await
            .unwrap();
        let mut all = Vec::new();
        for filter in ["a/#", "a/+", "a/b", "a/b"] {
            all.push(client.subscribe(filter).await.unwrap());
        }
        drop(all.pop());
        client.publish("a/b", "one").await.unwrap();
        client
            .publish_with("a/b", "two", PublishOptions::default().qos(Qos::AtMostOnce))
            .await
            .unwrap();
        for subscription in &mut all {
            for expected in [
                ("kept", true, Qos::AtLeastOnce),
                ("one", false, Qos::AtLeastOnce),
                ("two", false, Qos::AtMostOnce),
            ] {
                let message = within(SOON, subscription.next()).await.unwrap();
                assert_eq!((&*message.text(), message.retained, message.qos), expected);
            }
        }
        client.close().await;
        assert_eq!(all[0].next().await, None);
        assert_eq!(
            client.publish("a", "").await.unwrap_err().kind(),
            ErrorKind::Closed
        );
    }
}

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

#[tokio::test]
async fn an_unread_subscription_is_bounded_and_holds_up_nothing() {
    let cluster = TestCluster::start(["a"]).await;
    let (node, client) = (cluster.node("a"), cluster.client().await);
    let mut unread = node.messaging().subscribe("large").await.unwrap();
    for _ in 0..36 {
        client
            .messaging()
            .publish("large", vec![0; 1 << 20])
            .await
            .unwrap();
    }
    until(SOON, "the limit", || unread.dropped() == 4).await;
    within(SOON, node.messaging().publish("other", ""))
        .await
        .unwrap();
    assert!(
        node.log_lines(0)
            .iter()
            .any(|it| it.message.contains("has dropped"))
    );
    node.shutdown().await.unwrap();
    assert_eq!(futures_util::StreamExt::count(&mut unread).await, 32);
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
