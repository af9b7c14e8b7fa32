//! The cost of a release where many clients wait for one lock.

use std::time::{Duration, Instant};

use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::KeyRange;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Figure;
use crate::setup::Setup;
use crate::table;

pub(super) const WAITERS: usize = 100;

/// The first waiters found the queue short. Their releases are not timed; so many after them are.
const UNTIMED: usize = 20;
const RELEASES: usize = 50;

const TTL: Duration = Duration::from_mins(1);

/// Each waiter is a client of its own.
pub(super) fn releases(setup: &mut Setup, size: usize) -> Vec<Figure> {
    let session = || {
        let kv = setup.client().kv();
        let session = setup.runtime.block_on(Session::begin(&kv, TTL));
        session.expect("a lease")
    };
    let first = session();
    let waiters: Vec<Session> = (0..WAITERS * size).map(|_| session()).collect();
    let times = setup.runtime.block_on(time_releases(&first, &waiters));
    for session in waiters.iter().chain([&first]) {
        setup.runtime.block_on(session.end()).expect("a commit");
    }
    let [median] = table::percentiles(times, [50]);
    vec![(
        "release until the next waiter holds the lock, ms",
        median.as_secs_f64() * 1e3,
    )]
}

async fn time_releases(first: &Session, waiters: &[Session]) -> Vec<Duration> {
    let mut held = first.lock("press").await.expect("it is free");
    let queue = first
        .kv()
        .list_and_watch(KeyRange::Prefix("_/lock/".into()));
    let (_, mut joins) = queue.await.expect("the queue");
    let (tell, mut holders) = mpsc::unbounded_channel();
    let mut waiting = JoinSet::new();
    for session in waiters {
        let (session, tell) = (session.clone(), tell.clone());
        waiting.spawn(async move { drop(tell.send(session.lock("press").await)) });
        joins.next().await.expect("it joins");
    }
    let mut times = Vec::new();
    for _ in 0..UNTIMED + RELEASES {
        let begun = Instant::now();
        held.release().await.expect("a commit");
        let next = holders.recv().await.expect("more wait");
        times.push(begun.elapsed());
        held = next.expect("it holds the lock");
    }
    times.split_off(UNTIMED)
}
