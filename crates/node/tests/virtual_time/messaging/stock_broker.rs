//! Consumers on a broker with the short queues of an unconfigured Mosquitto. All messages are equal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::admin::Health;
use raft_over_mqtt::config::Version;
use raft_over_mqtt::messaging::{ConsumeOptions, Messaging, PublishOptions, Qos};
use raft_over_mqtt::testing::{BrokerQuirks, TestCluster};
use tokio::time::{Instant, sleep, timeout};

use crate::common::consumers::{has_warned, health_when, until_total};
use crate::common::{SOON, mqtt, until};

const VERSIONS: [Version; 2] = [Version::V5, Version::V311];
const QUALITIES: [Qos; 2] = [Qos::AtMostOnce, Qos::AtLeastOnce];
const THREE: [&str; 3] = ["a", "b", "c"];

/// A time in which new nodes get their votes, and a repeat would be counted.
const SETTLE: Duration = Duration::from_secs(4);

/// Nodes that count pulses, and the device that sends them.
struct Site {
    cluster: TestCluster,
    options: ConsumeOptions,
    device: Messaging,
    sent: u64,
    says_not_now: Arc<AtomicBool>,
}

impl Site {
    async fn start(names: &[&str], version: Version, options: ConsumeOptions) -> Site {
        let mut cluster = TestCluster::new(names.to_vec(), move |url, name| {
            RaftNode::elect(mqtt(url).version(version), name)
        });
        let mut quirks = BrokerQuirks::default();
        quirks.queue_limit = Some(30);
        cluster.set_broker_quirks(quirks);
        let mut site = Site {
            device: mqtt(cluster.url()).messaging(),
            cluster,
            options,
            sent: 0,
            says_not_now: Arc::default(),
        };
        for name in names {
            (site.cluster.link(name)).set_round_trip(Duration::from_millis(20));
            site.boot(name).await;
        }
        site.cluster.wait_for_consumer("test").await;
        sleep(SETTLE).await;
        site
    }

    async fn boot(&mut self, name: &str) {
        let (node, options) = (self.cluster.restart(name).await, self.options.clone());
        let says_not_now = self.says_not_now.clone();
        self.cluster.spawn(name, async move {
            let counting =
                node.consume_batches("test", ["in"], options, async move |batch, out| {
                    if says_not_now.load(Relaxed) {
                        return Err(out.not_now("the database is away"));
                    }
                    out.kv().add("total", batch.len() as i64).await.map(drop)
                });
            counting.await.unwrap();
        });
    }

