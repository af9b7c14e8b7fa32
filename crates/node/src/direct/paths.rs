//! All direct connections of a node as one link of the pure node, [`Link::DIRECT`].
//!
//! The link is up while another node is connected, and always on a node that has no broker. Each new connection begins
//! a new session: the node then publishes its birth again, which no hub retains, and the will that another node may have
//! seen no longer names the session in use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use litemap::LiteMap;
use mqtt::direct::{Hub, HubEvent, HubSetup, Listener, Peer};
use raft::NodeKey;
use replica::{
    Announced, Input, KeyRing, Link, LinkSession, Name, Publish, Replica, SessionPlan, Topics,
};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::{Instant, timeout};

use super::book::{self, Book, Entry};
use super::calling::{call_given, call_learned};
use super::listening::{Listening, Port};
use super::pass::{SharedKeys, local_names};
use super::setting::Setting;
use crate::boxed::{boxed, unblock};
use crate::error::{Error, Result};
use crate::log::Log;

/// How long a client waits for its session with the broker when it has one with this node: this long, and so many round
/// trips. Nodes without a direct path hear it only there.
const BROKER_WAIT: Duration = Duration::from_millis(250);
const BROKER_WAIT_ROUND_TRIPS: u32 = 8;

/// How often nodes are forgotten that are neither members nor connected, if they were so the time before too.
const FORGET_INTERVAL: Duration = Duration::from_mins(10);

/// A call takes three round trips.
const CALL_TIME: Duration = Duration::from_secs(8);

/// How long the end of the node waits for its connections and its file.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// The node that the paths are for.
pub(crate) struct Owner<'a> {
    pub(crate) name: &'a Name,
    pub(crate) key: NodeKey,
    /// The node id that this process had before, whose addresses it needs to join its new cluster without a broker.
    pub(crate) former: Option<NodeKey>,
    pub(crate) topics: &'a Topics,
    pub(crate) ring: &'a KeyRing,
    pub(crate) data_dir: &'a Path,
}

/// Direct paths whose port is open, and that have not begun.
pub(crate) struct Prepared {
    setting: Setting,
    setup: HubSetup,
    keys: SharedKeys,
    book: Book,
    port: Option<Port>,
    data_dir: PathBuf,
}

impl Prepared {
    /// # Errors
    /// When the port cannot be opened.
    pub(crate) async fn new(
        setting: Setting,
        owner: Owner<'_>,
        replica: &Replica,
    ) -> Result<Prepared> {
        let (plan, keys) = (replica.session_plan(), SharedKeys::new(owner.ring.clone()));
        let setup = HubSetup {
            pass: keys.pass(owner.topics.root()),
            node: Peer {
                name: owner.name.to_string(),
                id: owner.key.to_bytes(),
                process: replica.incarnation().0,
            },
            subscriptions: plan.subscriptions().into(),
            own_topic: plan.own_topic(),
            forbidden: owner.topics.flags(),
        };
        let (data_dir, writer) = (owner.data_dir.to_owned(), owner.former.unwrap_or(owner.key));
        let reading = unblock(move || (Book::read(&data_dir, writer), data_dir));
        let (mut book, data_dir) = reading.await.map_err(|_| Error::Closed)?;
        book.owner = owner.key;
        book.nodes.retain(|_, _| !setting.is_local_only);
        let port = setting.listen.map(|address| Port::open(address, book.port));
        Ok(Prepared {
            port: port.transpose()?,
            setting,
            setup,
            keys,
            book,
            data_dir,
        })
    }

    /// Begins to listen and to call.
    pub(crate) fn begin(self, plan: SessionPlan, log: Log) -> DirectPaths {
        let Prepared {
            setting,
            setup,
            keys,
            book,
            port,
            data_dir,
        } = self;
        let mut options = setting.mqtt.first();
        options.connect_timeout = CALL_TIME;
        let (name, own_topic) = (setup.node.name.clone(), setup.own_topic.clone());
        let names = local_names(&setting.mqtt, &setup.pass.root);
        let hub = Hub::new(setup, options.keep_alive);
        let mut tasks = JoinSet::new();
        for listener in names.iter().filter_map(|name| Listener::local(name)) {
            tasks.spawn(boxed(hub.clone().listen(listener)));
        }
        for mut given in setting.mqtt.nodes().cloned() {
            given.connect_timeout = CALL_TIME;
            tasks.spawn(boxed(call_given(hub.clone(), given, log.clone())));
        }
        let (state, mut listening) = watch::channel(Listening::default());
        if !setting.is_local_only {
            listening.mark_changed();
        }
        if let Some(port) = port {
            let serving = port.serve(hub.clone(), setting.clone(), state.clone(), log.clone());
            tasks.spawn(boxed(serving));
        }
        let (book, mut changes) = watch::channel(book);
        // Its owner may be new.
        if !setting.is_local_only {
            changes.mark_changed();
        }
        let mut paths = DirectPaths {
            has_broker: setting.mqtt.nodes().count() < setting.mqtt.brokers.len(),
            writer: mqtt::rt::spawn(boxed(book::keep(data_dir, changes, log.clone()))),
            listening: (state, listening),
            hub,
            name,
            own_topic,
            keys,
            plan,
            setting,
            options,
            book,
            tasks,
            calls: LiteMap::new(),
            peers: LiteMap::new(),
            are_peers_new: true,
            reached_broker: false,
            epoch: 0,
            is_up: false,
            inputs: Vec::new(),
            strays: (Instant::now(), Vec::new()),
            log,
        };
        paths.call_nodes();
        if !paths.has_broker {
            paths.begin_session();
        }
        paths
    }
}

