//! The cost of many clients: watches of one key, leases that are kept alive, observers.

use std::time::{Duration, Instant};

use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::{KeyEvent, KeyRange, Kv};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Figure;
use crate::command;
use crate::setup::Setup;
use crate::table;

pub(super) const WATCHES: usize = 500;
pub(super) const LEASES: usize = 1_000;
pub(super) const OBSERVERS: usize = 100;

/// How many of them one client has.
const WATCHES_OF_ONE: usize = 50;
const LEASES_OF_ONE: usize = 100;

/// How many leases each client begins at once.
const BEGUN_AT_ONCE: usize = 10;

/// The median is of so many beginnings of all leases: one takes less than a tenth of a second.
const BEGINNINGS: usize = 5;

/// The mean is of so many leases at either size, so that both fill the history and lead to snapshots.
const BEGUN_IN_ALL: usize = 50_000;

/// How often all have to hear of a put, unless that takes longer than `ENOUGH`.
const PUTS: usize = 20;
const ENOUGH: Duration = Duration::from_secs(20);

/// A watch that has not heard of a put after so long is not waited for.
const UNHEARD: Duration = Duration::from_secs(30);

/// Each lease is kept alive six times while they are looked at.
const TTL: Duration = Duration::from_secs(10);
const HELD: Duration = Duration::from_secs(20);

/// How many observers come and are killed alone.
const KILLS: &str = "5";

// Watches.

/// One key is written, and all watch it.
pub(super) fn watches(setup: &mut Setup, size: usize) -> Vec<Figure> {
    let (count, kv) = (WATCHES * size, setup.client().kv());
    let put = || {
        setup
            .runtime
            .block_on(kv.put("watched", "x"))
            .expect("a commit")
            .revision
    };
    let from = put() + 1;
    let clients: Vec<Kv> = (0..count / WATCHES_OF_ONE)
        .map(|_| setup.client().kv())
        .collect();
    let (tell, mut heard) = mpsc::unbounded_channel();
    let mut watches = JoinSet::new();
    for n in 0..count {
        let watch = watch(clients[n / WATCHES_OF_ONE].clone(), from, tell.clone());
        watches.spawn_on(watch, setup.runtime.handle());
    }
    let mut last_hears = || {
        let begun = Instant::now();
        let revision = put();
        let all = async {
            let mut missing = count;
            while missing > 0 {
                let (told, at) = heard.recv().await.expect("watches that go on");
                missing -= usize::from(told == revision);
                if missing == 0 {
                    return at - begun;
                }
            }
            Duration::ZERO
        };
        let all = setup
            .runtime
            .block_on(async { tokio::time::timeout(UNHEARD, all).await });
        all.unwrap_or_else(|_| {
            eprintln!("not all of {count} watches heard of a put within {UNHEARD:?}");
            UNHEARD
        })
    };
    last_hears(); // Until then not all of them may have begun.
    let started = Instant::now();
    let mut times = Vec::new();
    while times.len() < PUTS && started.elapsed() < ENOUGH {
        times.push(last_hears());
    }
    let [median, longest] =
        table::percentiles(times, [50, 100]).map(|time| time.as_secs_f64() * 1e3);
    vec![
        ("put until the last watch has heard of it, ms", median),
        ("  the longest of 20", longest),
    ]
}

/// Tells the revision of each put, and when it heard of it.
async fn watch(kv: Kv, from: u64, tell: mpsc::UnboundedSender<(u64, Instant)>) {
    let mut watch = kv.watch(KeyRange::Key("watched".into()), from);
    loop {
        match watch.next().await {
            Ok(KeyEvent::Put(pair)) => drop(tell.send((pair.modified, Instant::now()))),
            Ok(KeyEvent::Delete { .. }) => {}
            Err(error) => return eprintln!("a watch has ended: {error}"),
        }
    }
}

// Leases.

/// Each has a key, and is kept alive by its client.
pub(super) fn leases(setup: &mut Setup, size: usize) -> Vec<Figure> {
    let count = LEASES * size;
    let clients: Vec<Kv> = (0..count / LEASES_OF_ONE)
        .map(|_| setup.client().kv())
        .collect();
    let mut times = Vec::new();
    let mut sessions = Vec::new();
    for _ in 0..BEGINNINGS.max(BEGUN_IN_ALL / count) {
        let end = |session: Session| async move { session.end().await };
        all(setup, sessions.drain(..).map(end));
        let begun = Instant::now();
        sessions = begin(setup, &clients, count);
        times.push(begun.elapsed().as_secs_f64());
    }
    let (leader, _) = setup.leader();
    let leader = &setup.nodes.all[leader];
    let (since, before) = (Instant::now(), leader.usage());
    std::thread::sleep(HELD);
    let processor = leader.usage().processor_since(&before, since.elapsed());
    let alive = sessions.iter().filter(|session| session.is_alive()).count();
    let mean = times.iter().sum::<f64>() / times.len() as f64;
    times.truncate(BEGINNINGS);
    vec![
        (
            "leases: until all have begun, s",
            table::median(times).expect("at least one time"),
        ),
        ("  the mean while 50,000 begin, s", mean),
        ("  of them lost within 20 s", (count - alive) as f64),
        ("  the leader meanwhile, % of a core", processor),
    ]
}

/// Begins so many leases; all clients begin theirs side by side. Those of one client are spawned together: the
/// clients share a thread, so turn by turn they would come ten times as far apart at ten times the size.
fn begin(setup: &Setup, clients: &[Kv], count: usize) -> Vec<Session> {
    let begin = |n: usize| {
        let kv = clients[n / BEGUN_AT_ONCE % clients.len()].clone();
        async move {
            let session = Session::begin(&kv, TTL).await?;
            let put = kv.put_with(format!("leased/{n}"), "x", Some(session.lease()));
            put.await.map(|_| session)
        }
    };
    let mut sessions = Vec::new();
    while sessions.len() < count {
        let next = sessions.len()..sessions.len() + clients.len() * BEGUN_AT_ONCE;
        let begun = all(setup, next.map(begin)).into_iter();
        sessions.extend(begun.map(|session| session.expect("a lease")));
    }
    sessions
}

/// Runs the tasks side by side, and returns their results.
fn all<T: Send + 'static>(
    setup: &Setup,
    tasks: impl Iterator<Item = impl Future<Output = T> + Send + 'static>,
) -> Vec<T> {
    let tasks: Vec<_> = tasks.map(|task| setup.runtime.spawn(task)).collect();
    let ended = tasks.into_iter().map(|task| setup.runtime.block_on(task));
    ended
        .map(|ended| ended.expect("a task that does not panic"))
        .collect()
}

// Observers.

/// `mqraft bench presence` on the same broker.
pub(super) fn observers(setup: &mut Setup, size: usize) -> Vec<Figure> {
    let (count, url) = (OBSERVERS * size, setup.url());
    let words = format!("presence --kills {KILLS} --observers {count} --broker {url}");
    let rows = command::bench(&words);
    let median = |row: &str| rows[row]["p50_ms"].as_f64().expect("a figure");
    vec![
        (
            "observers: until all are agreed on, s",
            median("all_agreed") / 1e3,
        ),
        (
            "  until one that was killed is known to be gone, ms",
            median("departure"),
        ),
    ]
}
