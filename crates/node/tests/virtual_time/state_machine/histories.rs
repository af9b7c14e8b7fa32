//! A client's copy, watch and session do not survive a take-over or a restore unnoticed.

use raft_over_mqtt::admin::restore_snapshot;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::KeyRange;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, RaftNode};

use crate::common::machines::{count, counter};
use crate::common::{NAMES, SOON, within};

/// `lose` gets a cluster after its first command. It runs `write`, and then makes the cluster lose those writes.
async fn assert_handles_notice<T>(
    mut cluster: TestCluster,
    lose: impl AsyncFnOnce(&mut TestCluster, Write<'_>) -> T,
) {
    let kv = cluster.client().await.kv().with_timeout(SOON);
    let (active, idle) = (counter(&kv).await, counter(&kv).await);
    active.submit(count()).await.unwrap();
    let mut held = None;
    let write = Box::pin(async {
        assert_eq!(active.submit(count()).await.unwrap(), 2);
        assert_eq!(idle.read(|it| it.count).await.unwrap(), 2);
        let (_, watch) = kv
            .list_and_watch(KeyRange::Key("door".into()))
            .await
            .unwrap();
        held = Some((watch, Session::begin(&kv, 100 * SOON).await.unwrap()));
    });
    let _running = lose(&mut cluster, write).await;

    assert_eq!(active.read(|it| it.count).await.unwrap(), 1);
    within(SOON, idle.wait_for(|it| it.count == 1))
        .await
        .unwrap();
    assert_eq!(active.submit(count()).await.unwrap(), 2);
    assert_eq!(counter(&kv).await.submit(count()).await.unwrap(), 3);
    let (mut watch, session) = held.unwrap();
    kv.put("door", "open").await.unwrap();
    assert!(matches!(
        within(SOON, watch.next()).await,
        Err(Error::Compacted { .. })
    ));
    // No lease of the new history is mistaken for the lost one.
    let successor = Session::begin(&kv, 100 * SOON).await.unwrap();
    assert_ne!(successor.lease(), session.lease());
    let renewed = session.kv().keep_alive(session.lease()).await;
    assert!(matches!(renewed, Err(Error::NoSuchLease)), "{renewed:?}");
    within(100 * SOON, session.ended()).await;
}

type Write<'a> = std::pin::Pin<Box<dyn Future<Output = ()> + 'a>>;

#[tokio::test(start_paused = true)]
async fn after_a_take_over() {
    let cluster = TestCluster::start_with(NAMES, |url, name| RaftNode::elect(url, name)).await;
    within(
        SOON,
        cluster.wait_until(|| {
            cluster
                .nodes()
                .iter()
                .all(|it| it.status().voters.len() == 3)
        }),
    )
    .await;
    assert_handles_notice(cluster, async |cluster, write| {
        let behind = cluster.node("gw-1");
        let has_command = async || {
            behind
                .get_stale("state-machine/m/log/head")
                .await
                .unwrap()
                .value
                .is_some()
        };
        assert!(testkit::wait_for_answer(SOON, has_command).await);
        cluster.kill("gw-1");
        write.await;
        NAMES[1..].iter().for_each(|name| cluster.kill(name));
        cluster.restart("gw-1").await.take_over().await.unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn after_a_restore() {
    let dir = testkit::temp_dir();
    assert_handles_notice(TestCluster::start(["a"]).await, async |cluster, write| {
        let backup = cluster
            .client()
            .await
            .save_snapshot(None, false)
            .await
            .unwrap();
        write.await;
        cluster.kill("a");
        restore_snapshot(&backup, dir.path(), "b", None).unwrap();
        RaftNode::elect(cluster.url(), "b")
            .unwrap()
            .data_dir(dir.path())
            .start()
            .await
            .unwrap()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_log_of_a_state_machine_is_not_imported() {
    let cluster = TestCluster::start(["a"]).await;
    let (kv, key) = (cluster.node("a").kv(), "state-machine/stock/log/batch/1/1");
    let line = integrations::KeyLine {
        key: key.into(),
        value: "".into(),
        ttl_ms: None,
    };
    let refusal = integrations::import(&kv, &[line], true, &mut Default::default())
        .await
        .unwrap_err();
    assert_eq!(refusal.kind(), raft_over_mqtt::ErrorKind::Refused);
    assert_eq!(kv.get(key).await.unwrap(), None);
}
