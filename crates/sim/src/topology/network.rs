//! Nodes, one broker with an access list, and direct paths between all. Each message and each write takes one turn.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raft::{Durable, NodeKey, Time};
use replica::{
    Backlog, Config, Effect, Environment, Event, Failover, Input, Link, LinkSession, Name, Plan,
    Publish, Replica,
};
use service::{ClusterFacts, ClusterVerdict, ServiceKeys};

use super::program::Program;
use super::{FAILOVER, Fault, Layout, Settings};
use crate::broker::matches;
use crate::rng::Rng;

const TURN: Duration = Duration::from_millis(10);

const DIRECT: LinkSession = LinkSession {
    link: Link::DIRECT,
    epoch: 1,
};

pub(super) struct Network {
    now: Time,
    nodes: Vec<Node>,
    broker: usize,
    retained: BTreeMap<String, Bytes>,
    faults: Vec<Fault>,
    /// The machines that are off.
    off: BTreeSet<usize>,
    /// When the keep-alive notices the connections that the last change has broken.
    notice_at: Option<Time>,
}

struct Node {
    settings: Settings,
    disk: Disk,
    replica: Replica,
    program: Option<Program>,
    inputs: Vec<Input>,
    filters: Vec<String>,
    /// The connections that the node believes in.
    has_session: bool,
    peers: Vec<usize>,
}

#[derive(Clone)]
struct Disk {
    config: Config,
    formation: Option<Bytes>,
    durable: Durable,
}

fn name(place: usize) -> Name {
    Name::new(&format!("gw-{place}")).expect("a name")
}

impl Network {
    pub(super) fn new(layout: &Layout, seed: u64) -> Network {
        let (mut rng, count) = (Rng::new(!seed), layout.nodes.len());
        let failover = Failover::new(FAILOVER).expect("a usual time");
        let node = |(place, settings): (usize, &Settings)| {
            let (key, voters) = (NodeKey(rng.next().into()), (0..count).map(name).collect());
            let config = Config {
                raft: failover.options(),
                failover: Some(failover),
                tiebreaker: settings.tiebreaker,
                take_over_after: settings.takes_over.then_some(2 * FAILOVER),
                services: service::RECORDS,
                witness: settings.is_witness,
                machine: Some(settings.machine as u64),
                brokers: vec!["mqtt://broker".to_owned()],
                ..Config::new(
                    name(place),
                    key,
                    Name::new("plant").expect("a name"),
                    voters,
                )
            };
            let plan = if layout.is_auto {
                Plan::Auto
            } else {
                config.plan.clone()
            };
            let is_peer =
                |it: &usize| *it != place && settings.has_direct && layout.nodes[*it].has_direct;
            let disk = Disk {
                config: Config { plan, ..config },
                formation: None,
                durable: Durable::default(),
            };
            Node::start(
                *settings,
                disk,
                (0..count).filter(is_peer).collect(),
                layout.broker,
                rng.bytes(),
                Time(0),
            )
        };
        Network {
            now: Time(0),
            nodes: layout.nodes.iter().enumerate().map(node).collect(),
            broker: layout.broker,
            retained: BTreeMap::new(),
            faults: Vec::new(),
            off: BTreeSet::new(),
            notice_at: None,
        }
    }

    pub(super) fn place_of(&self, node: &str) -> usize {
        let place = self
            .nodes
            .iter()
            .position(|it| it.replica.name().as_str() == node);
        place.expect("a node")
    }

    /// The node on whose machine the service works.
    pub(super) fn working(&self) -> Option<usize> {
        self.running().into_iter().find(|place| {
            let Node {
                program, replica, ..
            } = &self.nodes[*place];
            program
                .as_ref()
                .is_some_and(|it| it.works(replica.store(), self.now))
        })
    }

    /// Has each node poll the others, as for its metrics. Returns the nodes that answered it, and its verdict.
    pub(super) fn verdicts(&mut self) -> Vec<(Vec<String>, ClusterVerdict)> {
        let mut waiting = self.running();
        waiting
            .iter()
            .for_each(|it| self.nodes[*it].inputs.push(Input::Poll));
        let mut verdicts = Vec::new();
        while !waiting.is_empty() {
            self.run_for(TURN);
            let running = self.running();
            waiting.retain(|place| running.contains(place));
            let done = waiting.extract_if(.., |it| !self.nodes[*it].replica.is_polling());
            for place in done {
                let mut facts = ClusterFacts::of_node(&self.nodes[place].replica);
                let leader = facts
                    .leader
                    .as_deref()
                    .map(|it| &self.nodes[self.place_of(it)].replica);
                let leader = leader.filter(|leader| leader.status().is_leader);
                facts.services = leader.map(|it| ServiceKeys::of(it.store()).statuses());
                let online = facts.nodes.iter().map(|it| it.status.node.clone());
                verdicts.push((online.collect(), facts.verdict(0)));
            }
        }
        verdicts
    }

