//! A disk as slow as a memory card's: writes go on while a node saves its state.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use raft_over_mqtt::{Mqtt, Remote};
use testkit::Mosquitto;

const VALUE: usize = 32 << 10;

/// How many values make a state that takes 2 s to write.
const VALUES: usize = 320;

const MEGABYTES_A_SECOND: u32 = 5;

#[test]
fn no_write_waits_until_a_state_is_saved() {
    if !testkit::mosquitto_or_skip() {
        return;
    }
    let dir = testkit::temp_dir();
    let Some(slow) = testkit::slow_disk(dir.path(), MEGABYTES_A_SECOND) else {
        return testkit::skip("a slow disk needs a C compiler");
    };
    let data = dir.path().join("gw-1");
    let mosquitto = Mosquitto::start();
    let _node = start_node(&mosquitto, &data, &slow);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let longest = runtime.expect("a runtime").block_on(fill(&mosquitto));

    let saved = || {
        let files = std::fs::read_dir(&data).expect("a directory").flatten();
        let names = files.map(|file| file.file_name());
        names
            .into_iter()
            .any(|name| name.to_string_lossy().starts_with("snap-"))
    };
    assert!(testkit::wait_for(Duration::from_secs(60), saved));
    // The second of two snapshots takes 1.6 s; one piece of it 26 ms.
    assert!(longest < Duration::from_millis(800), "{longest:?}");
}

/// Puts one value after the other, and tells how long the slowest took.
async fn fill(mosquitto: &Mosquitto) -> Duration {
    let mqtt = Mqtt::new(&mosquitto.url()).expect("a URL");
    let soon = Duration::from_secs(60);
    let mut remote = Remote::connect(mqtt, "raft", "slow", None, soon)
        .await
        .expect("a session");
    remote
        .put("first", "the cluster is formed")
        .await
        .expect("done");
    let mut longest = Duration::ZERO;
    for number in 0..VALUES {
        let begun = Instant::now();
        let put = remote.put(format!("key-{number}"), vec![b'x'; VALUE]);
        put.await.expect("done");
        longest = longest.max(begun.elapsed());
    }
    longest
}

struct Node(Child);

fn start_node(mosquitto: &Mosquitto, data: &Path, slow: &Path) -> Node {
    let node = Command::new(env!("CARGO_BIN_EXE_mqraft"))
        .args(["node", "--cluster", "slow", "--id", "gw-1"])
        .args(["--voters", "gw-1", "--insecure"])
        .args(["--broker", &mosquitto.url()])
        .arg("--data-dir")
        .arg(data)
        .env("LD_PRELOAD", slow)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    Node(node.expect("mqraft starts"))
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
