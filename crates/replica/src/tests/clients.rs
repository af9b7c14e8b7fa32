//! Clients that come, ask and go: what a node remembers of them, and what that still refuses.

use std::time::Duration;

use protocol::channel::frame::Header;
use protocol::wire::{Answer, Operation, Write};

use super::world::{World, cluster_key, name};
use crate::client::requests::Token;
use crate::client::{Client, ClientEffect, ClientInput};
use crate::{KeyRing, Publish, Refused};

const SECOND: Duration = Duration::from_secs(1);

/// A client of the lone node `a`.
struct Visitor {
    client: Client,
    /// What it said.
    said: Vec<Publish>,
    tokens: u64,
}

impl Visitor {
    fn new(n: u64, world: &World) -> Visitor {
        let mut seed = [1; 32];
        seed[..8].copy_from_slice(&n.to_be_bytes());
        let ring = KeyRing::of(cluster_key(7));
        let client = Client::new("raft", &name("plant"), ring, seed, world.now);
        Visitor {
            client: client.expect("a good prefix"),
            said: Vec::new(),
            tokens: 0,
        }
    }

    /// Carries what it says to the node and back until there is nothing left to say.
    fn step(&mut self, world: &mut World, input: ClientInput) -> Option<Answer> {
        let own = self.client.plan().own_topic();
        let own = own[..=own.rfind('/').expect("levels")].to_owned();
        let mut inputs = vec![input];
        let mut done = None;
        while !inputs.is_empty() {
            for effect in self.client.step(std::mem::take(&mut inputs), world.now) {
                match effect {
                    ClientEffect::Publish(publish) => {
                        let answers = world
                            .inject("a", &publish.topic, &publish.payload)
                            .published;
                        self.said.push(publish);
                        let to_it = answers
                            .into_iter()
                            .filter(|answer| answer.topic.starts_with(&own));
                        inputs.extend(to_it.map(|answer| ClientInput::Received {
                            topic: answer.topic,
                            payload: answer.payload,
                        }));
                    }
                    ClientEffect::Done { result, .. } => done = Some(result.expect("it is done")),
                    ClientEffect::Watched { .. } | ClientEffect::Event(_) => {}
                }
            }
        }
        done
    }

    fn ask(&mut self, world: &mut World, operation: Operation) -> Answer {
        self.tokens += 1;
        let mut input = ClientInput::Request {
            token: Token(self.tokens),
            operation,
            timeout: 10 * SECOND,
        };
        loop {
            if let Some(done) = self.step(world, input) {
                return done;
            }
            world.run(Duration::from_millis(50));
            input = ClientInput::Tick;
        }
    }
}

fn get() -> Operation {
    Operation::Get("door".into())
}

fn put() -> Operation {
    Operation::Write(Write::put("door", "open"))
}

/// Two thousand commands, ten a second: a node remembers those of the last seconds.
#[test]
fn clients_that_say_goodbye_are_forgotten() {
    let mut world = World::formed(&["a"]);
    let mut most = 0;
    for n in 0..testsize::sized(100, 2_000) {
        let mut visitor = Visitor::new(n, &world);
        visitor.step(&mut world, ClientInput::Connected);
        visitor.ask(&mut world, if n % 2 == 0 { get() } else { put() });
        visitor.step(&mut world, ClientInput::Leave);
        world.captured.clear();
        if n % 10 == 0 {
            world.run(SECOND);
        }
        most = most.max(world.node("a").replica.peers().sizes().0);
    }
    assert!(most < 300, "{most}");
}

/// Nothing that a client said is taken twice, whether it is remembered or forgotten.
#[test]
fn frames_of_a_forgotten_client_are_refused() {
    for leaves in [true, false] {
        let mut world = World::formed(&["a"]);
        let mut visitor = Visitor::new(1, &world);
        visitor.step(&mut world, ClientInput::Connected);
        visitor.ask(&mut world, put());
        if leaves {
            visitor.step(&mut world, ClientInput::Leave);
        }
        let header = Header::parse(&visitor.said[0].payload).unwrap();
        for wait in [0, 1, 9, 10, 15, 50, 60] {
            world.run(wait * SECOND);
            for said in &visitor.said {
                let refused = world.inject("a", &said.topic, &said.payload).refused();
                let peers = world.node("a").replica.peers();
                let is_admitted = peers.is_admitted(header.node_key, header.incarnation);
                // A frame of a forgotten client is kept until the client proves itself anew, which it cannot.
                assert!(refused == Some(Refused::Replayed) || refused.is_none() && !is_admitted);
            }
        }
    }
}

/// A client that was silent for long is heard at once, and what it said before stays void.
#[test]
fn a_silent_client_is_heard_at_once() {
    let mut world = World::formed(&["a"]);
    let mut visitor = Visitor::new(1, &world);
    visitor.step(&mut world, ClientInput::Connected);
    visitor.ask(&mut world, put());
    let before = visitor.said.clone();
    for _ in 0..3 {
        world.run(600 * SECOND);
        let asked = world.now;
        visitor.ask(&mut world, put());
        assert_eq!(world.now, asked, "without a handshake");
        for said in &before {
            let outcome = world.inject("a", &said.topic, &said.payload);
            assert_eq!(outcome.refused(), Some(Refused::Replayed));
        }
    }
}
