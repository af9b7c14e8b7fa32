//! What a leader does for clients that address no node by name: once, or not at all.

use std::time::Duration;

use bytes::Bytes;
use protocol::state::{
    Action, Comparison, Condition, KeyRange, RangeReading, RangeRequest, Target, Transaction,
};
use protocol::wire::{Answer, Operation, Write};
use raft::{Settings, Time};

use super::plant::Plant;
use super::world::{HOP, World, name};
use crate::client::requests::Token;
use crate::{Config, Input, LeaderTask, TaskEnd, Work, WriteId};

const SECOND: Duration = Duration::from_secs(1);

const VOTERS: [&str; 3] = ["a", "b", "c"];

fn write_id(name: u8, words: u8) -> Option<WriteId> {
    let (name, words) = ([name; 16], [words; 16]);
    Some(WriteId {
        name,
        words,
        other_name: None,
        also_recorded_as: None,
    })
}

/// A put of `k`, if it was not changed since `modified`.
fn put(value: &'static str, write_id: Option<WriteId>, modified: Option<u64>) -> Work {
    let condition = |modified| Condition {
        key: "k".into(),
        target: Target::Modified(modified),
        comparison: Comparison::Equal,
    };
    Work::Write {
        unleased: Vec::new(),
        key: "k".into(),
        transaction: Transaction::when(
            modified.map(condition).into_iter().collect::<Vec<_>>(),
            [Action::put("k", value)],
        ),
        write_id,
    }
}

fn read() -> Work {
    Work::Range(RangeRequest::all(KeyRange::Key("k".into())))
}

fn begin(world: &mut World, who: &str, work: Work, [since, until]: [Time; 2]) -> Token {
    let token = Token(1_000 + world.node(who).ended.len() as u64);
    let task = LeaderTask {
        token,
        work,
        since,
        until,
    };
    world.step(&name(who), vec![Input::Task(task)]);
    token
}

/// What comes of a task that is asked for now.
fn end(world: &mut World, who: &str, work: Work) -> TaskEnd {
    let token = begin(world, who, work, [world.now, world.now + 5 * SECOND]);
    for _ in 0..6_000 {
        if let Some(end) = world.node(who).ended.get(&token) {
            return end.clone();
        }
        world.run(Duration::from_millis(1));
    }
    panic!("a task ends in its time");
}

fn written(end: &TaskEnd) -> (bool, u64, bool) {
    match end {
        TaskEnd::Written {
            applied,
            revision,
            repeated,
            ..
        } => (*applied, *revision, *repeated),
        other => panic!("{other:?}"),
    }
}

fn value(world: &mut World, who: &str) -> Option<Bytes> {
    match end(world, who, read()) {
        TaskEnd::Range(RangeReading { pairs, .. }) => pairs.first().map(|pair| pair.value.clone()),
        other => panic!("{other:?}"),
    }
}

fn leader(world: &mut World) -> &'static str {
    for _ in 0..100 {
        world.run(SECOND / 10);
        if let Some(leader) = world.leader() {
            let same = VOTERS.into_iter().find(|who| name(who) == leader);
            return same.expect("one of them");
        }
    }
    panic!("no node leads");
}

#[test]
fn a_copy_is_answered_as_the_first_was_also_by_the_next_leader() {
    let mut world = World::formed(&VOTERS);
    let first = leader(&mut world);
    let (applied, revision, repeated) =
        written(&end(&mut world, first, put("1", write_id(1, 1), None)));
    assert!(applied && !repeated);
    written(&end(&mut world, first, put("2", None, None)));
    let copy = written(&end(&mut world, first, put("1", write_id(1, 1), None)));
    assert_eq!(copy, (true, revision, true));
    world.kill(first);
    let next = leader(&mut world);
    let copy = written(&end(&mut world, next, put("1", write_id(1, 1), None)));
    assert_eq!(copy, (true, revision, true));
    assert_eq!(value(&mut world, next), Some("2".into()));
    // A client that gives all its writes one name can still ask for another write.
    let other = written(&end(&mut world, next, put("3", write_id(1, 3), None)));
    assert!(other.0 && !other.2);
    // Nothing tells these apart.
    for _ in 0..2 {
        assert!(!written(&end(&mut world, next, put("4", None, None))).2);
    }
}