    /// Stops a node cleanly, and starts it again from its disk.
    pub(super) fn restart(&mut self, place: usize) {
        self.nodes[place].inputs.push(Input::Leave);
        while !self.nodes[place].replica.has_stopped() {
            self.run_for(TURN);
        }
        let Node {
            settings,
            disk,
            peers,
            ..
        } = self.nodes.remove(place);
        let node = Node::start(
            settings,
            disk,
            peers,
            self.broker,
            Rng::new(self.now.0).bytes(),
            self.now,
        );
        self.nodes.insert(place, node);
        for (topic, payload) in self.retained.clone() {
            self.deliver(place, &Publish::retained(topic, payload), true);
        }
    }

    pub(super) fn spoil(&mut self, faults: &[Fault]) {
        self.faults = faults.to_vec();
        self.expect_notice();
    }

    /// Switches a machine off, and tells nobody.
    pub(super) fn remove(&mut self, machine: usize) {
        self.off.insert(machine);
        self.expect_notice();
    }

    fn expect_notice(&mut self) {
        let keep_alive = Failover::new(FAILOVER).expect("a usual time").keep_alive();
        self.notice_at = Some(self.now + keep_alive * 3 / 2);
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TURN;
            if self.notice_at.take_if(|at| self.now >= *at).is_some() {
                (0..self.nodes.len()).for_each(|place| self.end_broken_connections(place));
            }
            self.running()
                .into_iter()
                .for_each(|place| self.step(place));
        }
    }

    fn running(&self) -> Vec<usize> {
        let is_on = |place: &usize| !self.off.contains(&self.nodes[*place].settings.machine);
        (0..self.nodes.len()).filter(is_on).collect()
    }

    fn step(&mut self, place: usize) {
        let (node, now) = (&mut self.nodes[place], self.now);
        if self.off.contains(&node.settings.machine) {
            return;
        }
        node.inputs
            .extend(node.program.as_mut().and_then(|it| it.request(now)));
        if node.replica.next_deadline().is_some_and(|at| at <= now) {
            node.inputs.push(Input::Tick);
        }
        if node.inputs.is_empty() {
            return;
        }
        let environment = Environment {
            now,
            suspended: Duration::ZERO,
            wall_clock: None,
            backlog: Backlog::default(),
        };
        for effect in node
            .replica
            .step(std::mem::take(&mut node.inputs), environment)
        {
            self.carry_out(place, effect);
        }
    }

    fn carry_out(&mut self, place: usize, effect: Effect) {
        let node = &mut self.nodes[place];
        match effect {
            Effect::Publish(publish) => {
                self.send_to_broker(place, &publish);
                self.send_directly(place, &publish);
            }
            Effect::PublishOver(Link::DIRECT, publish) => self.send_directly(place, &publish),
            Effect::PublishOver(_, publish) => self.send_to_broker(place, &publish),
            Effect::Persist(persist) => {
                assert!(
                    persist.snapshot.is_none(),
                    "these logs are too short for a snapshot"
                );
                let durable = &mut node.disk.durable;
                durable.hard_state = persist.hard_state.unwrap_or(durable.hard_state);
                if let Some(first) = persist.entries.first() {
                    durable.entries.retain(|entry| entry.index < first.index);
                }
                durable.entries.extend(persist.entries);
                node.inputs.push(Input::Persisted(persist.seq));
            }
            Effect::SaveFormation(record) => {
                node.disk.formation = Some(record);
                node.inputs.push(Input::FormationSaved);
            }
            Effect::SavePairNotes(notes) => {
                node.disk.config.pair_notes = Some(notes);
                node.inputs.push(Input::PairNotesSaved(true));
            }
            Effect::Read(topic) => {
                if !node.filters.contains(&topic) {
                    node.filters.push(topic.clone());
                }
                if let Some(payload) = self.retained.get(&topic).cloned() {
                    self.deliver(place, &Publish::retained(topic, payload), true);
                }
            }
            Effect::Fence(peer, _) => {
                node.inputs.push(Input::Fenced(true));
                self.remove(self.nodes[self.place_of(peer.as_str())].settings.machine);
            }
            // The highest token marks a node's own requests.
            Effect::Done { token, result } if token.0 != u64::MAX => {
                node.program
                    .as_mut()
                    .expect("its caller")
                    .on_answer(result.ok());
            }
            Effect::Event(Event::Relinquish) => node.inputs.push(Input::Relinquished),
            _ => {}
        }
    }

    // The broker.

    fn reaches_broker(&self, place: usize) -> bool {
        let Node {
            has_session,
            settings,
            ..
        } = &self.nodes[place];
        *has_session && self.connects(settings.machine, self.broker)
    }

    fn connects(&self, a: usize, b: usize) -> bool {
        let walls = [Fault::Firewall(a, b), Fault::Firewall(b, a)];
        !self.off.contains(&a)
            && !self.off.contains(&b)
            && !walls.iter().any(|it| self.faults.contains(it))
    }

    fn send_to_broker(&mut self, from: usize, publish: &Publish) {
        if self.reaches_broker(from) {
            self.publish(from, publish);
        }
    }

    fn publish(&mut self, from: usize, publish: &Publish) {
        let forbids = |fault: &Fault| match *fault {
            Fault::MayNotWrite(node) => node == from,
            Fault::MayNotWriteTo(node, to) => {
                publish.topic.ends_with(&format!("/gw-{to}/gw-{node}"))
            }
            Fault::MayNotWriteFlag(node) => publish.topic.ends_with(&format!("/pair/gw-{node}")),
            _ => false,
        };
        if self.faults.iter().any(forbids) {
            return;
        }
        if publish.retain {
            self.retained
                .insert(publish.topic.clone(), publish.payload.clone());
        }
        (0..self.nodes.len()).for_each(|to| self.deliver(to, publish, false));
    }

    fn deliver(&mut self, to: usize, publish: &Publish, retained: bool) {
        let is_on = |end: String| publish.topic.ends_with(&end);
        let forbids = |fault: &Fault| match *fault {
            Fault::MayNotRead(node) => node == to,
            Fault::MayNotReadBroadcastsOf(node, of) => node == to && is_on(format!("/all/gw-{of}")),
            Fault::MayNotReadFlagOf(node, of) => node == to && is_on(format!("/pair/gw-{of}")),
            _ => false,
        };
        if self.reaches_broker(to) && !self.faults.iter().any(forbids) {
            self.nodes[to].receive(Link::FIRST, publish, retained);
        }
    }

    // Direct paths.

    fn has_path(&self, a: usize, b: usize) -> bool {
        let closed = [Fault::ClosedPort(a, b), Fault::ClosedPort(b, a)];
        self.connects(
            self.nodes[a].settings.machine,
            self.nodes[b].settings.machine,
        ) && !closed.iter().any(|it| self.faults.contains(it))
    }

    fn send_directly(&mut self, from: usize, publish: &Publish) {
        let is_probe = publish.topic.ends_with(&format!("/gw-{from}/gw-{from}"));
        for peer in self.nodes[from].peers.clone() {
            if self.has_path(from, peer) {
                // A node's probe goes to its peer and back.
                let to = if is_probe { from } else { peer };
                self.nodes[to].receive(Link::DIRECT, publish, false);
            }
        }
    }

    fn end_broken_connections(&mut self, place: usize) {
        if self.nodes[place].has_session && !self.reaches_broker(place) {
            let node = &mut self.nodes[place];
            node.has_session = false;
            node.inputs.push(Input::Disconnected(Link::FIRST));
            let will = node.replica.session_plan().will(LinkSession::first(1));
            self.publish(place, &will);
        }
        let peers = self.nodes[place].peers.iter();
        let (kept, lost): (Vec<usize>, Vec<usize>) =
            peers.partition(|it| self.has_path(place, **it));
        for peer in &lost {
            let will = self.nodes[*peer].replica.session_plan().will(DIRECT);
            self.nodes[place].receive(Link::DIRECT, &will, false);
        }
        if !lost.is_empty() {
            let node = &mut self.nodes[place];
            node.inputs
                .extend(kept.is_empty().then_some(Input::Disconnected(Link::DIRECT)));
            node.inputs.push(Input::DirectPeers(
                kept.iter().map(|it| name(*it).to_string()).collect(),
            ));
            node.peers = kept;
        }
    }
}

