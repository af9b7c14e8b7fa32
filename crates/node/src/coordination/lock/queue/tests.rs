//! Waiting in a queue, above all in a long one.

use std::sync::Arc;

use replica::{Operation, RequestError, Watched};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::*;
use crate::kv::command::Ask;
use crate::kv::{Asks, Kv};
use crate::testing::lone_node;
use crate::{Client, Mqtt};

const PATIENCE: Duration = Duration::from_mins(1);
const PREFIX: Bytes = Bytes::from_static(b"_/lock/press/");

async fn soon<T>(future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(PATIENCE, future).await;
    result.expect("in time")
}

async fn join(session: &Session, permits: u32) -> Place {
    let value = permits.to_string().into();
    let place = Place::take(session, PREFIX, value, permits, Waits::Yes);
    place.await.expect("a place")
}

/// Just enough contenders to make the queue long for the next one.
async fn long_queue(kv: &Kv, permits: u32) -> Vec<Place> {
    let session = Session::begin(kv, PATIENCE).await.expect("a session");
    let mut places = Vec::new();
    for _ in 0..LONG_QUEUE * permits as usize {
        places.push(join(&session, permits).await);
    }
    places
}

/// A contender that waits, and the ranges that it has asked to watch.
struct Waiter {
    session: Session,
    key: Bytes,
    watched: watch::Receiver<Vec<KeyRange>>,
    waiting: JoinHandle<Result<Place>>,
}

impl Waiter {
    async fn join(kv: Kv, permits: u32) -> Waiter {
        Waiter::behind(kv, permits, Some).await
    }

    /// One whose questions pass through `filter`, which may answer them itself.
    async fn behind(
        kv: Kv,
        permits: u32,
        mut filter: impl FnMut(Ask) -> Option<Ask> + Send + 'static,
    ) -> Waiter {
        let (asks, mut asked) = mpsc::channel(16);
        let (note, watched) = watch::channel(Vec::new());
        tokio::spawn(async move {
            while let Some(ask) = asked.recv().await {
                if let Ask::Watch { range, .. } = &ask {
                    note.send_modify(|ranges| ranges.push(range.clone()));
                }
                if let Some(ask) = filter(ask) {
                    drop(kv.forward(ask).await);
                }
            }
        });
        let spare = Arc::new(Semaphore::new(8));
        let kv = Kv::new(Asks::Client(asks), PATIENCE).with_spare_ranges(&spare);
        let session = Session::begin(&kv, PATIENCE).await.expect("a session");
        let mut place = join(&session, permits).await;
        Waiter {
            session,
            key: place.entry.key.clone(),
            watched,
            waiting: tokio::spawn(async move { place.wait(permits).await.map(|()| place) }),
        }
    }

    async fn watches(&mut self, range: KeyRange) {
        let asked = soon(self.watched.wait_for(|ranges| ranges.contains(&range)));
        asked.await.expect("it still waits");
    }

    async fn waits_for(&mut self, other: &Place) {
        self.watches(KeyRange::Key(other.entry.key.clone())).await;
    }

    /// Lets these leave in their order: it waits until the last has gone.
    async fn gets_in_after(self, ahead: Vec<Place>) -> Place {
        for place in ahead {
            assert!(!self.waiting.is_finished());
            leave(place).await;
        }
        self.end().await.expect("its turn")
    }

    async fn end(self) -> Result<Place> {
        soon(self.waiting).await.expect("no panic")
    }
}

async fn leave(mut place: Place) {
    place.entry.leave().await.expect("it leaves");
}

