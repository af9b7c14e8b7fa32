//! Leadership as its callers use it: a guard, its token, its end, and its hand-over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use raft_over_mqtt::{Leadership, LeadershipToken, RaftNode};
use testkit::{Broker, TempDir, sized};

use crate::common::{NAMES, SOON, STEADY_LEASE, mqtt, start_all, until, voter, within};

/// A short lease, so that waiting for one is over soon.
const LEASE: Duration = Duration::from_millis(600);

struct Plant {
    _broker: Broker,
    _dir: TempDir,
    nodes: Vec<RaftNode>,
}

impl Plant {
    async fn start() -> Plant {
        Plant::with_lease(sized(STEADY_LEASE, LEASE)).await
    }

    async fn with_lease(lease: Duration) -> Plant {
        let broker = Broker::start();
        let dir = testkit::temp_dir();
        let nodes = start_all(NAMES, |name| {
            let node = voter(mqtt(&broker.url()), name, &dir);
            node.election_timeout(lease).hand_over(None)
        })
        .await;
        Plant {
            _broker: broker,
            _dir: dir,
            nodes,
        }
    }

    /// The only leader, once there is one.
    async fn leadership(&self) -> (usize, Leadership) {
        let [a, b, c] = self.nodes.as_slice() else {
            unreachable!("three of them")
        };
        let first = async {
            tokio::select! {
                held = a.leadership() => (0, held),
                held = b.leadership() => (1, held),
                held = c.leadership() => (2, held),
            }
        };
        let (n, held) = within(SOON, first).await;
        (n, held.expect("it runs"))
    }

    /// Another node's name.
    fn other(&self, n: usize) -> String {
        format!("gw-{}", (n + 1) % 3 + 1)
    }
}

fn run(test: impl Future<Output = ()>) {
    run_in(tokio::runtime::Builder::new_multi_thread(), test);
}

fn run_in(mut runtime: tokio::runtime::Builder, test: impl Future<Output = ()>) {
    let runtime = runtime.worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(test);
}

