//! The state machine of a client, which uses a cluster without being one of its nodes.
//!
//! A client discovers the cluster on the lobby topic and sends its requests to the leader. It holds
//! the cluster key and performs the same anti-replay handshake as a node, but it has no disk or
//! vote, and is not listed as present.
//!
//! `requests.rs` retries requests until their deadline. `watches.rs` and `feed.rs` receive the
//! changes of watched keys. `lineage.rs` notices when the cluster's state has been replaced.

mod feed;
mod lineage;
pub(crate) mod requests;
pub(crate) mod watches;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Incoming, Publish};
use protocol::channel::keys::{ClusterId, Incarnation, KeyRing, Nonces};
use protocol::channel::link::{Link, LinkSession};
use protocol::channel::refused::Refused;
use protocol::leader_record::LeaderRecord;
use protocol::name::{CLIENT_PREFIX, Name};
use protocol::state::{Cursor, KeyRange, Watched};
use protocol::topic::{Topic, Topics};
use protocol::wire::{
    Answer, Body, Chunk, ChunkRequest, Hello, Holds, NodeFacts, NodeStatus, Operation, Reading,
    RequestError, Save, SaveRequest, Stale, StaleRead, TakeOver, name,
};
use raft::{ClientId, Index, Term, Time};

use crate::client::requests::{Requests, Token};
use crate::client::watches::ClientWatches;

/// How soon a client asks all nodes again; doubled while the answers name no leader.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// How often that is doubled.
const MAX_UNHEARD: u32 = 3;

/// Whether what is published on this topic goes to a client, and not to a node.
pub fn is_for_client(topic: &str) -> bool {
    let receiver = topic.rsplit('/').nth(1);
    receiver.is_some_and(|name| name.starts_with(CLIENT_PREFIX))
}

/// Whether a client published what came on this topic.
pub fn is_from_client(topic: &str) -> bool {
    let sender = topic.rsplit('/').next();
    sender.is_some_and(|name| name.starts_with(CLIENT_PREFIX))
}

/// What happened.
#[derive(Clone, Debug)]
pub enum ClientInput {
    /// A session with the broker is up and subscribed.
    Connected,
    /// The session is gone.
    Disconnected,
    /// The brokers that there are sessions with all take packets of so many bytes.
    PacketLimit(usize),
    /// The broker delivered a message.
    Received {
        /// Its topic.
        topic: String,
        /// Its payload.
        payload: Bytes,
    },
    /// The caller wants something of the leader.
    Request {
        /// The caller's mark.
        token: Token,
        /// What it wants.
        operation: Operation,
        /// How long it will wait.
        timeout: Duration,
    },
    /// The caller wants to know of changes of the state.
    Watch {
        /// The caller's mark.
        token: Token,
        /// Of which keys.
        range: KeyRange,
        /// From where on.
        from: Cursor,
    },
    /// It no longer wants to.
    Unwatch(Token),
    /// The callers of these requests have gone. The requests end as if they had timed out.
    Cancel(std::collections::BTreeSet<Token>),
    /// Ask every node how it is.
    AskStatus,
    /// Ask one node, or every node, what its own copy says of a key.
    AskStale {
        /// The key.
        key: Bytes,
        /// Which node.
        node: Option<Name>,
    },
    /// Ask a node for a copy of its state.
    AskSnapshot {
        /// Which node.
        node: Name,
        /// The revision that the state must have reached.
        revision: u64,
    },
    /// Ask a node for a part of the copy.
    AskChunk {
        /// Which node.
        node: Name,
        /// Which copy.
        id: u64,
        /// From which byte on.
        offset: u64,
    },
    /// Tell a node of a pair to go on alone.
    TakeOver {
        /// The node.
        node: Name,
        /// Its process, as its status said.
        process: Incarnation,
        /// Its term, as its status said.
        term: Term,
    },
    /// The cluster keys changed: the first seals, all are accepted.
    SetKeys(KeyRing),
    /// It ends, and says so to the nodes.
    Leave,
    /// Time has passed.
    Tick,
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientEffect {
    /// Publish this.
    Publish(Publish),
    /// A request has come to an end.
    Done {
        /// The caller's mark.
        token: Token,
        /// What came of it.
        result: Result<Answer, RequestError>,
    },
    /// What a watch has seen; the caller asks again for what follows.
    Watched {
        /// The caller's mark.
        token: Token,
        /// What there is; never nothing.
        watched: Watched,
    },
    /// Tell the caller.
    Event(ClientEvent),
}

/// Something worth telling.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientEvent {
    /// Another cluster has replaced the client's, so earlier revisions and leases are void.
    NewHistory,
    /// A node said how it is.
    Status(NodeStatus),
    /// A node's whole answer. [`ClientEvent::Status`] follows.
    Facts(
        Box<NodeFacts>,
        Vec<crate::ConsumerStatus>,
        Box<crate::Prospects>,
    ),
    /// A node said what its own copy says of a key; it may be behind.
    Stale {
        /// Which node.
        node: Name,
        /// The key.
        key: Bytes,
        /// What it says.
        reading: Reading,
    },
    /// A node answered the question for a copy of its state.
    Save {
        /// Which node.
        node: Name,
        /// What it said.
        answer: Save,
    },
    /// A part of a copy.
    Chunk {
        /// Of which copy.
        id: u64,
        /// From which byte on.
        offset: u64,
        /// The bytes.
        data: Bytes,
    },
    /// A message was not taken.
    Refused {
        /// The topic it came on.
        topic: String,
        /// Why.
        reason: Refused,
    },
    /// A node answered whose cluster is not formed yet.
    NotFormed {
        /// The node that answered.
        node: Name,
        /// What it waits for: voters by name, or how many more nodes.
        missing: Vec<String>,
    },
}

