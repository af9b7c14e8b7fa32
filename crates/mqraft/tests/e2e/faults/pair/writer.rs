//! A client on machine 0 that writes new keys through all faults, and notes those that were acknowledged.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use raft_over_mqtt::{Client, KeyFile, Mqtt};
use testkit::{PATIENCE, runtime};

/// The URLs of the brokers; without it the writer is no test at all.
pub(crate) const BROKERS: &str = "PAIR_BROKERS";

/// The file with the acknowledged keys, one in each line.
pub(crate) const ACKNOWLEDGED: &str = "acknowledged";

const PACE: Duration = Duration::from_millis(100);

#[test]
#[ignore = "what the other test runs, not a test"]
fn writer() {
    let Ok(urls) = std::env::var(BROKERS) else {
        return;
    };
    let keys = fs::read_to_string("key").expect("a key file");
    let keys = KeyFile::parse(&keys).expect("a key file").ring();
    let mqtt = urls.split(',').map(|url| Mqtt::new(url).expect("a URL"));
    let mqtt = mqtt.reduce(Mqtt::and).expect("a broker");
    let mut acknowledged = File::create(ACKNOWLEDGED).expect("a file");
    runtime().block_on(async {
        let client = Client::connect(mqtt, "raft", "default", keys, PATIENCE).await;
        let client = client.expect("a broker");
        let kv = client.kv().with_timeout(Duration::from_secs(1));
        for number in 0..u64::MAX {
            let line = format!("key-{number}\n");
            if kv.put(line.trim_end().to_owned(), "v").await.is_ok() {
                acknowledged.write_all(line.as_bytes()).expect("room");
            }
            tokio::time::sleep(PACE).await;
        }
    });
}
