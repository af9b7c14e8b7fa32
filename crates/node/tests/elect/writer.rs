//! A process with a node of `elect`, which keeps writing keys and commands, and reports each acknowledgement.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use raft_over_mqtt::kv::KeyRange;
use raft_over_mqtt::state_machine::{Replicated, StateMachine};
use raft_over_mqtt::{ClusterKey, RaftNode, Result};
use testkit::{PATIENCE, TempDir, temp_dir, wait_for};
use tokio::sync::OnceCell;

/// Holds `BROKER NAME KEY` in a process that is to be a writer.
const ARGUMENTS: &str = "MQRAFT_TEST_WRITER";

const PACE: Duration = Duration::from_millis(400);

static JOURNAL: OnceCell<Replicated<Journal>> = OnceCell::const_new();

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Journal(String);

impl StateMachine for Journal {
    type Command = String;
    type Output = usize;

    fn apply(&mut self, word: String) -> usize {
        self.0 += &(word + " ");
        self.0.len()
    }
}

#[test]
#[ignore = "a process of the tests in keys.rs"]
fn process() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else {
        return;
    };
    let [broker, name, key] = arguments.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{ARGUMENTS} holds three words");
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let key = ClusterKey::from_bytes([key.parse().unwrap(); 32]);
    let node = RaftNode::elect(broker, name).unwrap().cluster_key(key);
    let node = node
        .request_timeout(Duration::from_secs(5))
        .log_function(|line| println!("{line}"));
    let node = runtime.block_on(node.start()).unwrap();
    runtime.spawn(keep_writing(node.clone()));
    for order in std::io::stdin().lines() {
        let answer = runtime.block_on(obey(&node, &order.unwrap()));
        println!(
            "answer {}",
            answer.unwrap_or_else(|error| format!("error: {error}"))
        );
    }
    runtime.block_on(node.shutdown()).unwrap();
}

async fn journal(node: &RaftNode) -> Result<&Replicated<Journal>> {
    JOURNAL
        .get_or_try_init(async || Replicated::open(&node.kv(), "journal").await)
        .await
}

async fn keep_writing(node: RaftNode) {
    let (id, mut pace) = (testkit::Rng::new().u32(..), tokio::time::interval(PACE));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for count in 0..u64::MAX {
        pace.tick().await;
        let word = format!("w{id:x}-{count}.");
        let result = match count % 2 {
            0 => node.put(word.clone(), "").await.map(drop),
            _ => async { journal(&node).await?.submit(word.clone()).await.map(drop) }.await,
        };
        match result {
            Ok(()) => println!("acknowledged {word}"),
            Err(error) => println!("refused: {error}"),
        }
    }
}

async fn obey(node: &RaftNode, order: &str) -> Result<String> {
    match order {
        "take over" => node.take_over().await.map(|()| "done".to_owned()),
        "voters" => {
            let status = node.status();
            let is_whole = status.leader.is_some()
                && status.trouble.is_none()
                && status.missing_voters.is_empty();
            let votes = matches!(status.role, Some(raft::Role::Leader | raft::Role::Follower));
            Ok(if is_whole && votes {
                status.voters.len()
            } else {
                0
            }
            .to_string())
        }
        "words" => {
            let keys = node.kv().list(KeyRange::Prefix("w".into())).await?.pairs;
            let keys: Vec<_> = keys
                .iter()
                .map(|pair| String::from_utf8_lossy(&pair.key))
                .collect();
            Ok(journal(node).await?.read(|it| it.0.clone()).await? + &keys.join(" "))
        }
        _ => panic!("unknown order: {order}"),
    }
}

pub(super) struct Writer {
    child: Child,
    output: PathBuf,
    _dir: TempDir,
    orders: usize,
}

impl Writer {
    pub(super) fn start(broker: &str, name: &str, home: &Path, key: u8) -> Writer {
        let dir = temp_dir();
        let output = dir.path().join("output");
        let child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "elect::writer::process",
                "--ignored",
                "--nocapture",
            ])
            .env(ARGUMENTS, format!("{broker} {name} {key}"))
            .env("XDG_STATE_HOME", home)
            .stdin(Stdio::piped())
            .stdout(File::create(&output).unwrap())
            .spawn()
            .unwrap();
        Writer {
            child,
            output,
            _dir: dir,
            orders: 0,
        }
    }

    /// The rest of each complete line that starts with `prefix`.
    fn lines(&self, prefix: &str) -> Vec<String> {
        let output = fs::read_to_string(&self.output).unwrap();
        let rest = |line: &str| Some(line.strip_prefix(prefix)?.strip_suffix('\n')?.to_owned());
        output.split_inclusive('\n').filter_map(rest).collect()
    }

    pub(super) fn log(&self) -> String {
        let mut lines = self.lines("");
        lines.retain(|line| !line.starts_with("acknowledged ") && !line.starts_with("answer "));
        lines.join("\n")
    }

    pub(super) fn acknowledged(&self) -> BTreeSet<String> {
        self.lines("acknowledged ").into_iter().collect()
    }

    #[track_caller]
    pub(super) fn await_log(&self, text: &str) {
        assert!(
            wait_for(2 * PATIENCE, || self.log().contains(text)),
            "no {text:?} in {}",
            self.log()
        );
    }

    /// Waits until another key and another command are acknowledged.
    #[track_caller]
    pub(super) fn await_writes(&self) {
        let wanted = self.acknowledged().len() + 2;
        assert!(
            wait_for(2 * PATIENCE, || self.acknowledged().len() >= wanted),
            "{}",
            self.log()
        );
    }

    pub(super) fn ask(&mut self, order: &str) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{order}").unwrap();
        self.orders += 1;
        assert!(
            wait_for(2 * PATIENCE, || self.lines("answer ").len() == self.orders),
            "{}",
            self.log()
        );
        self.lines("answer ").pop().unwrap()
    }

    pub(super) fn shut_down(&mut self) {
        // Waiting closes stdin.
        assert!(self.child.wait().unwrap().success(), "{}", self.log());
    }

    pub(super) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.kill();
    }
}
