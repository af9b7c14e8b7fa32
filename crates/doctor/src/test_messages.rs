//! The messages that the doctor sends on a cluster's topics.
//!
//! Every message here is one that running nodes take without a word in their logs and without a change
//! in what they do:
//!
//! | on | what | what the receiver does |
//! |---|---|---|
//! | `rpc/<id>/<id>` | the probe with which a node starts | a node that runs under this name says so |
//! | the same, for measuring | a *quiet* frame | takes it for an echo of its own, and passes it over unread |
//! | `rpc/all/<id>` | the hello of a node that is to follow without a vote | answered, and forgotten: the sender is never admitted |
//! | `nodes/<id>/status` | an authentic will of an unknown process | noted |
//! | `leader` | what stands there, once more | as before |
//!
//! Probe, hello and will come out of [`Replica`] itself, so they are what a node says by construction.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{Qos, Will};
use raft::{Durable, NodeKey};
use raft_over_mqtt::__private::{ClientId, clock, random};
use raft_over_mqtt::{Error, Result};
use replica::{
    Config, Effect, Event, HEADER, Input, KeyRing, Link, LinkSession, Name, Publish, Replica,
    SessionPlan, StopReason, Topics,
};

/// Longer than a starting node waits for its own probe.
const PROBED: Duration = Duration::from_secs(3);

/// The frame version that every node reads.
const OLDEST: u8 = 1;

/// Where a frame's header has the cluster it is of, and where the process (docs/internals/wire.md).
const CLUSTER: std::ops::Range<usize> = 2..10;
const NODE_KEY: std::ops::Range<usize> = 10..26;
const INCARNATION: std::ops::Range<usize> = 26..42;
const SEQUENCE: std::ops::Range<usize> = 42..HEADER;

pub(super) struct TestMessages {
    pub(super) topics: Topics,
    pub(super) plan: SessionPlan,
    me: Name,
    /// Stays where a node is before it knows whether its name is free.
    asker: Replica,
    pub(super) probe: Publish,
    pub(super) hello: Option<Publish>,
    sessions: u64,
    client_id: Option<GivenId>,
    quiet: [u8; HEADER],
    next_quiet: u64,
}

/// A client id that was given, and how ours are made of it.
enum GivenId {
    Whole(String),
    Beginning(String),
}

impl TestMessages {
    pub(super) fn new(
        prefix: &str,
        cluster: Name,
        me: Name,
        ring: KeyRing,
    ) -> Result<TestMessages> {
        let topics = Topics::new(prefix, &cluster)?;
        let start = || -> Result<Replica> {
            let key = NodeKey(u128::from_be_bytes(random()?));
            let config = Config {
                prefix: prefix.to_owned(),
                ring: ring.clone(),
                ..Config::new(me.clone(), key, cluster.clone(), Vec::new())
            };
            Replica::new(config, None, Durable::default(), random()?, clock::now())
                .map_err(Error::of_start)
        };
        let (mut asker, mut greeter) = (start()?, start()?);
        let own = topics.unicast(&me, &me);
        let probe = said_on(&own, asker.step([connected()], idle_at(clock::now())));
        let probe = probe.expect("a node that connects asks whether its name is free");
        // Each has a key of its own, so that no sequence number is used for two frames.
        greeter.step([connected()], idle_at(clock::now()));
        let mut hello = None;
        // It waits for its probe, and then for its status.
        for waits in 1..=2 {
            let later = clock::now() + waits * PROBED;
            let effects = greeter.step([Input::Tick], idle_at(later));
            hello = hello.or(said_on(&topics.broadcast(&me), effects));
        }
        let mut quiet = [0; HEADER];
        quiet[0] = OLDEST;
        quiet[NODE_KEY].copy_from_slice(&random::<16>()?);
        quiet[INCARNATION].copy_from_slice(&random::<16>()?);
        Ok(TestMessages {
            plan: asker.session_plan(),
            topics,
            me,
            asker,
            probe,
            hello,
            sessions: 0,
            client_id: None,
            quiet,
            next_quiet: 0,
        })
    }

    /// To this node alone.
    pub(super) fn own_topic(&self) -> String {
        self.topics.unicast(&self.me, &self.me)
    }

    pub(super) fn status_topic(&self) -> String {
        self.topics.status(&self.me)
    }

    /// From now on client ids are made of this one, or are this one if `alone`: no other session is up
    /// beside ours, a node's neither.
    pub(super) fn known_by(&mut self, id: &ClientId, alone: bool) {
        let id = id.of(Link::FIRST);
        self.client_id = Some(match alone {
            true => GivenId::Whole(id),
            false => GivenId::Beginning(id),
        });
    }

    /// A client id, and a session's number.
    pub(super) fn session(&mut self) -> (String, u64) {
        self.sessions += 1;
        let number = self.sessions;
        let client_id = match &self.client_id {
            Some(GivenId::Whole(id)) => id.clone(),
            Some(GivenId::Beginning(id)) => format!("{id}-doctor-{number}"),
            None => self.plan.client_id(LinkSession::first(number)),
        };
        (client_id, number)
    }

    /// The will of that session, as a node leaves it.
    pub(super) fn will(&mut self, session: u64) -> Will {
        let Publish { topic, payload, .. } = self.plan.will(LinkSession::first(session));
        Will {
            topic,
            payload,
            qos: Qos::AtLeastOnce,
            retain: true,
        }
    }

