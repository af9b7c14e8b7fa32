//! Consumers on brokers that behave in other ways than the embedded one does by default.

use std::time::Duration;

use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{ConsumeOptions, Messaging, Properties, PublishOptions};
use raft_over_mqtt::testing::{BrokerQuirks, TestCluster};
use raft_over_mqtt::{Error, RaftNode, Result};
use testkit::Text;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::common::consumers::{
    count, has_warned, health_when, observe, send, stop, until_subscribed, until_total,
};
use crate::common::{SOON, mqtt, until, within};

const VERSIONS: [Version; 2] = [Version::V5, Version::V311];
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Starts the lone node `a`, one round trip away from the broker.
async fn start(
    version: Version,
    change: impl FnOnce(&mut BrokerQuirks),
) -> (TestCluster, RaftNode, Messaging) {
    let mut cluster = TestCluster::new(["a"], move |url, name| {
        let node = RaftNode::initialize(mqtt(url).version(version), name);
        Ok(node.election_timeout(Duration::from_secs(3)))
    });
    let mut quirks = BrokerQuirks::default();
    change(&mut quirks);
    cluster.set_broker_quirks(quirks);
    cluster.link("a").set_round_trip(ROUND_TRIP);
    let node = cluster.restart("a").await;
    let (client, _) = observe(cluster.url()).await;
    (cluster, node, client)
}

fn exactly() -> ConsumeOptions {
    ConsumeOptions::default().exactly_once(true)
}

/// Counts messages in the key `total`, and returns once it has subscribed. The filters have to be in their recorded order.
async fn count_on(
    node: &RaftNode,
    filters: &'static [&str],
    options: ConsumeOptions,
) -> JoinHandle<Result<()>> {
    let counter = node.clone();
    let task = tokio::spawn(async move {
        let filters = filters.iter().copied();
        let counting = counter.consume_batches("test", filters, options, async |batch, out| {
            out.kv().add("total", batch.len() as i64).await.map(drop)
        });
        counting.await
    });
    until_subscribed(node, filters).await;
    task
}

/// Expects this total, also after further messages would have been counted.
async fn expect_total(node: &RaftNode, total: usize) {
    until_total(node, &total.to_string()).await;
    sleep(20 * ROUND_TRIP).await;
    until_total(node, &total.to_string()).await;
}

async fn restart_broker(cluster: &mut TestCluster) {
    cluster.stop_broker_keeping_data().await;
    sleep(ROUND_TRIP).await;
    cluster.start_broker().await;
}