/// What a client's session with the broker needs.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    name: Name,
    topics: Topics,
}

impl ClientPlan {
    /// The MQTT client id.
    pub fn client_id(&self, session: LinkSession) -> String {
        let LinkSession { link, epoch } = session;
        match link {
            Link::FIRST => format!("{}-{epoch}", self.name),
            link => format!("{}-{link}-{epoch}", self.name),
        }
    }

    /// The topic on which this client could speak to itself.
    pub fn own_topic(&self) -> String {
        self.topics.unicast(&self.name, &self.name)
    }

    /// What is sent to this client alone.
    pub fn subscription(&self) -> String {
        format!("{}/rpc/{}/+", self.topics.root(), self.name)
    }

    /// The retained hint at the leader: with it, a client finds a new leader without asking.
    pub fn leader_topic(&self) -> String {
        self.topics.leader()
    }
}

/// A client. Its module draws how it works.
pub struct Client {
    endpoint: Endpoint,
    requests: Requests,
    watches: ClientWatches,
    /// The only cluster that it may join; `None`: the first that answers.
    expected: Option<ClusterId>,
    lineage: lineage::Lineage,
    connected: bool,
    leader: Option<Name>,
    /// The term in which it last said that it leads.
    led_term: Option<u64>,
    ask_at: Time,
    asks_status: bool,
    /// How often in a row the client asked for the leader without an answer.
    unheard: u32,
    now: Time,
    effects: Vec<ClientEffect>,
}

impl Client {
    /// A client of `cluster`. `seed` must be unpredictable.
    ///
    /// # Errors
    /// When the prefix cannot stand in a topic.
    pub fn new(
        prefix: &str,
        cluster: &Name,
        ring: KeyRing,
        seed: [u8; 32],
        now: Time,
    ) -> Result<Client, protocol::topic::PrefixError> {
        let topics = Topics::new(prefix, cluster)?;
        let mut nonces = Nonces::new(&seed);
        let (key, incarnation) = nonces.draw_identity();
        let client = ClientId(nonces.draw());
        let name =
            Name::new(&format!("{CLIENT_PREFIX}{:016x}", nonces.draw())).expect("hex is a name");
        let watches = ClientWatches::new(nonces.draw());
        Ok(Client {
            endpoint: Endpoint::new(name, key, incarnation, topics, ring, nonces),
            requests: Requests::new(client),
            watches,
            expected: None,
            lineage: lineage::Lineage::default(),
            connected: false,
            leader: None,
            led_term: None,
            ask_at: now,
            asks_status: false,
            unheard: 0,
            now,
            effects: Vec::new(),
        })
    }

    /// Lets it join only this cluster, in which its caller holds leases already.
    pub fn expect_cluster(&mut self, id: ClusterId) {
        self.expected = Some(id);
    }

