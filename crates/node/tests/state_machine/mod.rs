//! Tests the `state_machine` module on a real cluster. Its unit tests are next to its code.

mod faults;
mod histories;
mod upgrades;

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use raft_over_mqtt::state_machine::{Fault, MAX_COMMAND_SIZE, Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Action, Error, KeyRange, Kv, Transaction};
use serde::{Deserialize, Serialize};

use crate::common::{NAMES, SOON, within};

#[derive(Serialize, Deserialize)]
enum Command {
    Count(String),
    Resize(usize),
    /// `Counter<false>` has a bug here.
    Risky,
}

/// Counts its commands, and returns the count.
#[derive(Default, Serialize, Deserialize)]
struct Counter<const FIXED: bool = true> {
    count: u64,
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

fn count() -> Command {
    Command::Count(String::new())
}

/// About twenty of these call for a snapshot.
fn large() -> Command {
    Command::Count("x".repeat(55_000))
}

/// A sample has one node, because on a busy machine large writes keep deposing the leader of three.
async fn cluster_for_megabytes() -> TestCluster {
    TestCluster::start(NAMES.into_iter().take(testkit::sized(1, 3))).await
}

async fn open<M: StateMachine>(kv: &Kv, name: &str) -> Replicated<M> {
    let machine = Replicated::open(kv, name).await.expect("it opens");
    machine.with_timeout(SOON)
}

async fn counter(kv: &Kv) -> Replicated<Counter> {
    open(kv, "m").await
}

#[track_caller]
fn fault<T: std::fmt::Debug>(result: Result<T, Error>) -> Fault {
    match result {
        Err(Error::StateMachine { fault, .. }) => fault,
        other => panic!("no fault: {other:?}"),
    }
}

fn prefix(rest: &str) -> KeyRange {
    KeyRange::Prefix(format!("state-machine/{rest}").into())
}

async fn delete(kv: &Kv, rest: &str) {
    let deleted = kv.transact(Transaction::of([Action::Delete(prefix(rest))]));
    deleted.await.expect("a leader");
}

async fn stored_bytes(kv: &Kv) -> usize {
    let pairs = kv.list(prefix("")).await.expect("a leader").pairs;
    pairs.iter().map(|pair| pair.value.len()).sum()
}

#[tokio::test]
async fn nodes_and_clients_share_a_machine_and_other_names_are_independent() {
    let cluster = TestCluster::start(NAMES).await;
    let (node, client) = (cluster.node("gw-2").kv(), cluster.client().await.kv());
    let (mut on_node, on_client) = (counter(&node).await, counter(&client).await);
    let other: Replicated<Counter> = open(&client, "m.2").await;

    assert_eq!(on_client.submit(count()).await.unwrap(), 1);
    within(SOON, on_node.changed()).await.unwrap();
    assert_eq!(on_node.read_local(|it| it.count).unwrap(), 1);
    assert!(
        tokio::time::timeout(Duration::ZERO, on_node.changed())
            .await
            .is_err()
    );

    assert_eq!(other.submit(count()).await.unwrap(), 1);
    let (waited, output) = tokio::join!(
        on_client.wait_for(|it| it.count == 2),
        on_node.submit(count())
    );
    assert_eq!((waited.unwrap(), output.unwrap()), ((), 2));
    assert_eq!(other.read(|it| it.count).await.unwrap(), 1);

    let invalid = Replicated::<Counter>::open(&node, "m/log").await;
    assert!(matches!(invalid, Err(Error::Name { .. })));
    let too_large = on_node
        .submit(Command::Count("x".repeat(MAX_COMMAND_SIZE)))
        .await;
    assert!(matches!(fault(too_large), Fault::CommandTooLarge(_)));
    let largest = Command::Count("x".repeat(MAX_COMMAND_SIZE - 10));
    assert_eq!(on_node.submit(largest).await.unwrap(), 3);
}

#[tokio::test]
async fn without_a_majority_a_submit_says_whether_its_command_was_sent() {
    let mut cluster = TestCluster::start(NAMES).await;
    let machine = counter(&cluster.leader().await.kv()).await;
    cluster.stop_broker().await;
    let mut sent = Box::pin(machine.submit(count()));
    let hasty = machine.clone().with_timeout(Duration::from_millis(100));
    tokio::select! {
        biased;
        output = &mut sent => panic!("{output:?}"),
        read = hasty.read(|_| ()) => assert!(matches!(read, Err(Error::TimedOut(_)))),
    }
    assert!(matches!(
        hasty.submit(count()).await,
        Err(Error::TimedOut(_))
    ));
    assert_eq!(machine.read_local(|it| it.count).unwrap(), 0);
    cluster.start_broker().await;
    assert_eq!(sent.await.unwrap(), 1);
    assert_eq!(machine.submit(count()).await.unwrap(), 2);

    cluster.stop_broker().await;
    assert!(matches!(
        hasty.submit(count()).await,
        Err(Error::Unknown(_))
    ));
    NAMES.iter().for_each(|name| cluster.kill(name));
    assert!(matches!(machine.submit(count()).await, Err(Error::Closed)));
    assert!(matches!(
        machine.wait_for(|_| false).await,
        Err(Error::Closed)
    ));
}

#[tokio::test]
async fn processes_that_submit_once_and_exit_keep_the_log_short() {
    let _turn = testkit::Turn::heavy();
    let cluster = cluster_for_megabytes().await;
    let kv = cluster.node("gw-1").kv();
    for expected in 1..=45 {
        assert_eq!(counter(&kv).await.submit(large()).await.unwrap(), expected);
    }
    assert!(stored_bytes(&kv).await < 1 << 21);
}

/// The lagging copy has a runtime of its own, which runs only when the test lets it.
#[test]
fn a_submitter_that_sleeps_through_several_trims_gets_its_output() {
    let (runtime, sleepy) = (testkit::runtime(), testkit::runtime());
    let cluster = runtime.block_on(cluster_for_megabytes());
    let kv = cluster.node("gw-1").kv();
    // The one lagging call spans a hundred others.
    let (busy, lagging) = (
        runtime.block_on(counter(&kv)),
        sleepy.block_on(counter(&kv)).with_timeout(100 * SOON),
    );
    let submit_many = |commands| {
        for _ in 0..commands {
            runtime.block_on(busy.submit(large())).unwrap();
        }
    };
    submit_many(15);
    let mut submit = pin!(lagging.submit(count()));
    sleepy.block_on(async {
        let polled = std::future::poll_fn(|context| Poll::Ready(submit.as_mut().poll(context)));
        assert!(polled.await.is_pending());
        tokio::task::yield_now().await;
    });
    runtime.block_on(async {
        within(SOON, busy.wait_for(|it| it.count == 16))
            .await
            .unwrap()
    });
    submit_many(100);
    assert!(lagging.read_local(|it| it.count).unwrap() < 16);
    assert_eq!(sleepy.block_on(submit).unwrap(), 16);
    assert_eq!(lagging.read_local(|it| it.count).unwrap(), 116);
}

#[tokio::test]
async fn a_panic_stops_the_machine_until_the_program_is_fixed() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.node("gw-1").kv();
    let buggy: Replicated<Counter<false>> = open(&kv, "m").await;
    let error = buggy.submit(Command::Risky).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "state machine \"m\": `apply` panicked at command 1 (a bug): fix it, and start the program again"
    );
    assert!(matches!(
        fault(buggy.read_local(|_| ())),
        Fault::Panicked { .. }
    ));
    let reopened = Replicated::<Counter<false>>::open(&kv, "m").await;
    assert!(matches!(fault(reopened), Fault::Panicked { .. }));
    assert_eq!(counter(&kv).await.submit(count()).await.unwrap(), 2);
}

