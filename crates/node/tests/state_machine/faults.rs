//! Nodes and a client submit, cancel and read under seeded random faults. What they saw is checked against a plain model.
//!
//! The seed chooses the faults and commands, and the timing is real. In one round, each fault strikes once.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_over_mqtt::kv::{KeyEvent, Kv};
use raft_over_mqtt::state_machine::{Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, RaftNode};
use serde::{Deserialize, Serialize};
use testkit::{Budget, Rng, Turn, sized};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::machines::{open, prefix, stored_bytes};
use crate::common::{NAMES, mqtt};

const ACCOUNTS: u8 = 8;

/// The name of the process that is no node.
const CLIENT: &str = "client";

#[derive(Serialize, Deserialize)]
struct Bank {
    balances: HashMap<u8, i64>,
    /// The ids of all commands, in order.
    order: Vec<usize>,
    /// Gives a snapshot ten chunks.
    ballast: String,
}

#[derive(Serialize, Deserialize)]
struct Deposit {
    id: usize,
    account: u8,
    amount: i64,
    /// Makes snapshots frequent.
    padding: String,
}

/// The command's position from 1, and the new balance unless that would be negative.
type Receipt = (usize, Option<i64>);

impl Default for Bank {
    fn default() -> Bank {
        let ballast = "x".repeat(600_000);
        Bank {
            balances: HashMap::new(),
            order: Vec::new(),
            ballast,
        }
    }
}

impl StateMachine for Bank {
    type Command = Deposit;
    type Output = Receipt;

    fn apply(&mut self, deposit: Deposit) -> Receipt {
        self.order.push(deposit.id);
        let balance = self.balances.entry(deposit.account).or_default();
        let new = Some(*balance + deposit.amount).filter(|new| *new >= 0);
        *balance = new.unwrap_or(*balance);
        (self.order.len(), new)
    }
}

#[derive(Debug, PartialEq)]
enum Seen {
    /// Cancelled, killed, or timed out after it was sent.
    Unknown,
    NotSent,
    Output(Receipt),
}

struct Call {
    account: u8,
    amount: i64,
    seen: Seen,
}

#[derive(Default)]
struct History {
    /// Indexed by the command's id.
    calls: Vec<Call>,
    /// How many commands each read saw, and the sum of all balances.
    reads: Vec<(usize, i64)>,
    /// The highest position that any completed call has seen.
    latest: usize,
    /// That position by process.
    latest_of: BTreeMap<&'static str, usize>,
}

#[derive(Clone, Copy, Debug)]
enum Strike {
    KillLeader,
    KillAny,
    CutOffLeader,
    /// For so long that the node's watch has to start again from a snapshot.
    CutOffForLong,
    Transfer,
    RestartBroker,
    KillAllDuringSnapshot,
}

struct World {
    cluster: TestCluster,
    client: Kv,
    rng: Rng,
    history: Arc<Mutex<History>>,
    processes: BTreeMap<&'static str, JoinSet<()>>,
}

#[tokio::test]
async fn a_machine_agrees_with_a_plain_model_under_random_faults() {
    use Strike::*;
    let _turn = Turn::heavy();
    let mut world = World::new().await;
    for _ in Budget::start(1).rounds() {
        let mut strikes = [
            KillLeader,
            KillAny,
            CutOffLeader,
            CutOffForLong,
            Transfer,
            RestartBroker,
            KillAllDuringSnapshot,
        ];
        // A sample stops before the faults that need hundreds of commands.
        let strikes = &mut strikes[..sized(3, 7)];
        world.rng.shuffle(strikes);
        for strike in strikes.iter().copied() {
            println!("{strike:?}");
            world.strike(strike).await;
            world.progress(30).await;
        }
    }
    world.check().await;
}

#[tokio::test]
#[ignore = "takes two minutes: .ci/campaign tests"]
async fn a_copy_catches_up_while_others_write_at_full_speed() {
    let _turn = Turn::heavy();
    let mut world = World::new().await;
    for _ in 0..30 {
        world.strike(Strike::CutOffForLong).await;
    }
    world.check().await;
}

impl World {
    async fn new() -> World {
        let seed = testkit::seed();
        println!("MQRAFT_SEED={seed}");
        // Megabytes of commands delay heartbeats in a debug build, so the default of 150 ms would keep deposing leaders.
        let cluster = TestCluster::start_with(NAMES, |url, name| {
            Ok(RaftNode::initialize(mqtt(url), name)
                .election_timeout(Duration::from_secs(sized(2, 1))))
        })
        .await;
        let mut world = World {
            client: cluster.client().await.kv(),
            cluster,
            rng: Rng::with_seed(seed),
            history: Arc::default(),
            processes: BTreeMap::new(),
        };
        world.start_all();
        world
    }

