//! The rules of a hub, without I/O: who hears which message, and when another node counts as connected.
//!
//! Two hubs tell each other the rest as messages on topics that begin with `$`:
//!
//! | topic | payload |
//! |---|---|
//! | `$hello` | node id, process, its age in milliseconds, its name; follows the first subscriptions |
//! | `$will/TOPIC` | the message that the other node gets when this process's last connection ends |
//! | `$echo`, `$echoed` | a message of a node to itself, there and back |
//! | `$proof` | the login's proof again, after the keys have changed |

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use litemap::LiteMap;
use rumqttc_v4::mqttbytes::QoS;
use rumqttc_v4::mqttbytes::v4::Packet;
use tokio::sync::Notify;

use super::login::{Login, Pass, Role};
use super::packets::{self, Violation};
use crate::codec::encode_v311;
use crate::link::{is_topic, is_topic_filter};

/// The topic on which a client is told, once it has subscribed, how long a session with the node's broker may take to
/// come up: milliseconds in four bytes, and 0 while the node has none itself.
pub const BROKER_WAIT: &str = "$broker";
const HELLO: &str = "$hello";
const WILL: &str = "$will/";
const ECHO: &str = "$echo";
const ECHOED: &str = "$echoed";
const PROOF: &str = "$proof";

/// Further connections of each kind are closed.
const MAX_CLIENTS: usize = 256;
const MAX_NODES: usize = 128;

/// The filters of a client, and of a hub with all its clients. One more ends the connection.
const MAX_CLIENT_FILTERS: usize = 8;
const MAX_NODE_FILTERS: usize = (MAX_CLIENTS + 1) * MAX_CLIENT_FILTERS;
const MAX_NAME: usize = 1_024;

/// With so many bytes waiting for a connection, messages to it are dropped. Those in the background go first, so that
/// little stands before a heartbeat. At twice the limit the connection ends.
pub(super) const MAX_WAITING: usize = 4 << 20;
const MAX_BACKGROUND: usize = 1 << 20;

/// With so many bytes waiting for the node, no connection is read.
const MAX_INBOUND: usize = 4 << 20;
const EVENT_OVERHEAD: usize = 256;

/// The node of a hub.
#[derive(Clone, Debug)]
pub struct HubSetup {
    /// The cluster's topics and keys.
    pub pass: Pass,
    /// The node itself.
    pub node: Peer,
    /// The topic filters that it subscribes to. It does not hear its own messages on them.
    pub subscriptions: Vec<String>,
    /// A message of the node on this topic comes back to it from each other hub, as it would from a broker.
    pub own_topic: String,
    /// The branch of the cluster's topics that is for a broker alone, with its last `/`.
    pub forbidden: String,
}

/// The process of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// Its node id.
    pub id: [u8; 16],
    /// The incarnation, which differs between processes with this id.
    pub process: [u8; 16],
}

/// An event of a hub for its node. Events keep their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubEvent {
    /// A connection with another node is ready, perhaps beside an older one. Earlier messages did not go there.
    Joined {
        /// The other node.
        peer: Peer,
        /// Its address.
        remote: Option<IpAddr>,
        /// Whether its hub was started before this one.
        is_older: bool,
    },
    /// The last connection with this process has ended. Its will came before.
    Left(Peer),
    /// A message for the node.
    Message {
        /// Its topic.
        topic: String,
        /// Its payload.
        payload: Bytes,
    },
}

/// Identifies a connection; later ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number(u64);

pub(super) struct Connection {
    login: Login,
    remote: Option<IpAddr>,
    /// This hub's age when the connection began.
    age: Duration,
    /// A client's keep-alive, once it has sent CONNECT.
    pub(super) keep_alive: Option<Duration>,
    /// The other node, once it has said hello.
    pub(super) peer: Option<Peer>,
    will: Option<(String, Bytes)>,
    filters: BTreeSet<String>,
    pub(super) waiting: BytesMut,
    /// The connection is to end, once what waits has been written.
    pub(super) is_closing: bool,
    /// Notified when either of the two above has changed.
    pub(super) news: Arc<Notify>,
}

impl Connection {
    pub(super) fn send(&mut self, packet: &Packet) {
        if self.waiting.len() > 2 * MAX_WAITING {
            return self.close();
        }
        // Only a topic that is too long cannot be encoded.
        let _ = encode_v311(packet, &mut self.waiting);
        self.news.notify_one();
    }

    fn close(&mut self) {
        self.is_closing = true;
        self.news.notify_one();
    }

