//! How fast thousands of watches are served.

use std::time::{Duration, Instant};

use raft_over_mqtt::Client;
use raft_over_mqtt::kv::KeyRange;
use testkit::{Broker, sized};
use tokio::sync::mpsc;

use crate::common::watches::{follow, next};
use crate::common::{SOON, mqtt, voter};

/// A hundredth of this on an idle machine. A client that has to ask anew waits longer.
const TOLD: Duration = Duration::from_secs(10);

/// One change of one key that thousands watch, at the node itself and from a hundred clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_that_watch_one_key_are_told_soon() {
    // A sample still has several times as many watches as a node serves in one step.
    let watches = sized(500, 5_000);
    let _turn = testkit::Turn::timed_and_heavy();
    let (broker, dir) = (Broker::start(), testkit::temp_dir());
    let node = voter(mqtt(&broker.url()), "gw-1", &dir).voters(["gw-1"]);
    let node = node.start().await.expect("the node starts");
    node.put("warm", "up").await.expect("a write");
    let mut kvs = vec![node.kv()];
    // With a hundred clients' sockets, Wine's server uses a whole core to pass on a few packets a second.
    for _ in 0..sized(5, if cfg!(windows) { 20 } else { 100 }) {
        let client = Client::connect(mqtt(&broker.url()), "raft", "default", None, SOON).await;
        kvs.push(client.expect("it connects").kv());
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