    async fn strike(&mut self, strike: Strike) {
        let leader = self.cluster.leader().await;
        let is_leader = |name: &&str| *name == leader.name();
        let victim = match strike {
            Strike::KillLeader | Strike::CutOffLeader => NAMES.into_iter().find(is_leader),
            _ => self.rng.choice(NAMES),
        };
        let victim = victim.expect("a node");
        match strike {
            Strike::KillLeader | Strike::KillAny => {
                self.stop(victim).await;
                self.cluster.kill(victim);
                self.progress(30).await;
                self.cluster.restart(victim).await;
                self.start(victim);
            }
            Strike::CutOffLeader | Strike::CutOffForLong => {
                self.cluster.cut_off(victim);
                let is_long = matches!(strike, Strike::CutOffForLong);
                self.progress(if is_long { 360 } else { 30 }).await;
                self.cluster.reconnect(victim);
                self.until_caught_up(victim).await;
            }
            // It may be refused, for example if the victim is still catching up.
            Strike::Transfer => drop(leader.admin().transfer(Some(victim)).await),
            Strike::RestartBroker => {
                self.cluster.stop_broker().await;
                let is_idle = || !self.cluster.nodes().iter().any(|node| node.is_leader());
                self.cluster.wait_until(is_idle).await;
                self.cluster.start_broker().await;
            }
            Strike::KillAllDuringSnapshot => {
                for _ in 0..10 {
                    if self.kill_all_during_snapshot().await {
                        return;
                    }
                }
                panic!("no snapshot was interrupted");
            }
        }
    }

    /// Returns whether an unfinished snapshot was left behind.
    async fn kill_all_during_snapshot(&mut self) -> bool {
        let chunk = format!("/{:06}", self.rng.u8(0..10));
        let is_chunk = |event: &KeyEvent| matches!(event, KeyEvent::Put(put) if put.key.ends_with(chunk.as_bytes()));
        let written = async {
            loop {
                let kv = self.cluster.leader().await.kv();
                let now = kv.read("any").await.expect("a leader").revision;
                let mut chunks = kv.watch(prefix("bank/snapshot/"), now + 1);
                while let Ok(event) = chunks.next().await {
                    if is_chunk(&event) {
                        return;
                    }
                }
            }
        };
        tokio::select! {
            () = written => {}
            () = self.progress(1_000) => panic!("no snapshot was written"),
        }
        self.stop_all().await;
        NAMES.iter().for_each(|name| self.cluster.kill(name));
        for name in NAMES {
            self.cluster.restart(name).await;
        }
        let kv = self.cluster.leader().await.kv();
        let manifest = kv
            .get("state-machine/bank/log/manifest")
            .await
            .expect("a leader");
        let next = manifest.map_or(1, |manifest| manifest.version + 1);
        let unfinished = kv.list(prefix(&format!("bank/snapshot/{next}/"))).await;
        self.start_all();
        !unfinished.expect("a leader").pairs.is_empty()
    }

    fn start_all(&mut self) {
        NAMES
            .into_iter()
            .chain([CLIENT])
            .for_each(|name| self.start(name));
    }

    fn start(&mut self, name: &'static str) {
        let kv = match name {
            CLIENT => self.client.clone(),
            // A request often ends as `Unknown` in a fault, so the machine has to retry it.
            node => self
                .cluster
                .node(node)
                .kv()
                .with_timeout(Duration::from_millis(
                    self.rng.u64(sized(1_600..3_000, 800..1_500)),
                )),
        };
        let mut process = JoinSet::new();
        process.spawn(run(name, kv, self.rng.fork(), Arc::clone(&self.history)));
        self.processes.insert(name, process);
    }

    async fn stop(&mut self, name: &str) {
        let mut process = self.processes.remove(name).expect("a process");
        process.abort_all();
        let ended = process.join_next().await.expect("a task");
        assert!(
            ended.is_err_and(|error| error.is_cancelled()),
            "{name} has failed"
        );
    }

    async fn stop_all(&mut self) {
        for name in NAMES.into_iter().chain([CLIENT]) {
            self.stop(name).await;
        }
    }

    /// Waits until so many more commands have been applied.
    async fn progress(&self, commands: usize) {
        let latest = || self.history.lock().unwrap().latest;
        let goal = latest() + commands;
        while latest() < goal {
            let before = latest();
            self.cluster.wait_until(|| latest() > before).await;
        }
    }

    /// Waits until a process has completed a call that saw all commands so far.
    async fn until_caught_up(&self, name: &str) {
        let goal = self.history.lock().unwrap().latest;
        println!("{name} has to see {goal} commands");
        let has_seen = || self.history.lock().unwrap().latest_of.get(name) > Some(&goal);
        // The others keep the cluster busy, so the deadline is counted in their commands.
        for _ in 0..200 {
            if has_seen() {
                return;
            }
            self.progress(10).await;
        }
        panic!("{name} does not catch up");
    }

