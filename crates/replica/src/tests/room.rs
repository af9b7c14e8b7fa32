//! A state without room: what fits is done, what does not is told so, and nothing else stops.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::bounds::Bounds;
use protocol::state::pair::PAIR_OVERHEAD;
use protocol::state::{
    Action, Cursor, KeyEvent, KeyRange, LeaseId, MAX_ANSWER_BYTES, Transaction, Watched,
};
use protocol::wire::{Answer, Operation, RequestError, Transfer, Write};

use super::world::{World, name};
use crate::client::requests::Token;
use crate::{Config, Event, Input, LeaderTask, TaskEnd, Trouble, Work, WriteId};

const SECOND: Duration = Duration::from_secs(1);

const BOUNDS: Bounds = Bounds {
    sessions: 4_096,
    history: 10_000,
    history_bytes: 4 << 20,
    state_bytes: 16_000,
    kept_bytes: 1_000,
    log_bytes: 4 << 20,
};

/// What users' keys may take of it.
const USERS: u64 = 15_000;

/// Voters a, b and c with little room; `older` keep none of it for the cluster, as older builds do.
fn small(older: &[&str]) -> World {
    World::with(&["a", "b", "c"], |voter, key, voters| {
        let kept_bytes = match older.contains(&voter.as_str()) {
            true => 0,
            false => BOUNDS.kept_bytes,
        };
        Config {
            bounds: Bounds {
                kept_bytes,
                ..BOUNDS
            },
            ..Config::new(voter, key, name("plant"), voters)
        }
    })
}

/// A value with which a key of three bytes takes so much.
fn value(bytes: usize) -> Bytes {
    vec![b'x'; bytes - PAIR_OVERHEAD - 3].into()
}

fn put(key: &str, bytes: usize) -> Operation {
    Operation::Write(Write::put(key.to_owned(), value(bytes)))
}

fn delete(key: &str) -> Operation {
    let key = key.to_owned().into();
    Operation::Write(Write::Delete { key })
}

fn add(key: &str) -> Action {
    let key = key.to_owned().into();
    Action::Add { key, delta: 1 }
}

fn transact(then: impl Into<Vec<Action>>) -> Operation {
    Operation::Write(Write::Transaction(Transaction::of(then.into())))
}

/// Fills what users' keys may take, but for some bytes.
fn fill(world: &mut World) {
    for n in 0..14 {
        let done = world.ask("a", put(&format!("f{n:02}"), 1_000), SECOND);
        assert!(matches!(done, Ok(Answer::Written(_))), "{n}: {done:?}");
    }
    // Presence is told by keys of the cluster.
    let left = USERS as usize - world.node("a").replica.store().bytes();
    let done = world.ask("a", put("f99", left), SECOND);
    assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
}

fn leader(world: &World) -> String {
    world.leader().expect("a leader").to_string()
}

/// Every write, at any node: "full", at once, and nothing in the log.
#[test]
fn a_full_state_says_so_and_logs_nothing() {
    let mut world = small(&[]);
    fill(&mut world);
    world.run(SECOND);
    let last = world.node("a").replica.status().last_index;
    let put_one = Action::put("new", value(100));
    let writes = [
        put("new", 100),
        put("f00", 1_001),
        Operation::Write(Write::compare_and_swap("new", None, Some(value(100)))),
        transact([put_one]),
        transact([add("new")]),
    ];
    for who in ["a", "b", "c"] {
        for write in &writes {
            let asked = world.now;
            let done = world.ask(who, write.clone(), SECOND);
            assert_eq!(done, Err(RequestError::Full(USERS)), "{write:?}");
            assert!(world.now.since(asked) < SECOND / 10, "{write:?}");
        }
    }
    assert_eq!(world.node("a").replica.status().last_index, last);
}

/// Another may lead by now, and have room again: a leader that no quorum confirms does not say "full".
#[test]
fn a_leader_without_a_quorum_does_not_say_full() {
    let mut world = small(&[]);
    fill(&mut world);
    let leader = leader(&world);
    for who in ["a", "b", "c"] {
        if who != leader {
            world.vanish(who);
        }
    }
    let token = world.submit(&leader, put("new", 100), 10 * SECOND);
    world.run(11 * SECOND);
    let told = world.answer(&leader, token);
    assert!(
        !matches!(told, Some(Err(RequestError::Full(_)))),
        "{told:?}"
    );
}

