//! Many clients that ask far more than the cluster can do, on a machine whose cores are busy with other work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::{Client, Error, Mqtt};
use testkit::{Bench, PATIENCE, Process};
use tokio::task::JoinSet;

const CLIENTS: usize = 50;

/// How many requests each client has under way at any time, half of them writes.
const AT_ONCE: usize = 40;

/// How many leases each client keeps alive.
const LEASES: usize = 20;
const TTL: Duration = Duration::from_secs(10);

const LASTS: Duration = Duration::from_secs(12);

/// Other work on each core, until it is dropped.
struct BusyCores {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl BusyCores {
    fn start() -> BusyCores {
        let is_over = Arc::<AtomicBool>::default();
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let work = |_| {
            let is_over = Arc::clone(&is_over);
            std::thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            })
        };
        let threads = (0..cores).map(work).collect();
        BusyCores { is_over, threads }
    }
}

impl Drop for BusyCores {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// How requests have ended: how many so, and how long the longest took.
type Ends = BTreeMap<String, (usize, Duration)>;

fn count(ends: &mut Ends, end: String, times: usize, took: Duration) {
    let (so_far, longest) = ends.entry(end).or_default();
    *so_far += times;
    *longest = took.max(*longest);
}

/// Asks again as soon as there is an answer, until the time is over.
async fn ask(kv: Kv, key: String, writes: bool, until: Instant) -> Ends {
    let mut ends = Ends::new();
    while Instant::now() < until {
        let asked = Instant::now();
        let answer = match writes {
            true => kv.put(key.clone(), "x").await.map(drop),
            false => kv.get(key.clone()).await.map(drop),
        };
        let end = match answer {
            Ok(()) => "done".to_owned(),
            Err(Error::Busy) => "refused".to_owned(),
            Err(error) => format!("write: {writes}, {error}"),
        };
        count(&mut ends, end, 1, asked.elapsed());
    }
    ends
}

#[test]
fn a_flood_of_requests_costs_no_leader_its_lead() {
    let bench = Bench::start();
    let nodes = bench.cluster_with_leader();
    let mqtt = Mqtt::new(&bench.url()).expect("a URL");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (ends, lost) = runtime.block_on(async {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let keys = KeyRing::from(None);
            let client = Client::connect(mqtt.clone(), "raft", "default", keys, PATIENCE).await;
            clients.push(client.expect("a broker"));
        }
        let mut begun = JoinSet::new();
        for client in clients.iter().cycle().take(CLIENTS * LEASES) {
            let kv = client.kv().with_timeout(PATIENCE);
            begun.spawn(async move { Session::begin(&kv, TTL).await.expect("a lease") });
        }
        let sessions = begun.join_all().await;

        let _busy = BusyCores::start();
        let until = Instant::now() + LASTS;
        let mut asking = JoinSet::new();
        for (n, client) in clients.iter().cycle().take(CLIENTS * AT_ONCE).enumerate() {
            let writes = (n / CLIENTS).is_multiple_of(2);
            asking.spawn(ask(client.kv(), format!("flood/{n}"), writes, until));
        }
        let mut all = Ends::new();
        for (end, (times, longest)) in asking.join_all().await.into_iter().flatten() {
            count(&mut all, end, times, longest);
        }
        let lost = sessions.iter().filter(|session| !session.is_alive());
        (all, lost.count())
    });
    let logs: Vec<String> = nodes.iter().map(Process::log).collect();
    let logs = logs.concat();
    println!("{ends:#?}, {lost} leases lost");
    assert_eq!(logs.matches("became leader").count(), 1, "{logs}");
    assert!(ends["done"].0 > 0);
    let unclear = ends
        .keys()
        .filter(|end| *end != "done" && *end != "refused");
    assert_eq!(unclear.count(), 0, "{ends:?}");
    assert_eq!(lost, 0, "leases lost");
}
