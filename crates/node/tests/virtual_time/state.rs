//! The replicated state, from nodes and from clients: what a user of the library sees.

use std::time::Duration;

use raft_over_mqtt::Error;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::kv::{
    Action, ActionResult, Condition, KeyEvent, KeyRange, Kv, RangeRequest, Target, Transaction,
};
use raft_over_mqtt::testing::TestCluster;
use testkit::{sized, wait_for_answer};

use crate::common::{NAMES, within};
use crate::setup::follower;

const SOON: Duration = Duration::from_secs(20);

async fn soon<T>(what: impl Future<Output = T>) -> T {
    within(SOON, what).await
}

fn prefix(prefix: &'static str) -> KeyRange {
    KeyRange::Prefix(prefix.into())
}

/// Waits until exactly so many stand in a queue, the holder among them.
async fn in_line(kv: &Kv, queue: &'static str, count: usize) {
    let all_there = async || kv.list(prefix(queue)).await.expect("listed").pairs.len() == count;
    assert!(wait_for_answer(SOON, all_there).await, "{count} in {queue}");
}

/// A transaction is done whole or not at all, and says what it did.
#[tokio::test(start_paused = true)]
async fn a_transaction_is_one_step() {
    let cluster = TestCluster::start(NAMES).await;
    for kv in [follower(&cluster).await.kv(), cluster.client().await.kv()] {
        kv.put("a", "1").await.expect("written");
        let put = |key: &'static str, value: &'static str| Action::Put {
            key: key.into(),
            value: value.into(),
            lease: None,
        };
        let transaction = Transaction {
            conditions: vec![Condition::equal("a", Target::Value("1".into()))],
            then: vec![put("a", "2"), put("b", "3")],
            otherwise: vec![Action::get(prefix(""))],
        };
        let done = kv.transact(transaction.clone()).await.expect("done");
        assert!(done.succeeded);
        let [a, b] = [kv.get("a").await, kv.get("b").await].map(|read| read.expect("read"));
        let (a, b) = (a.expect("there"), b.expect("there"));
        assert_eq!((a.modified, b.modified), (done.revision, done.revision));
        let again = kv.transact(transaction).await.expect("done");
        assert!(!again.succeeded);
        assert_eq!(again.revision, done.revision, "nothing was changed");
        assert_eq!(again.results, [ActionResult::Got(vec![a, b])]);
        kv.delete("b").await.expect("deleted");
    }
}

/// However many add at once, none is lost; what is no number says so and changes nothing.
#[tokio::test(start_paused = true)]
async fn a_counter_loses_nothing() {
    let cluster = TestCluster::start(NAMES).await;
    let kvs = [
        cluster.node("gw-1").kv(),
        cluster.node("gw-2").kv(),
        cluster.client().await.kv(),
    ];
    let adders = kvs.iter().flat_map(|kv| {
        let kv = kv.clone();
        (0..50).map(move |_| {
            let kv = kv.clone();
            tokio::spawn(async move { kv.add("parts", 2).await })
        })
    });
    for adder in adders.collect::<Vec<_>>() {
        adder.await.expect("no panic").expect("added");
    }
    assert_eq!(kvs[2].add("parts", -300).await.expect("added"), 0);
    kvs[0].put("text", "x").await.expect("written");
    let refused = kvs[0].add("text", 1).await;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
}