    /// The cluster that the client has joined.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.endpoint.cluster_id()
    }

    /// What each session with the broker needs.
    pub fn plan(&self) -> ClientPlan {
        let Endpoint { name, topics, .. } = &self.endpoint;
        ClientPlan {
            name: name.clone(),
            topics: topics.clone(),
        }
    }

    /// The leader, as far as the client has heard.
    pub fn leader(&self) -> Option<&Name> {
        self.leader.as_ref()
    }

    /// When to renew leases, if the leader gathers keep-alives.
    pub fn gatherings(&self) -> Option<protocol::wire::Gatherings> {
        self.requests.gatherings()
    }

    /// Whether a frame of any node has come, so that an answer is probably on its way.
    pub fn has_heard_a_node(&self) -> bool {
        !self.endpoint.peers.is_empty()
    }

    /// Takes what has happened by `now` and returns what is to be done, in order.
    pub fn step(
        &mut self,
        inputs: impl IntoIterator<Item = ClientInput>,
        now: Time,
    ) -> Vec<ClientEffect> {
        self.now = self.now.max(now);
        for input in inputs {
            self.take(input);
        }
        self.settle();
        std::mem::take(&mut self.effects)
    }

    /// When to step with [`ClientInput::Tick`] if nothing happens before.
    pub fn next_deadline(&self) -> Option<Time> {
        let ask = (self.connected && self.wants_nodes()).then_some(self.ask_at);
        // What cannot be sent yet is due no earlier than it is given up.
        let requests = match self.connected && self.knows_leader() {
            true => self.requests.deadline(),
            false => self.requests.expiry(),
        };
        let watches = (self.connected && self.knows_leader())
            .then(|| self.watches.deadline())
            .flatten();
        [ask, requests, watches].into_iter().flatten().min()
    }

    fn knows_leader(&self) -> bool {
        self.leader.is_some() && self.endpoint.has_joined() && self.requests.may_begin()
    }

    fn take(&mut self, input: ClientInput) {
        match input {
            ClientInput::Connected => {
                self.connected = true;
                self.unheard = 0;
                self.ask_at = self.now;
                // What was heard may have been answered while nothing could be.
                self.watches.ask_again(self.now);
            }
            ClientInput::Disconnected => self.connected = false,
            ClientInput::PacketLimit(bytes) => self.endpoint.set_takes(bytes),
            ClientInput::Received { topic, payload } => {
                if let Err(reason) = self.on_received(&topic, &payload) {
                    self.event(ClientEvent::Refused { topic, reason });
                }
            }
            ClientInput::Request {
                token,
                operation,
                timeout,
            } => {
                if let Err(error) = self.requests.submit(token, operation, timeout, self.now) {
                    self.effects.push(ClientEffect::Done {
                        token,
                        result: Err(error),
                    });
                }
            }
            ClientInput::Watch { token, range, from } => {
                if let Some(watched) = self.watches.ask(token, range, from, self.now) {
                    self.effects.push(ClientEffect::Watched { token, watched });
                }
            }
            ClientInput::Cancel(tokens) => self.requests.cancel(&tokens, self.now),
            ClientInput::Unwatch(token) => self.watches.forget(token),
            ClientInput::AskStatus => {
                self.asks_status = true;
                self.ask_at = self.now;
            }
            ClientInput::AskStale { key, node } => {
                let read = Body::StaleRead(StaleRead { key });
                match node {
                    Some(node) => self.endpoint.send_in_lobby(&node, &read),
                    None => self.endpoint.broadcast_in_lobby(&read),
                }
            }
            ClientInput::AskSnapshot { node, revision } => {
                let request = Body::SaveRequest(SaveRequest { revision });
                self.endpoint.send(&node, &request);
            }
            ClientInput::AskChunk { node, id, offset } => {
                let request = Body::ChunkRequest(ChunkRequest { id, offset });
                self.endpoint.send(&node, &request);
            }
            ClientInput::TakeOver {
                node,
                process,
                term,
            } => {
                let incarnation = process.0;
                let order = Body::TakeOver(TakeOver { incarnation, term });
                self.endpoint.send_in_lobby(&node, &order);
            }
            ClientInput::SetKeys(ring) => self.endpoint.set_ring(ring),
            ClientInput::Leave => self.endpoint.say_goodbye(),
            ClientInput::Tick => {}
        }
    }

    fn on_received(&mut self, topic: &str, payload: &Bytes) -> Result<(), Refused> {
        if topic == self.endpoint.topics.leader() {
            self.on_leader_hint(payload);
            return Ok(());
        }
        let topic = self.endpoint.topics.parse(topic).ok_or(Refused::Topic)?;
        if matches!(topic, Topic::Status { .. }) {
            return Ok(()); // For the caller that subscribed to it; not ours to judge.
        }
        for incoming in self.endpoint.receive(&topic, payload, self.now)? {
            self.on_incoming(incoming)?;
        }
        for (name, ..) in self.endpoint.take_admitted() {
            // The leader had to admit us first, and has not kept our requests.
            if self.leader.as_ref() == Some(&name) {
                self.requests.on_new_leader(self.now);
                self.watches.ask_again(self.now);
            }
        }
        Ok(())
    }

    /// The leader says so for all MQTT clients. It is a hint which node to ask and nothing more: a node that
    /// does not lead names the one that does. Before the first answer of a node it may be long outdated.
    fn on_leader_hint(&mut self, payload: &[u8]) {
        let Some(record) = LeaderRecord::parse(payload) else {
            return;
        };
        let (leader, term) = (record.leader.clone(), record.term.map(|term| term.0));
        self.note_hint(record);
        if let Some(leader) = leader
            && self.endpoint.has_joined()
        {
            let is_same = self.leader.as_ref() == Some(&leader);
            if !is_same && term < self.led_term {
                return; // A leader that was replaced while it was cut off.
            }
            let before = std::mem::replace(&mut self.led_term, term);
            self.turn_to(Some(leader));
            if is_same && before != term {
                // Perhaps as another process, which knows nothing of what the one before it was asked.
                self.requests.on_new_leader(self.now);
                self.watches.ask_again(self.now);
            }
        }
    }

    fn on_incoming(&mut self, incoming: Incoming) -> Result<(), Refused> {
        let Incoming {
            from,
            key,
            lobby,
            body,
            ..
        } = incoming;
        match (body, lobby) {
            (Body::Hello(hello), true) => self.on_hello(from, hello),
            (Body::Status(status, pair, direct_peers, report, consumers, prospects), _) => {
                if status.node == from.as_str() {
                    self.event(ClientEvent::Facts(
                        Box::new(NodeFacts {
                            status: status.clone(),
                            pair,
                            direct_peers,
                            report: report.map(|report| *report),
                        }),
                        consumers.unwrap_or_default(),
                        prospects.unwrap_or_default(),
                    ));
                }
                self.on_status(from, status);
            }
            (Body::Stale(Stale { key, reading }), _) => {
                self.event(ClientEvent::Stale {
                    node: from,
                    key,
                    reading,
                });
            }
            (Body::Reply(reply), false) => {
                let has_namesake = self.endpoint.peers.has_namesake(&reply.answer, &from, key);
                self.requests
                    .answered_by(reply.number, &from, key, has_namesake);
                if let Answer::NotLeader(leader) = &reply.answer {
                    let leader = leader.as_deref().and_then(name);
                    self.turn_to(leader.filter(|leader| *leader != from));
                }
                if let Some((token, result)) = self.requests.on_reply(reply, self.now) {
                    self.effects.push(ClientEffect::Done { token, result });
                }
            }
            (Body::Watched(reply), false) => {
                let told = self.watches.on_reply(reply, self.now).into_iter();
                let told = told.map(|(token, watched)| ClientEffect::Watched { token, watched });
                self.effects.extend(told);
            }
            (Body::Save(answer), false) => {
                self.event(ClientEvent::Save { node: from, answer });
            }
            (Body::Chunk(Chunk { id, offset, data }), false) => {
                self.event(ClientEvent::Chunk { id, offset, data });
            }
            _ => return Err(Refused::Misplaced),
        }
        Ok(())
    }

    fn on_hello(&mut self, from: Name, hello: Hello) {
        let Holds::Formed(formation) = &hello.holds else {
            let missing = missing(&hello);
            return self.event(ClientEvent::NotFormed {
                node: from,
                missing,
            });
        };
        let id = ClusterId::new(self.endpoint.topics.root(), Some(&formation.digest()));
        if !self.endpoint.has_joined() && self.expected.is_none_or(|expected| expected == id) {
            self.endpoint.join(formation);
        }
        self.consider_moving(id, formation, &hello);
    }

    fn on_status(&mut self, from: Name, status: NodeStatus) {
        if status.node == from.as_str() {
            self.requests.learn(Index(status.commit_index));
        }
        if let Some(leader) = status.leader.as_deref().and_then(name) {
            self.turn_to(Some(leader));
        }
        if status.node == from.as_str() {
            self.event(ClientEvent::Status(status));
        }
    }

    fn turn_to(&mut self, leader: Option<Name>) {
        if leader != self.leader {
            let before = std::mem::replace(&mut self.leader, leader);
            self.unheard = 0;
            let ended = self.watches.turn(self.now);
            for (before, request) in before.iter().cycle().zip(ended) {
                self.endpoint.send(before, &Body::Watch(request));
            }
            if self.leader.is_some() {
                self.requests.on_new_leader(self.now);
            }
        }
    }

    fn wants_nodes(&self) -> bool {
        self.asks_status || !self.knows_leader()
    }

    fn settle(&mut self) {
        for (token, error) in self.requests.expire(self.now) {
            self.effects.push(ClientEffect::Done {
                token,
                result: Err(error),
            });
        }
        if self.connected {
            self.ask();
            self.send_requests();
        }
        for publish in self.endpoint.take_out() {
            self.effects.push(ClientEffect::Publish(publish));
        }
    }

    /// Asks all nodes for a hello and a status: the hello brings the cluster's id, the status its leader.
    fn ask(&mut self) {
        if !self.wants_nodes() || self.now < self.ask_at {
            return;
        }
        self.ask_at = self.now + ASK_INTERVAL.saturating_mul(1 << self.unheard.min(MAX_UNHEARD));
        self.unheard = match self.knows_leader() {
            true => 0,
            false => self.unheard + 1,
        };
        self.asks_status = false;
        if !self.endpoint.has_joined() || self.seeks_other_cluster() {
            let hello = Hello {
                question: true,
                holds: Holds::Nothing,
                voters: Vec::new(),
                settings: raft::Settings::default(),
                heard: BTreeMap::new(),
                expect: None,
                witness: false,
                auto: false,
                standing: None,
                keys_on: Vec::new(),
                report: None,
            };
            self.endpoint.broadcast_in_lobby(&Body::Hello(hello));
        }
        self.endpoint.broadcast_in_lobby(&Body::StatusRequest);
    }

    fn send_requests(&mut self) {
        let Some(leader) = self.leader.clone().filter(|_| self.knows_leader()) else {
            return;
        };
        let (watches, unheard) = self.watches.due(self.now);
        for request in watches {
            self.endpoint.send(&leader, &Body::Watch(request));
        }
        let due = self.requests.due(self.now);
        let resent = due
            .iter()
            .any(|request| self.requests.was_sent_before(request.number));
        for request in due {
            self.endpoint.send(&leader, &Body::Request(request));
        }
        if resent || unheard {
            // No answer: another node may lead by now.
            self.asks_status = true;
        }
    }

    fn event(&mut self, event: ClientEvent) {
        self.effects.push(ClientEffect::Event(event));
    }
}

