//! Nodes around one simulated broker that also keeps every frame for later mischief.
//!
//! Frames take a tenth of a millisecond, disks none at all, unless [`Delays`] say more. An enemy puts messages in by
//! [`World::inject`]; a [`Member`] is an enemy that holds the cluster key.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::Endpoint;
use protocol::channel::frame::{Destination, Header, Sealer, VERSION};
use protocol::channel::keys::{ClusterId, ClusterKey, Incarnation, KEY_BYTES, KeyRing, Nonces};
use protocol::channel::link::{Link, LinkSession};
use protocol::name::Name;
use protocol::state::Watched;
use protocol::topic::{Topic, Topics};
use protocol::wire::{
    Answer, Body, Formation, Hello, Holds, Operation, RequestError, Write, from_slice,
};
use raft::{Durable, NodeKey, Persist, Time};

use super::delays::{Delays, sender};
use super::fingerprint::Fingerprint;
use super::throttle::Throttle;
use crate::client::requests::Token;
use crate::formation::Lobby;
use crate::{
    Backlog, Config, Effect, Environment, Event, Input, Plan, Publish, Refused, Replica,
    StopReason, TaskEnd,
};

pub(super) const HOP: Duration = Duration::from_micros(100);

pub(super) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(super) fn cluster_key(byte: u8) -> ClusterKey {
    ClusterKey::from_bytes([byte; KEY_BYTES])
}

pub(super) struct World {
    pub(super) now: Time,
    /// What the wall clocks of all nodes show at time zero; `None`: they have none.
    pub(super) unix_time: Option<Duration>,
    pub(super) backlog: Backlog,
    pub(super) nodes: BTreeMap<Name, Node>,
    /// A process with the cluster key that says what the test wants.
    pub(super) member: Option<Member>,
    /// Everything not retained that was ever published.
    pub(super) captured: Vec<Publish>,
    pub(super) statuses: Vec<Publish>,
    retained: BTreeMap<String, Bytes>,
    /// The broker brings nothing retained to subscriptions with a wildcard.
    pub(super) exact_only: bool,
    /// Nothing that is published arrives, or is retained.
    pub(super) is_broker_down: bool,
    /// No session begins.
    is_broker_gone: bool,
    /// Where new sessions find the broker.
    pub(super) broker_address: &'static str,
    /// Frames to all nodes are lost.
    pub(super) loses_broadcasts: bool,
    /// Hellos and other frames of the lobby are lost.
    pub(super) loses_lobby: bool,
    /// Of messages to one node each so-manieth is lost; 0: none.
    pub(super) loses_every: u32,
    /// The first node of each pair hears nothing of the second.
    pub(super) deaf_to: Vec<(&'static str, &'static str)>,
    /// The frame version that these nodes announce from their next start on, in place of this build's.
    pub(super) speaks: BTreeMap<Name, u8>,
    /// What the broker retained when it split.
    retained_at_split: BTreeMap<String, Bytes>,
    /// How many there were.
    unicasts: u32,
    queue: VecDeque<(Time, Publish)>,
    pub(super) delays: Delays,
    pub(super) throttle: Option<Throttle>,
    seeds: u16,
    tokens: u64,
    fingerprint: Fingerprint,
}

pub(super) struct Node {
    pub(super) config: Config,
    pub(super) replica: Replica,
    /// The replica's deadline after its last step, cached because it is costly to compute.
    deadline: Option<Time>,
    pub(super) formation: Option<Bytes>,
    /// A formation record on its way to a slow disk.
    saving: Option<Bytes>,
    slow: bool,
    /// Writes that wait for a disk that hangs.
    hanging: Option<Vec<Persist>>,
    pub(super) durable: Durable,
    /// The number of writes to the log since the node started.
    pub(super) writes: usize,
    pub(super) events: Vec<Event>,
    done: BTreeMap<Token, Result<Answer, RequestError>>,
    pub(super) watched: BTreeMap<Token, Watched>,
    pub(super) ended: BTreeMap<Token, TaskEnd>,
    pub(super) epoch: u64,
    /// The nodes that it has begun a fence command against.
    pub(super) fences: Vec<Name>,
    /// Its fence command has ended by itself, and the news is slow.
    pub(super) ignores_cancel: bool,
    /// Code that relies on the node's lease goes on running.
    pub(super) holds_on: bool,
    /// The notes of a pair cannot be written.
    pub(super) has_full_disk: bool,
    /// Its process has ended.
    pub(super) down: bool,
}

