//! A program with `elect` and default settings. It prints the same lines as `packages/node/bench-worker.js`, and its lease.

use raft_over_mqtt::{RaftNode, Result};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

/// The time in seconds, on a clock that all processes share.
pub(super) fn now() -> f64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn say(mut facts: Value) {
    facts["at"] = json!(now() * 1e3);
    println!("{facts}");
}

struct Working;

impl Drop for Working {
    fn drop(&mut self) {
        say(json!({ "works": false }));
    }
}

/// Works whenever it leads, until SIGTERM.
#[tokio::main]
pub(crate) async fn run(url: &str, name: &str) -> Result<()> {
    let mut sigterm = signal(SignalKind::terminate()).expect("a signal handler");
    let node = RaftNode::elect(url, name)?.data_dir(name).start().await?;
    let mut status = node.watch_status();
    tokio::spawn(async move {
        loop {
            let now = status.borrow_and_update().clone();
            let lease = now.lease.map(|it| it.as_secs_f64());
            say(json!({ "members": now.voters.len(), "lease": lease }));
            if status.changed().await.is_err() {
                break;
            }
        }
    });
    let work = node.try_lead(async |_| {
        say(json!({ "works": true }));
        let _working = Working;
        std::future::pending::<Result<()>>().await
    });
    let stop = async {
        sigterm.recv().await;
        node.shutdown().await
    };
    tokio::try_join!(work, stop).map(drop)
}