#[tokio::test]
async fn in_a_long_queue_only_the_own_key_and_the_one_before_are_watched() {
    let (node, _broker, _dir) = lone_node().await;
    let ahead = long_queue(&node.kv(), 1).await;
    let mut waiter = Waiter::join(node.kv(), 1).await;
    let last = ahead.last().expect("some");
    waiter.waits_for(last).await;
    let keys = [last.entry.key.clone(), waiter.key.clone()].map(KeyRange::Key);
    let watched = waiter.watched.clone();
    for place in ahead {
        leave(place).await;
    }
    waiter.end().await.expect("it is the first");
    let watched = watched.borrow();
    assert!(watched.iter().all(|it| keys.contains(it)), "{watched:?}");
}

#[tokio::test]
async fn a_contender_that_gives_up_lets_no_one_pass_the_holder() {
    let (node, _broker, _dir) = lone_node().await;
    let mut ahead = long_queue(&node.kv(), 1).await;
    let mut waiter = Waiter::join(node.kv(), 1).await;
    while let Some(last) = ahead.pop() {
        waiter.waits_for(&last).await;
        assert!(!waiter.waiting.is_finished());
        leave(last).await;
    }
    waiter.end().await.expect("it is the first");
}

#[tokio::test]
async fn a_semaphore_lets_the_next_in_while_the_one_right_before_it_stays() {
    let (node, _broker, _dir) = lone_node().await;
    let mut ahead = long_queue(&node.kv(), 3).await;
    let mut waiter = Waiter::join(node.kv(), 3).await;
    let stay = ahead.split_off(ahead.len() - 2);
    waiter.waits_for(ahead.last().expect("some")).await;
    let place = waiter.gets_in_after(ahead).await;
    assert_eq!(place.before.len(), stay.len());
}

#[tokio::test]
async fn a_semaphore_with_many_places_is_watched_as_a_whole() {
    let (node, _broker, _dir) = lone_node().await;
    let permits = MAX_PREDECESSORS + 1;
    let mut ahead = long_queue(&node.kv(), permits).await;
    let mut waiter = Waiter::join(node.kv(), permits).await;
    waiter.watches(KeyRange::Prefix(PREFIX)).await;
    let _holders = ahead.split_off(ahead.len() - MAX_PREDECESSORS as usize);
    waiter.gets_in_after(ahead).await;
}

#[tokio::test]
async fn waiting_in_a_long_queue_ends_with_the_key_or_the_session() {
    let (node, _broker, _dir) = lone_node().await;
    let ahead = long_queue(&node.kv(), 1).await;
    for ends_session in [false, true] {
        let mut waiter = Waiter::join(node.kv(), 1).await;
        waiter.waits_for(ahead.last().expect("some")).await;
        if ends_session {
            waiter.session.end().await.expect("it ends");
        } else {
            let delete = Action::Delete(KeyRange::Key(waiter.key.clone()));
            node.kv().act([], [delete]).await.expect("deleted");
        }
        assert!(matches!(waiter.end().await, Err(Error::NoSuchLease)));
    }
}

#[tokio::test]
async fn where_single_keys_are_refused_the_whole_queue_is_watched() {
    let (node, _broker, _dir) = lone_node().await;
    let ahead = long_queue(&node.kv(), 1).await;
    let refuse = |ask| match ask {
        Ask::Watch {
            range: KeyRange::Key(_),
            answer,
            ..
        } => {
            drop(answer.send(Watched::Refused("too many".into())));
            None
        }
        ask => Some(ask),
    };
    let mut waiter = Waiter::behind(node.kv(), 1, refuse).await;
    waiter.watches(KeyRange::Prefix(PREFIX)).await;
    waiter.gets_in_after(ahead).await;
}

#[tokio::test]
async fn neither_lost_history_nor_reads_that_fail_cost_the_place() {
    for length in [1, LONG_QUEUE] {
        keeps_its_place_behind(length).await;
    }
}

