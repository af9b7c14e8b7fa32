//! Clients that watch: what crosses the broker for it, and what a lost frame or a new process costs.

use std::time::Duration;

use bytes::Bytes;
use protocol::channel::keys::KeyRing;
use protocol::state::bounds::{Bounds, MAX_HISTORY};
use protocol::state::{Action, Cursor, KeyEvent, KeyRange, Transaction, Watched};
use protocol::wire::{Answer, Body, Operation, WatchRequest, Write};
use raft::Time;

use super::world::{World, cluster_key, name};
use crate::client::requests::Token;
use crate::client::watches::MAX_RANGES;
use crate::client::{Client, ClientEffect, ClientInput};
use crate::{Config, Effect, Input, Publish};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

/// More than any frame has beside a value.
const VALUE: usize = 2_000;

/// A client beside the nodes of a world, whose callers go on watching.
struct Watching {
    client: Client,
    /// What is sent to it alone.
    topic: String,
    heard: usize,
    hints: usize,
    /// Frames that are still to be lost, of those that bring changes.
    loses: usize,
    /// How many frames brought changes, as the broker counts them.
    brought: usize,
    callers: Vec<Caller>,
    /// They ask for what follows.
    reads: bool,
}

struct Caller {
    token: Token,
    range: KeyRange,
    next: Cursor,
    told: Vec<u64>,
    refusal: Option<String>,
    at: Time,
}

impl Watching {
    fn new(world: &mut World, seed: u8) -> Watching {
        let ring = KeyRing::of(cluster_key(7));
        let client = Client::new("raft", &name("plant"), ring, [seed; 32], world.now);
        let client = client.expect("a prefix");
        let own = client.plan().own_topic();
        let (topic, _) = own.rsplit_once('/').expect("a sender");
        let mut watching = Watching {
            topic: format!("{topic}/"),
            client,
            heard: world.captured.len(),
            hints: world.statuses.len(),
            loses: 0,
            brought: 0,
            callers: Vec::new(),
            reads: true,
        };
        watching.step(world, vec![ClientInput::Connected]);
        watching.run(world, SECOND);
        assert!(watching.client.leader().is_some(), "it finds the cluster");
        watching
    }

    fn watch(&mut self, world: &mut World, range: KeyRange, from: u64) {
        self.callers.push(Caller {
            token: Token(0),
            range,
            next: Cursor::from(from),
            told: Vec::new(),
            refusal: None,
            at: Time(0),
        });
        let ask = self.ask(self.callers.len() - 1);
        self.step(world, vec![ask]);
    }

    fn ask(&mut self, caller: usize) -> ClientInput {
        let before = self.callers.iter().map(|caller| caller.token.0).max();
        let caller = &mut self.callers[caller];
        caller.token = Token(before.unwrap_or_default() + 1);
        ClientInput::Watch {
            token: caller.token,
            range: caller.range.clone(),
            from: caller.next,
        }
    }

    fn step(&mut self, world: &mut World, inputs: Vec<ClientInput>) {
        let mut inputs = inputs;
        while !inputs.is_empty() {
            for effect in self.client.step(std::mem::take(&mut inputs), world.now) {
                match effect {
                    ClientEffect::Publish(publish) => world.publish(publish),
                    ClientEffect::Watched { token, watched } => {
                        inputs.extend(self.on_watched(token, watched, world.now));
                    }
                    ClientEffect::Done { .. } | ClientEffect::Event(_) => {}
                }
            }
        }
    }

    fn on_watched(&mut self, token: Token, watched: Watched, now: Time) -> Option<ClientInput> {
        let place = self.callers.iter().position(|caller| caller.token == token);
        let caller = &mut self.callers[place.expect("a caller")];
        match watched {
            Watched::Events { events, next } => {
                caller.told.extend(events.iter().map(number));
                (caller.next, caller.at) = (next, now);
            }
            Watched::Refused(why) => {
                caller.refusal = Some(why);
                return None;
            }
            other => panic!("{other:?}"),
        }
        self.reads.then(|| self.ask(place.expect("a caller")))
    }

