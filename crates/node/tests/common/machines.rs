//! A state machine that counts, and helpers that open machines and inspect their keys.

use raft_over_mqtt::kv::{KeyRange, Kv};
use raft_over_mqtt::state_machine::{Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use serde::{Deserialize, Serialize};

use super::{NAMES, SOON};

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Count(String),
    Resize(usize),
    /// `Counter<false>` has a bug here.
    Risky,
}

/// Counts its commands, and returns the count.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counter<const FIXED: bool = true> {
    pub(crate) count: u64,
    ballast: String,
}

impl<const FIXED: bool> StateMachine for Counter<FIXED> {
    type Command = Command;
    type Output = u64;

    fn apply(&mut self, command: Command) -> u64 {
        self.count += 1;
        match command {
            Command::Count(_) => {}
            Command::Resize(length) => self.ballast = "x".repeat(length),
            Command::Risky => assert!(FIXED, "a bug"),
        }
        self.count
    }
}

pub(crate) fn count() -> Command {
    Command::Count(String::new())
}

/// About twenty of these call for a snapshot.
pub(crate) fn large() -> Command {
    Command::Count("x".repeat(55_000))
}

/// A sample has one node, because on a busy machine large writes keep deposing the leader of three.
pub(crate) async fn cluster_for_megabytes() -> TestCluster {
    TestCluster::start(NAMES.into_iter().take(testkit::sized(1, 3))).await
}

pub(crate) async fn open<M: StateMachine>(kv: &Kv, name: &str) -> Replicated<M> {
    let machine = Replicated::open(kv, name).await.expect("it opens");
    machine.with_timeout(SOON)
}

pub(crate) async fn counter(kv: &Kv) -> Replicated<Counter> {
    open(kv, "m").await
}

pub(crate) fn prefix(rest: &str) -> KeyRange {
    KeyRange::Prefix(format!("state-machine/{rest}").into())
}

pub(crate) async fn stored_bytes(kv: &Kv) -> usize {
    let pairs = kv.list(prefix("")).await.expect("a leader").pairs;
    pairs.iter().map(|pair| pair.value.len()).sum()
}
