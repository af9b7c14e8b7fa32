//! Stored commands keep their effect when the program or the library changes.

use std::process::Command;

use raft_over_mqtt::RaftNode;
use raft_over_mqtt::state_machine::{Fault, Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use testkit::wait_for_answer;

use super::fault;
use crate::common::machines::open;
use crate::common::{NAMES, SOON, start_all};
use crate::setup::broker;

/// Accepts amounts up to `LIMIT`, which was 100 in version 1.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Account<const VERSION: u32, const LIMIT: u32, const KNOWS_EARLIER: bool = false>(u32);

impl<const V: u32, const LIMIT: u32, const KNOWS_EARLIER: bool> StateMachine
    for Account<V, LIMIT, KNOWS_EARLIER>
{
    type Command = u32;
    type Output = u32;
    const VERSION: u32 = V;

    fn apply(&mut self, amount: u32) -> u32 {
        self.0 += if amount <= LIMIT { amount } else { 0 };
        self.0
    }

    fn apply_earlier(&mut self, _: u32, amount: u32) -> Option<u32> {
        self.0 = Account::<1, 100>(self.0).apply(amount);
        KNOWS_EARLIER.then_some(self.0)
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_version_needs_the_earlier_rules_until_its_first_snapshot() {
    let cluster = TestCluster::start(["a"]).await;
    let kv = cluster.node("a").kv();
    let old = open::<Account<1, 100>>(&kv, "m").await;
    old.submit(80).await.unwrap();
    let open_without = async || Replicated::<Account<2, 50>>::open(&kv, "m").await;
    assert_eq!(fault(open_without().await), Fault::EarlierVersion(1));

    let new = open::<Account<2, 50, true>>(&kv, "m").await;
    old.submit(60).await.unwrap();
    assert_eq!(new.submit(70).await.unwrap(), 140);
    assert!(wait_for_answer(SOON, async || open_without().await.is_ok()).await);
    assert_eq!(open_without().await.unwrap().submit(1).await.unwrap(), 141);
}

#[tokio::test(start_paused = true)]
async fn a_log_with_the_digests_of_a_wrong_copy_is_repaired() {
    type Right = Replicated<Account<1, 100>>;
    let cluster = TestCluster::start(["a"]).await;
    let kv = cluster.node("a").kv();
    let wrong = open::<Account<1, 50>>(&kv, "m").await;
    for amount in [70, 1, 1] {
        wrong.submit(amount).await.unwrap();
    }
    assert!(matches!(
        fault(Right::open(&kv, "m").await),
        Fault::Diverged { .. }
    ));
    assert_eq!(
        Right::repair(&kv, "m")
            .await
            .unwrap()
            .submit(1)
            .await
            .unwrap(),
        73
    );
    assert_eq!(
        Right::open(&kv, "m")
            .await
            .unwrap()
            .submit(1)
            .await
            .unwrap(),
        74
    );
}

/// The recording has the default directories of three killed nodes of `elect`, after 1,500 commands.
#[tokio::test(start_paused = true)]
async fn the_machine_and_keys_that_a_release_stored_open() {
    testkit::require!(testkit::program_or_skip("tar"));
    let (broker, dir) = (broker(), testkit::temp_dir());
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../mqraft/tests/released/9175263/elect.tar.gz"
    );
    let unpacked = Command::new("tar")
        .args(["-xf", archive])
        .current_dir(&dir)
        .status();
    assert!(unpacked.unwrap().success());
    let nodes = start_all(NAMES, |name| {
        let recorded = format!("{name}/raft-over-mqtt/raft_default@127.0.0.1-28883/{name}");
        RaftNode::elect(broker.url(), name)
            .unwrap()
            .data_dir(dir.path().join(recorded))
    })
    .await;
    let kv = nodes[0].kv().with_timeout(SOON);
    assert_eq!(kv.get_str("door").await.unwrap().as_deref(), Some("shut"));
    assert_eq!(
        open::<Account<1, 100>>(&kv, "account")
            .await
            .submit(1)
            .await
            .unwrap(),
        10_501
    );
    assert_eq!(
        open::<Account<2, 5, true>>(&kv, "account")
            .await
            .submit(1)
            .await
            .unwrap(),
        10_502
    );
}
