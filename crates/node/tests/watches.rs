//! Watches by the thousand, what they cost the broker, and what is said beyond the limit.

use std::time::{Duration, Instant};

use mqtt::{Event, Qos};
use raft_over_mqtt::{Action, Client, Error, KeyEvent, KeyRange, Kv, RaftNode, Session, Watch};
use testkit::{Broker, TempDir, sized};
use tokio::sync::mpsc;

use crate::common::{SOON, mqtt, subscribe, voter, within};

/// A hundredth of this on an idle machine. A client that has to ask anew waits longer.
const TOLD: Duration = Duration::from_secs(10);

struct Cluster {
    node: RaftNode,
    broker: Broker,
    _dir: TempDir,
}

impl Cluster {
    async fn start() -> Cluster {
        let (broker, dir) = (Broker::start(), testkit::temp_dir());
        let node = voter(mqtt(&broker.url()), "gw-1", &dir).voters(["gw-1"]);
        let node = node.cluster("plant-a").start().await;
        let node = node.expect("the node starts");
        node.put("warm", "up").await.expect("a write");
        Cluster {
            node,
            broker,
            _dir: dir,
        }
    }

    async fn client(&self) -> Kv {
        let mqtt = mqtt(&self.broker.url());
        let client = Client::connect(mqtt, "raft", "plant-a", None, SOON).await;
        client.expect("it connects").kv()
    }
}

/// Follows a watch and tells of each change, or why there are no more.
fn follow(mut watch: Watch, told: &mpsc::UnboundedSender<Result<u64, Error>>) {
    let told = told.clone();
    tokio::spawn(async move {
        loop {
            let change = watch.next().await.map(|event| match event {
                KeyEvent::Put(put) => put.modified,
                KeyEvent::Delete { revision, .. } => revision,
            });
            let is_last = change.is_err();
            if told.send(change).is_err() || is_last {
                return;
            }
        }
    });
}

/// One change of one key that thousands watch, at the node itself and from a hundred clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_that_watch_one_key_are_told_soon() {
    // A sample still has several times as many watches as a node serves in one step.
    let watches = sized(500, 5_000);
    let _turn = testkit::Turn::timed_and_heavy();
    let cluster = Cluster::start().await;
    let mut kvs = vec![cluster.node.kv()];
    // With a hundred clients' sockets, Wine's server uses a whole core to pass on a few packets a second.
    for _ in 0..sized(5, if cfg!(windows) { 20 } else { 100 }) {
        kvs.push(cluster.client().await);
    }
    for kvs in [&kvs[..1], &kvs[1..]] {
        let (told, mut hears) = mpsc::unbounded_channel();
        let from = kvs[0].put("w/start", "x").await.expect("a write").revision + 1;
        for n in 0..watches {
            let kv = &kvs[n % kvs.len()];
            follow(kv.watch(KeyRange::Key("w/all".into()), from), &told);
        }
        for _ in 0..3 {
            let begun = Instant::now();
            let written = kvs[0].put("w/all", "x").await.expect("a write").revision;
            for _ in 0..watches {
                assert_eq!(next(&mut hears).await.expect("a change"), written);
            }
            let took = begun.elapsed();
            println!("{watches} watches of {} handles: {took:?}", kvs.len());
            assert!(took < testkit::time_limit(TOLD), "{took:?}");
        }
    }
}

/// The next change that a watch tells of.
async fn next(hears: &mut mpsc::UnboundedReceiver<Result<u64, Error>>) -> Result<u64, Error> {
    within(SOON, hears.recv()).await.expect("they go on")
}

/// What a client watches comes to it once, however many of its watches hear it.
#[tokio::test]
async fn a_change_is_sent_once_to_each_client() {
    const CHANGES: usize = 10;
    const VALUE: usize = 20_000;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (told, mut hears) = mpsc::unbounded_channel();
    for _ in 0..20 {
        follow(client.watch(KeyRange::Prefix("s/".into()), 1), &told);
    }
    let answers = ["raft/plant-a/rpc/+/gw-1"];
    let url = cluster.broker.url();
    let (_publisher, mut events) = subscribe(&url, "counter", Qos::AtMostOnce, &answers);
    while !matches!(events.next().await, Some(Event::Connected { .. })) {}
    for n in 0..CHANGES {
        let put = cluster.node.put(format!("s/{n}"), vec![b'x'; VALUE]).await;
        put.expect("a write");
        for _ in 0..20 {
            next(&mut hears).await.expect("a change");
        }
    }
    // As long as an answer that was not confirmed would be sent again.
    let until = tokio::time::Instant::now() + Duration::from_secs(2);
    let mut bytes = 0;
    while let Ok(event) = tokio::time::timeout_at(until, events.next()).await {
        if let Some(Event::Message(message)) = event
            && message.topic.contains("/client-")
        {
            bytes += message.payload.len();
        }
    }
    let changes = CHANGES * VALUE;
    // On a busy machine, a change is sent again if its receipt is late. A copy for each watch would make twenty.
    let limit = sized(changes * 5, changes * 5 / 4);
    assert!((changes..limit).contains(&bytes), "{bytes} bytes");
}

/// The watch that is one too many is told so, with the limit; the others hear what they watch.
#[tokio::test]
async fn one_watch_too_many_is_refused() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (told, mut hears) = mpsc::unbounded_channel();
    for n in 0..=256 {
        follow(
            client.watch(KeyRange::Key(format!("w/{n}").into()), 1),
            &told,
        );
    }
    let refusal = next(&mut hears).await;
    assert!(refusal.is_err_and(|why| why.to_string().contains("256")));
    for n in 0..=256 {
        let put = cluster.node.put(format!("w/{n}"), "x").await;
        put.expect("a write");
    }
    for _ in 0..256 {
        next(&mut hears).await.expect("a change");
    }
}

/// A lock beyond the limit of watches is read instead, ever more rarely, but once in its TTL.
#[tokio::test]
async fn a_lock_that_cannot_be_watched_is_lost_within_its_ttl() {
    let ttl = Duration::from_secs(sized(10, 3));
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (told, mut hears) = mpsc::unbounded_channel();
    for n in 0..=256 {
        let key = KeyRange::Key(format!("w/{n}").into());
        follow(client.watch(key, 1), &told);
    }
    assert!(next(&mut hears).await.is_err(), "one too many");
    let session = Session::begin(&client, ttl).await.expect("a session");
    let held = session.lock("press").await.expect("it is free");
    // Pauses that doubled without that bound would end after 15 and 31 s. A sample only checks that the lock is read again.
    let kept = tokio::time::timeout(Duration::from_secs(sized(2, 16)), held.lost()).await;
    assert!(kept.is_err(), "it is held");
    let remove = Action::Delete(KeyRange::Prefix("_/lock/press/".into()));
    let transaction = raft_over_mqtt::Transaction {
        then: vec![remove],
        ..Default::default()
    };
    let removed = cluster.node.kv().transact(transaction).await;
    removed.expect("a write");
    within(3 * ttl, held.lost()).await;
    assert!(session.is_alive());
}