    /// Carries frames and time between the world and the client.
    fn run(&mut self, world: &mut World, duration: Duration) {
        let end = world.now + duration;
        while world.now < end {
            world.run(MS);
            let sent = world.captured[self.heard..].iter().cloned();
            let hints = world.statuses[self.hints..].iter().cloned();
            let publishes: Vec<Publish> = sent.chain(hints).collect();
            (self.heard, self.hints) = (world.captured.len(), world.statuses.len());
            let mut inputs = vec![ClientInput::Tick];
            for Publish { topic, payload, .. } in publishes {
                let is_ours = topic.starts_with(&self.topic) || topic == "raft/plant/leader";
                let brings = is_ours && payload.len() > VALUE;
                self.brought += usize::from(brings);
                if brings && self.loses > 0 {
                    self.loses -= 1;
                } else if is_ours {
                    inputs.push(ClientInput::Received { topic, payload });
                }
            }
            self.step(world, inputs);
        }
    }
}

/// Which change it is: the keys are numbered.
fn number(event: &KeyEvent) -> u64 {
    let (_, number) = std::str::from_utf8(event.key())
        .ok()
        .and_then(|key| key.split_once('/'))
        .expect("a key of ours");
    number.parse().expect("a number")
}

fn put(world: &mut World, who: &str, key: &str) {
    let value = Bytes::from(vec![b'x'; VALUE]);
    let operation = Operation::Write(Write::put(key.to_owned(), value));
    world.submit(who, operation, 5 * SECOND);
}

fn prefix(prefix: &'static str) -> KeyRange {
    KeyRange::Prefix(prefix.into())
}

/// However many callers of a client watch a range, and however slowly the changes come: once each.
#[test]
fn a_change_crosses_the_broker_once_for_each_client() {
    let mut world = World::formed(&["a", "b", "c"]);
    let mut watching = Watching::new(&mut world, 1);
    for _ in 0..300 {
        watching.watch(&mut world, prefix("s/"), 1);
    }
    for n in 0..40 {
        put(&mut world, "a", &format!("s/{n}"));
        watching.run(&mut world, if n % 2 == 0 { 20 * MS } else { 600 * MS });
    }
    let whole: Vec<u64> = (0..40).collect();
    for caller in &watching.callers {
        assert_eq!(caller.told, whole);
    }
    assert_eq!(watching.brought, 40);
}

/// Changes of other keys, more than the state keeps.
fn turn_history_over(world: &mut World, who: &str) {
    for _ in 0..=MAX_HISTORY / 100 {
        let puts = (0..100).map(|n| Action::Put {
            key: format!("other/{n}").into(),
            value: "x".into(),
            lease: None,
        });
        let transaction = Transaction::of(puts.collect::<Vec<_>>());
        let write = Operation::Write(Write::Transaction(transaction));
        let done = world.ask(who, write, 5 * SECOND);
        assert!(matches!(done, Ok(Answer::Transacted(_))), "{done:?}");
    }
}

/// The place where a watch waits is no longer kept, but nothing that concerns it has happened since: it goes on,
/// whether it is told at once, asks again, or loses the first change.
#[test]
fn a_quiet_watch_outlives_the_history() {
    let mut world = World::formed(&["a", "b", "c"]);
    let mut watching = Watching::new(&mut world, 1);
    watching.watch(&mut world, prefix("s/"), 1);
    watching.run(&mut world, SECOND);
    let (range, from) = (prefix("s/"), Cursor::from(1));
    let token = Token(9_000);
    world.step(&name("a"), vec![Input::Watch { token, range, from }]);
    for (round, quiet) in [0, 0, 45].into_iter().enumerate() {
        for _ in 0..2 {
            turn_history_over(&mut world, "a");
            watching.run(&mut world, quiet * SECOND);
        }
        watching.loses = usize::from(round == 1);
        put(&mut world, "a", &format!("s/{round}"));
        watching.run(&mut world, 3 * SECOND);
        if round == 0 {
            let told = world.node("a").watched.get(&token);
            let Some(Watched::Events { events, .. }) = told else {
                panic!("{told:?}");
            };
            assert_eq!(events.len(), 1);
        }
    }
    assert_eq!(watching.callers[0].told, [0, 1, 2]);
}

