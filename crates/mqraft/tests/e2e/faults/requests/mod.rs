//! Tests JSON requests from several MQTT clients while the leader is repeatedly paused or disconnected.
//!
//! ```text
//!  c0 … c9 ──▶ broker ──┬── path ── gw-1
//!    (JSON)             ├── path ── gw-2     one of them paused (SIGSTOP) or its connections broken
//!                       └── path ── gw-3
//! ```
//!
//! Each write has a unique value, and some are sent twice. A watch records the order of all
//! changes, and every answer must be consistent with that order.

#![cfg(target_os = "linux")]

mod asker;
mod judge;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use raft_over_mqtt::kv::{KeyEvent, KeyRange};
use rustix::process::Signal;
use testkit::{Bench, Broker, Budget, Process, Rng, SlowPath, VOTERS, eventually, wait_for};
use tokio::sync::watch;

use asker::Call;
use judge::Change;

const ASKERS: usize = 10;

/// How long the leader is paused: from less than it takes to be replaced to more than a request may wait.
const PAUSES: std::ops::Range<u64> = 500..9_000;

struct Stage {
    paths: BTreeMap<&'static str, SlowPath>,
    nodes: BTreeMap<&'static str, Process>,
    bench: Bench,
}

impl Stage {
    fn set() -> Stage {
        let bench = Bench::of(Broker::builder().nodelay(true).start());
        let port = bench.mosquitto().port();
        let (mut paths, mut nodes) = (BTreeMap::new(), BTreeMap::new());
        for id in VOTERS.split(',') {
            let path = SlowPath::to(port, Duration::ZERO);
            let url = path.url();
            let flags = format!("--insecure --broker {url} --requests --request-write door/");
            nodes.insert(id, bench.process(&bench.node(id, &flags)));
            paths.insert(id, path);
        }
        let stage = Stage {
            paths,
            nodes,
            bench,
        };
        eventually!(|| stage.leader().is_some(), "no leader");
        stage
    }

    /// The winner of the newest election, by the logs.
    fn leader(&self) -> Option<&'static str> {
        let won = self.nodes.iter().filter_map(|(id, node)| {
            let log = node.log();
            let term = log.rsplit_once("became leader, term ")?.1;
            let term = term.split_whitespace().next()?;
            Some((term.parse::<u64>().ok()?, *id))
        });
        won.max().map(|(_, id)| id)
    }

    /// Pauses the leader or breaks its connections; what was done.
    fn break_something(&self, rng: &mut Rng) -> String {
        let leader = self.leader().expect("there was one");
        if rng.u64(..3) == 0 {
            self.paths[leader].cut();
            return format!("{leader}: connections broken");
        }
        let pause = rng.u64(PAUSES);
        self.nodes[leader].signal(Signal::STOP);
        hold(Duration::from_millis(pause));
        self.nodes[leader].signal(Signal::CONT);
        format!("{leader}: paused for {pause} ms")
    }
}

/// A fault lasts as long as it is said to.
fn hold(time: Duration) {
    let end = Instant::now() + time;
    let _ = wait_for(time, || Instant::now() >= end);
}

/// Every change below `door/`, from the first on.
async fn observe(url: String, begin: Instant, changes: Arc<Mutex<Vec<Change>>>) {
    let client = testkit::client(&url).await;
    let mut watch = client.kv().watch(KeyRange::Prefix("door/".into()), 1);
    loop {
        let event = watch.next().await.expect("no change is missed");
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
        let value = match &event {
            KeyEvent::Put(pair) => Some(text(&pair.value)),
            KeyEvent::Delete { .. } => None,
        };
        let change = Change {
            revision: event.revision(),
            key: text(event.key()),
            value,
            seen: begin.elapsed(),
        };
        changes.lock().expect("is not poisoned").push(change);
    }
}

#[test]
fn requests_are_done_once_or_not_at_all() {
    let _turn = testkit::Turn::heavy();
    let budget = Budget::start(testkit::sized(2, 8));
    let mut rng = Rng::with_seed(testkit::seed());
    let stage = Stage::set();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let begin = Instant::now();
    let calls = Arc::<Mutex<Vec<Call>>>::default();
    let changes = Arc::<Mutex<Vec<Change>>>::default();
    let (stop, stopped) = watch::channel(false);
    let url = stage.bench.url();
    runtime.spawn(observe(url.clone(), begin, Arc::clone(&changes)));
    let askers: Vec<_> = (0..testkit::sized(3, ASKERS))
        .map(|number| {
            let calls = Arc::clone(&calls);
            let rng = rng.fork();
            let asker = asker::ask(number, url.clone(), begin, rng, calls, stopped.clone());
            runtime.spawn(asker)
        })
        .collect();
    let answered = || {
        let calls = calls.lock().expect("is not poisoned");
        calls.iter().filter(|call| call.answer.is_some()).count()
    };
    eventually!(|| answered() > 0, "no node answers");
    let mut faults = 0;
    while budget.allows(faults) {
        faults += 1;
        let before = answered();
        let what = stage.break_something(&mut rng);
        // Requests go on before the next fault: each finds a leader at work.
        eventually!(
            || answered() > before + askers.len(),
            "no node answers after {what}"
        );
        hold(Duration::from_millis(rng.u64(..1_000)));
        println!(
            "{faults:3}  {:7.3} s  {what}",
            begin.elapsed().as_secs_f64()
        );
    }
    stop.send_replace(true);
    for asker in askers {
        runtime.block_on(asker).expect("it does not panic");
    }
    let calls = calls.lock().expect("is not poisoned");
    let newest = calls.iter().filter_map(Call::made).max().unwrap_or(0);
    let seen = || {
        let changes = changes.lock().expect("is not poisoned");
        changes.last().is_some_and(|last| last.revision >= newest)
    };
    eventually!(seen, "the last changes are not seen");
    let changes = changes.lock().expect("is not poisoned");
    let verdict = judge::judge(&calls, &changes);
    println!(
        "\n{faults} faults in {} s: {verdict}",
        begin.elapsed().as_secs()
    );
}