/// A range that takes many answers is read to its end, and a watch goes on from there: nothing is
/// missed, nothing told twice, whichever node is asked.
#[tokio::test(start_paused = true)]
async fn a_list_and_a_watch_have_no_gap() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    for n in 0..40 {
        let value = vec![b'v'; 5_000];
        kv.put(format!("big/{n:02}"), value).await.expect("written");
    }
    let one = kv.range(RangeRequest::all(prefix("big/"))).await;
    assert!(one.expect("read").more, "one answer does not hold it");
    for kv in [kv.clone(), follower(&cluster).await.kv()] {
        let (pairs, mut watch) = kv.list_and_watch(prefix("big/")).await.expect("listed");
        assert!(pairs.len() >= 40);
        let writer = kv.clone();
        let writes = tokio::spawn(async move {
            for n in 0..sized(10, 100) {
                writer.put(format!("big/{}", n % 7), n.to_string()).await?;
                writer.put("elsewhere", "x").await?;
            }
            writer
                .transact(Transaction::of([Action::Delete(prefix("big/0"))]))
                .await
        });
        let mut revision = pairs.iter().map(|pair| pair.modified).max().expect("some");
        for n in 0..sized(10, 100) {
            let event = soon(watch.next()).await.expect("an event");
            let KeyEvent::Put(pair) = event else {
                panic!("{event:?}")
            };
            assert_eq!(pair.value, n.to_string());
            assert!(pair.modified > revision);
            revision = pair.modified;
        }
        let done = writes.await.expect("no panic").expect("done");
        // One revision, as many events as keys went.
        let [ActionResult::Deleted(deleted)] = done.results[..] else {
            panic!("{done:?}")
        };
        assert_eq!(deleted, 11, "big/0 and big/00 to big/09");
        for _ in 0..deleted {
            let event = soon(watch.next()).await.expect("an event");
            assert_eq!(event.revision(), done.revision);
        }
        for n in 0..10 {
            kv.put(format!("big/{n:02}"), "back")
                .await
                .expect("written");
        }
    }
}

/// A client that asks for what is no longer kept is told so, and from where on it is.
#[tokio::test(start_paused = true)]
async fn what_is_compacted_is_said() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let first = kv.put("k", "first").await.expect("written").revision;
    let value = vec![b'v'; 60_000];
    for _ in 0..80 {
        kv.put("k", value.clone()).await.expect("written");
    }
    for kv in [kv.clone(), follower(&cluster).await.kv()] {
        let watched = soon(kv.watch(prefix("k"), first).next()).await;
        let Err(Error::Compacted { mut oldest }) = watched else {
            panic!("{watched:?}")
        };
        assert!(oldest > first);
        // What the cluster writes about its nodes may push out one more.
        let event = loop {
            match soon(kv.watch(prefix("k"), oldest).next()).await {
                Err(Error::Compacted { oldest: next }) if next > oldest => oldest = next,
                other => break other,
            }
        };
        assert_eq!(event.expect("it is kept").revision(), oldest);
    }
}

/// What hangs on a lease goes with it, and no sooner than was promised; kept alive, it stays.
#[tokio::test(start_paused = true)]
async fn a_lease_ends_when_nobody_keeps_it() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let granted = kv.grant(Duration::from_secs(3)).await.expect("granted");
    let lease = granted.lease();
    kv.put_with("here", "yes", Some(lease)).await.expect("put");
    for _ in 0..21 {
        // More than the lease's time in all: without the keep-alives it would end.
        tokio::time::sleep(Duration::from_millis(300)).await;
        kv.keep_alive(lease).await.expect("it lives");
    }
    assert!(kv.get("here").await.expect("read").is_some());
    let mut watch = kv.list_and_watch(prefix("here")).await.expect("listed").1;
    let kept = kv.keep_alive(lease).await.expect("it lives");
    let event = soon(watch.next()).await.expect("an event");
    assert!(matches!(event, KeyEvent::Delete { .. }), "{event:?}");
    assert!(
        raft_over_mqtt::coordination::now() >= kept.until(),
        "sooner than promised"
    );
    let late = kv.keep_alive(lease).await;
    assert!(matches!(late, Err(Error::NoSuchLease)), "{late:?}");
    let put = kv.put_with("here", "yes", Some(lease)).await;
    assert!(matches!(put, Err(Error::NoSuchLease)), "{put:?}");
    assert_eq!(kv.leases().await.expect("listed"), []);
}

