//! Clients that come, write or read one key, and leave: half of them `mqraft` processes, half sessions of
//! the library.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use raft_over_mqtt::{Client, ClusterKey, Mqtt};
use testkit::Nodes;
use tokio::process::Command;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::interval;

use crate::command::program;
use crate::setup::Setup;

/// A hundred a minute.
pub(super) const EVERY: Duration = Duration::from_millis(600);

/// How long a visit may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How many keys the visitors share.
const KEYS: usize = 25;

pub(super) struct Visits {
    task: JoinHandle<()>,
    stop: oneshot::Sender<()>,
}

/// How a visitor reaches the cluster.
#[derive(Clone)]
struct Way {
    mqtt: Mqtt,
    url: String,
    key: ClusterKey,
    key_file: PathBuf,
}

impl Visits {
    /// `failed` gets the message of each failure.
    pub(super) fn start(setup: &Setup, failed: impl Fn(&str) + Clone + Send + 'static) -> Visits {
        let way = Way {
            mqtt: setup.nodes.mqtt.clone(),
            url: setup.url(),
            key: setup.nodes.key.clone(),
            key_file: setup.nodes.key_file(),
        };
        let (stop, mut stopped) = oneshot::channel();
        let task = setup.runtime.spawn(async move {
            let (mut turn, mut visits) = (interval(EVERY), JoinSet::new());
            for n in 0.. {
                tokio::select! {
                    _ = turn.tick() => {}
                    _ = &mut stopped => break,
                }
                while visits.try_join_next().is_some() {}
                let (way, failed) = (way.clone(), failed.clone());
                visits.spawn(async move {
                    if let Err(why) = way.visit(n).await {
                        failed(&format!("a short-lived client failed: {why}"));
                    }
                });
            }
            visits.join_all().await;
        });
        Visits { task, stop }
    }

    /// Waits until the last visitor has left.
    pub(super) fn stop(self, setup: &Setup) {
        drop(self.stop);
        setup.runtime.block_on(self.task).expect("visits that end");
    }
}

impl Way {
    /// Each key is written by a process, read by one, written by a session, read by one.
    async fn visit(&self, n: usize) -> Result<(), String> {
        let key = format!("visit/{}", n / 4 % KEYS);
        match n % 4 {
            0 => self.run(&["put", &key, "here"]).await,
            1 => self.run(&["get", &key]).await,
            kind => {
                let asked = self.ask(key, kind == 2).await;
                asked.map_err(|error| error.to_string())
            }
        }
    }

    async fn run(&self, words: &[&str]) -> Result<(), String> {
        let ended = Command::new(program())
            .args(words)
            .args(["--cluster", Nodes::CLUSTER, "--broker", &self.url])
            .args(["--timeout", "10s"])
            .arg("--key-file")
            .arg(&self.key_file)
            .stdin(Stdio::null())
            .output()
            .await
            .expect("mqraft runs");
        match ended.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&ended.stderr).trim().to_owned()),
        }
    }

    async fn ask(&self, key: String, writes: bool) -> raft_over_mqtt::Result<()> {
        let (mqtt, keys) = (self.mqtt.clone(), self.key.clone());
        let client = Client::connect(mqtt, "raft", Nodes::CLUSTER, keys, TIMEOUT).await?;
        match writes {
            true => drop(client.kv().put(key, "here").await?),
            false => drop(client.kv().read(key).await?),
        }
        client.close().await;
        Ok(())
    }
}
