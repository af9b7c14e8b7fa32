//! Leadership as its callers use it: a guard, its token, its end, and its hand-over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use raft_over_mqtt::testing::TestCluster;
use raft_over_mqtt::{Error, Leadership, LeadershipToken, RaftNode};
use tokio::time::Instant;

use crate::common::{NAMES, SOON, until, within};
use crate::setup::voters;

/// A short lease, so that waiting for one is over soon.
const LEASE: Duration = Duration::from_millis(600);

/// Starts three voters that hand over only when they are told to.
async fn start(lease: Duration) -> (TestCluster, Vec<RaftNode>) {
    let cluster = voters(&NAMES, move |node| {
        node.election_timeout(lease).hand_over(None)
    })
    .await;
    let nodes = cluster.nodes();
    (cluster, nodes)
}

/// Waits for a leader, and returns its index and its guard.
async fn leadership(nodes: &[RaftNode]) -> (usize, Leadership) {
    let first = select_all(nodes.iter().map(|it| Box::pin(it.leadership())));
    let (held, n, _) = within(SOON, first).await;
    (n, held.expect("it runs"))
}

/// Returns the name of the next node.
fn other(n: usize) -> String {
    NAMES[(n + 1) % 3].to_owned()
}

/// While a caller acts on the lease, the lead is not handed over; as soon as it has stopped, it is,
/// and the successor does not wait for the lease to run out. Tokens grow.
#[tokio::test(start_paused = true)]
async fn a_hand_over_waits_for_the_guard() {
    const LEASE: Duration = Duration::from_secs(4);
    let (_cluster, nodes) = start(LEASE).await;
    let (n, held) = leadership(&nodes).await;
    assert!(held.is_held() && nodes[n].is_leader());
    assert_eq!(Some(held.token()), nodes[n].fencing_token());
    let (leader, to) = (nodes[n].clone(), other(n));
    let transfer = tokio::spawn(async move { leader.admin().transfer(Some(&to)).await });
    within(SOON, held.lost()).await;
    assert!(!nodes[n].is_leader(), "the claim is withdrawn at once");
    assert!(!held.is_held());
    // What the guard protects goes on for a while: no other node may begin before it is over.
    let end = Instant::now() + LEASE / 4;
    while Instant::now() < end {
        assert!(nodes.iter().all(|node| !node.is_leader()));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let token = held.token();
    drop(held);
    let dropped = Instant::now();
    let (m, next) = leadership(&nodes).await;
    let gap = dropped.elapsed();
    assert_ne!(m, n);
    assert!(next.token() > token);
    assert!(gap < LEASE, "{gap:?}: it waited for the lease");
    let leads = within(SOON, transfer)
        .await
        .expect("no panic")
        .expect("done");
    assert_eq!(leads, other(n));
}

/// A leader does not wait for ever for a guard to be dropped: the lead goes without a release, and the
/// successor waits the lease out.
#[tokio::test(start_paused = true)]
async fn who_does_not_let_go_costs_the_lease() {
    let (_cluster, nodes) = start(Duration::from_secs(2)).await;
    let (n, held) = leadership(&nodes).await;
    let (leader, to) = (nodes[n].clone(), other(n));
    let began = Instant::now();
    let transfer = tokio::spawn(async move { leader.admin().transfer(Some(&to)).await });
    within(SOON, held.lost()).await;
    let (m, next) = leadership(&nodes).await;
    let took = began.elapsed();
    assert_ne!(m, n);
    assert!(next.token() > held.token());
    assert!(
        took > Duration::from_secs(10),
        "{took:?}: it was waited for"
    );
    let _ = within(SOON, transfer).await;
}

/// Work runs on one node at a time, is dropped when the claim is lost, and goes on elsewhere.
#[tokio::test(start_paused = true)]
async fn work_moves_with_the_lead() {
    let (_cluster, nodes) = start(LEASE).await;
    let at_work = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let tokens = Arc::new(std::sync::Mutex::new(Vec::<LeadershipToken>::new()));
    let done = Arc::new(AtomicBool::new(false));
    let mut tasks = Vec::new();
    for node in nodes.clone() {
        let (at_work, most, tokens, done) = (
            Arc::clone(&at_work),
            Arc::clone(&most),
            Arc::clone(&tokens),
            Arc::clone(&done),
        );
        tasks.push(tokio::spawn(async move {
            node.lead(async move |leadership| {
                let _working = Working::begin(&at_work, &most);
                tokens.lock().expect("no panic").push(leadership.token());
                until(SOON, "the end of the test", || done.load(Ordering::Relaxed)).await;
            })
            .await
        }));
    }
    let works = || at_work.load(Ordering::SeqCst) > 0;
    for _ in 0..4 {
        let (n, held) = leadership(&nodes).await;
        drop(held);
        until(SOON, "the leader's work", works).await;
        let to = other(n);
        within(SOON, nodes[n].admin().transfer(Some(&to)))
            .await
            .expect("handed over");
    }
    let (_, held) = leadership(&nodes).await;
    drop(held);
    // The present leader works, and so comes to an end of its work once it may.
    until(SOON, "the last leader's work", works).await;
    done.store(true, Ordering::Relaxed);
    until(SOON, "the end of the work", || !works()).await;
    let tokens = tokens.lock().expect("no panic").clone();
    assert!(tokens.len() >= 4, "{tokens:?}");
    assert!(tokens.is_sorted(), "{tokens:?}");
    assert_eq!(most.load(Ordering::Relaxed), 1, "never two at once");
    for node in &nodes {
        node.shutdown().await.expect("it ends");
    }
    let mut finished = 0;
    for task in tasks {
        finished += usize::from(within(SOON, task).await.expect("no panic").is_ok());
    }
    assert!(finished >= 1, "the work came to its end");
}

/// An async closure keeps what it has counted from one leadership to the next.
#[tokio::test(start_paused = true)]
async fn work_begins_anew_with_the_state_of_its_closure() {
    let (_cluster, nodes) = start(LEASE).await;
    let (n, held) = leadership(&nodes).await;
    let (began, mut begins) = tokio::sync::mpsc::unbounded_channel();
    let mut times = 0;
    let working = tokio::spawn(nodes[n].lead(async move |leadership| {
        times += 1;
        began.send(leadership.token()).expect("the test listens");
        if times == 1 {
            std::future::pending::<()>().await;
        }
        times
    }));
    let first = within(SOON, begins.recv()).await.expect("it works");
    assert_eq!(first, held.token());
    drop(held);
    for (from, to) in [(n, other(n)), ((n + 1) % 3, format!("gw-{}", n + 1))] {
        let transfer = nodes[from].admin().transfer(Some(&to));
        within(SOON, transfer).await.expect("handed over");
    }
    assert!(within(SOON, begins.recv()).await.expect("it works") > first);
    let times = within(SOON, working).await.expect("no panic");
    assert_eq!(times.expect("it runs"), 2);
}

/// Counts the nodes at work, and drops with the work.
struct Working(Arc<AtomicUsize>);

impl Working {
    fn begin(at_work: &Arc<AtomicUsize>, most: &AtomicUsize) -> Working {
        let now = at_work.fetch_add(1, Ordering::SeqCst) + 1;
        most.fetch_max(now, Ordering::SeqCst);
        Working(Arc::clone(at_work))
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A node that stops ends the wait for its leadership.
#[tokio::test(start_paused = true)]
async fn waiting_ends_with_the_node() {
    let (_cluster, nodes) = start(LEASE).await;
    let (n, held) = leadership(&nodes).await;
    let waits = nodes[(n + 1) % 3].clone();
    let waiting = tokio::spawn(async move { waits.leadership().await.map(|_| ()) });
    nodes[(n + 1) % 3].shutdown().await.expect("it ends");
    assert!(within(SOON, waiting).await.expect("no panic").is_err());
    drop(held);
}

#[tokio::test(start_paused = true)]
async fn a_lost_guard_stays_lost_when_its_node_leads_again() {
    let (_cluster, nodes) = start(LEASE).await;
    let (n, old) = leadership(&nodes).await;
    for to in [(n + 1) % 3, n] {
        // The first transfer may time out, because the guard is kept.
        let _ = nodes[n].admin().transfer(Some(NAMES[to])).await;
        drop(within(SOON, nodes[to].leadership()).await.unwrap());
    }
    assert!(nodes[n].is_leader());
    assert!(!old.is_held() && old.is_stop_requested());
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_dropped_guard_refuse_writes() {
    let (_cluster, nodes) = start(LEASE).await;
    let (n, held) = leadership(&nodes).await;
    let kv = held.kv();
    kv.put("door", "open").await.unwrap();
    drop(held);
    let late = kv.put("door", "shut").await;
    assert!(matches!(late, Err(Error::LeadershipLost)), "{late:?}");
    assert!(nodes[n].is_leader());
}