impl Node {
    fn start(
        settings: Settings,
        disk: Disk,
        peers: Vec<usize>,
        broker: usize,
        seed: [u8; 32],
        now: Time,
    ) -> Node {
        let Disk {
            config,
            formation,
            durable,
        } = disk.clone();
        let replica =
            Replica::new(config, formation.as_deref(), durable, seed, now).expect("it starts");
        let mut inputs = vec![Input::BrokerFound {
            link: Link::FIRST,
            addresses: vec!["broker".to_owned()],
            is_local: settings.machine == broker,
        }];
        if settings.has_direct {
            inputs.push(Input::DirectAddresses(vec![format!(
                "192.0.2.{}:7374",
                settings.machine
            )]));
            inputs.push(Input::DirectPeers(
                peers.iter().map(|it| name(*it).to_string()).collect(),
            ));
        }
        let sessions = [LinkSession::first(1)]
            .into_iter()
            .chain(peers.first().map(|_| DIRECT));
        inputs.extend(sessions.map(Input::Connected));
        Node {
            settings,
            disk,
            program: (!settings.is_witness).then(|| Program::new(replica.name().clone())),
            inputs,
            filters: replica.session_plan().subscriptions().to_vec(),
            replica,
            has_session: true,
            peers,
        }
    }

    fn receive(&mut self, over: Link, publish: &Publish, retained: bool) {
        if self.filters.iter().any(|it| matches(it, &publish.topic)) {
            self.inputs.push(Input::Received {
                over,
                topic: publish.topic.clone(),
                payload: publish.payload.clone(),
                retained,
            });
        }
    }
}