    async fn check(mut self) {
        for name in NAMES.into_iter().chain([CLIENT]) {
            self.until_caught_up(name).await;
        }
        self.stop_all().await;

        let bank: Replicated<Bank> = open(&self.client, "bank").await;
        let (order, balances) = bank
            .read(|bank| (bank.order.clone(), bank.balances.clone()))
            .await
            .unwrap();
        assert!(
            stored_bytes(&self.client).await < 5 << 20,
            "the log is trimmed"
        );
        let history = self.history.lock().unwrap();

        let mut model = [0; ACCOUNTS as usize];
        let (mut receipts, mut sums) = (BTreeMap::new(), vec![0]);
        for (index, id) in order.iter().enumerate() {
            let call = &history.calls[*id];
            let balance = &mut model[usize::from(call.account)];
            let is_covered = *balance + call.amount >= 0;
            *balance += if is_covered { call.amount } else { 0 };
            let receipt = (index + 1, is_covered.then_some(*balance));
            assert_eq!(
                receipts.insert(*id, receipt),
                None,
                "{id} was applied twice"
            );
            sums.push(model.iter().sum());
        }
        for (account, balance) in balances {
            assert_eq!(balance, model[usize::from(account)]);
        }
        for (id, call) in history.calls.iter().enumerate() {
            match call.seen {
                Seen::Output(receipt) => {
                    assert_eq!(receipts.get(&id), Some(&receipt), "command {id}")
                }
                Seen::NotSent => assert_eq!(receipts.get(&id), None, "command {id}"),
                Seen::Unknown => {}
            }
        }
        for (length, sum) in &history.reads {
            assert_eq!(sums[*length], *sum, "a read after {length} commands");
        }
        let count = |seen| {
            history
                .calls
                .iter()
                .filter(|call| call.seen == seen)
                .count()
        };
        let (unknown, not_sent, reads) = (
            count(Seen::Unknown),
            count(Seen::NotSent),
            history.reads.len(),
        );
        println!(
            "{} commands applied, {unknown} unknown, {not_sent} not sent, {reads} reads",
            order.len()
        );
    }
}

/// One process: a copy of the machine, and three callers. They outlast any fault, and `World` checks their progress.
async fn run(name: &'static str, kv: Kv, mut rng: Rng, history: Arc<Mutex<History>>) {
    let bank = loop {
        match Replicated::<Bank>::open(&kv, "bank").await {
            Err(error) if error.is_transient() => {}
            opened => break opened.expect("it opens").with_timeout(Duration::MAX),
        }
    };
    let mut caller = || call_forever(name, &bank, rng.fork(), &history);
    let (a, b, c) = (caller(), caller(), caller());
    tokio::join!(a, b, c);
}

async fn call_forever(
    name: &'static str,
    bank: &Replicated<Bank>,
    mut rng: Rng,
    history: &Mutex<History>,
) {
    loop {
        let before = history.lock().unwrap().latest;
        let position = if rng.u8(0..5) == 0 {
            let read = bank.read(|bank| (bank.order.len(), bank.balances.values().sum()));
            let (length, sum) = read.await.expect("a read");
            assert!(length >= before, "a stale read");
            history.lock().unwrap().reads.push((length, sum));
            length
        } else if let Some((position, _)) = deposit(bank, &mut rng, history).await {
            assert!(
                position > before,
                "a command went before one that was complete"
            );
            assert!(bank.read_local(|bank| bank.order.len()).unwrap() >= position);
            position
        } else {
            continue;
        };
        let mut history = history.lock().unwrap();
        history.latest = history.latest.max(position);
        history.latest_of.insert(name, position);
    }
}

async fn deposit(
    bank: &Replicated<Bank>,
    rng: &mut Rng,
    history: &Mutex<History>,
) -> Option<Receipt> {
    let (account, amount) = (rng.u8(0..ACCOUNTS), rng.i64(-100..100));
    let id = {
        let calls = &mut history.lock().unwrap().calls;
        calls.push(Call {
            account,
            amount,
            seen: Seen::Unknown,
        });
        calls.len() - 1
    };
    let padding = "x".repeat(rng.usize(0..20_000));
    let deposit = Deposit {
        id,
        account,
        amount,
        padding,
    };
    let moment = Duration::from_millis(rng.u64(0..20));
    let (result, may_time_out) = match rng.u8(0..10) {
        0 => (timeout(moment, bank.submit(deposit)).await.ok()?, false),
        1 => (
            bank.clone().with_timeout(moment).submit(deposit).await,
            true,
        ),
        _ => (bank.submit(deposit).await, false),
    };
    history.lock().unwrap().calls[id].seen = match &result {
        Ok(receipt) => Seen::Output(*receipt),
        Err(Error::TimedOut(_)) if may_time_out => Seen::NotSent,
        Err(Error::Unknown(_)) if may_time_out => Seen::Unknown,
        Err(error) => panic!("command {id}: {error}"),
    };
    result.ok()
}