/// Others write so much that the history turns over between two questions, and then another process leads: a
/// watch of quiet keys goes on.
#[test]
fn a_quiet_watch_outlives_a_change_of_leader() {
    let mut world = World::formed(&["a", "b", "c"]);
    let mut watching = Watching::new(&mut world, 1);
    watching.watch(&mut world, prefix("s/"), 1);
    watching.run(&mut world, SECOND);
    for _ in 0..3 {
        turn_history_over(&mut world, "a");
        watching.run(&mut world, 5 * SECOND);
        for who in ["a", "b", "c"] {
            world.restart(who);
        }
        watching.run(&mut world, 5 * SECOND);
    }
    put(&mut world, "a", "s/1");
    watching.run(&mut world, SECOND);
    assert_eq!(watching.callers[0].told, [1]);
}

/// One step applies more than the history keeps, all of other keys.
#[test]
fn a_quiet_watch_outlives_a_burst() {
    let mut world = World::formed(&["a"]);
    let mut watching = Watching::new(&mut world, 1);
    watching.watch(&mut world, prefix("s/"), 1);
    watching.run(&mut world, SECOND);
    let value = Bytes::from(vec![b'x'; 60_000]);
    let burst = (0..100).map(|n| {
        let write = Write::put(format!("other/{n}"), value.clone());
        Input::request(Token(20_000 + n), Operation::Write(write), 5 * SECOND)
    });
    world.step(&name("a"), burst.collect());
    put(&mut world, "a", "s/1");
    watching.run(&mut world, SECOND);
    assert_eq!(watching.callers[0].told, [1]);
}

/// With the keys of many leases more is deleted at once than the history keeps: a watch that is up to date is told
/// of all of it.
#[test]
fn a_watch_sees_all_leases_end() {
    const LEASES: u64 = 600;
    const KEYS: u64 = 10;
    let bounds = Bounds {
        history: 3_000,
        ..Bounds::default()
    };
    let mut world = World::with(&["a"], |voter, key, voters| Config {
        ring: KeyRing::of(cluster_key(7)),
        bounds,
        ..Config::new(voter, key, name("plant"), voters)
    });
    let do_all = |world: &mut World, writes: Vec<Write>| -> Vec<Answer> {
        let first = 1_000 + world.now.0;
        let request =
            |(write, token)| Input::request(Token(token), Operation::Write(write), 5 * SECOND);
        let count = writes.len() as u64;
        let requests = writes.into_iter().zip(first..).map(request);
        world.step(&name("a"), requests.collect());
        world.run(SECOND / 10);
        let done = |token| world.answer("a", Token(token)).cloned();
        let all = (first..first + count).map(|token| done(token).expect("done"));
        all.map(|done| done.expect("in order")).collect()
    };
    let grant = Write::Grant { ttl_ms: 5_000 };
    let granted = do_all(&mut world, vec![grant; LEASES as usize]);
    let puts = granted.iter().zip(0..).map(|(granted, n)| {
        let Answer::Granted(grant) = granted else {
            panic!("{granted:?}");
        };
        let put = |key| Action::Put {
            key: format!("s/{key}").into(),
            value: "x".into(),
            lease: Some(grant.lease),
        };
        Write::Transaction(Transaction::of(
            (n * KEYS..(n + 1) * KEYS).map(put).collect::<Vec<_>>(),
        ))
    });
    do_all(&mut world, puts.collect());
    let revision = world.node("a").replica.store().revision();
    let mut watching = Watching::new(&mut world, 1);
    watching.watch(&mut world, prefix("s/"), revision + 1);
    watching.run(&mut world, 6 * SECOND);
    assert_eq!(world.node("a").replica.sizes().leases, 0);
    let told = &mut watching.callers[0].told;
    told.sort_unstable();
    assert_eq!(*told, (0..LEASES * KEYS).collect::<Vec<u64>>());
}