pub(super) struct Member {
    pub(super) endpoint: Endpoint,
    /// The challenges of others are answered.
    topics: Topics,
    /// The hello that it answers questions with.
    hello: Option<Hello>,
}

impl World {
    /// `names` as voters of cluster `plant`, sealed under the test key, running and formed.
    pub(super) fn formed(names: &[&str]) -> World {
        World::of("raft", "plant", names, KeyRing::of(cluster_key(7)))
    }

    pub(super) fn of(prefix: &str, cluster: &str, names: &[&str], ring: KeyRing) -> World {
        World::with(names, |voter, key, voters| Config {
            prefix: prefix.to_owned(),
            ring: ring.clone(),
            ..Config::new(voter, key, name(cluster), voters)
        })
    }

    /// `names` as voters, each with its own configuration, running and formed.
    pub(super) fn with(
        names: &[&str],
        configure: impl Fn(Name, NodeKey, Vec<Name>) -> Config,
    ) -> World {
        let mut world = World::empty();
        let voters: Vec<Name> = names.iter().map(|text| name(text)).collect();
        for (n, voter) in voters.iter().enumerate() {
            let key = NodeKey((n as u128 + 1) << 100);
            let config = configure(voter.clone(), key, voters.clone());
            world.start(config, None, Durable::default());
        }
        world.run(Duration::from_secs(4));
        assert!(world.leader().is_some(), "a cluster forms");
        world
    }

    pub(super) fn empty() -> World {
        World {
            now: Time(1_000_000),
            unix_time: None,
            backlog: Backlog::default(),
            nodes: BTreeMap::new(),
            member: None,
            captured: Vec::new(),
            statuses: Vec::new(),
            retained: BTreeMap::new(),
            exact_only: false,
            is_broker_down: false,
            is_broker_gone: false,
            broker_address: "192.0.2.1",
            loses_broadcasts: false,
            loses_lobby: false,
            loses_every: 0,
            deaf_to: Vec::new(),
            speaks: BTreeMap::new(),
            retained_at_split: BTreeMap::new(),
            unicasts: 0,
            queue: VecDeque::new(),
            delays: Delays::default(),
            throttle: None,
            seeds: 0,
            tokens: 0,
            fingerprint: Fingerprint::new(),
        }
    }

    /// A second world beside another one: nothing drawn in it is drawn there.
    pub(super) fn second() -> World {
        World {
            seeds: 100,
            ..World::empty()
        }
    }

    pub(super) fn wall_clock(&self) -> Option<Duration> {
        Some(self.unix_time? + self.now.since(Time(0)))
    }

    /// What another broker brings over.
    pub(super) fn bring(&mut self, publish: Publish) {
        if publish.retain {
            self.retained
                .insert(publish.topic.clone(), publish.payload.clone());
        }
        self.queue.push_back((self.now + HOP, publish));
    }

    /// What the broker keeps.
    pub(super) fn retained(&self) -> Vec<Publish> {
        let kept = self
            .retained
            .iter()
            .map(|(topic, payload)| Publish::retained(topic.clone(), payload.clone()));
        kept.collect()
    }

    pub(super) fn start(&mut self, mut config: Config, formation: Option<Bytes>, durable: Durable) {
        self.seeds += 1;
        let [high, low] = self.seeds.to_be_bytes();
        let mut seed = [low; 32];
        seed[31] ^= high;
        let who = config.name.clone();
        let held = formation.as_deref();
        let mut replica =
            Replica::new(config.clone(), held, durable.clone(), seed, self.now).expect("starts");
        if let Some(speaks) = self.speaks.get(&who) {
            replica.endpoint_mut().speaks = *speaks;
        }
        // A restart is a new process.
        config.bequest = crate::Bequest::default();
        let node = Node {
            config,
            deadline: replica.next_deadline(),
            replica,
            formation,
            saving: None,
            slow: false,
            hanging: None,
            writes: 0,
            durable,
            events: Vec::new(),
            done: BTreeMap::new(),
            watched: BTreeMap::new(),
            ended: BTreeMap::new(),
            epoch: 0,
            fences: Vec::new(),
            ignores_cancel: false,
            holds_on: false,
            has_full_disk: false,
            down: false,
        };
        self.nodes.insert(who.clone(), node);
        self.connect(&who);
    }