#[tokio::test(start_paused = true)]
async fn a_count_is_exact_whatever_the_broker_is_called() {
    for version in VERSIONS {
        let (cluster, node, client) = start(version, |it| it.copies_for_each_filter = true).await;
        count_on(&node, &["in"], exactly()).await;
        client.publish("in", "1").await.unwrap();
        // A lone node commits without the broker, so the acknowledgement is still on its way.
        until_total(&node, "1").await;
        cluster.link("a").reset();
        client.publish("in", "1").await.unwrap();
        expect_total(&node, 2).await;
        let health = health_when(&node, |it| it.is_ok()).await;
        assert_eq!(health.consumers[0].caveat, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_without_the_dup_flag_is_marked_and_reported() {
    for version in VERSIONS {
        let (mut cluster, node, client) = start(version, |it| it.forgets_dup_flags = true).await;
        let (_, mut batches) = count(node.clone(), exactly());
        until_subscribed(&node, &["in"]).await;
        client.publish("in", "1").await.unwrap();
        until_total(&node, "1").await;
        cluster.link("a").reset();
        restart_broker(&mut cluster).await;
        for is_marked in [false, true] {
            let batch = within(SOON, batches.recv()).await.unwrap();
            assert_eq!(batch[0].redelivered, is_marked);
        }
        assert!(has_warned(&node, "may be counted twice"));
        let is_doubted =
            |it: &raft_over_mqtt::admin::Health| it.verdict.to_string().contains("twice");
        health_when(&node, is_doubted).await;
        sleep(SOON).await;
        cluster.kill("a");
        let successor = cluster.restart("a").await;
        count(successor.clone(), exactly());
        health_when(&successor, is_doubted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_without_the_dup_flag_is_marked_for_a_plain_consumer_too() {
    let (mut cluster, node, client) = start(Version::V5, |it| it.forgets_dup_flags = true).await;
    let (_, mut batches) = count(node.clone(), ConsumeOptions::default());
    until_subscribed(&node, &["in"]).await;
    client.publish("in", "1").await.unwrap();
    assert!(!within(SOON, batches.recv()).await.unwrap()[0].redelivered);
    cluster.link("a").reset();
    restart_broker(&mut cluster).await;
    assert!(within(SOON, batches.recv()).await.unwrap()[0].redelivered);
}

#[tokio::test(start_paused = true)]
async fn ids_that_begin_again_are_no_loss_and_skip_no_equal_message() {
    for (version, before) in [(Version::V5, 1), (Version::V311, 1), (Version::V5, 33_000)] {
        let (mut cluster, node, client) = start(version, |it| it.restarts_packet_ids = true).await;
        count_on(&node, &["in"], exactly().batch(1_000)).await;
        send(&client, 0..before).await;
        health_when(&node, |it| it.consumers[0].handled == before).await;
        sleep(20 * ROUND_TRIP).await;
        // The message waits in the session when the consumer returns.
        cluster.link("a").stall();
        restart_broker(&mut cluster).await;
        client.publish("in", "0").await.unwrap();
        cluster.link("a").resume();
        expect_total(&node, before as usize + 1).await;
        assert_eq!(node.health().await.unwrap().consumers[0].lost, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_matches_several_filters_counts_once() {
    for copies in [true, false] {
        let (_cluster, node, client) =
            start(Version::V5, |it| it.copies_for_each_filter = copies).await;
        let retain = PublishOptions::default().retain(true);
        client.publish_with("hall/heat", "1", retain).await.unwrap();
        count_on(
            &node,
            &["+/+", "+/heat/#", "hall/#", "other"],
            exactly().retained(true),
        )
        .await;
        for topic in [
            "hall/heat",
            "hall/heat",
            "hall/heat/2",
            "hall/a/b",
            "roof/heat",
            "other",
        ] {
            client.publish(topic, "1").await.unwrap();
        }
        expect_total(&node, 7).await;
        assert!(!has_warned(&node, "twice"));
    }
}

#[tokio::test(start_paused = true)]
async fn copies_that_cannot_be_recognised_are_reported() {
    for copies in [true, false] {
        let (_cluster, node, client) =
            start(Version::V311, |it| it.copies_for_each_filter = copies).await;
        count_on(&node, &["+/heat", "hall/#"], exactly()).await;
        for _ in 0..2 {
            client.publish("hall/heat", "1").await.unwrap();
        }
        expect_total(&node, if copies { 4 } else { 2 }).await;
        assert_eq!(has_warned(&node, "counted twice"), copies);
        assert_eq!(node.health().await.unwrap().is_ok(), !copies);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wider_filter_is_no_cause_for_doubt_where_the_broker_sends_no_copies() {
    let (_cluster, node, client) = start(Version::V311, |_| ()).await;
    stop(count_on(&node, &["hall/heat"], exactly()).await).await;
    count_on(&node, &["hall/#"], exactly()).await;
    for _ in 0..2 {
        client.publish("hall/heat", "1").await.unwrap();
    }
    expect_total(&node, 2).await;
    assert!(!has_warned(&node, "twice"));
}

#[tokio::test(start_paused = true)]
async fn equal_messages_count_once_while_the_filters_change() {
    let (_cluster, node, client) = start(Version::V5, |it| it.copies_for_each_filter = true).await;
    let versions: [&[&str]; 5] = [
        &["hall/#"],
        &["hall/#", "+/heat"],
        &["+/heat"],
        &["hall/+"],
        &["hall/heat"],
    ];
    let mut counter = count_on(&node, &["hall/heat"], exactly()).await;
    let pulses = tokio::spawn(async move {
        for _ in 0..1_000 {
            client.publish("hall/heat", "1").await.unwrap();
            sleep(ROUND_TRIP / 4).await;
        }
    });
    for filters in versions {
        sleep(10 * ROUND_TRIP).await;
        stop(counter).await;
        counter = count_on(&node, filters, exactly()).await;
    }
    assert!(!pulses.is_finished());
    pulses.await.unwrap();
    expect_total(&node, 1_000).await;
    assert!(!has_warned(&node, "twice"), "{:#?}", node.log_lines(0));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_removes_the_filter_of_a_version_that_failed_at_once() {
    let (_cluster, node, client) = start(Version::V5, |it| it.copies_for_each_filter = true).await;
    stop(count_on(&node, &["hall/heat"], exactly()).await).await;
    client.publish("hall/heat", "1").await.unwrap();
    let failing = node.consume_with("test", ["hall/#"], exactly(), async |_, _| {
        sleep(5 * ROUND_TRIP).await;
        Err(Error::Refused("a bug".to_owned()))
    });
    within(SOON, failing).await.unwrap_err();
    count_on(&node, &["hall/heat"], exactly()).await;
    for topic in ["hall/heat", "hall/light"] {
        client.publish(topic, "2").await.unwrap();
    }
    expect_total(&node, 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_later_leader_knows_the_copies_of_former_filters() {
    let (_cluster, node, client) = start(Version::V5, |it| it.copies_for_each_filter = true).await;
    stop(count_on(&node, &["+/heat", "hall/#"], exactly()).await).await;
    for _ in 0..2_000 {
        client.publish("hall/heat", "1").await.unwrap();
    }
    stop(count_on(&node, &["hall/#"], exactly()).await).await;
    assert_ne!(node.get_str("total").await.unwrap().unwrap(), "2000");
    count_on(&node, &["hall/#"], exactly()).await;
    expect_total(&node, 2_000).await;
}

#[tokio::test(start_paused = true)]
async fn without_retained_messages_a_count_is_inexact_from_the_start_and_no_loss_is_reported() {
    for version in VERSIONS {
        let (mut cluster, mut node, client) = start(version, |it| it.retains_nothing = true).await;
        for total in ["1", "2"] {
            count(node.clone(), exactly());
            until_subscribed(&node, &["in"]).await;
            until(SOON, "a warning", || has_warned(&node, "retain_available")).await;
            client.publish("in", "1").await.unwrap();
            until_total(&node, total).await;
            let verdict = node.health().await.unwrap().verdict.to_string();
            verdict.assert_contains("cannot count exactly");
            assert!(!has_warned(&node, "older state"));
            node.shutdown().await.unwrap();
            cluster.kill("a");
            node = cluster.restart("a").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_filter_is_named_in_the_log_and_the_status() {
    let (_cluster, node, _) = start(Version::V5, |_| ()).await;
    count_on(&node, &["$share/writers/in"], ConsumeOptions::default()).await;
    let health = health_when(&node, |it| it.is_ok()).await;
    let caveat = health.consumers[0].caveat.as_deref().unwrap();
    assert!(caveat.contains("$share") && has_warned(&node, caveat));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_may_hide_its_drops_is_named_in_the_log_and_the_status() {
    type Change = fn(&mut BrokerQuirks);
    let cases: [(&[&str], Change, bool); 4] = [
        (&["in"], |_| (), false),
        (&["in"], |it| it.numbers_on_sending = true, true),
        // The test would reach this consumer, so only the broker's name counts.
        (&["#"], |_| (), true),
        (&["#"], |it| it.shows_version = true, false),
    ];
    for version in VERSIONS {
        for (filters, quirks, has_caveat) in cases {
            let (_cluster, node, _) = start(version, quirks).await;
            count_on(&node, filters, ConsumeOptions::default()).await;
            sleep(SOON).await;
            let health = health_when(&node, |it| it.is_ok()).await;
            assert_eq!(health.consumers[0].caveat.is_some(), has_caveat);
            assert_eq!(has_warned(&node, "when it drops messages"), has_caveat);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn properties_that_cannot_be_sent_are_reported() {
    for version in VERSIONS {
        let (_cluster, node, _) = start(version, |_| ()).await;
        let properties = Properties {
            content_type: Some("text/plain".to_owned()),
            ..Properties::default()
        };
        let (client, options) = (node.messaging(), PublishOptions::default());
        let published = client.publish_with_properties("in", "1", options, properties);
        published.await.unwrap();
        sleep(ROUND_TRIP).await;
        assert_eq!(
            has_warned(&node, "without its properties"),
            version == Version::V311
        );
    }
}