/// One has the lock at a time, in the order in which they asked, with growing tokens; a waiter that
/// gives up leaves the queue.
#[tokio::test(start_paused = true)]
async fn a_lock_goes_from_hand_to_hand() {
    let cluster = TestCluster::start(NAMES).await;
    let kvs = [cluster.node("gw-1").kv(), cluster.client().await.kv()];
    let mut sessions = Vec::new();
    for kv in [&kvs[0], &kvs[1], &kvs[1], &kvs[0]] {
        let session = Session::begin(kv, Duration::from_secs(5)).await;
        sessions.push(session.expect("a session"));
    }
    let first = soon(sessions[0].lock("press")).await.expect("free");
    let none = sessions[1].try_lock("press").await.expect("asked");
    assert!(none.is_none(), "it is held");
    let impatient = sessions[2].lock("press");
    assert!(
        tokio::time::timeout(Duration::from_millis(300), impatient)
            .await
            .is_err()
    );
    in_line(&kvs[0], "_/lock/press/", 1).await;
    let (session, other) = (sessions[1].clone(), sessions[3].clone());
    let second = tokio::spawn(async move { session.lock("press").await });
    in_line(&kvs[0], "_/lock/press/", 2).await;
    let third = tokio::spawn(async move { other.lock("press").await });
    in_line(&kvs[0], "_/lock/press/", 3).await;
    assert!(first.is_held() && !second.is_finished());
    let token = first.token();
    first.release().await.expect("released");
    let second = soon(second).await.expect("no panic").expect("its turn");
    assert!(second.token() > token && !third.is_finished());
    let token = second.token();
    // Dropped, it goes as well.
    drop(second);
    let third = soon(third).await.expect("no panic").expect("its turn");
    assert!(third.token() > token);
    // And so does all of a session that ends.
    sessions[3].end().await.expect("ended");
    assert!(
        soon(sessions[0].try_lock("press"))
            .await
            .expect("asked")
            .is_some()
    );
}

/// A holder whose place is taken away, as an operator can, learns of it at once.
#[tokio::test(start_paused = true)]
async fn a_lock_that_is_taken_away_is_lost() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let session = Session::begin(&kv, SOON).await.expect("a session");
    let held = soon(session.lock("press")).await.expect("free");
    assert!(held.is_held());
    let transaction = Transaction::of([Action::Delete(prefix("_/lock/press/"))]);
    cluster
        .node("gw-1")
        .kv()
        .transact(transaction)
        .await
        .expect("done");
    soon(held.lost()).await;
    assert!(!held.is_held() && session.is_alive());
    assert!(
        soon(session.try_lock("press"))
            .await
            .expect("asked")
            .is_some()
    );
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_has_so_many_places() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let session = Session::begin(&kv, Duration::from_secs(5))
        .await
        .expect("one");
    let places = [
        soon(session.semaphore("ovens", 2)).await.expect("free"),
        soon(session.semaphore("ovens", 2)).await.expect("free"),
    ];
    assert!(
        session
            .try_semaphore("ovens", 2)
            .await
            .expect("asked")
            .is_none()
    );
    let other = session.semaphore("ovens", 3).await;
    assert!(
        matches!(other, Err(Error::Refused(_))),
        "another number: {other:?}"
    );
    let [first, _second] = places;
    first.release().await.expect("released");
    assert!(
        session
            .try_semaphore("ovens", 2)
            .await
            .expect("asked")
            .is_some()
    );
}