/// A node's direct paths at work.
pub(crate) struct DirectPaths {
    hub: Hub,
    name: String,
    own_topic: String,
    keys: SharedKeys,
    plan: SessionPlan,
    setting: Setting,
    has_broker: bool,
    /// For calls to learned addresses.
    options: mqtt::Options,
    /// With a sender, so that the receiver waits also on a node that does not listen.
    listening: (watch::Sender<Listening>, watch::Receiver<Listening>),
    book: watch::Sender<Book>,
    writer: JoinHandle<()>,
    tasks: JoinSet<()>,
    calls: LiteMap<Name, (Entry, AbortHandle)>,
    /// The nodes that are connected, by their process.
    peers: LiteMap<[u8; 16], Peer>,
    /// The peers or their addresses have changed since the pure node was last told.
    are_peers_new: bool,
    reached_broker: bool,
    epoch: u64,
    is_up: bool,
    /// For the pure node, before the hub's next event.
    inputs: Vec<Input>,
    /// When the book was last searched for nodes to forget, and which were found.
    strays: (Instant, Vec<NodeKey>),
    log: Log,
}

impl Drop for DirectPaths {
    fn drop(&mut self) {
        self.hub.close();
    }
}

impl DirectPaths {
    /// Whether the link is up.
    pub(crate) fn is_up(&self) -> bool {
        self.is_up
    }