/// What needs no room goes on, and makes room again.
#[test]
fn a_full_state_takes_what_needs_no_room() {
    let mut world = small(&[]);
    fill(&mut world);
    for write in [put("f00", 1_000), put("f01", 900), delete("f02")] {
        let done = world.ask("b", write, SECOND);
        assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
    }
    let done = world.ask("b", put("new", 1_100), SECOND);
    assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
    let done = world.ask("b", put("two", 100), SECOND);
    assert_eq!(done, Err(RequestError::Full(USERS)));
}

/// Locks and elections are keys of the cluster under leases: room is kept for them, and it has an end.
#[test]
fn a_full_state_stops_no_coordination() {
    let mut world = small(&[]);
    fill(&mut world);
    let grant = Operation::Write(Write::Grant { ttl_ms: 60_000 });
    let Ok(Answer::Granted(granted)) = world.ask("b", grant, SECOND) else {
        panic!("a lease takes no room");
    };
    let stand = |n: u32, lease: LeaseId| {
        transact([Action::put_with(
            format!("_/lock/press/{n}"),
            "1",
            Some(lease),
        )])
    };
    let mut stood = 0;
    let refused = loop {
        match world.ask("c", stand(stood, granted.lease), SECOND) {
            Ok(Answer::Transacted(_)) => stood += 1,
            other => break other,
        }
    };
    assert_eq!(
        refused,
        Err(RequestError::Full(BOUNDS.state_bytes as u64)),
        "after {stood}"
    );
    assert!(stood >= 10, "{stood}");
    let revoke = Operation::Write(Write::Revoke(granted.lease));
    let done = world.ask("b", revoke, SECOND);
    assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
}

/// Requests of any MQTT client: a write that does not fit is told so, and one that makes room is done, with
/// the record by which copies of it are known.
#[test]
fn a_leaders_tasks_are_told_that_the_state_is_full() {
    let mut world = small(&[]);
    fill(&mut world);
    let who = leader(&world);
    let mut token = 1_000;
    let mut end = |world: &mut World, then: Action| {
        token += 1;
        let key = Bytes::from("f00");
        let transaction = Transaction::of([then]);
        let write_id = Some(WriteId {
            name: [token as u8; 16],
            words: [0; 16],
            other_name: None,
            also_recorded_as: None,
        });
        let task = LeaderTask {
            token: Token(token),
            work: Work::Write {
                unleased: Vec::new(),
                key,
                transaction,
                write_id,
            },
            since: world.now,
            until: world.now + 5 * SECOND,
        };
        world.step(&name(&who), vec![Input::Task(task)]);
        world.run(SECOND);
        world.node(&who).ended[&Token(token)].clone()
    };
    assert_eq!(end(&mut world, add("new")), TaskEnd::Full(USERS));
    let delete = Action::Delete(KeyRange::Key("f00".into()));
    let deleted = end(&mut world, delete);
    assert!(matches!(deleted, TaskEnd::Written { .. }), "{deleted:?}");
    let added = end(&mut world, add("new"));
    assert!(matches!(added, TaskEnd::Written { .. }), "{added:?}");
}

/// Messages are lost and leaders change, while more is written than there is room for. Each write is told
/// that it is done or that the state is full, and what it is told is true.
#[test]
fn what_is_told_of_a_full_state_is_true() {
    let mut world = small(&[]);
    world.loses_every = 7;
    let mut asked: BTreeMap<Token, (&str, String)> = BTreeMap::new();
    for n in 0..600 {
        let who = ["a", "b", "c"][n % 3];
        let key = format!("{n:03}");
        let token = world.submit(who, put(&key, 700), 30 * SECOND);
        asked.insert(token, (who, key));
        // Room comes and goes.
        let store = world.node("a").replica.store();
        let oldest = store.iter().next().map(|(key, _)| key.clone());
        if let Some(key) = oldest.filter(|_| n % 4 == 0) {
            world.submit("a", Operation::Write(Write::Delete { key }), 30 * SECOND);
        }
        if n % 50 == 49 {
            let to = Some(["a", "b", "c"][n / 50 % 3].to_owned());
            let transfer = Operation::Transfer(Transfer { to, from: None });
            world.submit("a", transfer, 5 * SECOND);
        }
        world.run(Duration::from_millis(20));
    }
    world.run(31 * SECOND);
    let puts = puts(&world);
    let mut told = [0, 0];
    for (token, (who, key)) in &asked {
        let result = world.answer(who, *token).expect("an answer in time");
        let done = puts.get(key.as_bytes()).copied().unwrap_or(0);
        match result {
            Ok(Answer::Written(_)) => assert_eq!(done, 1, "{key}"),
            Err(RequestError::Full(_)) => assert_eq!(done, 0, "{key}"),
            other => panic!("{key}: {other:?}"),
        }
        told[usize::from(result.is_err())] += 1;
    }
    assert!(told.iter().all(|times| *times > 50), "{told:?}");
}