    /// A new session, with what the broker retains.
    pub(super) fn connect(&mut self, who: &Name) {
        let node = self.nodes.get_mut(who).unwrap();
        if self.is_broker_gone {
            return;
        }
        let found = Input::BrokerFound {
            link: Link::FIRST,
            addresses: vec![self.broker_address.to_owned()],
            is_local: false,
        };
        node.epoch += 1;
        let epoch = node.epoch;
        let mut inputs = vec![found, Input::Connected(LinkSession::first(epoch))];
        for (topic, payload) in self.retained.iter().filter(|_| !self.exact_only) {
            inputs.push(Input::Received {
                over: Link::FIRST,
                topic: topic.clone(),
                payload: payload.clone(),
                retained: true,
            });
        }
        if let Some(throttle) = &mut self.throttle {
            throttle.clear(who);
            inputs.drain(2..).for_each(|kept| throttle.push(who, kept));
        }
        self.step(who, inputs);
    }

    /// Ends the process without a farewell; its will comes out.
    pub(super) fn kill(&mut self, who: &str) {
        let node = self.nodes.get_mut(&name(who)).unwrap();
        node.down = true;
        let will = node
            .replica
            .session_plan()
            .will(LinkSession::first(node.epoch));
        self.publish(will);
    }

    /// Ends the process together with the broker that should have published its will.
    pub(super) fn vanish(&mut self, who: &str) {
        self.nodes.get_mut(&name(who)).unwrap().down = true;
    }

    /// The broker ends, and all sessions with it.
    pub(super) fn stop_broker(&mut self) {
        (self.is_broker_down, self.is_broker_gone) = (true, true);
        for who in Vec::from_iter(self.nodes.keys().cloned()) {
            self.step(&who, vec![Input::Disconnected(Link::FIRST)]);
        }
    }

    /// The broker is back, but the running nodes do not reach it.
    pub(super) fn start_broker_for_new_nodes(&mut self) {
        (self.is_broker_down, self.is_broker_gone) = (false, false);
        let cut_off = self
            .nodes
            .keys()
            .map(|who| (who.to_string(), Time(u64::MAX)));
        self.delays.stalled_until.extend(cut_off);
    }

    pub(super) fn start_broker(&mut self) {
        (self.is_broker_down, self.is_broker_gone) = (false, false);
        for who in Vec::from_iter(self.nodes.keys().cloned()) {
            self.connect(&who);
        }
    }

    /// The broker restarts without what it had retained.
    pub(super) fn forget_retained(&mut self) {
        self.retained.clear();
    }

    /// Ends the process and starts another one on the same disk.
    pub(super) fn restart(&mut self, who: &str) {
        self.kill(who);
        let node = self.nodes.remove(&name(who)).unwrap();
        self.start(node.config, node.formation, node.durable);
    }

    /// From now on a formation record of this node waits for [`World::save_formation`].
    pub(super) fn slow(&mut self, who: &str) {
        self.nodes.get_mut(&name(who)).unwrap().slow = true;
    }

    /// From now on the writes of this node wait for [`World::mend_disk`].
    pub(super) fn hang_disk(&mut self, who: &str) {
        self.nodes.get_mut(&name(who)).unwrap().hanging = Some(Vec::new());
    }

    pub(super) fn mend_disk(&mut self, who: &str) {
        let node = self.nodes.get_mut(&name(who)).unwrap();
        let mut inputs = Vec::new();
        for persist in node.hanging.take().expect("a disk that hangs") {
            inputs.push(Input::Persisted(persist.seq));
            save(&mut node.durable, persist);
        }
        self.step(&name(who), inputs);
    }

    /// The record that waited is on the disk.
    pub(super) fn save_formation(&mut self, who: &str) {
        let node = self.nodes.get_mut(&name(who)).unwrap();
        node.slow = false;
        node.formation = Some(node.saving.take().expect("a record under way"));
        self.step(&name(who), vec![Input::FormationSaved]);
    }