/// The nodes that the sender of a hello waits for.
pub(crate) fn missing(hello: &Hello) -> Vec<String> {
    if let Some(expect) = hello.expect {
        let more = (expect as usize).saturating_sub(hello.heard.len());
        let nodes = format!("{more} more of {expect} nodes");
        return Vec::from_iter((more > 0).then_some(nodes));
    }
    let unheard = |voter: &&String| !hello.heard.contains_key(*voter);
    hello.voters.iter().filter(unheard).cloned().collect()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Formation, WatchReply};
    use raft::NodeKey;

    use super::*;

    /// A node had heard the question, and its answer went to a session that was gone: the next session
    /// asks again, rather than when the node's time to hold the question is over.
    #[test]
    fn a_client_that_reconnects_asks_again_for_what_it_watches() {
        let name = |text: &str| Name::new(text).expect("a name");
        let mut now = Time(0);
        let client = Client::new("raft", &name("plant-a"), KeyRing::from(None), [1; 32], now);
        let mut client = client.expect("a prefix");
        client.endpoint.join(&Formation::new(
            BTreeMap::from([(NodeKey(1), "gw-1".to_owned())]),
            raft::Settings::default(),
        ));
        client.requests.learn(Index(1));
        client.leader = Some(name("gw-1"));
        let watch = ClientInput::Watch {
            token: Token(1),
            range: KeyRange::Prefix(Bytes::new()),
            from: Cursor::from(1),
        };
        assert_eq!(client.step([ClientInput::Connected, watch], now).len(), 1);
        let heard = WatchReply {
            id: 1,
            from: Cursor::from(1),
            watched: Watched::Events {
                events: Vec::new(),
                next: Cursor::from(1),
            },
            pushes: true,
        };
        assert_eq!(client.watches.on_reply(heard.clone(), now), []);
        now = now + Duration::from_secs(5);
        assert_eq!(client.step([ClientInput::Disconnected], now), []);
        assert_eq!(client.step([ClientInput::Connected], now).len(), 1);
        // Also where a late answer comes in the same step.
        client.watches.ask_again(now);
        assert_eq!(client.watches.on_reply(heard, now), []);
        assert_eq!(client.step([ClientInput::Tick], now).len(), 1);
    }
}
