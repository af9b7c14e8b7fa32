//! Several brokers at once: the end of one costs neither an election nor a write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Client, Mqtt, RaftNode, Status};
use testkit::{Broker, TempDir};
use tokio::task::JoinHandle;

use crate::common::{NAMES, mqtt, start_all, until_status, voter};

/// Long enough for a broker to be given up and found again, on a busy machine.
const SOON: Duration = Duration::from_mins(1);

/// Short, so that a broker that stands still is soon given up. The election timeout is as long.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// The place of a node in [`NAMES`].
fn place(name: &str) -> usize {
    let place = NAMES.iter().position(|one| *one == name);
    place.expect("one of the three")
}

struct Plant {
    brokers: Vec<Broker>,
    _dir: TempDir,
    nodes: Vec<RaftNode>,
}

/// All of these, the list beginning at another place for each.
fn brokers(brokers: &[Broker], from: usize) -> Mqtt {
    let urls = (0..brokers.len()).map(|n| brokers[(from + n) % brokers.len()].url());
    urls.map(|url| mqtt(&url))
        .reduce(Mqtt::and)
        .expect("at least one")
        .keep_alive(KEEP_ALIVE)
}

impl Plant {
    async fn start(count: usize) -> Plant {
        let brokers: Vec<Broker> = (0..count).map(|_| Broker::start()).collect();
        let dir = testkit::temp_dir();
        let nodes = start_all(NAMES, |name| {
            let node = voter(self::brokers(&brokers, place(name)), name, &dir);
            node.election_timeout(KEEP_ALIVE).hand_over(None)
        });
        let nodes = nodes.await;
        Plant {
            brokers,
            _dir: dir,
            nodes,
        }
    }

    async fn each_reaches(&self, brokers: usize) {
        for node in &self.nodes {
            let reached = |status: &Status| {
                let connected = status.brokers.iter().filter(|broker| broker.connected);
                connected.count() == brokers
            };
            until_status(SOON, node, reached).await;
        }
    }

    async fn led(&self) -> (u64, String) {
        let status = until_status(SOON, &self.nodes[0], |s| s.leader.is_some()).await;
        (status.term, status.leader.expect("waited for"))
    }
}

/// A client that writes one value after the other, each greater than the last by one.
struct Writer {
    done: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<Duration>,
}

impl Writer {
    fn start(kv: Kv, key: &'static str) -> Writer {
        let (done, stop) = (
            Arc::new(AtomicU64::new(0)),
            Arc::new(AtomicBool::new(false)),
        );
        let (count, end) = (Arc::clone(&done), Arc::clone(&stop));
        let task = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            while !end.load(Ordering::Relaxed) {
                let asked = Instant::now();
                let sum = kv.add(key, 1).await.expect("no write fails");
                let number = count.fetch_add(1, Ordering::Relaxed) + 1;
                assert_eq!(sum, i64::try_from(number).expect("few"), "each once");
                longest = longest.max(asked.elapsed());
            }
            longest
        });
        Writer { done, stop, task }
    }

    /// So many more are done.
    async fn goes_on(&self) {
        let goal = self.done.load(Ordering::Relaxed) + 20;
        let wrote = testkit::wait_for_async(SOON, || {
            self.task.is_finished() || self.done.load(Ordering::Relaxed) >= goal
        });
        assert!(wrote.await && !self.task.is_finished(), "it goes on");
    }

    async fn end(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("no write failed")
    }
}

/// Each of three brokers in turn is killed, ended and stopped under load: no write fails, none is done
/// twice, and no node campaigns.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/campaign tests"]
async fn any_of_three_brokers_may_go() {
    let mut plant = Plant::start(3).await;
    let before = plant.led().await;
    plant.each_reaches(3).await;
    let client = Client::connect(
        brokers(&plant.brokers, 1),
        "raft",
        "default",
        KeyRing::insecure(),
        SOON,
    );
    let client = client.await.expect("a session with one of them");
    let writers = [
        Writer::start(plant.nodes[0].kv(), "at/1"),
        Writer::start(plant.nodes[1].kv(), "at/2"),
        Writer::start(plant.nodes[2].kv(), "at/3"),
        Writer::start(client.kv(), "client"),
    ];
    for broken in 0..3 {
        for way in ["killed", "ended", "stopped"] {
            match way {
                "killed" => plant.brokers[broken].kill(),
                "ended" => plant.brokers[broken].terminate(),
                _ => plant.brokers[broken].stop_signal(),
            }
            plant.each_reaches(2).await;
            for node in &plant.nodes {
                let trouble = node.status().trouble.unwrap_or_default();
                let lost = plant.brokers[broken].url();
                let told = format!("2 of 3 brokers, not to {lost}");
                assert!(trouble.contains(&told), "{trouble:?}");
            }
            for writer in &writers {
                writer.goes_on().await;
            }
            match way {
                "stopped" => plant.brokers[broken].cont(),
                _ => plant.brokers[broken].restart(),
            }
            plant.each_reaches(3).await;
            for writer in &writers {
                writer.goes_on().await;
            }
            assert_eq!(plant.led().await, before, "broker {broken} {way}");
        }
    }
    let mut longest = Vec::new();
    for writer in writers {
        longest.push(writer.end().await);
    }
    println!("longest waits for a write: {longest:?}");
    assert_eq!(plant.led().await, before);
}