/// A caller at the node itself that had to wait is told of the very next revision.
#[test]
fn a_quiet_watch_at_the_node_misses_nothing() {
    let mut world = World::formed(&["a"]);
    let revision = world.node("a").replica.store().revision();
    let token = Token(1_000);
    let (range, from) = (prefix("s/"), Cursor::from(revision + 1));
    let watch = Input::Watch { token, range, from };
    world.step(&name("a"), vec![watch]);
    put(&mut world, "a", "s/1");
    world.run(SECOND);
    let told = world.node("a").watched.get(&token);
    let Some(Watched::Events { events, .. }) = told else {
        panic!("{told:?}");
    };
    assert_eq!(events.iter().map(number).collect::<Vec<_>>(), [1]);
}

/// What was lost is asked for as soon as the next piece shows it, and sent again if none does.
#[test]
fn a_lost_change_is_told_soon() {
    let mut world = World::formed(&["a"]);
    let mut watching = Watching::new(&mut world, 1);
    watching.watch(&mut world, prefix("s/"), 1);
    watching.run(&mut world, SECOND);
    watching.loses = 1;
    put(&mut world, "a", "s/1");
    watching.run(&mut world, 10 * MS);
    put(&mut world, "a", "s/2");
    watching.run(&mut world, 20 * MS);
    assert_eq!(watching.callers[0].told, [1, 2]);
    watching.loses = 1;
    put(&mut world, "a", "s/3");
    watching.run(&mut world, 500 * MS);
    assert_eq!(watching.callers[0].told, [1, 2, 3]);
}

/// The same node leads again as another process, which was never asked.
#[test]
fn a_watch_goes_on_at_once_after_its_node_has_restarted() {
    for names in [&["a"][..], &["a", "b", "c"]] {
        let mut world = World::formed(names);
        let mut watching = Watching::new(&mut world, 1);
        watching.watch(&mut world, prefix("s/"), 1);
        watching.run(&mut world, SECOND);
        for who in names {
            world.restart(who);
        }
        put(&mut world, "a", "s/1");
        while world.node("a").replica.store().get(b"s/1").value.is_none() {
            watching.run(&mut world, MS);
        }
        let written = world.now;
        watching.run(&mut world, 2 * SECOND);
        let caller = &watching.callers[0];
        assert_eq!(caller.told, [1]);
        assert!(
            caller.at <= written + 300 * MS,
            "{:?}",
            caller.at.since(written)
        );
    }
}

/// A client that reads nothing is sent no more than it has room for, and gets the rest when it reads.
#[test]
fn a_slow_watcher_costs_no_more_than_its_window() {
    let mut world = World::formed(&["a"]);
    let mut watching = Watching::new(&mut world, 1);
    watching.reads = false;
    watching.watch(&mut world, prefix("s/"), 1);
    for n in 0..400 {
        put(&mut world, "a", &format!("s/{n}"));
        watching.run(&mut world, 2 * MS);
    }
    watching.run(&mut world, SECOND);
    let window = (256 << 10) / VALUE + 32;
    assert!(watching.brought <= window, "{} pieces", watching.brought);
    watching.reads = true;
    let ask = watching.ask(0);
    watching.step(&mut world, vec![ask]);
    watching.run(&mut world, SECOND);
    assert_eq!(watching.callers[0].told, (0..400).collect::<Vec<u64>>());
}