/// While a cluster is upgraded, the leader may change between a request and its copy.
#[test]
fn a_write_that_an_older_leader_recorded_is_not_done_again() {
    let mut world = World::formed(&VOTERS);
    let leader = leader(&mut world);
    let (recorded, mut today) = (write_id(1, 1), write_id(2, 1));
    written(&end(&mut world, leader, put("1", recorded, None)));
    assert!(!written(&end(&mut world, leader, put("1", write_id(3, 1), None))).2);
    today.as_mut().expect("a write_id").other_name = Some([1; 16]);
    assert!(written(&end(&mut world, leader, put("1", today, None))).2);
    // Another write of the same name is done, and then only what it recorded counts.
    let other = write_id(2, 2);
    assert!(!written(&end(&mut world, leader, put("2", other, None))).2);
    assert!(!written(&end(&mut world, leader, put("1", today, None))).2);
}

#[test]
fn copies_that_come_together_are_done_once() {
    let mut world = World::formed(&VOTERS);
    let leader = leader(&mut world);
    let task = |token| {
        let (since, until) = (world.now, world.now + 5 * SECOND);
        Input::Task(LeaderTask {
            token: Token(token),
            work: put("1", write_id(1, 1), None),
            since,
            until,
        })
    };
    let tasks = (1..=4).map(task).collect();
    world.step(&name(leader), tasks);
    world.run(SECOND);
    let ends: Vec<_> = world.node(leader).ended.values().map(written).collect();
    assert_eq!(ends.len(), 4);
    assert_eq!(ends.iter().filter(|(.., repeated)| !repeated).count(), 1);
    assert!(ends.iter().all(|end| end.1 == ends[0].1), "{ends:?}");
}

/// A write whose condition did not hold is not done by its copy either, though it would hold by then.
#[test]
fn a_copy_of_what_was_refused_is_refused() {
    let mut world = World::formed(&VOTERS);
    let leader = leader(&mut world);
    let (_, revision, _) = written(&end(&mut world, leader, put("1", None, None)));
    let swap = |value| put(value, write_id(1, 1), Some(0));
    assert!(!written(&end(&mut world, leader, swap("2"))).0);
    let delete = Work::Write {
        unleased: Vec::new(),
        key: "k".into(),
        transaction: Transaction::of([Action::Delete(KeyRange::Key("k".into()))]),
        write_id: None,
    };
    assert!(written(&end(&mut world, leader, delete)).1 > revision);
    let (applied, _, repeated) = written(&end(&mut world, leader, swap("2")));
    assert!(!applied && repeated);
    assert_eq!(value(&mut world, leader), None);
}

/// A leader that was paused still believes to lead when it reads what came meanwhile.
#[test]
fn a_leader_that_was_replaced_says_and_does_nothing() {
    let mut world = World::formed(&VOTERS);
    let former = leader(&mut world);
    written(&end(&mut world, former, put("1", None, None)));
    world.vanish(former);
    let next = leader(&mut world);
    written(&end(&mut world, next, put("2", None, None)));
    world
        .nodes
        .get_mut(&name(former))
        .expect("it is there")
        .down = false;
    let works = [
        Work::Confirm,
        read(),
        put("1", write_id(1, 1), None),
        put("1", None, None),
    ];
    let since = world.now;
    let mut tokens = Vec::new();
    for (token, work) in (1..).map(Token).zip(works) {
        let until = since + 5 * SECOND;
        tokens.push(Input::Task(LeaderTask {
            token,
            work,
            since,
            until,
        }));
    }
    let before = world.node(former).ended.len();
    world.step(&name(former), tokens);
    world.run(6 * SECOND);
    let ended = &world.node(former).ended;
    let silent = ended.values().filter(|end| **end == TaskEnd::NotLeader);
    assert_eq!((silent.count(), ended.len()), (4, before + 4));
    assert_eq!(value(&mut world, next), Some("2".into()));
}

