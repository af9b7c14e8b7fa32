//! Some node works whenever one can, and presence events add up to the list.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::FutureExt;
use raft_over_mqtt::RaftNode;
use raft_over_mqtt::presence::{PresenceChange, PresenceChanges, PresenceEvent};
use raft_over_mqtt::testing::TestCluster;
use testkit::{Budget, Rng, sized};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::common::{NAMES, SOON, within};
use crate::setup::{electing, led_by};

fn work_for_ever(node: &RaftNode) -> tokio::task::JoinHandle<io::Result<()>> {
    tokio::spawn(node.try_lead(async |_| pending().await))
}

#[tokio::test(start_paused = true)]
async fn the_best_node_leads_only_while_it_has_work() {
    let cluster = electing(&NAMES, identity).await;
    let (best, last) = (cluster.node("gw-1"), cluster.node("gw-3"));
    let standby = work_for_ever(&last);
    led_by(&cluster, "gw-3").await;
    let work = work_for_ever(&best);
    led_by(&cluster, "gw-1").await;
    work.abort();
    led_by(&cluster, "gw-3").await;
    // A program that polls competes as well.
    within(
        SOON,
        cluster.wait_until(|| cluster.node("gw-2").is_leader()),
    )
    .await;
    last.shutdown().await.unwrap();
    standby.await.unwrap().expect("a shutdown is no error");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_shuts_down_does_not_get_the_lead_back() {
    let cluster = electing(&NAMES[..2], identity).await;
    let (idle, worker) = (cluster.node("gw-1"), cluster.node("gw-2"));
    idle.step_down(10 * SOON).await.unwrap();
    work_for_ever(&worker);
    led_by(&cluster, "gw-2").await;
    let before = worker.status().term;
    worker.shutdown().await.unwrap();
    let elections = idle.status().term - before;
    assert!(elections < 10, "{elections}");
    led_by(&cluster, "gw-1").await;
}

#[tokio::test(start_paused = true)]
async fn no_work_starts_while_all_nodes_shut_down() {
    let cluster = electing(&NAMES[..2], identity).await;
    cluster.leader().await.put("door", "open").await.unwrap();
    let (starts, mut start) = unbounded_channel();
    for node in cluster.nodes() {
        let starts = starts.clone();
        tokio::spawn(node.try_lead(async move |_| {
            starts.send(()).unwrap();
            pending::<io::Result<()>>().await
        }));
    }
    within(SOON, start.recv()).await;
    let (a, b) = (cluster.node("gw-1"), cluster.node("gw-2"));
    tokio::try_join!(a.shutdown(), b.shutdown()).unwrap();
    // One hand-over may be quicker than the second node's shutdown.
    assert!(start.len() <= 1, "{}", start.len());
}

#[tokio::test(start_paused = true)]
async fn cancelled_work_that_keeps_another_node_waiting_is_reported() {
    let cluster = electing(&NAMES[..2], identity).await;
    let best = cluster.node("gw-1");
    assert!(
        best.lead(async |_| pending::<()>().await)
            .now_or_never()
            .is_none()
    );
    work_for_ever(&cluster.node("gw-2"));
    let has_warned = || {
        best.log_lines(0)
            .iter()
            .any(|it| it.level == "warn" && it.message.contains("gw-2 is waiting"))
    };
    within(SOON, cluster.wait_until(has_warned)).await;
}

#[tokio::test(start_paused = true)]
async fn work_can_clean_up_before_a_hand_over_and_is_cut_off_with_its_lease() {
    let patient = |url: &str, name: &str| {
        Ok(RaftNode::elect(url, name)?.election_timeout(Duration::from_secs(3)))
    };
    let cluster = TestCluster::start_with(NAMES[..2].iter().copied(), patient).await;
    let (steps, mut step) = unbounded_channel();
    for node in cluster.nodes() {
        let (steps, messaging) = (steps.clone(), node.messaging());
        tokio::spawn(node.try_lead(async move |leadership| {
            steps.send("begins").unwrap();
            leadership.stop_requested().await;
            messaging.publish("valve", "shut").await?;
            steps.send("has cleaned up").unwrap();
            io::Result::Ok(())
        }));
    }
    let mut expect = async |wanted| assert_eq!(within(SOON, step.recv()).await, Some(wanted));
    expect("begins").await;
    for _ in 0..2 {
        cluster.leader().await.admin().transfer(None).await.unwrap();
        expect("has cleaned up").await;
        expect("begins").await;
    }
    cluster.cut_off(cluster.leader().await.name());
    expect("begins").await;
}

#[tokio::test(start_paused = true)]
async fn failed_work_starts_again_only_after_a_pause() {
    let cluster = electing(&NAMES[..1], identity).await;
    let node = cluster.node("gw-1");
    let fail = || node.try_lead(async |_| Err(io::Error::other("no port")));
    within(SOON, fail()).await.unwrap_err();
    let failed = Instant::now();
    within(SOON, fail()).await.unwrap_err();
    assert!(failed.elapsed() >= Duration::from_millis(250));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_ten_seconds_for_work_that_does_not_stop() {
    let cluster = electing(&NAMES[..1], identity).await;
    let (node, (starts, mut start)) = (cluster.node("gw-1"), unbounded_channel());
    let work = tokio::spawn(node.try_lead(async move |leadership| {
        starts.send(()).unwrap();
        leadership.stop_requested().await;
        pending::<io::Result<()>>().await
    }));
    within(SOON, start.recv()).await;
    let asked = Instant::now();
    within(SOON, node.shutdown()).await.unwrap();
    assert_eq!(asked.elapsed().as_secs(), 10);
    within(SOON, work).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_back_off_outlasts_a_restart() {
    let mut cluster = electing(&NAMES[..1], identity).await;
    for _ in 0..3 {
        let work = cluster
            .node("gw-1")
            .try_lead(async |_| Err(io::Error::other("no port")));
        assert_eq!(within(SOON, work).await.unwrap_err().to_string(), "no port");
    }
    let best = cluster.restart("gw-1").await;
    work_for_ever(&best);
    work_for_ever(&cluster.add("gw-2").await);
    led_by(&cluster, "gw-2").await;
    assert!(best.status().trouble.unwrap().contains("failed lately"));
}

#[tokio::test(start_paused = true)]
async fn the_last_node_of_two_reports_that_it_has_lost_the_broker() {
    let mut cluster = electing(&NAMES[..2], identity).await;
    let last = cluster.node("gw-1");
    let connection = last.presence_manager().watch_connection();
    cluster.kill("gw-2");
    for has_keys in [false, true] {
        let leads_alone = || last.is_leader() && last.status().voters.len() == 1;
        within(SOON, cluster.wait_until(leads_alone)).await;
        if has_keys {
            last.put("door", "open").await.unwrap();
        }
        cluster.stop_broker().await;
        within(SOON, cluster.wait_until(|| !*connection.borrow())).await;
        cluster.start_broker().await;
        within(SOON, cluster.wait_until(|| *connection.borrow())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_vote_leads_after_its_leader_has_died_during_an_outage() {
    let mut cluster = electing(&NAMES[..2], identity).await;
    let last = cluster.node("gw-1");
    let connection = last.presence_manager().watch_connection();
    let is_ready = || last.is_leader() && last.status().pair.is_some_and(|it| it.is_ready);
    let is_learner = || last.status().voters == ["gw-2"];
    // The first outage lengthens the lease. The second leaves this node with that lease and without a vote.
    for _ in 0..2 {
        within(SOON, cluster.wait_until(is_ready)).await;
        cluster.cut_off("gw-1");
        within(SOON, cluster.wait_until(|| !*connection.borrow())).await;
        cluster.reconnect("gw-1");
        within(SOON, cluster.wait_until(is_learner)).await;
    }
    // With this lease, the node forgets its leader only after the next reconnect.
    assert!(last.status().lease > Some(Duration::from_secs(5)));
    cluster.cut_off("gw-1");
    within(SOON, cluster.wait_until(|| !*connection.borrow())).await;
    cluster.kill("gw-2");
    cluster.reconnect("gw-1");
    within(SOON, cluster.wait_until(|| last.is_leader())).await;
}

/// A node's program, which begins without work.
struct Program {
    node: RaftNode,
    work: JoinSet<()>,
    is_broken: Arc<AtomicBool>,
    is_cut_off: bool,
    /// Each listener, and the sum of its events.
    listeners: Vec<(PresenceChanges, BTreeSet<String>)>,
}

impl Program {
    fn new(node: RaftNode) -> Program {
        let mut program = Program {
            node,
            work: JoinSet::new(),
            is_broken: Arc::default(),
            is_cut_off: false,
            listeners: Vec::new(),
        };
        program.listen();
        program
    }

    fn listen(&mut self) {
        self.listeners
            .push((self.node.presence_manager().changes(), BTreeSet::new()));
    }

    fn start_work(&mut self, steps: &Arc<AtomicU64>) {
        self.is_broken.store(false, SeqCst);
        let (is_broken, steps) = (Arc::clone(&self.is_broken), Arc::clone(steps));
        let work = self.node.try_lead(async move |_| {
            let mut pace = tokio::time::interval(Duration::from_millis(20));
            while !is_broken.load(SeqCst) {
                steps.fetch_add(1, SeqCst);
                pace.tick().await;
            }
            Err(io::Error::other("the device is gone"))
        });
        self.work = JoinSet::from_iter([work.map(drop)]);
    }

    fn can_work(&self) -> bool {
        !self.work.is_empty() && !self.is_broken.load(SeqCst) && !self.is_cut_off
    }

    /// Whether the events add up to the list, and the list to the nodes that are really online.
    fn sees(&mut self, online: &BTreeSet<String>) -> bool {
        for (changes, sum) in &mut self.listeners {
            while let Some(change) = changes.next().now_or_never() {
                let is_consistent = match &change {
                    Some(PresenceChange::Event(PresenceEvent::Arrived(it))) => {
                        sum.insert(it.name.to_string())
                    }
                    Some(PresenceChange::Event(PresenceEvent::Changed(it))) => {
                        sum.contains(it.name.as_str())
                    }
                    Some(PresenceChange::Event(PresenceEvent::Departed(it))) => {
                        sum.remove(it.name.as_str())
                    }
                    _ => false,
                };
                assert!(is_consistent, "{change:?} after {sum:?}");
            }
        }
        let presence = self.node.presence_manager();
        let mut list: BTreeSet<String> = presence
            .active_nodes()
            .iter()
            .map(|it| it.name.to_string())
            .collect();
        let is_true = *presence.watch_connection().borrow() != self.is_cut_off
            && (self.is_cut_off || list == *online);
        list.remove(self.node.name());
        is_true && self.listeners.iter().all(|(_, sum)| *sum == list)
    }
}

#[test]
fn after_every_fault_some_node_works_and_events_add_up() {
    let budget = Budget::start(sized(5, 30));
    let (lanes, seed) = (testkit::lanes(sized(1, 3)), testkit::seed());
    std::thread::scope(|scope| {
        for lane in 0..lanes {
            let share = budget.share(lane, lanes);
            scope.spawn(move || strike(seed + lane, share));
        }
    });
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn strike(seed: u64, budget: Budget) {
    let mut rng = Rng::with_seed(seed);
    let names = &["gw-1", "gw-2", "gw-3", "gw-4", "gw-5", "gw-6"][..rng.usize(2..=sized(3, 6))];
    let (mut cluster, steps) = (electing(names, identity).await, Arc::<AtomicU64>::default());
    let mut programs: BTreeMap<&str, Program> = names
        .iter()
        .map(|name| (*name, Program::new(cluster.node(name))))
        .collect();
    programs.values_mut().for_each(|it| it.start_work(&steps));
    for round in budget.rounds() {
        let leader = programs
            .iter()
            .find(|(_, it)| it.node.status().is_leader)
            .map(|(name, _)| *name);
        let name = leader
            .filter(|_| rng.bool())
            .unwrap_or(names[rng.usize(..names.len())]);
        let fault = match (programs.get_mut(name), rng.usize(..9)) {
            (Some(program), _) if program.is_cut_off => {
                program.is_cut_off = false;
                cluster.reconnect(name);
                "reconnects"
            }
            (None, _) | (_, 0) => {
                programs.insert(name, Program::new(cluster.restart(name).await));
                "starts without work"
            }
            (Some(program), _) if !program.can_work() => {
                program.start_work(&steps);
                "starts its work"
            }
            (Some(program), 1 | 2) => {
                program.is_broken.store(true, SeqCst);
                "breaks"
            }
            (Some(program), 3) => {
                program.work.shutdown().await;
                "cancels its work"
            }
            (Some(program), 4) => {
                program.is_cut_off = true;
                cluster.cut_off(name);
                "is cut off"
            }
            (Some(program), 5) => {
                program.node.shutdown().await.unwrap();
                programs.remove(name);
                "shuts down"
            }
            (_, 6) => {
                cluster.stop_broker().await;
                cluster.start_broker().await;
                "sees the broker restart"
            }
            _ => {
                for victim in names
                    .iter()
                    .filter(|it| **it == name || rng.usize(..3) == 0)
                {
                    cluster.kill(victim);
                    cluster.reconnect(victim);
                    programs.remove(victim);
                }
                "is killed, perhaps with others"
            }
        };
        println!("seed {seed}, fault {}: {name} {fault}", round + 1);
        programs
            .get_mut(names[rng.usize(..names.len())])
            .map(Program::listen);
        let online = programs
            .iter()
            .filter(|(_, it)| !it.is_cut_off)
            .map(|(name, _)| name.to_string())
            .collect();
        let is_settled = testkit::wait_for_async(2 * SOON, || {
            programs.values_mut().all(|it| it.sees(&online))
        })
        .await;
        assert!(
            is_settled,
            "seed {seed}: presence is not {online:?}: {cluster:#?}"
        );
        let before = steps.load(SeqCst);
        let works =
            || steps.load(SeqCst) > before + 10 || !programs.values().any(Program::can_work);
        assert!(
            testkit::wait_for_async(2 * SOON, works).await,
            "seed {seed}: no node works: {cluster:#?}"
        );
    }
}