#[tokio::test]
async fn a_program_that_lacks_a_command_or_computes_another_state_stops() {
    #[derive(Serialize, Deserialize)]
    enum OldCommand {
        Count(String),
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Old {
        count: u64,
        ballast: String,
    }
    impl StateMachine for Old {
        type Command = OldCommand;
        type Output = u64;
        fn apply(&mut self, OldCommand::Count(text): OldCommand) -> u64 {
            self.ballast = text;
            self.count += 1;
            self.count
        }
    }
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.node("gw-1").kv();
    let (old, new) = (open::<Old>(&kv, "m").await, counter(&kv).await);
    new.submit(count()).await.unwrap();
    new.submit(Command::Risky).await.unwrap();
    assert!(matches!(
        fault(old.read(|_| ()).await),
        Fault::UnknownCommand { number: 2, .. }
    ));

    let (old, new) = (open::<Old>(&kv, "n").await, open::<Counter>(&kv, "n").await);
    new.submit(Command::Count("differs".into())).await.unwrap();
    new.submit(count()).await.unwrap();
    assert_eq!(
        fault(old.read(|_| ()).await),
        Fault::Diverged { commands: 1 }
    );
    assert_eq!(new.submit(count()).await.unwrap(), 3);
}

#[tokio::test]
async fn a_state_past_the_limit_takes_only_commands_that_do_not_grow_it() {
    let cluster = cluster_for_megabytes().await;
    let machine = counter(&cluster.node("gw-1").kv()).await;
    machine.submit(Command::Resize(9 << 20)).await.unwrap();
    let refused = machine.submit(Command::Resize(10 << 20)).await;
    assert!(matches!(fault(refused), Fault::StateTooLarge(_)));
    assert_eq!(machine.submit(Command::Resize(0)).await.unwrap(), 2);
    assert_eq!(machine.submit(Command::Resize(100)).await.unwrap(), 3);
}

#[tokio::test]
async fn missing_keys_are_an_error_and_deleting_all_starts_afresh() {
    let cluster = cluster_for_megabytes().await;
    let kv = cluster.node("gw-1").kv();
    let machine = counter(&kv).await;
    let damage = async || fault(Replicated::<Counter>::open(&kv, "m").await);
    machine.submit(count()).await.unwrap();
    delete(&kv, "m/log/batch/").await;
    assert_eq!(damage().await, Fault::Damaged("the log is incomplete"));

    let mut snapshots = kv.list_and_watch(prefix("m/log/manifest")).await.unwrap().1;
    for _ in 0..25 {
        machine.submit(large()).await.unwrap();
    }
    within(SOON, snapshots.next()).await.unwrap();
    delete(&kv, "m/snapshot/").await;
    assert_eq!(damage().await, Fault::Damaged("the snapshot is incomplete"));

    delete(&kv, "m/").await;
    within(SOON, machine.wait_for(|it| it.count == 0))
        .await
        .unwrap();
    assert_eq!(machine.submit(count()).await.unwrap(), 1);
    assert_eq!(counter(&kv).await.submit(count()).await.unwrap(), 2);
}