    fn is_node(&self) -> bool {
        self.login.role == Role::Node
    }

    fn process(&self) -> Option<[u8; 16]> {
        self.peer.as_ref().map(|peer| peer.process)
    }
}

pub(super) struct Router {
    setup: HubSetup,
    pub(super) connections: LiteMap<Number, Connection>,
    last: u64,
    /// The filters of the node and its clients, with how many of them have each.
    pub(super) wanted: BTreeMap<String, usize>,
    will: Option<Packet>,
    pub(super) broker_wait: Duration,
    events: VecDeque<HubEvent>,
    inbound: usize,
    is_closed: bool,
}

impl Router {
    pub(super) fn new(setup: HubSetup) -> Router {
        let wanted = setup.subscriptions.iter().map(|filter| (filter.clone(), 1));
        Router {
            wanted: wanted.collect(),
            setup,
            connections: LiteMap::new(),
            last: 0,
            will: None,
            broker_wait: Duration::ZERO,
            events: VecDeque::new(),
            inbound: 0,
            is_closed: false,
        }
    }

    // The node.

    /// Publishes a message of the node. False if nothing here wants it.
    pub(super) fn publish(&mut self, topic: &str, payload: &Bytes, in_background: bool) -> bool {
        if !self.is_allowed(topic) {
            return false;
        }
        if topic == self.setup.own_topic {
            self.tell_nodes(&packets::publish(ECHO, payload.clone()));
        }
        let room = if in_background {
            MAX_BACKGROUND
        } else {
            MAX_WAITING
        };
        self.pass_on(topic, payload, room, true)
    }

    pub(super) fn set_will(&mut self, topic: &str, payload: Bytes) {
        let will = packets::publish(&format!("{WILL}{topic}"), payload);
        self.tell_nodes(&will);
        self.will = Some(will);
    }

    /// Ends the connections that rest on a key that is gone, and proves the key in use to the other nodes.
    pub(super) fn on_new_keys(&mut self) {
        let pass = &self.setup.pass;
        for (_, connection) in &mut self.connections {
            if !connection.login.holds(pass) {
                connection.close();
            } else if connection.is_node() {
                let proof = Bytes::copy_from_slice(&connection.login.prove(pass));
                connection.send(&packets::publish(PROOF, proof));
            }
        }
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.connections.iter_mut().for_each(|(_, it)| it.close());
    }

    pub(super) fn next_event(&mut self) -> Option<HubEvent> {
        let event = self.events.pop_front()?;
        self.inbound -= weight(&event);
        Some(event)
    }

    pub(super) fn is_congested(&self) -> bool {
        self.inbound > MAX_INBOUND && !self.is_closed
    }

    // Connections.

    /// Takes a connection that has logged in, when the hub has this age; `None` if there is no room for it.
    pub(super) fn open(
        &mut self,
        login: Login,
        remote: Option<IpAddr>,
        age: Duration,
    ) -> Option<Number> {
        let most = match login.role {
            Role::Client => MAX_CLIENTS,
            Role::Node => MAX_NODES,
        };
        let alike = self
            .connections
            .values()
            .filter(|it| it.login.role == login.role);
        if self.is_closed || alike.count() >= most {
            return None;
        }
        let mut connection = Connection {
            login,
            remote,
            age,
            keep_alive: None,
            peer: None,
            will: None,
            filters: BTreeSet::new(),
            waiting: BytesMut::new(),
            is_closing: false,
            news: Arc::default(),
        };
        if connection.is_node() {
            let subscriptions = self.wanted.keys().map(|filter| packets::subscribe(filter));
            let first = subscriptions
                .chain(self.will.clone())
                .chain([self.hello(age)]);
            first.for_each(|packet| connection.send(&packet));
        }
        self.last += 1;
        self.connections.insert(Number(self.last), connection);
        Some(Number(self.last))
    }