/// While a caller acts on the lease, the lead is not handed over; as soon as it has stopped, it is,
/// and the successor does not wait for the lease to run out. Tokens grow.
#[test]
fn a_hand_over_waits_for_the_guard() {
    let _turn = testkit::Turn::timed();
    // Far longer than a hand-over takes on a busy machine.
    const LEASE: Duration = Duration::from_secs(4);
    run(async {
        let plant = Plant::with_lease(LEASE).await;
        let (n, held) = plant.leadership().await;
        assert!(held.is_held() && plant.nodes[n].is_leader());
        assert_eq!(Some(held.token()), plant.nodes[n].fencing_token());
        let (leader, to) = (plant.nodes[n].clone(), plant.other(n));
        let transfer = tokio::spawn(async move { leader.transfer(Some(&to)).await });
        within(SOON, held.lost()).await;
        assert!(
            !plant.nodes[n].is_leader(),
            "the claim is withdrawn at once"
        );
        assert!(!held.is_held());
        // What the guard protects goes on for a while: no other node may begin before it is over.
        let end = Instant::now() + LEASE / 4;
        while Instant::now() < end {
            assert!(plant.nodes.iter().all(|node| !node.is_leader()));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let token = held.token();
        drop(held);
        let dropped = Instant::now();
        let (m, next) = plant.leadership().await;
        let gap = dropped.elapsed();
        println!("exclusive again {gap:?} after the release");
        assert_ne!(m, n);
        assert!(next.token() > token);
        assert!(
            gap < testkit::time_limit(LEASE),
            "{gap:?}: it waited for the lease"
        );
        let leads = within(SOON, transfer)
            .await
            .expect("no panic")
            .expect("done");
        assert_eq!(leads, plant.other(n));
    });
}

/// A leader without a handle leaves. While it waits for a caller that still acts on the lease it sleeps,
/// as do all that wait.
#[cfg(unix)]
#[test]
fn an_abandoned_leader_waits_without_work() {
    // On one thread, so that its processor time is the nodes' and not that of other tests.
    run_in(tokio::runtime::Builder::new_current_thread(), async {
        let mut plant = Plant::start().await;
        let (n, held) = plant.leadership().await;
        drop(plant.nodes.remove(n));
        within(SOON, held.lost()).await;
        let worked = || {
            let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
            Duration::try_from(time).expect("it does not go back")
        };
        let before = worked();
        // The period that is measured, not a wait for an effect.
        let period = Duration::from_secs(sized(1, 3));
        tokio::time::sleep(period).await;
        let worked = worked() - before;
        println!("worked for {worked:?} in {period:?}");
        assert!(
            worked < Duration::from_millis(400),
            "{worked:?} in {period:?}"
        );
    });
}

/// A leader does not wait for ever for a guard to be dropped: the lead goes without a release, and the
/// successor waits the lease out.
#[test]
fn who_does_not_let_go_costs_the_lease() {
    run(async {
        // The leader has to keep its quorum all the while, on a busy machine too.
        let plant = Plant::with_lease(sized(STEADY_LEASE, Duration::from_secs(2))).await;
        let (n, held) = plant.leadership().await;
        let (leader, to) = (plant.nodes[n].clone(), plant.other(n));
        let began = Instant::now();
        let transfer = tokio::spawn(async move { leader.transfer(Some(&to)).await });
        within(SOON, held.lost()).await;
        let (m, next) = plant.leadership().await;
        let took = began.elapsed();
        assert_ne!(m, n);
        assert!(next.token() > held.token());
        assert!(
            took > Duration::from_secs(10),
            "{took:?}: it was waited for"
        );
        let _ = within(SOON, transfer).await;
    });
}

/// Work runs on one node at a time, is dropped when the claim is lost, and goes on elsewhere.
#[test]
#[expect(deprecated, reason = "this tests `while_leader`")]
fn work_moves_with_the_lead() {
    run(async {
        let plant = Plant::start().await;
        let at_work = Arc::new(AtomicUsize::new(0));
        let most = Arc::new(AtomicUsize::new(0));
        let tokens = Arc::new(std::sync::Mutex::new(Vec::<LeadershipToken>::new()));
        let done = Arc::new(AtomicBool::new(false));
        let mut tasks = Vec::new();
        for node in plant.nodes.clone() {
            let (at_work, most, tokens, done) = (
                Arc::clone(&at_work),
                Arc::clone(&most),
                Arc::clone(&tokens),
                Arc::clone(&done),
            );
            tasks.push(tokio::spawn(async move {
                node.while_leader(|leadership| {
                    let working = Working::begin(&at_work, &most);
                    tokens.lock().expect("no panic").push(leadership.token());
                    let done = Arc::clone(&done);
                    async move {
                        let _working = working;
                        until(SOON, "the end of the test", || done.load(Ordering::Relaxed)).await;
                    }
                })
                .await
            }));
        }
        let works = || at_work.load(Ordering::SeqCst) > 0;
        for _ in 0..4 {
            let (n, held) = plant.leadership().await;
            drop(held);
            until(SOON, "the leader's work", works).await;
            let to = plant.other(n);
            within(SOON, plant.nodes[n].transfer(Some(&to)))
                .await
                .expect("handed over");
        }
        let (_, held) = plant.leadership().await;
        drop(held);
        // The present leader works, and so comes to an end of its work once it may.
        until(SOON, "the last leader's work", works).await;
        done.store(true, Ordering::Relaxed);
        until(SOON, "the end of the work", || !works()).await;
        let tokens = tokens.lock().expect("no panic").clone();
        assert!(tokens.len() >= 4, "{tokens:?}");
        assert!(tokens.is_sorted(), "{tokens:?}");
        assert_eq!(most.load(Ordering::Relaxed), 1, "never two at once");
        for node in &plant.nodes {
            node.shutdown().await.expect("it ends");
        }
        let mut finished = 0;
        for task in tasks {
            finished += usize::from(within(SOON, task).await.expect("no panic").is_ok());
        }
        assert!(finished >= 1, "the work came to its end");
    });
}

/// An async closure keeps what it has counted from one leadership to the next.
#[test]
fn work_begins_anew_with_the_state_of_its_closure() {
    run(async {
        let plant = Plant::start().await;
        let (n, held) = plant.leadership().await;
        let (began, mut begins) = tokio::sync::mpsc::unbounded_channel();
        let mut times = 0;
        let working = tokio::spawn(plant.nodes[n].lead(async move |leadership| {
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
        for (from, to) in [(n, plant.other(n)), ((n + 1) % 3, format!("gw-{}", n + 1))] {
            let transfer = plant.nodes[from].transfer(Some(&to));
            within(SOON, transfer).await.expect("handed over");
        }
        assert!(within(SOON, begins.recv()).await.expect("it works") > first);
        let times = within(SOON, working).await.expect("no panic");
        assert_eq!(times.expect("it runs"), 2);
    });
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
#[test]
fn waiting_ends_with_the_node() {
    run(async {
        let plant = Plant::start().await;
        let (n, held) = plant.leadership().await;
        let waits = plant.nodes[(n + 1) % 3].clone();
        let waiting = tokio::spawn(async move { waits.leadership().await.map(|_| ()) });
        plant.nodes[(n + 1) % 3].shutdown().await.expect("it ends");
        assert!(within(SOON, waiting).await.expect("no panic").is_err());
        drop(held);
    });
}