/// A range that goes on changing is not sent for ever to a client whose caller has gone. One that was only slow
/// misses nothing.
#[test]
fn a_range_that_nobody_reads_is_sent_no_more() {
    let mut world = World::formed(&["a"]);
    let mut watching = Watching::new(&mut world, 1);
    watching.reads = false;
    watching.watch(&mut world, prefix("s/"), 1);
    for n in 0..20 {
        put(&mut world, "a", &format!("s/{n}"));
        watching.run(&mut world, 4 * SECOND);
    }
    assert!((15..=16).contains(&watching.brought), "those of a minute");
    watching.reads = true;
    let ask = watching.ask(0);
    watching.step(&mut world, vec![ask]);
    watching.run(&mut world, SECOND);
    assert_eq!(watching.callers[0].told, (0..20).collect::<Vec<u64>>());
}

/// Thousands of callers at the node itself watch many keys that change at once: it goes on with consensus in between.
#[test]
fn callers_at_the_node_are_told_in_portions() {
    const CALLERS: u64 = 2_000;
    const KEYS: usize = 100;
    let mut world = World::formed(&["a"]);
    let from = Cursor::from(world.node("a").replica.store().revision() + 1);
    for n in 0..KEYS {
        let write = Write::put(format!("s/{n}"), "x");
        world.submit("a", Operation::Write(write), 5 * SECOND);
    }
    world.run(SECOND);
    let watch = |n| Input::Watch {
        token: Token(1_000 + n),
        range: prefix("s/"),
        from,
    };
    let node = world.nodes.get_mut(&name("a")).expect("a node");
    let (now, replica) = (world.now, &mut node.replica);
    let mut inputs: Vec<Input> = (0..CALLERS).map(watch).collect();
    let mut told = 0;
    while !inputs.is_empty() {
        let effects = replica.step(std::mem::take(&mut inputs), super::idle_at(now));
        let has_all = |effect: &&Effect| match effect {
            Effect::Watched {
                watched: Watched::Events { events, .. },
                ..
            } => events.len() == KEYS,
            _ => false,
        };
        let portion = effects.iter().filter(has_all).count() as u64;
        assert!((1..CALLERS / 10).contains(&portion), "{portion} in a step");
        told += portion;
        inputs.extend((replica.next_deadline() <= Some(now)).then_some(Input::Tick));
    }
    assert_eq!(told, CALLERS);
}

/// One more than a client may have: it hears so, and the others go on.
#[test]
fn a_watch_beyond_the_limit_is_refused_by_name() {
    let mut world = World::formed(&["a"]);
    let mut watching = Watching::new(&mut world, 1);
    for n in 0..=MAX_RANGES {
        watching.watch(&mut world, KeyRange::Key(format!("s/{n}").into()), 1);
    }
    let refusal = watching.callers[MAX_RANGES].refusal.take();
    assert!(refusal.is_some_and(|why| why.contains("256")));
    for n in 0..MAX_RANGES {
        put(&mut world, "a", &format!("s/{n}"));
    }
    watching.run(&mut world, SECOND);
    assert!(
        watching.callers[..MAX_RANGES]
            .iter()
            .all(|c| c.told.len() == 1)
    );
}

/// A question and its end can come in one step: then no caller waits any more, and nothing is due.
#[test]
fn a_watch_that_ends_as_it_begins_leaves_nothing_due() {
    let mut world = World::formed(&["a"]);
    world.admit_member("a");
    let question = |hold_ms| WatchRequest {
        id: 1,
        range: prefix("s/"),
        from: Cursor::from(1),
        hold_ms,
        room: Some(1_000),
        receipt: false,
    };
    let inputs = [10_000, 0].map(|hold_ms| {
        let member = world.member.as_mut().expect("a member");
        let body = Body::Watch(question(hold_ms));
        member.endpoint.send(&name("a"), &body);
        let Publish { topic, payload, .. } = member.endpoint.take_out().swap_remove(0);
        Input::received(topic, payload)
    });
    let answers = world.step(&name("a"), inputs.into());
    assert_eq!(answers.len(), 1, "the question was heard");
    let deadline = world.node("a").replica.next_deadline();
    assert!(deadline > Some(world.now), "{deadline:?}");
}
