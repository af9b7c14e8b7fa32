//! Brokers that take only small packets, announced or by hanging up: everything that a cluster does
//! works there, and nothing that is large stops it.

use std::time::Duration;

use bytes::Bytes;
use raft_over_mqtt::kv::{KeyEvent, KeyRange, Kv};
use raft_over_mqtt::{Client, NodeBuilder, RaftNode};
use testkit::{Broker, SlowPath, TempDir, require_mosquitto, wait_for_answer};
use tokio::task::JoinSet;

use crate::common::{NAMES, mqtt, start_all, voter, within};

/// Long enough for large values in small packets, on a busy machine.
const SOON: Duration = Duration::from_mins(1);

async fn soon<T>(what: impl Future<Output = T>) -> T {
    within(SOON, what).await
}

fn node(url: &str, dir: &TempDir, name: &str) -> NodeBuilder {
    voter(mqtt(url), name, dir).cluster("plant-a")
}

/// Waits until a node's own copy has what the client last wrote.
async fn catches_up(node: &RaftNode, key: &str, value: &Bytes) {
    let has_it = async || {
        let read = node.get_stale(key.to_owned()).await.expect("it runs");
        read.value.is_some_and(|read| read.0 == *value)
    };
    assert!(wait_for_answer(SOON, has_it).await, "it misses {key}");
}

async fn put(kv: &Kv, key: String, value: &Bytes) {
    soon(kv.put(key, value.clone())).await.expect("written");
}

/// A day of a cluster whose brokers take packets of some size.
async fn works(url: &str) {
    let dir = testkit::temp_dir();
    let mut nodes = start_all(NAMES, |name| node(url, &dir, name)).await;
    let client = soon(Client::connect(mqtt(url), "raft", "plant-a", None, SOON)).await;
    let client = client.expect("it connects");
    let kv = client.kv();
    put(&kv, "first".to_owned(), &"v".into()).await;
    let mut changes = kv.watch(KeyRange::Prefix("burst/".into()), 1);

    // More at once than one packet holds, while appends are under way.
    let value = Bytes::from(vec![b'x'; 4_000]);
    let mut burst = JoinSet::new();
    for n in 0..40 {
        let (kv, value) = (kv.clone(), value.clone());
        burst.spawn(async move { put(&kv, format!("burst/{n:02}"), &value).await });
    }
    soon(burst.join_all()).await;
    let mut seen = 0;
    while seen < 40 {
        let event = soon(changes.next()).await.expect("it goes on");
        assert!(matches!(event, KeyEvent::Put(pair) if pair.value == value));
        seen += 1;
    }

    // The largest value there is, and the next write after it.
    let largest = Bytes::from(vec![b'y'; 64 << 10]);
    put(&kv, "largest".to_owned(), &largest).await;
    let read = soon(kv.get("largest")).await.expect("read");
    assert_eq!(read.expect("it is there").value, largest);
    put(&kv, "next".to_owned(), &value).await;
    let listed = soon(kv.list(KeyRange::Prefix("burst/".into()))).await;
    assert_eq!(listed.expect("listed").pairs.len(), 40);

    // A follower that was away.
    let leader = nodes[0].leader();
    let away = NAMES
        .iter()
        .position(|name| leader.as_deref() != Some(name));
    let away = away.expect("two follow");
    soon(nodes[away].shutdown()).await.expect("it stops");
    for n in 0..12 {
        put(&kv, format!("meanwhile/{n}"), &value).await;
    }
    put(&kv, "meanwhile/large".to_owned(), &largest).await;
    let back = node(url, &dir, NAMES[away]).start().await;
    nodes[away] = back.expect("it starts again");
    catches_up(&nodes[away], "meanwhile/large", &largest).await;

    // A new node, from nothing, and a copy for a file.
    let new = node(url, &dir, "gw-4").start().await;
    let new = new.expect("the node starts");
    catches_up(&new, "meanwhile/large", &largest).await;
    let client = Client::connect(mqtt(url), "raft", "plant-a", None, SOON);
    let client = soon(client).await.expect("a session");
    // A hang-up can start an election, so only a snapshot within one term shows that a follower is preferred.
    let saves_within_a_term = async || {
        let (term, leader) = (new.term(), new.leader());
        let agrees = |it: &RaftNode| it.term() == term && it.leader() == leader;
        if leader.is_none() || !nodes.iter().all(agrees) {
            return false;
        }
        let saved = client.save_snapshot(None, false).await.expect("saved");
        assert!(saved.to_bytes().len() > 300_000);
        let is_same_term = nodes.iter().all(agrees);
        if is_same_term {
            assert_ne!(Some(&saved.meta().node), leader.as_ref());
        }
        is_same_term
    };
    assert!(
        wait_for_answer(SOON, saves_within_a_term).await,
        "no leader lasts"
    );
}

#[tokio::test]
async fn a_cluster_fits_what_its_broker_announces() {
    require_mosquitto!();
    for limit in [20_480, 65_536] {
        let line = format!("max_packet_size {limit}");
        let broker = Broker::builder().line(&line).start();
        works(&broker.url()).await;
    }
}

/// At most one session ends for it at each node, and the cluster goes on.
#[tokio::test]
async fn a_cluster_learns_what_its_broker_takes() {
    let broker = Broker::start();
    let path = SlowPath::hanging_up_above(broker.port(), 20_480);
    works(&path.url()).await;
    assert!(path.hang_ups() > 0, "nothing was too large");
    assert!(path.hang_ups() <= 7, "{} were hung up on", path.hang_ups());
}