/// How often each key was set.
fn puts(world: &World) -> BTreeMap<Bytes, u32> {
    let replica = &world.node("a").replica;
    let (all, mut from) = (KeyRange::Prefix(Bytes::new()), Cursor::from(1));
    let mut puts = BTreeMap::new();
    while let Watched::Events { events, next } = replica.store().changes(&all, from) {
        for event in &events {
            if let KeyEvent::Put(pair) = event {
                *puts.entry(pair.key.clone()).or_default() += 1;
            }
        }
        let size: usize = events.iter().map(KeyEvent::size).sum();
        if next.revision > replica.store().revision() || size == 0 {
            assert!(size <= 2 * MAX_ANSWER_BYTES);
            return puts;
        }
        from = next;
    }
    panic!("all changes are kept");
}

/// Nodes of two builds come to one state, whichever of them leads when there is no more room.
#[test]
fn a_full_state_is_the_same_at_an_older_node() {
    let mut world = small(&["b"]);
    let mut limits = std::collections::BTreeSet::new();
    for (n, to) in (0..40).zip(["a", "b", "c"].into_iter().cycle()) {
        match world.ask(to, put(&format!("{n:03}"), 700), SECOND) {
            Ok(Answer::Written(_)) => {}
            Err(RequestError::Full(limit)) => drop(limits.insert(limit)),
            other => panic!("{other:?}"),
        }
        if n % 10 == 9 {
            let to = Some(["b", "c", "b", "a"][n / 10].to_owned());
            let transfer = Operation::Transfer(Transfer { to, from: None });
            let done = world.ask("a", transfer, 5 * SECOND);
            assert!(matches!(done, Ok(Answer::Transferred(_))), "{done:?}");
        }
    }
    assert!(limits.contains(&USERS), "{limits:?}");
    world.run(SECOND);
    let states = ["a", "b", "c"].map(|who| world.node(who).replica.store().snapshot());
    assert_eq!(states[0], states[1]);
    assert_eq!(states[0], states[2]);
}

/// An operator hears of it before it is too late: at each step once, and once that it has ended.
#[test]
fn an_operator_is_told_before_the_state_is_full() {
    let mut world = small(&[]);
    let told = |world: &World| {
        let events = world.node("b").events.iter();
        let told = events.filter_map(|event| match event {
            Event::Trouble(Trouble::Filling { percent }) => Some(i32::from(*percent)),
            Event::TroubleEnded(Trouble::Filling { percent }) => Some(-i32::from(*percent)),
            _ => None,
        });
        told.collect::<Vec<i32>>()
    };
    let ask = |world: &mut World, operation: Operation| {
        let done = world.ask("a", operation, SECOND);
        assert!(matches!(done, Ok(Answer::Written(_))), "{done:?}");
        world.run(SECOND);
    };
    ask(&mut world, put("one", 11_000));
    assert!(told(&world).is_empty());
    for _ in 0..3 {
        ask(&mut world, put("two", 1_000));
        ask(&mut world, put("two", 1_001));
    }
    assert_eq!(told(&world), [80]);
    let trouble = world.node("b").replica.status().trouble;
    assert!(trouble.is_some_and(|trouble| trouble.contains("80 % full")));
    ask(&mut world, put("two", 3_400));
    assert_eq!(told(&world), [80, 95]);
    ask(&mut world, put("two", 3_000));
    ask(&mut world, put("two", 3_400));
    assert_eq!(told(&world), [80, 95]);
    ask(&mut world, put("two", 1_500));
    assert_eq!(told(&world), [80, 95, -95]);
    ask(&mut world, delete("two"));
    ask(&mut world, put("one", 1_000));
    assert_eq!(told(&world), [80, 95, -95, -80]);
    assert_eq!(world.node("b").replica.status().trouble, None);
}