    /// Whether this, heard on [`TestMessages::own_topic`], is the word of a process that has our name.
    pub(super) fn is_taken_by(&mut self, payload: Bytes) -> bool {
        let topic = self.own_topic();
        let heard = Input::received(topic, payload);
        let effects = self.asker.step([heard], idle_at(clock::now()));
        let taken = |effect: &Effect| {
            matches!(effect, Effect::Event(Event::Stop(StopReason::NameTaken(_))))
        };
        effects.iter().any(taken)
    }

    /// From now on quiet frames read as if this process had sent them: it passes over what comes back
    /// of its own. `frame` is any of its formed cluster's; false if this one is of none.
    pub(super) fn imitate(&mut self, frame: &[u8], key: [u8; 16], incarnation: [u8; 16]) -> bool {
        if !self.is_of_a_formed_cluster(frame) {
            return false;
        }
        self.quiet[CLUSTER].copy_from_slice(&frame[CLUSTER]);
        self.quiet[NODE_KEY].copy_from_slice(&key);
        self.quiet[INCARNATION].copy_from_slice(&incarnation);
        true
    }

    /// Whether this frame is of a formed cluster; else it is of the lobby, or no frame.
    pub(super) fn is_of_a_formed_cluster(&self, frame: &[u8]) -> bool {
        let lobby = &self.probe.payload[CLUSTER];
        frame.len() >= HEADER && frame[CLUSTER] != *lobby
    }

    /// Bytes of this size, at least a frame's header, that no node acts upon; never the same twice.
    pub(super) fn quiet(&mut self, size: usize) -> Bytes {
        self.next_quiet += 1;
        self.quiet[SEQUENCE].copy_from_slice(&self.next_quiet.to_be_bytes());
        let mut frame = self.quiet.to_vec();
        frame.resize(size.max(HEADER), 0);
        frame.into()
    }
}

/// The sender of a frame, as its header says: the node's key and the process's incarnation.
pub(super) fn process_of(frame: &[u8]) -> Option<([u8; 16], [u8; 16])> {
    let sixteen = |range: std::ops::Range<usize>| frame.get(range)?.try_into().ok();
    Some((sixteen(NODE_KEY)?, sixteen(INCARNATION)?))
}

fn connected() -> Input {
    Input::Connected(LinkSession::first(1))
}

fn said_on(topic: &str, effects: Vec<Effect>) -> Option<Publish> {
    effects.into_iter().find_map(|effect| match effect {
        Effect::Publish(publish) if publish.topic == topic && !publish.retain => Some(publish),
        _ => None,
    })
}

/// The environment of a node that only drafts messages.
fn idle_at(now: raft::Time) -> replica::Environment {
    replica::Environment {
        now,
        suspended: Duration::ZERO,
        wall_clock: None,
        backlog: replica::Backlog::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages() -> TestMessages {
        let name = |text| Name::new(text).expect("a name");
        TestMessages::new("raft", name("plant"), name("gw-1"), KeyRing::insecure())
            .expect("a messages")
    }

    #[test]
    fn a_probe_and_a_hello_come_from_the_node_itself() {
        let messages = messages();
        assert_eq!(messages.probe.topic, "raft/plant/rpc/gw-1/gw-1");
        let hello = messages.hello.expect("a joining node says hello");
        assert_eq!(hello.topic, "raft/plant/rpc/all/gw-1");
        assert_ne!(messages.probe.payload[NODE_KEY], hello.payload[NODE_KEY]);
    }

    #[test]
    fn our_own_probe_is_nobody_else() {
        let mut messages = messages();
        let probe = messages.probe.payload.clone();
        assert!(!messages.is_taken_by(probe));
        let noise = messages.quiet(500);
        assert!(!messages.is_taken_by(noise));
    }

    #[test]
    fn a_running_node_answers_our_probe_and_passes_over_quiet_frames() {
        let mut messages = messages();
        let name = |text| Name::new(text).expect("a name");
        let config = Config::new(name("gw-1"), NodeKey(7), name("plant"), vec![name("gw-1")]);
        let mut node = Replica::new(config, None, Durable::default(), [3; 32], raft::Time(0))
            .expect("a good prefix");
        let at = raft::Time;
        node.step([connected()], idle_at(at(0)));
        node.step([Input::Tick], idle_at(at(3_000_000)));
        let heard =
            |payload: Bytes| Input::received("raft/plant/rpc/gw-1/gw-1".to_owned(), payload);
        let probe = messages.probe.payload.clone();
        let effects = node.step([heard(probe)], idle_at(at(3_100_000)));
        let answers = effects.into_iter().filter_map(|effect| match effect {
            Effect::Publish(publish) if publish.topic == messages.own_topic() => Some(publish),
            _ => None,
        });
        let answers: Vec<Publish> = answers.collect();
        let answer = answers
            .into_iter()
            .find(|answer| messages.is_taken_by(answer.payload.clone()))
            .expect("the name is taken");
        // The answer's header shows its sender; a lobby frame does not show the formed cluster.
        let (key, incarnation) = process_of(&answer.payload).expect("a whole frame");
        assert!(!messages.imitate(&answer.payload, key, incarnation));
        let mut formed = answer.payload.to_vec();
        formed[CLUSTER].fill(9);
        assert!(messages.imitate(&formed, key, incarnation));
    }
}