    /// Carries time and messages forward.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let running = self.nodes.values().filter(|node| !node.down);
            let deadlines = running.filter_map(|node| node.deadline);
            let delivery = self.queue.front().map(|(at, _)| *at);
            let delayed = self.delays.next_arrival();
            let next = deadlines
                .chain(delivery)
                .chain(delayed)
                .chain(self.throttle.as_ref().and_then(Throttle::next_round))
                .min()
                .unwrap_or(end);
            if next > end {
                break;
            }
            self.now = self.now.max(next).max(Time(self.now.0 + 1));
            while let Some((_, publish)) = self.queue.pop_front_if(|(at, _)| *at <= self.now) {
                self.deliver(&publish);
            }
            while let Some((who, input)) = self.delays.arrived(self.now) {
                self.step(&who, vec![input]);
            }
            let round = self.throttle.as_mut().map(|it| it.deliver(self.now));
            for (who, inputs) in round.into_iter().flatten() {
                self.step(&who, inputs);
            }
            let is_due = |node: &&Node| node.deadline.is_some_and(|at| at <= self.now);
            let due = self.nodes.iter().filter(|(_, node)| is_due(node));
            for who in Vec::from_iter(due.map(|(who, _)| who.clone())) {
                self.step(&who, vec![Input::Tick]);
            }
            if self.now >= end {
                break;
            }
        }
        self.now = self.now.max(end);
    }

    fn is_lost(&mut self, publish: &Publish) -> bool {
        if self.loses_broadcasts && publish.topic.contains("/rpc/all/") {
            return true;
        }
        let is_unicast = publish.topic.contains("/rpc/") && !publish.topic.contains("/rpc/all/");
        let root = publish.topic.split("/rpc/").next().unwrap_or_default();
        let is_lobby = |header: Header| header.cluster == ClusterId::new(root, None);
        if self.loses_lobby && is_unicast && Header::parse(&publish.payload).is_ok_and(is_lobby) {
            return true;
        }
        self.unicasts += u32::from(is_unicast);
        is_unicast && self.loses_every > 0 && self.unicasts.is_multiple_of(self.loses_every)
    }

    fn deliver(&mut self, publish: &Publish) {
        if self.is_lost(publish) {
            return;
        }
        for who in self.receivers(&publish.topic) {
            if self.is_deaf(&who, &publish.topic) {
                continue;
            }
            if let Some(throttle) = &mut self.throttle {
                throttle.push(
                    &who,
                    Input::received(publish.topic.clone(), publish.payload.clone()),
                );
                continue;
            }
            if self.delays.round_trips.is_empty() {
                self.inject(who.as_str(), &publish.topic, &publish.payload);
                continue;
            }
            let at = self.now + self.delays.way(&publish.topic, &who);
            let input = Input::received(publish.topic.clone(), publish.payload.clone());
            self.delays.send(&publish.topic, &who, input, at);
        }
        let Some(mut member) = self.member.take() else {
            return;
        };
        let answers = member.hear(publish, self.now);
        self.member = Some(member);
        answers.into_iter().for_each(|answer| self.publish(answer));
    }

    fn is_deaf(&self, who: &Name, topic: &str) -> bool {
        self.deaf_to.contains(&(who.as_str(), sender(topic)))
    }

    /// A node goes on reading what the broker retains now of those that it is deaf to.
    pub(super) fn split_retained(&mut self) {
        self.retained_at_split = self.retained.clone();
    }

    fn receivers(&self, topic: &str) -> Vec<Name> {
        let level: Vec<&str> = topic.split('/').collect();
        if let [.., "rpc" | "roll", to, _] = level[..]
            && let Some((who, _)) = self.nodes.get_key_value(to)
        {
            return vec![who.clone()];
        }
        let meant = |who: &&Name| match level.as_slice() {
            [.., "rpc" | "roll", "all", _] | [.., "nodes", _, "status"] => true,
            [.., "pair", _] => self.nodes[*who].config.tiebreaker.is_some(),
            [.., "leader"] => self.nodes[*who].config.plan == Plan::Auto,
            _ => false,
        };
        self.nodes.keys().filter(meant).cloned().collect()
    }

    /// Delivers a message to one node, from any source, and tells what the node made of it.
    pub(super) fn inject(&mut self, who: &str, topic: &str, payload: &[u8]) -> Outcome {
        self.inject_as(who, topic, payload, false)
    }

    pub(super) fn inject_as(
        &mut self,
        who: &str,
        topic: &str,
        payload: &[u8],
        retained: bool,
    ) -> Outcome {
        let input = Input::Received {
            over: Link::FIRST,
            topic: topic.to_owned(),
            payload: Bytes::copy_from_slice(payload),
            retained,
        };
        let who = name(who);
        let before = self.nodes[&who].events.len();
        let published = self.step(&who, vec![input]);
        let events = self.nodes[&who].events[before..].to_vec();
        Outcome { events, published }
    }

    /// Publishes to all nodes, as the broker does.
    pub(super) fn publish(&mut self, publish: Publish) {
        if self.is_broker_down {
            return;
        }
        if publish.retain {
            self.statuses.push(publish.clone());
            self.retained
                .insert(publish.topic.clone(), publish.payload.clone());
        } else {
            self.captured.push(publish.clone());
        }
        self.queue.push_back((self.now + HOP, publish));
    }

    /// Steps one node and carries out what it asks for. Tells what it published.
    pub(super) fn step(&mut self, who: &Name, inputs: Vec<Input>) -> Vec<Publish> {
        let mut published = Vec::new();
        let (mut inputs, mut reads) = (inputs, Vec::new());
        while !inputs.is_empty() {
            let environment = Environment {
                now: self.now,
                suspended: Duration::ZERO,
                wall_clock: self.wall_clock(),
                backlog: self.backlog,
            };
            let node = self.nodes.get_mut(who).unwrap();
            if node.down {
                break;
            }
            let effects = node.replica.step(std::mem::take(&mut inputs), environment);
            self.fingerprint.mix_step(&node.replica, &effects);
            let removed = Effect::Event(Event::Stop(StopReason::Removed));
            let stopped_at = effects.iter().position(|effect| *effect == removed);
            let is_last = stopped_at.is_none_or(|at| at + 1 == effects.len());
            assert!(
                is_last,
                "whoever is told to stop takes no more: {effects:?}"
            );
            for effect in effects {
                match effect {
                    Effect::Publish(publish) | Effect::PublishOver(_, publish) => {
                        published.push(publish);
                    }
                    Effect::Persist(persist) if let Some(hanging) = &mut node.hanging => {
                        hanging.push(persist);
                    }
                    // Its process ends before the disk is done.
                    Effect::Persist(_) if stopped_at.is_some() => {}
                    Effect::Persist(persist) => {
                        let seq = persist.seq;
                        node.writes += 1;
                        save(&mut node.durable, persist);
                        inputs.extend(self.delays.write(who, Input::Persisted(seq), self.now));
                    }
                    Effect::SaveFormation(record) if node.slow => node.saving = Some(record),
                    Effect::SaveFormation(record) => {
                        node.formation = Some(record);
                        inputs.push(Input::FormationSaved);
                    }
                    Effect::SavePairNotes(_) if node.has_full_disk => {
                        inputs.push(Input::PairNotesSaved(false))
                    }
                    Effect::SavePairNotes(file) => {
                        node.config.pair_notes = Some(file);
                        inputs.push(Input::PairNotesSaved(true));
                    }
                    Effect::Read(topic) => reads.push(topic),
                    Effect::Fence(peer, _) => node.fences.push(peer),
                    Effect::CancelFence if node.ignores_cancel => {}
                    Effect::CancelFence => inputs.push(Input::Fenced(false)),
                    Effect::Done { token, result } => {
                        node.done.insert(token, result);
                    }
                    Effect::Watched { token, watched } => {
                        node.watched.insert(token, watched);
                    }
                    Effect::TaskDone { token, end } => {
                        let before = node.ended.insert(token, end);
                        assert_eq!(before, None, "a task ends once");
                    }
                    Effect::Event(event) => {
                        if event == Event::Relinquish && !node.holds_on {
                            inputs.push(Input::Relinquished);
                        }
                        node.events.push(event);
                    }
                }
            }
        }
        let node = self.nodes.get_mut(who).unwrap();
        node.deadline = node.replica.next_deadline();
        for publish in &published {
            self.publish(publish.clone());
        }
        for topic in reads {
            self.read(who, topic);
        }
        published
    }

    /// Answers a subscription with what the broker retains.
    fn read(&mut self, who: &Name, topic: String) {
        let retained = match self.is_deaf(who, &topic) {
            true => &self.retained_at_split,
            false => &self.retained,
        };
        let Some(payload) = retained
            .get(&topic)
            .filter(|_| !self.is_broker_down)
            .cloned()
        else {
            return;
        };
        let at = self.now + HOP + self.delays.way(&topic, who);
        let input = Input::Received {
            over: Link::FIRST,
            topic: topic.clone(),
            payload,
            retained: true,
        };
        self.delays.send(&topic, who, input, at);
    }

    pub(super) fn node(&self, who: &str) -> &Node {
        &self.nodes[&name(who)]
    }

    pub(super) fn leader(&self) -> Option<Name> {
        let leads = |node: &&Node| node.replica.status().role == "leader" && !node.down;
        let leader = self.nodes.values().find(leads);
        leader.map(|node| node.config.name.clone())
    }

    /// The cluster goes on: a write at `who` is answered within some seconds.
    pub(super) fn assert_alive(&mut self, who: &str) {
        let operation = Operation::Write(Write::put("alive", self.tokens.to_be_bytes().to_vec()));
        let result = self.ask(who, operation, Duration::from_secs(20));
        assert!(matches!(result, Ok(Answer::Written(_))), "{result:?}");
        // All nodes learn of it.
        self.run(Duration::from_millis(500));
    }

    /// What comes of a request at `who` within `timeout`.
    pub(super) fn ask(
        &mut self,
        who: &str,
        operation: Operation,
        timeout: Duration,
    ) -> Result<Answer, RequestError> {
        let token = self.submit(who, operation, timeout);
        let end = self.now + timeout + Duration::from_secs(1);
        while self.now < end {
            self.run(Duration::from_millis(1));
            if let Some(result) = self.answer(who, token) {
                return result.clone();
            }
        }
        panic!("{who} gets no answer, not even that there is none");
    }

    /// Makes a request at `who`, for [`World::answer`] to ask after.
    pub(super) fn submit(&mut self, who: &str, operation: Operation, timeout: Duration) -> Token {
        self.tokens += 1;
        let token = Token(self.tokens);
        let request = Input::request(token, operation, timeout);
        self.step(&name(who), vec![request]);
        token
    }

    pub(super) fn answer(&self, who: &str, token: Token) -> Option<&Result<Answer, RequestError>> {
        self.node(who).done.get(&token)
    }

    /// The newest captured frame from `from` on the topic of `to` (`all`: broadcast).
    pub(super) fn frame(&self, from: &str, to: &str) -> Publish {
        let end = format!("/rpc/{to}/{from}");
        let found = self.captured.iter().rev().find(|p| p.topic.ends_with(&end));
        found.unwrap_or_else(|| panic!("a frame on {end}")).clone()
    }

    /// Lets a process with the cluster key in, known to all nodes.
    pub(super) fn admit_member(&mut self, who: &str) {
        let config = self.nodes.values().next().unwrap().config.clone();
        let mut member = Member::new(&config, who, NodeKey(0xbad << 100), 99);
        member.endpoint.join(&self.formation());
        let holds = Holds::Formed(self.formation());
        let lobby = Lobby::new(
            name(who),
            member.endpoint.key,
            Plan::Auto,
            config.settings,
            false,
            holds,
        );
        let report = protocol::wire::Report {
            has_compared: true,
            ..Default::default()
        };
        member.hello = Some(Hello {
            report: Some(Box::new(report)),
            ..lobby.hello(false)
        });
        member.endpoint.broadcast_in_lobby(&Body::StatusRequest);
        let out = member.endpoint.take_out();
        self.member = Some(member);
        out.into_iter().for_each(|publish| self.publish(publish));
        self.run(Duration::from_millis(300));
    }

    /// The record that the first node has on disk.
    pub(super) fn formation(&self) -> Formation {
        let node = self.nodes.values().next().unwrap();
        match from_slice(node.formation.as_ref().expect("a record")) {
            Ok(Holds::Formed(formation)) => formation,
            other => panic!("not formed: {other:?}"),
        }
    }

    /// The member says `body` in the formed cluster to one node.
    pub(super) fn say(&mut self, to: &str, body: &Body) -> Outcome {
        let member = self.member.as_mut().expect("a member");
        member.endpoint.send(&name(to), body);
        let publish = member.endpoint.take_out().swap_remove(0);
        self.inject(to, &publish.topic, &publish.payload)
    }

    /// The member seals any bytes at all, in the formed cluster, to one node.
    pub(super) fn say_bytes(&mut self, to: &str, bytes: &[u8]) -> Outcome {
        let formation = self.formation();
        let member = self.member.as_mut().expect("a member");
        let publish = member.seal(&formation, VERSION, to, bytes);
        self.inject(to, &publish.topic, &publish.payload)
    }
}