/// No session passes before all have come; an open barrier lets all through until it is reset.
#[tokio::test(start_paused = true)]
async fn a_barrier_waits_for_all() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let mut sessions = Vec::new();
    for _ in 0..3 {
        sessions.push(Session::begin(&kv, SOON).await.expect("a session"));
    }
    let come = |n: usize| {
        let session = sessions[n].clone();
        tokio::spawn(async move { session.barrier("start", 3).await })
    };
    let (first, second) = (come(0), come(1));
    in_line(&kv, "_/barrier/start/", 2).await;
    assert!(!first.is_finished() && !second.is_finished());
    let mut opened = Vec::new();
    for party in [come(2), first, second] {
        opened.push(soon(party).await.expect("no panic").expect("open"));
    }
    assert!(opened.iter().all(|revision| *revision == opened[0]));
    assert_eq!(
        soon(sessions[0].barrier("start", 3)).await.expect("open"),
        opened[0]
    );
    kv.reset_barrier("start").await.expect("reset");
    let alone = sessions[0].barrier("start", 2);
    assert!(
        tokio::time::timeout(Duration::from_millis(500), alone)
            .await
            .is_err()
    );
}

/// Each shard is one member's; one that goes leaves its own to the others, which see the same revision.
#[tokio::test(start_paused = true)]
async fn work_is_shared_among_who_is_there() {
    let cluster = TestCluster::start(NAMES).await;
    let shards: Vec<String> = (0..32).map(|n| format!("line-{n}")).collect();
    let (mut sessions, mut works) = (Vec::new(), Vec::new());
    for (me, kv) in [
        ("a", cluster.node("gw-1").kv()),
        ("b", cluster.client().await.kv()),
    ] {
        let session = Session::begin(&kv, SOON).await.expect("a session");
        works.push(
            session
                .work("lines", me, shards.clone())
                .await
                .expect("joined"),
        );
        sessions.push(session);
    }
    let mut shared = Vec::new();
    for work in &mut works {
        let mut assignment = soon(work.next()).await.expect("one");
        while assignment.members.len() < 2 {
            assignment = soon(work.next()).await.expect("the next");
        }
        shared.push(assignment);
    }
    let all = shared.iter().flat_map(|assignment| &assignment.mine);
    let mut all: Vec<&String> = all.collect();
    all.sort();
    let mut named: Vec<&String> = shards.iter().collect();
    named.sort();
    assert_eq!(all, named, "each has one owner");
    sessions[1].end().await.expect("ended");
    let alone = soon(works[0].next()).await.expect("the next");
    assert_eq!(alone.mine.len(), shards.len());
    assert!(alone.revision > shared[0].revision);
    let gone = soon(works[1].next()).await;
    assert!(gone.is_err() || gone.is_ok_and(|left| left.mine.is_empty()));

    // With another list of shards it joins anew; the end of the membership before does not end this one.
    let more = shards.iter().cloned().chain(["line-32".to_owned()]);
    let mut work = sessions[0].work("lines", "a", more).await.expect("joined");
    assert_eq!(soon(work.next()).await.expect("one").mine.len(), 33);
    works.clear();
    assert_eq!(soon(work.next()).await.expect("one").mine.len(), 33);
}

/// A session whose holder is cut off ends for its holder before it ends for the others.
#[tokio::test(start_paused = true)]
async fn a_session_ends_first_for_its_holder() {
    let cluster = TestCluster::start(NAMES).await;
    let (kv, other) = (cluster.client().await.kv(), cluster.node("gw-1").kv());
    let ttl = Duration::from_secs(3);
    let session = Session::begin(&kv, ttl).await.expect("a session");
    let held = session.lock("press").await.expect("free");
    // The leader confirms a keep-alive that was sent after the first deadline.
    let first = held.until().expect("held");
    let is_kept = || held.until().is_some_and(|until| until > first + ttl);
    assert!(testkit::wait_for_async(SOON, is_kept).await);
    assert!(held.is_held());
    let until = held.until().expect("held");
    // Its keeper stops, as if it were cut off.
    other
        .revoke(session.lease())
        .await
        .expect("ended from elsewhere");
    soon(held.lost()).await;
    assert!(!held.is_held() && raft_over_mqtt::coordination::now() <= until + ttl);
    soon(session.ended()).await;
}

