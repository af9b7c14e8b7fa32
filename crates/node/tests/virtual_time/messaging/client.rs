//! `Messaging`: publishing, subscribing, the Last Will and closing.

use std::time::Duration;

use futures_util::future::try_join_all;
use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{LastWill, Properties, PublishOptions, Qos};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, ErrorKind};
use tokio::time::sleep;

use crate::common::consumers::{next_text, observe};
use crate::common::{SOON, mqtt, until, within};
use crate::setup::broker;

#[tokio::test(start_paused = true)]
async fn overlapping_subscriptions_each_get_a_message_once() {
    for version in [Version::V5, Version::V311] {
        let broker = broker();
        let client = mqtt(broker.url()).version(version).messaging();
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

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
async fn a_client_has_a_will_and_properties() {
    let broker = broker();
    let (link, (_observer, mut out)) = (broker.link("a"), observe(broker.url()).await);
    let (client, options) = (mqtt(link.url()).messaging(), PublishOptions::default());
    client
        .set_will(LastWill::new("out", "gone", options).birth("here"))
        .await
        .unwrap();
    assert_eq!(next_text(&mut out).await, "here");
    link.stall();
    link.reset();
    assert_eq!(next_text(&mut out).await, "gone");
    link.resume();
    assert_eq!(next_text(&mut out).await, "here");

    let sent = Properties {
        response_topic: Some("replies".to_owned()),
        correlation_data: Some("7".into()),
        expiry_seconds: Some(600),
        content_type: Some("text/plain".to_owned()),
        user_properties: ["1", "2"]
            .map(|it| ("tag".to_owned(), it.to_owned()))
            .into(),
    };
    client
        .publish_with_properties("out", "", options, sent.clone())
        .await
        .unwrap();
    let mut received = within(SOON, out.next()).await.unwrap().properties;
    assert!(received.expiry_seconds.replace(600) > Some(500));
    assert_eq!(received, sent);
    client.close().await;
    assert_eq!(next_text(&mut out).await, "gone");
}

#[tokio::test(start_paused = true)]
async fn close_sends_earlier_publishes_and_refuses_later_ones() {
    let broker = broker();
    let [reader, writer] = [(); 2].map(|()| mqtt(broker.url()).messaging());
    let mut messages = reader.subscribe("out").await.unwrap();
    let publishes: Vec<_> = (0..20).map(|it| writer.publish("out", [it])).collect();
    let (sent, ()) = tokio::join!(biased; try_join_all(publishes), writer.close());
    sent.unwrap();
    for number in 0..20 {
        assert_eq!(
            within(SOON, messages.next()).await.unwrap().payload[0],
            number
        );
    }
    assert!(matches!(
        writer.publish("out", "late").await,
        Err(Error::Closed)
    ));
}

#[tokio::test(start_paused = true)]
async fn close_does_not_wait_for_a_broker_that_is_away() {
    let mut broker = broker();
    broker.stop_broker().await;
    let writer = mqtt(broker.url()).messaging();
    let (sent, ()) = tokio::join!(biased; writer.publish("out", ""), within(SOON, writer.close()));
    assert!(matches!(sent, Err(Error::Closed)), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn publishes_that_a_reset_cuts_off_are_sent_again_in_order() {
    let broker = broker();
    let (link, (_observer, mut out)) = (broker.link("a"), observe(broker.url()).await);
    let client = mqtt(link.url()).messaging();
    client.publish("connect", "").await.unwrap();
    link.set_round_trip(Duration::from_millis(100));
    let publishes = try_join_all(["1", "2", "3"].map(|it| client.publish("out", it)));
    let (sent, ()) = tokio::join!(within(SOON, publishes), async {
        sleep(Duration::from_millis(10)).await;
        link.reset();
    });
    sent.unwrap();
    for expected in ["1", "2", "3"] {
        assert_eq!(next_text(&mut out).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_outlasts_a_reconnect() {
    let broker = broker();
    let link = broker.link("a");
    let (client, mut out) = observe(link.url()).await;
    link.reset();
    within(SOON, client.publish("out", "again")).await.unwrap();
    assert_eq!(next_text(&mut out).await, "again");
}

#[tokio::test(start_paused = true)]
async fn a_birth_follows_the_late_will_of_an_earlier_process() {
    let broker = broker();
    let (link, (_observer, mut out)) = (broker.link("a"), observe(broker.url()).await);
    let will = LastWill::new("out", "gone", PublishOptions::default()).birth("here");
    let [earlier, later] = [link.url(), broker.url()].map(|url| mqtt(url).messaging());
    for client in [&earlier, &later] {
        client.set_will(will.clone()).await.unwrap();
        assert_eq!(next_text(&mut out).await, "here");
    }
    sleep(Duration::from_secs(1)).await;
    link.stall();
    link.reset();
    assert_eq!(next_text(&mut out).await, "gone");
    assert_eq!(next_text(&mut out).await, "here");

    later.publish("out", "gone").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    later.publish("out", "no birth followed").await.unwrap();
    assert_eq!(next_text(&mut out).await, "gone");
    assert_eq!(next_text(&mut out).await, "no birth followed");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_after_a_failure_publishes_its_will() {
    for (has_failed, next) in [(false, "end"), (true, "gone")] {
        let cluster = TestCluster::start(["a"]).await;
        let (node, (observer, mut out)) = (cluster.node("a"), observe(cluster.url()).await);
        let will = LastWill::new("out", "gone", PublishOptions::default());
        node.messaging().set_will(will).await.unwrap();
        let result = || has_failed.then_some(Error::Busy).map_or(Ok(()), Err);
        assert_eq!(node.try_lead(async |_| result()).await.is_err(), has_failed);
        node.shutdown().await.unwrap();
        observer.publish("out", "end").await.unwrap();
        assert_eq!(next_text(&mut out).await, next);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_refuses_further_publishes_and_keeps_its_own() {
    let cluster = TestCluster::start(["a"]).await;
    let (node, payload) = (cluster.node("a"), vec![0; 1 << 20]);
    let client = node.messaging();
    cluster.cut_off("a");
    let mut waiting = Box::pin(try_join_all(
        (0..127).map(|_| client.publish("large", &payload)),
    ));
    assert!(futures_util::FutureExt::now_or_never(&mut waiting).is_none());
    for _ in 0..2 {
        let refused = client.publish("large", &payload).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Busy);
    }
    let lines = node.log_lines(0);
    assert_eq!(
        lines
            .iter()
            .filter(|it| it.message.contains("128 MiB"))
            .count(),
        1
    );
    cluster.reconnect("a");
    within(SOON, waiting).await.unwrap();
    client.publish("large", &payload).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_long_topic_is_refused_in_few_words() {
    let broker = broker();
    let (client, long) = (mqtt(broker.url()).messaging(), "x".repeat(70_000));
    let errors = [
        client.publish(&long, "").await.err(),
        client.subscribe(&long).await.err(),
    ];
    for error in errors.map(|it| it.unwrap().to_string()) {
        assert!(error.len() < 200 && error.contains("65535"), "{error}");
    }
}