    fn hello(&self, age: Duration) -> Packet {
        let Peer { name, id, process } = &self.setup.node;
        let mut hello = BytesMut::from(&[*id, *process].concat()[..]);
        hello.put_u64(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        hello.put_slice(name.as_bytes());
        packets::publish(HELLO, hello.freeze())
    }

    /// A connection has ended.
    pub(super) fn remove(&mut self, number: Number) {
        let Some(ended) = self.connections.remove(&number) else {
            return;
        };
        if !ended.is_node() {
            return ended.filters.iter().for_each(|filter| self.unwant(filter));
        }
        let mut others = self.connections.values();
        let is_last = !others.any(|other| other.process() == ended.process());
        let is_other = |peer: &Peer| peer.process != self.setup.node.process;
        if let Some(peer) = ended.peer.filter(|peer| is_last && is_other(peer)) {
            if let Some((topic, payload)) = ended.will {
                self.tell(HubEvent::Message { topic, payload });
            }
            self.tell(HubEvent::Left(peer));
        }
    }

    /// Takes all whole packets from the front of `bytes`.
    pub(super) fn receive(
        &mut self,
        number: Number,
        bytes: &mut BytesMut,
    ) -> Result<(), Violation> {
        while let Some(packet) = packets::read(bytes)? {
            let connection = self.connection(number)?;
            match packet {
                _ if connection.is_closing => {}
                Packet::PingReq => connection.send(&Packet::PingResp),
                packet if connection.is_node() => self.on_packet_of_node(number, packet)?,
                packet => self.on_packet_of_client(number, packet)?,
            }
        }
        Ok(())
    }

    fn connection(&mut self, number: Number) -> Result<&mut Connection, Violation> {
        self.connections.get_mut(&number).ok_or(Violation)
    }

    fn on_packet_of_client(&mut self, number: Number, packet: Packet) -> Result<(), Violation> {
        let wait = u32::try_from(self.broker_wait.as_millis()).unwrap_or(u32::MAX);
        let client = self.connection(number)?;
        match (packet, client.keep_alive) {
            (Packet::Connect(connect), None) => {
                client.keep_alive = Some(Duration::from_secs(connect.keep_alive.into()));
                client.send(&packets::connected());
            }
            (Packet::Subscribe(subscribe), Some(_)) => {
                client.send(&packets::subscribed(
                    subscribe.pkid,
                    subscribe.filters.len(),
                ));
                client.send(&packets::publish(
                    BROKER_WAIT,
                    wait.to_be_bytes().to_vec().into(),
                ));
                for filter in subscribe.filters {
                    if self.add_filter(number, &filter.path, MAX_CLIENT_FILTERS)? {
                        self.want(filter.path);
                    }
                }
            }
            (Packet::Publish(publish), Some(_)) if publish.qos == QoS::AtMostOnce => {
                self.on_message(text(&publish.topic)?, &publish.payload, true)?;
            }
            _ => return Err(Violation),
        }
        Ok(())
    }

    fn on_packet_of_node(&mut self, number: Number, packet: Packet) -> Result<(), Violation> {
        match packet {
            Packet::Subscribe(subscribe) => {
                for filter in subscribe.filters {
                    self.add_filter(number, &filter.path, MAX_NODE_FILTERS)?;
                }
            }
            Packet::Unsubscribe(unsubscribe) => {
                let filters = &mut self.connection(number)?.filters;
                filters.retain(|filter| !unsubscribe.topics.contains(filter));
            }
            Packet::Publish(publish) => match text(&publish.topic)? {
                topic if topic.starts_with('$') && !self.is_of_cluster(topic) => {
                    self.on_notice(number, topic, publish.payload)?
                }
                _ if self.connection(number)?.peer.is_none() => return Err(Violation),
                topic => self.on_message(topic, &publish.payload, false)?,
            },
            Packet::PingResp => {}
            _ => return Err(Violation),
        }
        Ok(())
    }

    /// Takes what the other hub says to this one. An unknown topic is of a later release, and is skipped.
    fn on_notice(&mut self, number: Number, topic: &str, payload: Bytes) -> Result<(), Violation> {
        let will = topic
            .strip_prefix(WILL)
            .filter(|topic| self.is_allowed(topic));
        let connection = self.connections.get_mut(&number).ok_or(Violation)?;
        match topic {
            HELLO => return self.on_hello(number, &payload),
            ECHO if connection.waiting.len() < MAX_WAITING => {
                connection.send(&packets::publish(ECHOED, payload));
            }
            ECHOED => {
                let topic = self.setup.own_topic.clone();
                self.tell(HubEvent::Message { topic, payload });
            }
            PROOF => {
                let proof = payload[..].try_into().map_err(|_| Violation)?;
                connection.login.take_proof(&self.setup.pass, proof);
            }
            _ => {
                if let Some(topic) = will {
                    // A copy, or the will would keep the whole read buffer.
                    connection.will = Some((topic.to_owned(), Bytes::copy_from_slice(&payload)));
                }
            }
        }
        Ok(())
    }

    fn on_hello(&mut self, number: Number, hello: &[u8]) -> Result<(), Violation> {
        let (id, rest) = hello.split_first_chunk().ok_or(Violation)?;
        let (process, mut rest) = rest.split_first_chunk().ok_or(Violation)?;
        let age = Duration::from_millis(rest.try_get_u64().map_err(|_| Violation)?);
        let peer = Peer {
            name: text(rest)?.to_owned(),
            id: *id,
            process: *process,
        };
        let is_itself = peer.process == self.setup.node.process;
        let connection = self.connection(number)?;
        if connection.peer.is_some() || peer.name.len() > MAX_NAME {
            return Err(Violation);
        }
        connection.peer = Some(peer.clone());
        let (remote, is_older) = (connection.remote, age > connection.age);
        match is_itself {
            true => connection.close(),
            false => self.tell(HubEvent::Joined {
                peer,
                remote,
                is_older,
            }),
        }
        Ok(())
    }

    // Subscriptions.

    /// False if the connection had the filter already.
    fn add_filter(&mut self, number: Number, filter: &str, most: usize) -> Result<bool, Violation> {
        let is_valid =
            self.is_of_cluster(filter) && is_topic_filter(filter) && filter.len() <= MAX_NAME;
        let filters = &mut self.connection(number)?.filters;
        match is_valid && filters.len() < most {
            true => Ok(filters.insert(filter.to_owned())),
            false => Err(Violation),
        }
    }

    fn want(&mut self, filter: String) {
        if !self.wanted.contains_key(&filter) {
            self.tell_nodes(&packets::subscribe(&filter));
        }
        *self.wanted.entry(filter).or_default() += 1;
    }

    fn unwant(&mut self, filter: &str) {
        match self.wanted.get_mut(filter) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.wanted.remove(filter);
                self.tell_nodes(&packets::unsubscribe(filter));
            }
        }
    }

    // Messages.

    fn is_of_cluster(&self, topic: &str) -> bool {
        let below = topic.strip_prefix(&self.setup.pass.root);
        below.is_some_and(|below| below.starts_with('/'))
    }

    fn is_allowed(&self, topic: &str) -> bool {
        self.is_of_cluster(topic) && is_topic(topic) && !topic.starts_with(&self.setup.forbidden)
    }

    fn on_message(
        &mut self,
        topic: &str,
        payload: &Bytes,
        is_of_client: bool,
    ) -> Result<(), Violation> {
        if !self.is_allowed(topic) {
            return Err(Violation);
        }
        let mut own = self.setup.subscriptions.iter();
        if own.any(|filter| crate::topic_matches(topic, filter)) {
            // A copy, or what the node keeps of it would keep the whole read buffer.
            let (topic, payload) = (topic.to_owned(), Bytes::copy_from_slice(payload));
            self.tell(HubEvent::Message { topic, payload });
        }
        self.pass_on(topic, payload, MAX_BACKGROUND, is_of_client);
        Ok(())
    }

    /// Sends a message to the clients that want it, and perhaps to the nodes. A node gets it once for each of its
    /// addresses, on the newest connection: an older one may have died unnoticed.
    fn pass_on(&mut self, topic: &str, payload: &Bytes, room: usize, to_nodes: bool) -> bool {
        let (mut packet, mut served) = (None, Vec::new());
        for (_, connection) in self.connections.iter_mut().rev() {
            if connection.is_closing {
                continue;
            }
            if connection.is_node() {
                let way = (connection.process(), connection.remote);
                if !to_nodes || way.0.is_none() || served.contains(&way) {
                    continue;
                }
                served.push(way);
            }
            let mut filters = connection.filters.iter();
            if connection.waiting.len() < room
                && filters.any(|filter| crate::topic_matches(topic, filter))
            {
                connection
                    .send(packet.get_or_insert_with(|| packets::publish(topic, payload.clone())));
            }
        }
        packet.is_some()
    }

    fn tell_nodes(&mut self, packet: &Packet) {
        let nodes = self.connections.iter_mut().filter(|(_, it)| it.is_node());
        nodes.for_each(|(_, node)| node.send(packet));
    }

    fn tell(&mut self, event: HubEvent) {
        self.inbound += weight(&event);
        self.events.push_back(event);
    }
}

fn weight(event: &HubEvent) -> usize {
    match event {
        HubEvent::Message { topic, payload } => EVENT_OVERHEAD + topic.len() + payload.len(),
        HubEvent::Joined { .. } | HubEvent::Left(_) => EVENT_OVERHEAD,
    }
}

fn text(bytes: &[u8]) -> Result<&str, Violation> {
    std::str::from_utf8(bytes).map_err(|_| Violation)
}
