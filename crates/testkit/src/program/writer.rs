//! A client that keeps writing, and may see no failure.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_over_mqtt::config::KeyRing;
use raft_over_mqtt::{Client, KeyFile, Mqtt};

use super::Bench;
use crate::{PATIENCE, runtime};

/// Limits the load in a sample, where other tests run beside the writer.
const SAMPLE_PACE: Duration = Duration::from_millis(25);

/// Writes `key-0`, `key-1` and so on, one after the other, until it is stopped. A failed write fails the test.
pub struct Writer {
    acknowledged: Arc<AtomicU64>,
    /// How long the longest write took, in microseconds.
    pub longest: Arc<AtomicU64>,
    keys: mpsc::Sender<KeyRing>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Starts at `key-0`, without a cluster key.
    pub fn start(bench: &Bench) -> Writer {
        Writer::from(bench, 0)
    }

    /// Starts at the key with this number, without a cluster key.
    pub fn from(bench: &Bench, first: u64) -> Writer {
        Writer::at(bench, first, KeyRing::insecure())
    }

    /// Starts at `key-0`, with the cluster keys in this file.
    pub fn with_key(bench: &Bench, key: &Path) -> Writer {
        Writer::at(bench, 0, ring(key))
    }

    fn at(bench: &Bench, first: u64, ring: KeyRing) -> Writer {
        let mqtt = Mqtt::new(&bench.url()).expect("a URL");
        let (keys, new_keys) = mpsc::channel();
        let acknowledged = Arc::new(AtomicU64::new(first));
        let stop = Arc::new(AtomicBool::new(false));
        let longest = Arc::new(AtomicU64::new(0));
        let slowest = Arc::clone(&longest);
        let (written, stopped) = (Arc::clone(&acknowledged), Arc::clone(&stop));
        let write = async move || {
            let connected = Client::connect(mqtt, "raft", "default", ring, PATIENCE).await;
            let client = connected.expect("a broker");
            for n in first.. {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                if let Ok(keys) = new_keys.try_recv() {
                    client.set_keys(keys).await.expect("keys");
                }
                let begun = Instant::now();
                let put = client.kv().put(key(n), value(n)).await;
                let took = begun.elapsed().as_micros() as u64;
                put.unwrap_or_else(|error| panic!("write {n} failed: {error}"));
                slowest.fetch_max(took, Ordering::Relaxed);
                written.store(n + 1, Ordering::Relaxed);
                if !testsize::is_full() {
                    tokio::time::sleep(SAMPLE_PACE).await;
                }
            }
            client.close().await;
        };
        let thread = std::thread::spawn(move || runtime().block_on(write()));
        Writer {
            acknowledged,
            longest,
            keys,
            stop,
            thread: Some(thread),
        }
    }

    /// Goes on with the cluster keys in this file.
    pub fn set_key(&self, file: &Path) {
        self.keys.send(ring(file)).expect("it runs");
    }

    /// How many keys have been acknowledged, from the first on.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for `count` more writes, or a tenth of them in a sample.
    #[track_caller]
    pub fn await_writes(&self, count: u64) {
        let goal = self.acknowledged() + testsize::sized(count / 10, count);
        crate::eventually!(|| self.acknowledged() > goal, "the writes have stalled");
    }

    /// Stops after the write under way, and tells how many there were.
    pub fn stop(mut self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it runs");
        thread.join().expect("no write failed");
        self.acknowledged()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn ring(file: &Path) -> KeyRing {
    let text = fs::read_to_string(file).expect("a key file");
    KeyFile::parse(&text).expect("a key file").ring()
}

/// The key with this number.
pub fn key(n: u64) -> String {
    format!("key-{n}")
}

/// The value of the key with this number.
pub fn value(n: u64) -> Vec<u8> {
    format!("{n} ").repeat(400).into_bytes()
}

/// Asserts that each of these keys has its value.
#[track_caller]
pub fn assert_holds(bench: &Bench, keys: std::ops::Range<u64>) {
    runtime().block_on(async {
        let client = super::client(&bench.url()).await;
        for n in keys {
            let reading = client.kv().read(key(n)).await.expect("an answer");
            let held = reading.value.map(|value| value.0.to_vec());
            assert_eq!(held, Some(value(n)), "{}", key(n));
        }
    });
}
