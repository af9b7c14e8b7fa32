//! Writes that are delayed until another writer has taken over must not replace that one's.

use std::time::Duration;

use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Client, Error};
use testkit::wait_for_answer;

use crate::common::consumers::{next_text, observe};
use crate::common::{NAMES, SOON, mqtt, until, within};
use crate::setup::voters;

/// Starts a write that cannot succeed yet, and drops it.
async fn give_up(kv: Kv, key: &'static str) {
    let kv = kv.with_timeout(3 * SOON);
    let write = tokio::time::timeout(Duration::from_millis(50), kv.put(key, "old"));
    write.await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn only_an_unfenced_write_that_is_still_awaited_outlasts_a_failover() {
    let cluster = voters(&NAMES, |node| node.election_timeout(Duration::from_secs(3))).await;
    let (nodes, link) = (cluster.nodes(), cluster.link(NAMES[0]));
    let (old, other) = (&nodes[0], &nodes[1]);
    assert!(
        wait_for_answer(SOON, async || old
            .admin()
            .transfer(Some(NAMES[0]))
            .await
            .is_ok())
        .await
    );
    let leadership = within(SOON, old.leadership()).await.unwrap();
    let [fenced, plain] = [leadership.kv(), old.kv()].map(|it| it.with_timeout(3 * SOON));
    fenced.put("fenced", "first").await.unwrap();
    #[cfg(unix)]
    let relayed = {
        let ((ours, theirs), node) = (tokio::net::UnixStream::pair().unwrap(), old.clone());
        tokio::spawn(async move { node.serve_client(theirs).await });
        Client::through_node(ours, mqtt(link.url()), "raft", "default", None, SOON)
            .await
            .unwrap()
    };

    link.stall();
    let failover = async {
        give_up(old.kv(), "dropped").await;
        #[cfg(unix)]
        give_up(relayed.kv(), "relayed").await;
        until(SOON, "a successor", || {
            nodes[1..].iter().any(|it| it.is_leader())
        })
        .await;
        for key in ["fenced", "plain", "dropped", "relayed"] {
            other.put(key, "new").await.unwrap();
        }
        link.resume();
    };
    let (refused, applied, ()) = tokio::join!(
        fenced.put("fenced", "old"),
        plain.put("plain", "old"),
        failover
    );

    applied.unwrap();
    plain.put("last", "").await.unwrap();
    for (key, value) in [
        ("plain", "old"),
        ("fenced", "new"),
        ("dropped", "new"),
        ("relayed", "new"),
    ] {
        assert_eq!(other.get(key).await.unwrap().unwrap(), value, "{key}");
    }
    assert!(
        matches!(refused, Err(Error::Unknown(_) | Error::LeadershipLost)),
        "{refused:?}"
    );
    assert!(matches!(
        fenced.put("fenced", "late").await,
        Err(Error::LeadershipLost)
    ));
    assert_eq!(fenced.get_str("fenced").await.unwrap().unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn only_an_unfenced_publish_outlasts_a_failover() {
    let cluster = voters(&NAMES, |node| node).await;
    let (old, (_observer, mut out)) = (cluster.leader().await, observe(cluster.url()).await);
    let leadership = within(SOON, old.leadership()).await.unwrap();
    let (fenced, plain) = (leadership.messaging(), old.messaging());
    fenced.publish("out", "first").await.unwrap();
    assert_eq!(next_text(&mut out).await, "first");

    cluster.cut_off(old.name());
    let failover = async {
        let has_successor = || cluster.nodes().iter().any(|it| it.is_leader());
        leadership.lost().await;
        until(SOON, "a successor", has_successor).await;
        cluster.reconnect(old.name());
    };
    let (refused, sent, ()) = tokio::join!(
        fenced.publish("out", "fenced"),
        plain.publish("out", "plain"),
        failover
    );
    sent.unwrap();
    assert_eq!(next_text(&mut out).await, "plain");
    for refused in [refused, fenced.publish("out", "late").await] {
        assert!(matches!(refused, Err(Error::LeadershipLost)), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_does_not_send_a_dropped_write_after_it_reconnects() {
    let mut cluster = TestCluster::start(["a"]).await;
    cluster.add_machine("client");
    let (node, link) = (cluster.node("a"), cluster.link("client"));
    let client = Client::connect(mqtt(link.url()), "raft", "default", None, SOON);
    let client = client.await.unwrap();
    let kv = client.kv();
    kv.put("first", "").await.unwrap();
    link.stall();
    link.reset();
    until(SOON, "the disconnect", || !client.is_connected()).await;
    give_up(kv.clone(), "dropped").await;
    link.resume();
    kv.put("last", "").await.unwrap();
    assert_eq!(node.get("dropped").await.unwrap(), None);
}
