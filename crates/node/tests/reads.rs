//! Clients that read much at once.

use mqtt::{Event, Qos};
use raft_over_mqtt::Client;
use raft_over_mqtt::kv::Kv;
use testkit::{Broker, sized};
use tokio::task::JoinSet;

use crate::common::{SOON, mqtt, subscribe, voter, within};

/// Sixty megabytes of answers, or twelve in a sample, where the queue to the broker holds eight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_is_lost_where_many_read_much() {
    const READS: usize = 20;
    const VALUE: usize = 60_000;
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let mqtt = mqtt(&broker.url());
    // On a busy machine a ping waits long behind the answers, and the end of a session would lose them.
    let mqtt = sized(mqtt.clone().keep_alive(SOON), mqtt);
    let timeout = testkit::time_limit(SOON);
    let node = voter(mqtt.clone(), "gw-1", &dir).voters(["gw-1"]);
    let node = node.cluster("plant-a").start().await;
    let node = node.expect("the node starts");
    let put = node.put("large", vec![b'x'; VALUE]).await;
    put.expect("a write");
    let mut clients = Vec::new();
    for _ in 0..sized(10, 50) {
        let client = Client::connect(mqtt.clone(), "raft", "plant-a", None, timeout).await;
        let client = client.expect("it connects");
        client.kv().get("large").await.expect("a read");
        clients.push(client);
    }
    let mut reads = Vec::new();
    for client in &clients {
        for _ in 0..READS {
            let kv = client.kv();
            reads.push(tokio::spawn(async move { kv.get("large").await }));
        }
    }
    for read in reads {
        let value = read.await.expect("no panic").expect("a read");
        assert_eq!(value.expect("it is there").value.len(), VALUE);
    }
    let rejections = node.metrics().await.expect("metrics").rejections;
    let is_lost = |cause: &&String| cause.starts_with("not published");
    assert_eq!(rejections.keys().find(is_lost), None, "{rejections:?}");
}

/// Each caller is a task of its own, and a runtime with several threads runs the client right after the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn callers_that_ask_together_share_messages() {
    const READS: usize = 200;
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = voter(mqtt(&broker.url()), "gw-1", &dir).voters(["gw-1"]);
    let node = node.cluster("plant-a").start().await;
    let _node = node.expect("the node starts");
    let client = Client::connect(mqtt(&broker.url()), "raft", "plant-a", None, SOON).await;
    let kv = client.expect("it connects").kv();
    // Of late answers came soon: no question waits for others because they did not.
    for _ in 0..20 {
        kv.get("door").await.expect("a read");
    }
    let questions = ["raft/plant-a/rpc/gw-1/+"];
    let (publisher, mut events) = subscribe(&broker.url(), "counter", Qos::AtMostOnce, &questions);
    while !matches!(events.next().await, Some(Event::Connected { .. })) {}
    let read_all = async move {
        let read = |kv: Kv| async move { kv.get("door").await };
        let reads: JoinSet<_> = (0..READS).map(|_| read(kv.clone())).collect();
        reads.join_all().await
    };
    let reads = tokio::spawn(read_all).await.expect("no panic");
    assert!(reads.iter().all(Result::is_ok));
    let end = "raft/plant-a/rpc/gw-1/end";
    let published = publisher.publish(end, "".into(), Qos::AtMostOnce, false);
    published.expect("a session");
    let mut messages = 0;
    while !matches!(within(SOON, events.next()).await, Some(Event::Message(it)) if it.topic == end)
    {
        messages += 1;
    }
    // On a busy machine, questions are repeated because their answers are late.
    let most = READS / sized(2, 10);
    assert!((1..=most).contains(&messages), "{messages} messages");
}