async fn keeps_its_place_behind(length: usize) {
    let (node, _broker, _dir) = lone_node().await;
    let mut ahead = long_queue(&node.kv(), 1).await;
    for place in ahead.split_off(length) {
        leave(place).await;
    }
    let (mut has_watched, mut failures) = (false, 2);
    let (fail, mut failed) = mpsc::unbounded_channel();
    let trouble = move |ask| match ask {
        Ask::Watch { answer, .. } if !has_watched => {
            has_watched = true;
            drop(answer.send(Watched::Compacted { oldest: 2 }));
            None
        }
        Ask::Request {
            operation: Operation::Range(_),
            answer,
            ..
        } if has_watched && failures > 0 => {
            failures -= 1;
            drop(answer.send(Err(RequestError::Busy)));
            fail.send(failures).expect("the test listens");
            None
        }
        ask => Some(ask),
    };
    let waiter = Waiter::behind(node.kv(), 1, trouble).await;
    while soon(failed.recv()).await.expect("it reads again") > 0 {}
    waiter.gets_in_after(ahead).await;
}

#[tokio::test]
async fn a_read_that_fails_on_joining_does_not_cost_the_place() {
    let (node, _broker, _dir) = lone_node().await;
    let session = Session::begin(&node.kv(), PATIENCE).await;
    let holder = join(&session.expect("a session"), 1).await;
    let (fail, mut failed) = oneshot::channel();
    let mut fail = Some(fail);
    let trouble = move |ask| match ask {
        Ask::Request {
            operation: Operation::Range(_),
            answer,
            ..
        } if fail.is_some() => {
            drop(answer.send(Err(RequestError::Busy)));
            fail.take()?.send(()).expect("the test listens");
            None
        }
        ask => Some(ask),
    };
    let waiter = Waiter::behind(node.kv(), 1, trouble).await;
    assert!(failed.try_recv().is_ok(), "its first read failed");
    waiter.gets_in_after(vec![holder]).await;
}

#[tokio::test]
async fn a_client_has_more_waiters_than_ranges_and_each_gets_its_turn() {
    let (_node, broker, _dir) = lone_node().await;
    let mqtt = Mqtt::new(&broker.url()).expect("a URL");
    let client = Client::connect(mqtt, "raft", "plant-a", None, PATIENCE).await;
    let kv = client.expect("a client").kv();
    let session = Session::begin(&kv, PATIENCE).await.expect("a session");
    let holder = join(&session, 1).await;
    let (tell, mut turns) = mpsc::unbounded_channel();
    let mut order = Vec::new();
    for _ in 0..300 {
        let (mut place, tell) = (join(&session, 1).await, tell.clone());
        order.push(place.created);
        tokio::spawn(async move {
            place.wait(1).await.expect("its turn");
            tell.send(place.created).expect("the test listens");
            leave(place).await;
        });
    }
    assert!(kv.reserve_ranges(1).is_none(), "the spare ones are in use");
    let mut door = kv.watch(KeyRange::Key("door".into()), holder.next);
    kv.put("door", "open").await.expect("written");
    soon(door.next()).await.expect("ranges are left");
    leave(holder).await;
    for created in order {
        assert_eq!(soon(turns.recv()).await, Some(created));
    }
    assert!(kv.reserve_ranges(32).is_some(), "all are given back");
}

#[tokio::test]
async fn an_entry_of_release_0_6_keeps_its_place() {
    let (node, _broker, _dir) = lone_node().await;
    let kv = node.kv();
    let older = kv.grant(PATIENCE).await.expect("a lease").lease();
    // That release put a random tag into the upper 24 bits of an entry's number.
    let number = 0x00AB_CDEF_u64 << 40;
    let key = format!(
        "{}press/{:016x}-{number}",
        replica::Queue::Lock.root(),
        older.0
    );
    let put = Action::put_with(key, "1", Some(older));
    kv.act([], [put]).await.expect("an entry");

    let session = Session::begin(&kv, PATIENCE).await.expect("a session");
    let tried = session.try_lock("press").await.expect("an answer");
    assert!(tried.is_none());
    kv.revoke(older).await.expect("revoked");
    soon(session.lock("press")).await.expect("the lock");
}