/// Leaders that confirm themselves for as long as their lease lasts.
fn with_lease_reads() -> World {
    World::with(&VOTERS, |voter, key, voters| {
        let settings = Settings {
            lease_reads: true,
            ..Settings::default()
        };
        Config {
            settings,
            ..Config::new(voter, key, name("plant"), voters)
        }
    })
}

/// Begins tasks at the leader, and has all other voters fall silent before they hear what follows.
fn begin_alone(world: &mut World, leader: &str, works: Vec<Work>) {
    let since = world.now;
    let tasks = works.into_iter().zip(1..).map(|(work, token)| {
        Input::Task(LeaderTask {
            token: Token(token),
            work,
            since,
            until: since + 5 * SECOND,
        })
    });
    world.step(&name(leader), tasks.collect());
    for who in VOTERS {
        if who != leader {
            world.vanish(who);
        }
    }
}

/// The write waits for the lease of its record, which is in the log and not committed. When the same node
/// leads again, others may have led in between.
#[test]
fn what_was_confirmed_in_one_term_is_not_proposed_in_the_next() {
    let mut world = with_lease_reads();
    let former = leader(&mut world);
    begin_alone(&mut world, former, vec![put("1", write_id(1, 1), None)]);
    assert!(world.node(former).ended.is_empty());
    world.run(3 * SECOND / 2);
    // Confirmed by its lease alone, it cannot tell whether a successor has taken the same request.
    assert_eq!(
        world.node(former).ended.get(&Token(1)),
        Some(&TaskEnd::Unknown)
    );
    // One of the others is back, and cannot lead: its log is shorter.
    let other = VOTERS.into_iter().find(|who| *who != former);
    let other = name(other.expect("three"));
    world.nodes.get_mut(&other).expect("it is there").down = false;
    let next = leader(&mut world);
    assert_eq!(next, former);
    world.run(SECOND);
    assert_eq!(value(&mut world, next), None);
}

/// A client that asked twice is not told that nothing was done while the first request is in the log.
#[test]
fn a_copy_of_what_is_in_the_log_is_not_called_undone() {
    let mut world = with_lease_reads();
    let first = leader(&mut world);
    // From here on there is a lease for records.
    written(&end(&mut world, first, put("0", write_id(9, 9), None)));
    let recall = Work::Recall {
        key: "k".into(),
        write_id: write_id(1, 1).expect("a write_id"),
    };
    let twice = || put("1", write_id(1, 1), None);
    begin_alone(&mut world, first, vec![twice(), twice(), recall]);
    world.run(6 * SECOND);
    let ended = &world.node(first).ended;
    for token in 1..=3 {
        assert_eq!(ended.get(&Token(token)), Some(&TaskEnd::Unknown), "{token}");
    }
}

/// The time of both copies ends at each moment of the write in turn.
#[test]
fn no_copy_is_busy_if_its_time_ends_while_the_write_is_in_the_log() {
    let mut is_done_unanswered = false;
    for hops in 1..12 {
        let mut world = World::formed(&VOTERS);
        let leader = leader(&mut world);
        written(&end(&mut world, leader, put("0", write_id(9, 9), None)));
        let copies = [Token(1), Token(2)];
        let tasks = copies.map(|token| {
            Input::Task(LeaderTask {
                token,
                work: put("1", write_id(1, 1), None),
                since: world.now,
                until: world.now + hops * HOP,
            })
        });
        world.step(&name(leader), tasks.into());
        world.run(SECOND);
        let ends = copies.map(|token| world.node(leader).ended[&token].clone());
        if value(&mut world, leader) == Some("1".into()) {
            assert!(!ends.contains(&TaskEnd::Busy), "after {hops} hops");
            is_done_unanswered |= ends == [TaskEnd::Unknown, TaskEnd::Unknown];
        }
    }
    assert!(is_done_unanswered);
}

