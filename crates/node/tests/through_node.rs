//! Clients that go through a node on their machine, and what becomes of them when it ends.

use std::time::Duration;

use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::{KeyRange, MAX_VALUE};
use raft_over_mqtt::{Client, Error, RaftNode};
use testkit::{Broker, TempDir, temp_dir};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

use crate::common::{SOON, mqtt, until, voter, within};

/// A node of the cluster whose only voter is `founder`.
async fn node(broker: &Broker, name: &str, founder: &str, dir: &TempDir) -> RaftNode {
    let builder = voter(mqtt(&broker.url()), name, dir).voters([founder]);
    let node = builder.start().await.expect("a node");
    node.wait_for_leader(SOON).await.expect("a leader");
    node
}

async fn client_at(socket: UnixStream, broker: &Broker) -> Client {
    let client = Client::through_node(socket, mqtt(&broker.url()), "raft", "default", None, SOON);
    client.await.expect("a client")
}

async fn client_of(node: &RaftNode, broker: &Broker) -> Client {
    let ((ours, theirs), node) = (UnixStream::pair().unwrap(), node.clone());
    tokio::spawn(async move { node.serve_client(theirs).await });
    client_at(ours, broker).await
}

#[tokio::test]
async fn a_client_needs_no_session_until_its_node_ends_and_then_keeps_lock_and_watch() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let leader = node(&broker, "gw-1", "gw-1", &dir).await;
    let own = node(&broker, "gw-2", "gw-1", &dir).await;
    let kv = client_of(&own, &broker).await.kv();
    let session = Session::begin(&kv, Duration::from_secs(5)).await.unwrap();
    let lock = session.lock("press").await.unwrap();
    let (_, mut doors) = kv
        .list_and_watch(KeyRange::Prefix("door".into()))
        .await
        .unwrap();
    kv.put("door/1", vec![7; MAX_VALUE]).await.unwrap();
    assert_eq!(within(SOON, doors.next()).await.unwrap().key(), "door/1");
    let next_door = tokio::spawn(async move { doors.next().await });
    assert!(matches!(
        kv.put("door/0", vec![7; 9 << 20]).await,
        Err(Error::TooLarge { .. })
    ));
    assert!(!broker.log().contains(" as client-"));

    own.shutdown().await.unwrap();
    let before = session.until();
    until(SOON, "a renewal", || session.until() > before).await;
    leader.put("door/2", "open").await.unwrap();
    assert_eq!(
        within(SOON, next_door).await.unwrap().unwrap().key(),
        "door/2"
    );
    lock.release().await.unwrap();
    assert!(broker.log().contains(" as client-"));
}

/// There, the number of its lease would mean another client's.
#[tokio::test]
async fn a_client_whose_node_has_ended_joins_no_other_cluster_of_the_same_name() {
    let (here, there, dir) = (Broker::start(), Broker::start(), temp_dir());
    let own = node(&here, "gw-1", "gw-1", &dir).await;
    let _other = node(&there, "gw-2", "gw-2", &dir).await;
    let client = client_of(&own, &there).await;
    own.shutdown().await.unwrap();
    assert!(client.status_of("gw-2", SOON).await.unwrap().is_some());
    let read = client
        .kv()
        .with_timeout(Duration::from_secs(1))
        .get("door")
        .await;
    assert!(matches!(read, Err(Error::TimedOut(_))), "{read:?}");
}

#[tokio::test]
async fn a_write_to_a_paused_node_ends_in_time_and_is_not_done_later() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let node = node(&broker, "gw-1", "gw-1", &dir).await;
    let (ours, theirs) = UnixStream::pair().unwrap();
    // The socket is served only while this is polled.
    let mut serving = std::pin::pin!(node.serve_client(theirs));
    let kv = tokio::select! {
        client = client_at(ours, &broker) => client.kv(),
        () = &mut serving => panic!("the node hung up"),
    };
    let hasty = kv.clone().with_timeout(Duration::from_millis(50));
    let written = within(SOON, hasty.put("count", "10")).await;
    assert!(matches!(written, Err(Error::Unknown(_))), "{written:?}");
    tokio::select! {
        sum = kv.add("count", 1) => assert_eq!(sum.unwrap(), 1),
        () = serving => panic!("the node hung up"),
    }
}

#[tokio::test]
async fn a_faulty_client_harms_only_itself() {
    let (broker, dir) = (Broker::start(), temp_dir());
    let node = node(&broker, "gw-1", "gw-1", &dir).await;
    for garbage in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x02no"] {
        let (mut ours, theirs) = UnixStream::pair().unwrap();
        ours.write_all(garbage).await.unwrap();
        within(SOON, node.serve_client(theirs)).await;
    }
    let greedy = client_of(&node, &broker).await.kv();
    let watch = || greedy.watch(KeyRange::Key("none".into()), 1);
    let mut watches = tokio::task::JoinSet::new();
    for mut watch in std::iter::repeat_with(watch).take(1_025) {
        watches.spawn(async move { watch.next().await });
    }
    let refused = within(SOON, watches.join_next()).await.unwrap().unwrap();
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    client_of(&node, &broker)
        .await
        .kv()
        .put("door", "open")
        .await
        .unwrap();
    watches.shutdown().await;
    greedy.put("door", "shut").await.expect("room again");
}