    /// The next input for the pure node. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Input {
        loop {
            if let Some(input) = self.try_next() {
                return input;
            }
            tokio::select! {
                event = self.hub.next() => self.take(event),
                _ = self.listening.1.changed() => {
                    self.listening.1.mark_changed();
                    return Input::Tick;
                }
            }
        }
    }

    /// The next input if it is there already.
    pub(crate) fn try_next(&mut self) -> Option<Input> {
        while self.inputs.is_empty() {
            let event = self.hub.try_next()?;
            self.take(event);
        }
        Some(self.inputs.remove(0))
    }

    fn take(&mut self, event: HubEvent) {
        match event {
            HubEvent::Message { topic, payload } => self.receive(topic, payload),
            // Of two processes with one name only the younger asks whether the name is free, or both would stop.
            HubEvent::Joined { peer, is_older, .. } if peer.name == self.name => {
                if is_older && self.is_up {
                    self.begin_session();
                }
            }
            HubEvent::Joined { peer, remote, .. } => {
                if let (Ok(name), Some(remote)) = (Name::new(&peer.name), remote)
                    && self.peers.insert(peer.process, peer).is_none()
                {
                    self.log
                        .info(&format!("direct path to {name} is up, at {remote}"));
                    self.are_peers_new = true;
                }
                self.begin_session();
            }
            HubEvent::Left(peer) => self.on_left(&peer),
        }
    }

    fn receive(&mut self, topic: String, payload: bytes::Bytes) {
        self.inputs.push(Input::Received {
            over: Link::DIRECT,
            topic,
            payload,
            retained: false,
        });
    }

    fn on_left(&mut self, peer: &Peer) {
        if self.peers.remove(&peer.process).is_some() {
            self.are_peers_new = true;
            if self.peers.values().all(|other| other.name != peer.name) {
                self.log
                    .info(&format!("direct path to {} is down", peer.name));
            }
        }
        let ends = self.peers.is_empty() && self.has_broker && std::mem::take(&mut self.is_up);
        self.inputs.push(match ends {
            true => Input::Disconnected(Link::DIRECT),
            false => Input::Tick,
        });
    }

    fn begin_session(&mut self) {
        (self.epoch, self.is_up) = (self.epoch + 1, true);
        self.leave_will();
        self.inputs.push(Input::Connected(self.session()));
    }

    fn session(&self) -> LinkSession {
        LinkSession {
            link: Link::DIRECT,
            epoch: self.epoch,
        }
    }

    fn leave_will(&self) {
        let will = self.plan.will(self.session());
        self.hub.set_will(&will.topic, will.payload);
    }

    /// Sends a message to the nodes and clients that want it. False if there is none.
    pub(crate) fn publish(&mut self, publish: &Publish) -> bool {
        let Publish { topic, payload, .. } = publish;
        if !self.has_broker && *topic == self.own_topic {
            // The node waits for its probe as for a broker's answer, also when no other node is left to return it.
            self.receive(topic.clone(), payload.clone());
        }
        self.hub
            .publish(topic, payload, replica::is_for_client(topic))
    }

    pub(crate) fn set_keys(&mut self, ring: KeyRing, plan: SessionPlan) {
        self.keys.set(ring);
        self.plan = plan;
        self.hub.on_new_keys();
        if self.is_up {
            self.leave_will();
        }
    }

    /// Returns the inputs for what has changed since the last step. `round_trip` is that to the broker, if one is there.
    pub(crate) fn changes(&mut self, round_trip: Option<Duration>) -> Vec<Input> {
        let mut inputs = Vec::new();
        let wait = round_trip.map(|took| BROKER_WAIT + BROKER_WAIT_ROUND_TRIPS * took);
        self.hub.set_broker_wait(wait.unwrap_or_default());
        if self.setting.is_local_only {
            return inputs;
        }
        if self.listening.1.has_changed().unwrap_or(false) {
            let Listening { port, addresses } = self.listening.1.borrow_and_update().clone();
            let addresses = addresses.iter().map(ToString::to_string);
            inputs.push(Input::DirectAddresses(addresses.collect()));
            self.change_book(|book| book.port = port.or(book.port));
        }
        self.are_peers_new |=
            std::mem::replace(&mut self.reached_broker, wait.is_some()) != wait.is_some();
        if std::mem::take(&mut self.are_peers_new) {
            inputs.push(Input::DirectNeighbours(self.neighbours()));
            let mut names: Vec<String> =
                self.peers.values().map(|peer| peer.name.clone()).collect();
            names.sort_unstable();
            names.dedup();
            inputs.push(Input::DirectPeers(names));
        }
        inputs
    }

    /// The connected nodes with their addresses; none while a broker lets each node speak for itself.
    fn neighbours(&self) -> Vec<Announced> {
        let book = self.book.borrow();
        let nodes = book
            .nodes
            .iter()
            .filter(|(_, entry)| !self.reached_broker && self.is_connected(entry.key));
        let neighbour = |(node, entry): (&Name, &Entry)| Announced {
            node: node.clone(),
            key: entry.key,
            addresses: Some(entry.addresses.iter().map(ToString::to_string).collect()),
            is_hearsay: true,
        };
        nodes.map(neighbour).collect()
    }

    fn is_connected(&self, key: NodeKey) -> bool {
        self.peers.values().any(|peer| peer.id == key.to_bytes())
    }

    /// Takes the addresses that the pure node has heard in its step.
    pub(crate) fn learn(&mut self, replica: &mut Replica) {
        let mut announced = replica.take_announced();
        // A node that is connected speaks for itself.
        announced.retain(|it| {
            it.node.as_str() != self.name && !(it.is_hearsay && self.is_connected(it.key))
        });
        if !announced.is_empty() {
            self.change_book(|book| announced.into_iter().for_each(|it| book.hear(it)));
        }
        if self.strays.0.elapsed() >= FORGET_INTERVAL {
            self.forget_strays(replica);
        }
    }

    fn forget_strays(&mut self, replica: &Replica) {
        let is_stray =
            |key: &NodeKey| replica.has_member(*key) == Some(false) && !self.is_connected(*key);
        let strays: Vec<NodeKey> = self
            .calls
            .values()
            .map(|(entry, _)| entry.key)
            .filter(is_stray)
            .collect();
        let (_, mut twice) = std::mem::replace(&mut self.strays, (Instant::now(), strays));
        twice.retain(|key| self.strays.1.contains(key));
        self.change_book(|book| book.nodes.retain(|_, entry| !twice.contains(&entry.key)));
    }

    fn change_book(&mut self, change: impl FnOnce(&mut Book)) {
        let is_changed = self.book.send_if_modified(|book| {
            let before = book.clone();
            change(book);
            *book != before
        });
        if is_changed {
            self.are_peers_new = true;
            self.inputs.push(Input::Tick);
            self.call_nodes();
        }
    }

    /// Keeps one task for each entry of the book.
    fn call_nodes(&mut self) {
        let nodes = self.book.borrow().nodes.clone();
        self.calls.retain(|name, (entry, task)| {
            let is_current = nodes.get(name) == Some(entry);
            if !is_current {
                task.abort();
            }
            is_current
        });
        while self.tasks.try_join_next().is_some() {}
        for (name, entry) in nodes {
            let mut called = entry.clone();
            called
                .addresses
                .retain(|it| it.ip().is_loopback() || !self.setting.is_insecure);
            self.calls.entry(name).or_insert_with(|| {
                let calling = call_learned(self.hub.clone(), self.options.clone(), called);
                (entry, self.tasks.spawn(boxed(calling)))
            });
        }
    }

    /// Sends what waits, ends all connections, frees the port and finishes the file.
    pub(crate) async fn close(mut self) {
        self.tasks.shutdown().await;
        self.hub.close();
        // The writer ends with the sender that it watches.
        let last = self.book.borrow().clone();
        self.book = watch::Sender::new(last);
        let closing = async { tokio::join!(self.hub.closed(), &mut self.writer) };
        let _ = timeout(CLOSE_TIME, closing).await;
    }
}