/// The leader is cut off at each moment of the write in turn, and the client's second copy reaches its successor.
#[test]
fn a_replaced_leader_does_not_call_undone_what_its_successor_does() {
    for hops in 0..12 {
        let mut world = World::formed(&VOTERS);
        let former = leader(&mut world);
        let request = || put("1", write_id(1, 1), None);
        let times = [world.now, world.now + 5 * SECOND];
        let token = begin(&mut world, former, request(), times);
        world.run(hops * HOP);
        for other in VOTERS.into_iter().filter(|who| *who != former) {
            world.deaf_to.extend([(former, other), (other, former)]);
        }
        world.run(6 * SECOND);
        let next = leader(&mut world);
        assert!(written(&end(&mut world, next, request())).0);
        let said = &world.node(former).ended[&token];
        assert_ne!(*said, TaskEnd::Busy, "after {hops} hops");
    }
}

#[test]
fn what_was_not_done_before_is_not_recalled() {
    let mut world = World::formed(&VOTERS);
    let leader = leader(&mut world);
    let recall = || Work::Recall {
        key: "k".into(),
        write_id: write_id(1, 1).expect("a write_id"),
    };
    assert_eq!(end(&mut world, leader, recall()), TaskEnd::Busy);
    let first = written(&end(&mut world, leader, put("1", write_id(1, 1), None)));
    let again = written(&end(&mut world, leader, recall()));
    assert_eq!(again, (true, first.1, true));
}

#[test]
fn what_came_too_early_or_too_late_is_not_done() {
    let mut world = World::formed(&VOTERS);
    let leader = leader(&mut world);
    let (now, later) = (world.now, world.now + SECOND);
    // It was there before this node led, and its time is over.
    for times in [[Time(0), later], [now, now]] {
        let token = begin(&mut world, leader, put("1", None, None), times);
        assert_eq!(world.node(leader).ended[&token], TaskEnd::NotLeader);
    }
    assert_eq!(value(&mut world, leader), None);
}

fn change(key: Bytes, action: Action, unleased: Option<KeyRange>) -> Work {
    Work::Write {
        key,
        transaction: Transaction::when([], [action]),
        unleased: unleased.into_iter().collect(),
        write_id: None,
    }
}

#[test]
fn a_transaction_changes_no_key_with_a_lease() {
    let mut world = World::formed(&VOTERS);
    let leader = leader(&mut world);
    let mut write = |write| world.ask(leader, Operation::Write(write), SECOND);
    let Ok(Answer::Granted(grant)) = write(Write::Grant { ttl_ms: 60_000 }) else {
        panic!("no lease");
    };
    let (key, value, lease) = ("door/1".into(), "open".into(), Some(grant.lease));
    write(Write::Put { key, value, lease }).expect("written");
    for range in [
        KeyRange::Key("door/1".into()),
        KeyRange::Prefix("door/".into()),
    ] {
        let work = change(Bytes::new(), Action::Delete(range.clone()), Some(range));
        assert_eq!(end(&mut world, leader, work), TaskEnd::Leased);
    }
    let beside = change(
        Bytes::new(),
        Action::put("door/2", "shut"),
        Some(KeyRange::Key("door/2".into())),
    );
    assert!(written(&end(&mut world, leader, beside)).0);
}

/// A release lets the next in the queue hold the lock.
#[test]
fn no_lock_is_released_while_another_cluster_goes_on() {
    let mut plant = Plant::of(&VOTERS);
    plant.put("a", "door");
    plant.cut_power();
    plant.boot_empty("new");
    plant.run(3 * SECOND);
    plant.put("new", "position");
    VOTERS.into_iter().for_each(|who| plant.boot(who));
    plant.run(5 * SECOND);
    let leads = |who: &&str| plant.world.node(who).replica.status().role == "leader";
    let leader = VOTERS.into_iter().find(leads).expect("a leader");
    let key = Bytes::from("_/lock/press/plc");
    let unlock = || {
        change(
            key.clone(),
            Action::Delete(KeyRange::Key(key.clone())),
            None,
        )
    };
    assert_eq!(end(&mut plant.world, leader, unlock()), TaskEnd::Busy);
    plant.run(25 * SECOND);
    written(&end(&mut plant.world, leader, unlock()));
}