/// What a node made of one message.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) events: Vec<Event>,
    pub(super) published: Vec<Publish>,
}

impl Outcome {
    pub(super) fn refused(&self) -> Option<Refused> {
        self.events.iter().find_map(|event| match event {
            Event::Refused { reason, .. } => Some(*reason),
            _ => None,
        })
    }

    pub(super) fn rejected(&self) -> Option<raft::Rejection> {
        self.events.iter().find_map(|event| match event {
            Event::Rejected { reason, .. } => Some(*reason),
            _ => None,
        })
    }
}

impl Member {
    pub(super) fn new(config: &Config, who: &str, key: NodeKey, seed: u8) -> Member {
        let topics = Topics::new(&config.prefix, &config.cluster).unwrap();
        let mut nonces = Nonces::new(&[seed; 32]);
        let mut incarnation = [0; 16];
        incarnation[..8].copy_from_slice(&nonces.draw().to_be_bytes());
        let endpoint = Endpoint::new(
            name(who),
            key,
            Incarnation(incarnation),
            topics.clone(),
            config.ring.clone(),
            nonces,
        );
        Member {
            endpoint,
            topics,
            hello: None,
        }
    }

    fn seal(&mut self, formation: &Formation, version: u8, to: &str, bytes: &[u8]) -> Publish {
        // Draws a sequence number that is not used otherwise.
        self.endpoint.broadcast_in_lobby(&Body::Probe);
        let drawn = self.endpoint.take_out().swap_remove(0);
        let sequence = Header::parse(&drawn.payload).unwrap().sequence;
        let Endpoint {
            name: from,
            key,
            incarnation,
            topics,
            ring,
            ..
        } = &self.endpoint;
        let cluster = ClusterId::new(topics.root(), Some(&formation.digest()));
        let sealer = Sealer::new(ring, cluster, from.clone(), *key, *incarnation);
        let to = name(to);
        let payload = sealer.seal(version, sequence, Destination::One(&to), |out| {
            out.extend(bytes)
        });
        let topic = topics.unicast(&to, from);
        Publish {
            topic,
            payload,
            retain: false,
        }
    }