    /// Sends 100 pulses a second.
    async fn send(&mut self, count: u64, qos: Qos) {
        for _ in 0..count {
            let options = PublishOptions::default().qos(qos);
            self.device.publish_with("in", "1", options).await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
        self.sent += count;
    }

    /// Expects that each pulse has been counted once, and that none is reported as lost.
    async fn expect_all(&self) {
        let leader = self.cluster.leader().await;
        until_total(&leader, &self.sent.to_string()).await;
        sleep(SETTLE).await;
        until_total(&leader, &self.sent.to_string()).await;
        let health = health_when(&leader, |it| !it.consumers.is_empty()).await;
        assert_eq!(health.consumers[0].lost, 0);
    }
}

fn exactly() -> ConsumeOptions {
    ConsumeOptions::default().exactly_once(true)
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_loses_and_repeats_nothing() {
    for (version, qos) in VERSIONS.into_iter().zip(QUALITIES) {
        let mut site = Site::start(&THREE, version, ConsumeOptions::default()).await;
        for _ in 0..2 {
            let leader = site.cluster.leader().await;
            site.send(20, qos).await;
            let admin = leader.admin();
            let (moved, ()) = tokio::join!(admin.transfer(None), site.send(60, qos));
            moved.unwrap();
        }
        site.expect_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_count_stays_exact_when_leaders_are_killed() {
    for version in VERSIONS {
        for qos in QUALITIES {
            let mut site = Site::start(&THREE, version, exactly()).await;
            // The kills fall into different steps of a commit.
            for pulses in [20, 23] {
                let leader = site.cluster.leader().await.name().to_owned();
                site.send(pulses, qos).await;
                site.cluster.kill(&leader);
                site.send(120, qos).await;
                site.boot(&leader).await;
                site.expect_all().await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_waits_loses_nothing_to_the_brokers_queue() {
    for version in VERSIONS {
        let mut site = Site::start(&["a"], version, exactly()).await;
        site.says_not_now.store(true, Relaxed);
        site.send(600, Qos::AtLeastOnce).await;
        site.says_not_now.store(false, Relaxed);
        site.expect_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_messages_outlast_a_broker_that_returns_empty() {
    for qos in QUALITIES {
        let mut site = Site::start(&THREE, Version::V5, exactly()).await;
        site.says_not_now.store(true, Relaxed);
        site.send(100, qos).await;
        sleep(SETTLE).await;
        site.cluster.stop_broker().await;
        sleep(Duration::from_secs(8)).await;
        site.cluster.start_broker().await;
        let nodes = site.cluster.nodes();
        until(SOON, "the broker", || {
            nodes.iter().all(|it| it.status().connected)
        })
        .await;
        sleep(Duration::from_secs(1)).await;
        site.says_not_now.store(false, Relaxed);
        site.send(100, qos).await;
        site.expect_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_missed_messages_gets_them_from_the_standbys() {
    for (version, qos) in VERSIONS.into_iter().zip(QUALITIES) {
        for restarts in [false, true] {
            let mut site = Site::start(&THREE, version, exactly()).await;
            let leader = site.cluster.leader().await;
            let next = THREE.into_iter().find(|it| *it != leader.name()).unwrap();
            site.says_not_now.store(true, Relaxed);
            site.send(50, qos).await;
            site.cluster.link(next).reset();
            site.cluster.link(next).stall();
            site.send(60, qos).await;
            site.cluster.link(next).resume();
            if restarts {
                site.cluster.kill(next);
                site.boot(next).await;
            }
            site.send(300, qos).await;
            leader.admin().transfer(Some(next)).await.unwrap();
            site.says_not_now.store(false, Relaxed);
            site.expect_all().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_messages_outlast_a_rollout() {
    for (version, qos) in VERSIONS.into_iter().zip(QUALITIES) {
        let mut site = Site::start(&["a", "b"], version, exactly()).await;
        site.says_not_now.store(true, Relaxed);
        for name in ["b", "a", "b"] {
            site.send(400, qos).await;
            site.cluster.node(name).shutdown().await.unwrap();
            site.cluster.kill(name);
            site.boot(name).await;
            sleep(SETTLE).await;
        }
        site.says_not_now.store(false, Relaxed);
        site.expect_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_the_broker_drops_without_a_gap_are_counted() {
    let mut site = Site::start(&THREE, Version::V5, ConsumeOptions::default()).await;
    site.says_not_now.store(true, Relaxed);
    // These fill the session's window and its queue exactly, so the broker drops only those that follow.
    site.send(256 + 30, Qos::AtLeastOnce).await;
    site.send(7, Qos::AtMostOnce).await;
    site.says_not_now.store(false, Relaxed);
    sleep(3 * SETTLE).await;
    site.send(1, Qos::AtMostOnce).await;
    let leader = site.cluster.leader().await;
    health_when(&leader, |it| it.consumers[0].lost == 7).await;
    assert!(has_warned(&leader, "with QoS 0 were lost (7 now)"));
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_since_when_it_listens_and_whether_it_has_caught_up() {
    for is_on in [true, false] {
        let options = ConsumeOptions::default().standbys_listen(is_on);
        let mut site = Site::start(&THREE, Version::V5, options).await;
        let listened = async |site: &Site| {
            let leader = site.cluster.leader().await;
            let has_caught_up = |it: &Health| it.consumers.iter().any(|it| it.is_caught_up);
            let health = health_when(&leader, has_caught_up).await;
            Duration::from_millis(health.consumers[0].listening_ms.unwrap())
        };
        sleep(Duration::from_mins(1)).await;
        let leader = site.cluster.leader().await;
        site.says_not_now.store(true, Relaxed);
        site.send(20, Qos::AtLeastOnce).await;
        assert!(!leader.health().await.unwrap().consumers[0].is_caught_up);
        site.says_not_now.store(false, Relaxed);
        assert!(listened(&site).await > Duration::from_mins(1));

        site.cluster.kill(leader.name());
        site.send(20, Qos::AtLeastOnce).await;
        assert_eq!(listened(&site).await > Duration::from_mins(1), is_on);

        site.cluster.stop_broker().await;
        sleep(SETTLE).await;
        site.cluster.start_broker().await;
        let returned = Instant::now();
        assert!(listened(&site).await <= returned.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_consumer_sends_nothing() {
    let mut site = Site::start(&THREE, Version::V5, ConsumeOptions::default()).await;
    site.send(5, Qos::AtMostOnce).await;
    site.expect_all().await;
    let subscribing = site.device.subscribe("raft/default/consumers/+");
    let mut own = subscribing.await.unwrap();
    while let Ok(message) = timeout(SOON, own.next()).await {
        assert!(message.unwrap().retained);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_and_two_standbys_listen_unless_that_is_turned_off() {
    for (is_on, expected) in [(true, 3), (false, 0)] {
        let options = ConsumeOptions::default().standbys_listen(is_on);
        let names = ["a", "b", "c", "d", "e", "f"];
        let site = Site::start(&names, Version::V5, options).await;
        let subscribing = site.device.subscribe("raft/default/consumers/+");
        let (mut own, mut starts) = (subscribing.await.unwrap(), BTreeSet::new());
        // Each listener then publishes a new start.
        let topic = own.next().await.unwrap().topic + "-reports";
        site.device.publish(topic, r#""reset""#).await.unwrap();
        while let Ok(Some(message)) = timeout(SETTLE, own.next()).await {
            starts.extend(
                message
                    .text()
                    .contains(r#""start""#)
                    .then_some(message.payload),
            );
        }
        assert_eq!(starts.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn qos_0_causes_a_warning_only_if_nobody_listens() {
    for is_on in [true, false] {
        let options = ConsumeOptions::default().standbys_listen(is_on);
        let mut site = Site::start(&["a"], Version::V5, options).await;
        site.send(1, Qos::AtMostOnce).await;
        site.expect_all().await;
        assert_eq!(has_warned(&site.cluster.node("a"), "QoS 0"), !is_on);
    }
}
