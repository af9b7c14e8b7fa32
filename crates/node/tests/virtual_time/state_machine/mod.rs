//! Tests the `state_machine` module  on a cluster. Its unit tests are next to its code.

mod histories;
mod upgrades;

use std::time::Duration;

use raft_over_mqtt::Error;
use raft_over_mqtt::kv::{Action, Kv, Transaction};
use raft_over_mqtt::state_machine::{Fault, MAX_COMMAND_SIZE, Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use serde::{Deserialize, Serialize};

use crate::common::machines::{
    Command, Counter, cluster_for_megabytes, count, counter, large, open, prefix, stored_bytes,
};
use crate::common::{NAMES, SOON, within};

#[track_caller]
fn fault<T: std::fmt::Debug>(result: Result<T, Error>) -> Fault {
    match result {
        Err(Error::StateMachine { fault, .. }) => fault,
        other => panic!("no fault: {other:?}"),
    }
}

async fn delete(kv: &Kv, rest: &str) {
    let deleted = kv.transact(Transaction::of([Action::Delete(prefix(rest))]));
    deleted.await.expect("a leader");
}

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
async fn processes_that_submit_once_and_exit_keep_the_log_short() {
    let cluster = cluster_for_megabytes().await;
    let kv = cluster.node("gw-1").kv();
    for expected in 1..=45 {
        assert_eq!(counter(&kv).await.submit(large()).await.unwrap(), expected);
    }
    assert!(stored_bytes(&kv).await < 1 << 21);
}

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
async fn a_state_past_the_limit_takes_only_commands_that_do_not_grow_it() {
    let cluster = cluster_for_megabytes().await;
    let machine = counter(&cluster.node("gw-1").kv()).await;
    machine.submit(Command::Resize(9 << 20)).await.unwrap();
    let refused = machine.submit(Command::Resize(10 << 20)).await;
    assert!(matches!(fault(refused), Fault::StateTooLarge(_)));
    assert_eq!(machine.submit(Command::Resize(0)).await.unwrap(), 2);
    assert_eq!(machine.submit(Command::Resize(100)).await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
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