/// What belongs to the cluster is not touched by accident.
#[tokio::test(start_paused = true)]
async fn reserved_keys_are_refused() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let session = Session::begin(&kv, SOON).await.expect("a session");
    let _held = session.lock("press").await.expect("free");
    let put = kv.put("_/lock/press/x", "y").await;
    assert!(matches!(put, Err(Error::Refused(_))), "{put:?}");
    let all = Action::Delete(prefix(""));
    let node = Action::put("_/node/gw-9", "me");
    let transaction = |action| Transaction {
        then: vec![action],
        ..Transaction::default()
    };
    let done = kv.transact(transaction(all)).await.expect("done");
    assert_eq!(done.results, [ActionResult::Deleted(0)], "the lock stays");
    let forged = kv.transact(transaction(node)).await;
    assert!(matches!(forged, Err(Error::Refused(_))), "{forged:?}");
}

/// An ended session holds nothing from then on, whatever time was left: others may be let in.
#[tokio::test(start_paused = true)]
async fn an_ended_session_is_alive_for_nobody() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let session = Session::begin(&kv, SOON * 3).await.expect("a session");
    let held = soon(session.lock("press")).await.expect("free");
    session.end().await.expect("ended");
    assert!(!session.is_alive() && !held.is_held());
    soon(session.ended()).await;
    soon(held.lost()).await;
    let late = soon(session.lock("press")).await;
    assert!(matches!(late, Err(Error::NoSuchLease)), "{late:?}");
}

/// A lock that is released without a leader is left once there is one, though its session lives on;
/// so is one that is dropped, on a thread that knows of no runtime too.
#[tokio::test(start_paused = true)]
async fn a_release_in_vain_is_made_good() {
    let mut cluster = TestCluster::start(NAMES).await;
    let kv = cluster
        .client()
        .await
        .kv()
        .with_timeout(Duration::from_secs(2));
    let session = Session::begin(&kv, SOON * 6).await.expect("a session");
    let mut held = Vec::new();
    for name in ["released", "dropped", "dropped elsewhere"] {
        held.push(soon(session.lock(name)).await.expect("free"));
    }
    for node in &cluster.nodes()[1..] {
        node.shutdown().await.expect("it ends");
    }
    let elsewhere = held.pop().expect("the third");
    let thread = std::thread::spawn(move || drop(elsewhere));
    thread.join().expect("no panic");
    drop(held.pop());
    let released = held.remove(0).release().await;
    assert!(released.is_err(), "no node leads: {released:?}");
    // Once a later request has timed out, those of the drops have too.
    kv.put("later", "x").await.expect_err("no node leads");
    cluster.restart("gw-2").await;
    for name in ["released", "dropped", "dropped elsewhere"] {
        let again = soon(async {
            loop {
                match session.lock(name).await {
                    Err(Error::TimedOut(_) | Error::Unknown(_)) => {}
                    again => return again,
                }
            }
        });
        again.await.expect("it is free");
    }
}

/// A session that came to a barrier last and was cancelled before it opened has come all the same.
#[tokio::test(start_paused = true)]
async fn a_barrier_opens_where_the_last_to_come_went_on_too_soon() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let first = Session::begin(&kv, SOON * 3).await.expect("a session");
    let second = Session::begin(&kv, SOON * 3).await.expect("a session");
    let waits = tokio::spawn(async move { first.barrier("start", 2).await });
    in_line(&kv, "_/barrier/start/", 1).await;
    // What is left of the second one's call.
    let come = Action::put_with(
        format!("_/barrier/start/{:016x}", second.lease().0),
        "2",
        Some(second.lease()),
    );
    let come = Transaction::of([come]);
    kv.transact(come).await.expect("it came");
    soon(waits).await.expect("no panic").expect("open");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_session_ends_long_before_its_ttl() {
    let cluster = TestCluster::start(NAMES).await;
    let kv = cluster.client().await.kv();
    let session = Session::begin(&kv, SOON * 10).await.expect("a session");
    let put = kv.put_with("here", "yes", Some(session.lease())).await;
    put.expect("written");
    drop(session);
    in_line(&kv, "here", 0).await;
}