    /// Hears a message as any process would, and answers handshakes.
    pub(super) fn hear(&mut self, publish: &Publish, now: Time) -> Vec<Publish> {
        if let Some(topic @ (Topic::Broadcast { .. } | Topic::Unicast { .. })) =
            self.topics.parse(&publish.topic)
        {
            let received = self.endpoint.receive(&topic, &publish.payload, now);
            for incoming in received.into_iter().flatten() {
                if let (Body::Hello(asked), Some(hello)) = (incoming.body, &self.hello)
                    && asked.question
                {
                    self.endpoint
                        .send_in_lobby(&incoming.from, &Body::Hello(hello.clone()));
                }
            }
        }
        self.endpoint.take_out()
    }
}

/// What a disk does with a write.
pub(super) fn save(disk: &mut Durable, persist: Persist) {
    if let Some(hard_state) = persist.hard_state {
        disk.hard_state = hard_state;
    }
    if let Some(save) = persist.snapshot {
        let last = save.snapshot.meta.last.index;
        if save.discard_log {
            disk.entries.clear();
        }
        disk.entries.retain(|entry| entry.index > last);
        disk.snapshot = Some(save.snapshot);
    }
    if let Some(first) = persist.entries.first().map(|entry| entry.index) {
        disk.entries.retain(|entry| entry.index < first);
        disk.entries.extend(persist.entries);
    }
}
