//! What the fifth release added: `elect`, the blocking interface, state machines and `TestCluster`.
//! Like `released.rs`, this has to compile unchanged with every later version.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use futures_util::Stream;
use raft_over_mqtt::admin::PairStatus;
use raft_over_mqtt::kv::{
    KeyEvent, KeyRange, KeyValue, Kv, Transacted, Transaction, Watch, Written,
};
use raft_over_mqtt::presence::{
    ActiveNode, AgreedChange, AgreedChanges, PresenceChange, PresenceChanges, PresenceRole,
};
use raft_over_mqtt::service::{Departure, ServiceEvent};
use raft_over_mqtt::state_machine::{Fault, Replicated, StateMachine};
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{
    Bytes, Client, Error, Leadership, LeadershipToken, Mqtt, NodeBuilder, RaftNode, Result, Status,
    blocking,
};
use tokio::task::JoinHandle;

const SOON: Duration = Duration::from_secs(5);

fn elect(mqtt: Mqtt, url: String) -> Result<NodeBuilder> {
    let _: NodeBuilder = RaftNode::elect(url.as_str(), "gw-1")?.stall_timeout(SOON);
    let _: NodeBuilder = RaftNode::elect(url, String::from("gw-1"))?.stall_timeout(None);
    Ok(RaftNode::elect(mqtt, "gw-1")?.stderr_warnings(false))
}

async fn a_node(node: &RaftNode, kv: &Kv) -> Result<()> {
    let _: &str = node.name();
    node.set_stderr_warnings(true);
    node.set_tags([("site", "north")]).await?;
    let _: [Written; 2] = [
        node.put_str("door", "open").await?,
        kv.put_str("door", "shut").await?,
    ];
    let _: [Option<String>; 2] = [node.get_str("door").await?, kv.get_str("door").await?];
    let work: JoinHandle<Result<bool>> =
        node.spawn_lead(|leadership: Arc<Leadership>| async move { leadership.is_held() });
    work.abort();
    node.step_down(SOON).await
}

fn streams(watch: Watch, presence: PresenceChanges, agreed: AgreedChanges) {
    fn yields<T>(_: impl Stream<Item = T>) {}
    yields::<Result<KeyEvent>>(watch);
    yields::<PresenceChange>(presence);
    yields::<Result<AgreedChange>>(agreed);
}

fn roles(node: &ActiveNode) -> [PresenceRole; 10] {
    [
        node.role(),
        PresenceRole::Starting,
        PresenceRole::Learner,
        PresenceRole::Follower,
        PresenceRole::Candidate,
        PresenceRole::Leader,
        PresenceRole::Witness,
        PresenceRole::Observer,
        PresenceRole::Legacy,
        PresenceRole::Unknown,
    ]
}

async fn services(kv: &Kv, event: ServiceEvent, pair: PairStatus) -> Result<[Departure; 4]> {
    let _: (Vec<String>, bool) = (event.output, pair.is_vouched);
    let _: Vec<String> = kv.retire_machine("gw-3").await?;
    Ok([
        kv.leave_service("collector", "gw-3").await?,
        Departure::Forgotten,
        Departure::LastMachine,
        Departure::NotListed,
    ])
}

fn a_blocking_node(builder: NodeBuilder) -> Result<()> {
    let node: blocking::RaftNode = builder.start_blocking()?;
    let _: (&str, bool, Option<String>) = (node.name(), node.is_leader(), node.leader());
    let _: (Status, Vec<ActiveNode>) = (node.status(), node.active_nodes());
    let _: String = node.wait_for_leader(SOON)?;
    let _: LeadershipToken = node.lead(|leadership: &blocking::Leadership<'_>| {
        let _: [bool; 2] = [
            leadership.is_held(),
            leadership.sleep(leadership.remaining()),
        ];
        leadership.token()
    })?;
    node.set_metric(5.0)?;
    node.set_tags([("site", "north")])?;
    node.step_down(SOON)?;
    node.block_on(node.as_async().step_down(SOON))?;
    let mut changes: blocking::PresenceChanges = node.presence_changes();
    let _: Option<PresenceChange> = changes.next();
    let _: std::result::Result<PresenceChange, RecvTimeoutError> = changes.next_timeout(SOON);
    node.shutdown()
}

fn blocking_keys(
    node: &blocking::RaftNode,
    range: KeyRange,
    transaction: Transaction,
) -> Result<Transacted> {
    let _: (Option<Bytes>, Option<String>) = (node.get(b"door")?, node.get_str("door")?);
    let _: [Written; 2] = [node.put("door", "open")?, node.delete("door")?];
    let _: Written = node.compare_and_swap("door", None, Some(Bytes::new()))?;
    let _: Vec<KeyValue> = node.list(range.clone())?;
    let (_, mut watch): (Vec<KeyValue>, blocking::Watch) = node.list_and_watch(range)?;
    let _: Option<Result<KeyEvent>> = watch.next();
    let _: std::result::Result<Result<KeyEvent>, RecvTimeoutError> = watch.next_timeout(SOON);
    node.transact(transaction)
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Account(u32);

impl StateMachine for Account {
    type Command = u32;
    type Output = u32;
    const VERSION: u32 = 1;

    fn apply(&mut self, amount: u32) -> u32 {
        self.0 += amount;
        self.0
    }
}

async fn a_state_machine(kv: &Kv) -> Result<[u32; 3]> {
    let mut account = Replicated::<Account>::open(kv, "account")
        .await?
        .with_timeout(SOON);
    account.changed().await?;
    account.wait_for(|it| it.0 > 0).await?;
    Ok([
        account.submit(7).await?,
        account.read(|it| it.0).await?,
        account.read_local(|it| it.0)?,
    ])
}

fn faults(error: &Error) -> [Fault; 9] {
    let _ = matches!(
        error,
        Error::NotText(_) | Error::Thread(_) | Error::StateMachine { .. }
    );
    [
        Fault::InvalidCommand(String::new()),
        Fault::CommandTooLarge(1_usize),
        Fault::StateTooLarge(1_usize),
        Fault::UnknownCommand {
            number: 1_u64,
            reason: String::new(),
        },
        Fault::NewerVersion(2_u32),
        Fault::Panicked {
            number: 1_u64,
            message: String::new(),
        },
        Fault::Diverged { commands: 1_u64 },
        Fault::Serialization {
            what: "the state",
            reason: String::new(),
        },
        Fault::Damaged("a gap"),
    ]
}

async fn a_test_cluster() {
    let _: TestCluster = TestCluster::start(["a"]).await;
    let mut cluster = TestCluster::start_with(["a"], |url, name| RaftNode::elect(url, name)).await;
    let _: (&str, Vec<RaftNode>, Client) = (cluster.url(), cluster.nodes(), cluster.client().await);
    let _: [RaftNode; 2] = [cluster.leader().await, cluster.add("b").await];
    cluster.kill("a");
    let _: RaftNode = cluster.restart("a").await;
    cluster.cut_off("a");
    cluster.reconnect("a");
    cluster.stop_broker().await;
    cluster.start_broker().await;
    cluster.wait_until(|| cluster.node("a").is_leader()).await;
}
