//! Clients that write all the time and remember the acknowledged writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use raft_over_mqtt::{Client, Error};

use super::cluster::Cluster;

/// How long a writer waits for one answer.
const PATIENCE: Duration = Duration::from_secs(5);

pub(crate) struct Writers {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Written>>,
}

/// The outcome of every write.
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) acknowledged: Vec<String>,
    pub(crate) unknown: u64,
    pub(crate) unsent: u64,
    /// The counter key of a writer, the increments acknowledged, and those of unknown outcome.
    counters: Vec<(String, u64, u64)>,
}

impl Writers {
    pub(crate) fn start(cluster: &Cluster, count: usize) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let threads = (0..count)
            .map(|number| {
                let writer = Writer {
                    number,
                    stop: Arc::clone(&stop),
                    progress: Arc::clone(&acknowledged),
                };
                let client = cluster.nodes.client_with_timeout(PATIENCE);
                let write = async move { writer.write(client.await).await };
                std::thread::spawn(move || testkit::runtime().block_on(write))
            })
            .collect();
        Writers {
            stop,
            acknowledged,
            threads,
        }
    }

    /// Waits until something that was asked for from now on has been acknowledged.
    pub(crate) fn wait_for_progress(&self, deadline: Duration) -> bool {
        // Each writer has one request under way: one more than there are is surely a new one.
        let before = self.acknowledged.load(Ordering::Relaxed);
        let enough = before + self.threads.len() as u64 + 1;
        testkit::wait_for(deadline, || {
            self.acknowledged.load(Ordering::Relaxed) >= enough
        })
    }

    pub(crate) fn stop(self) -> Written {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Written::default();
        for thread in self.threads {
            let written = thread.join().expect("a writer does not panic");
            all.acknowledged.extend(written.acknowledged);
            all.unknown += written.unknown;
            all.unsent += written.unsent;
            all.counters.extend(written.counters);
        }
        all
    }
}

impl Written {
    /// Acknowledged keys that are missing, and counters that are off.
    pub(crate) fn missing(&self, cluster: &Cluster) -> Vec<String> {
        let values = cluster.read(&self.acknowledged);
        let keys = self.acknowledged.iter().zip(values);
        let wrong = keys.filter(|(key, value)| value.as_deref() != Some(key.as_bytes()));
        let mut missing: Vec<String> = wrong.map(|(key, _)| key.clone()).collect();
        for (key, increments, unknown) in &self.counters {
            let value = cluster
                .read(std::slice::from_ref(key))
                .remove(0)
                .unwrap_or_default();
            let value: u64 = std::str::from_utf8(&value)
                .ok()
                .and_then(|v| v.parse().ok())
                .unwrap_or(0);
            if !(*increments..=increments + unknown).contains(&value) {
                missing.push(format!(
                    "{key} is {value}, not {increments} (+ up to {unknown})"
                ));
            }
        }
        missing
    }
}

/// Puts keys of its own one after the other, and moves a counter by compare-and-swap.
struct Writer {
    number: usize,
    stop: Arc<AtomicBool>,
    progress: Arc<AtomicU64>,
}

impl Writer {
    async fn write(self, client: Client) -> Written {
        let mut written = Written::default();
        let counter = format!("counter-{}", self.number);
        let (mut increments, mut unknown_increments) = (0, 0);
        let mut n = 0u64;
        while !self.stop.load(Ordering::Relaxed) {
            n += 1;
            if n.is_multiple_of(8) {
                match increment(&client, &counter).await {
                    Ok(true) => increments += 1,
                    Ok(false) => {}
                    Err(Error::Unknown(_)) => unknown_increments += 1,
                    Err(Error::TimedOut(_)) => {}
                    Err(error) => panic!("{error}"),
                }
                continue;
            }
            let key = format!("writer-{}-{n}", self.number);
            match client.kv().put(key.clone(), key.clone()).await {
                Ok(_) => {
                    written.acknowledged.push(key);
                    self.progress.fetch_add(1, Ordering::Relaxed);
                }
                Err(Error::Unknown(_)) => written.unknown += 1,
                // No leader was found in time: it was never sent.
                Err(Error::TimedOut(_)) => written.unsent += 1,
                Err(error) => panic!("{error}"),
            }
        }
        client.close().await;
        written
            .counters
            .push((counter, increments, unknown_increments));
        written
    }
}

/// Adds one; false if another client was faster, which none is.
async fn increment(client: &Client, key: &str) -> Result<bool, Error> {
    let held = client
        .kv()
        .read(key.to_owned())
        .await?
        .value
        .map(|value| value.0);
    let text = held
        .as_deref()
        .map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let next = text.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0) + 1;
    let written = client
        .kv()
        .compare_and_swap(key.to_owned(), held, Some(next.to_string().into()))
        .await?;
    Ok(written.applied)
}
