//! What the clients of a broker share: names, subscriptions, retained messages.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use rumqttc_v5::mqttbytes::{QoS, valid_filter};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use super::outbox::{Backlog, Outbox};
use super::packets::{Connect, Control, Message, Retained, Stored, Wish};
use super::quirks::BrokerQuirks;
use super::subscribers::{ClientNumber, Subscribers};
use crate::codec::Protocol;

#[derive(Default)]
pub(super) struct Hub {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    quirks: BrokerQuirks,
    last: u64,
    clients: HashMap<ClientNumber, Client>,
    names: HashMap<String, ClientNumber>,
    subscribers: Subscribers,
    retained: BTreeMap<String, Stored>,
    /// Gets each message that a client publishes.
    bridge: Option<mpsc::UnboundedSender<Message>>,
}

/// Mosquitto's default for `max_inflight_messages`.
const MOSQUITTO_IN_FLIGHT: u16 = 20;

/// The number of no client.
const BRIDGE: ClientNumber = ClientNumber(0);

struct Client {
    name: String,
    will: Option<Message>,
    filters: HashMap<String, Wish>,
    outbox: Outbox,
    /// Notified when there is something in the outbox, or the client has to go.
    news: Arc<Notify>,
    leaves: bool,
    /// How long the session outlives its connection.
    expiry_secs: u32,
    disconnected_at: Option<Instant>,
}

impl Client {
    /// Returns a copy of the session, as if its connection had ended without a will.
    fn saved(&self) -> Client {
        Client {
            name: self.name.clone(),
            will: None,
            filters: self.filters.clone(),
            outbox: self.outbox.saved(),
            news: Arc::default(),
            leaves: false,
            expiry_secs: self.expiry_secs,
            disconnected_at: Some(self.disconnected_at.unwrap_or_else(Instant::now)),
        }
    }
}

/// What to write to a client.
pub(super) struct Outgoing {
    pub(super) bytes: BytesMut,
    /// Nothing comes after it.
    pub(super) is_last: bool,
}

impl Hub {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing between two changes can panic half way.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn quirks(&self) -> BrokerQuirks {
        self.state().quirks
    }

    pub(super) fn set_quirks(&self, quirks: BrokerQuirks) {
        let version = Message {
            topic: "$SYS/broker/version".to_owned(),
            payload: match quirks.shows_version {
                true => Bytes::from_static(b"mosquitto version 2.1.2"),
                false => Bytes::new(),
            },
            qos: QoS::AtMostOnce,
            retain: true,
            properties: None,
        };
        let mut state = self.state();
        state.quirks = quirks;
        state.retain(version);
    }

    pub(super) fn restart(&self) {
        let mut state = self.state();
        let quirks = state.quirks;
        for client in state.clients.values_mut() {
            client.outbox.restart(quirks);
        }
    }

    /// Returns a copy with the retained messages and the persistent sessions, and without connections.
    pub(super) fn saved(&self) -> Hub {
        let state = self.state();
        let mut saved = State {
            quirks: state.quirks,
            last: state.last,
            retained: state.retained.clone(),
            ..State::default()
        };
        let clients = state.clients.iter();
        for (&number, client) in clients.filter(|(_, it)| it.expiry_secs > 0 && !it.leaves) {
            for (filter, wish) in &client.filters {
                saved.subscribers.add(number, filter, *wish);
            }
            saved.names.insert(client.name.clone(), number);
            saved.clients.insert(number, client.saved());
        }
        let state = Mutex::new(saved);
        Hub { state }
    }

    /// A client has connected. An earlier one of its name has to go.
    pub(super) fn join(
        &self,
        protocol: Protocol,
        connect: Connect,
        news: Arc<Notify>,
    ) -> ClientNumber {
        let mut state = self.state();
        state.last += 1;
        let number = ClientNumber(state.last);
        let assigned = format!("client-{}", number.0);
        let is_assigned = connect.client_id.is_empty();
        let name = match is_assigned {
            true => assigned.clone(),
            false => connect.client_id,
        };
        let before = state.names.insert(name.clone(), number);
        let session = before.and_then(|before| state.take_over(before));
        let session = session.filter(|_| !connect.clean_start);
        let in_flight = match (protocol, state.quirks.queue_limit) {
            (Protocol::V311, Some(_)) => MOSQUITTO_IN_FLIGHT,
            _ => connect.receive_maximum,
        };
        let mut outbox = Outbox::new(protocol, in_flight, connect.max_packet);
        outbox.tell(Control::Connected {
            assigned: is_assigned.then_some(assigned.as_str()),
            session_present: session.is_some(),
            retains: !state.quirks.retains_nothing,
        });
        let (filters, backlog) = session.unwrap_or_default();
        for (filter, wish) in &filters {
            state.subscribers.add(number, filter, *wish);
        }
        outbox.resume(backlog);
        news.notify_one();
        let client = Client {
            name,
            will: connect.will,
            filters,
            outbox,
            news,
            leaves: false,
            expiry_secs: connect.expiry_secs,
            disconnected_at: None,
        };
        state.clients.insert(number, client);
        number
    }

    /// The client's connection is gone. Its will is published unless it said goodbye.
    pub(super) fn leave(&self, number: ClientNumber) {
        let mut state = self.state();
        let will = match state.clients.get_mut(&number) {
            Some(client) if client.expiry_secs > 0 && !client.leaves => {
                client.disconnected_at = Some(Instant::now());
                client.outbox.suspend();
                client.will.take()
            }
            _ => state.forget(number),
        };
        if let Some(will) = will {
            state.publish(number, will);
        }
    }

    /// The client says goodbye: there is no will any more.
    pub(super) fn drop_will(&self, number: ClientNumber) {
        if let Some(client) = self.state().clients.get_mut(&number) {
            client.will = None;
        }
    }

    pub(super) fn drop_wills(&self) {
        for client in self.state().clients.values_mut() {
            client.will = None;
        }
    }

    /// What waits for the client; `None` if it has been forgotten.
    pub(super) fn outgoing(&self, number: ClientNumber) -> Option<Outgoing> {
        let mut state = self.state();
        let client = state.clients.get_mut(&number)?;
        Some(Outgoing {
            bytes: client.outbox.take(),
            is_last: client.leaves,
        })
    }

    pub(super) fn tell(&self, number: ClientNumber, control: Control<'_>) {
        self.state().with(number, |outbox| outbox.tell(control));
    }

    pub(super) fn refuse_as_too_large(&self, number: ClientNumber, packet_id: u16) {
        self.state()
            .with(number, |outbox| outbox.refuse_as_too_large(packet_id));
    }

    pub(super) fn acknowledged(&self, number: ClientNumber, packet_id: u16) {
        self.state()
            .with(number, |outbox| outbox.acknowledged(packet_id));
    }

    /// Ignores a session that was taken over: nothing may follow its will.
    pub(super) fn publish(&self, from: ClientNumber, message: Message) {
        let mut state = self.state();
        if state
            .clients
            .get(&from)
            .is_some_and(|client| !client.leaves)
        {
            state.publish(from, message);
        }
    }

    pub(super) fn open_bridge(&self) -> mpsc::UnboundedReceiver<Message> {
        let (sender, messages) = mpsc::unbounded_channel();
        self.state().bridge = Some(sender);
        messages
    }

    pub(super) fn publish_from_bridge(&self, message: Message) {
        self.state().publish(BRIDGE, message);
    }

    pub(super) fn subscribe(
        &self,
        number: ClientNumber,
        packet_id: u16,
        filters: Vec<(String, Wish)>,
    ) {
        let mut state = self.state();
        let mut retained = Vec::new();
        let mut granted = Vec::new();
        for (filter, wish) in filters {
            if !valid_filter(&filter) {
                granted.push(None);
                continue;
            }
            let qos = at_most_once_or_at_least_once(wish.qos);
            granted.push(Some(qos));
            let is_new = state.subscribers.add(number, &filter, Wish { qos, ..wish });
            if wish.retained == Retained::Each || wish.retained == Retained::New && is_new {
                retained.extend(state.retained_for(&filter, qos));
            }
            if let Some(client) = state.clients.get_mut(&number) {
                client.filters.insert(filter, Wish { qos, ..wish });
            }
        }
        state.with(number, |outbox| {
            outbox.tell(Control::Subscribed { packet_id, granted });
            retained
                .into_iter()
                .for_each(|message| outbox.push(message, 1, BrokerQuirks::default()));
        });
    }

    pub(super) fn unsubscribe(&self, number: ClientNumber, packet_id: u16, filters: &[String]) {
        let mut state = self.state();
        for filter in filters {
            state.subscribers.remove(number, filter);
            if let Some(client) = state.clients.get_mut(&number) {
                client.filters.remove(filter);
            }
        }
        let count = filters.len();
        let control = Control::Unsubscribed { packet_id, count };
        state.with(number, |outbox| outbox.tell(control));
    }
}

impl State {
    fn with(&mut self, number: ClientNumber, change: impl FnOnce(&mut Outbox)) {
        if let Some(client) = self.clients.get_mut(&number) {
            change(&mut client.outbox);
            client.news.notify_one();
        }
    }

    fn publish(&mut self, from: ClientNumber, message: Message) {
        if let Some(bridge) = self.bridge.as_ref().filter(|_| from != BRIDGE) {
            let _ = bridge.send(message.clone());
        }
        for (number, wishes) in self.subscribers.of_topic(&message.topic, from) {
            let per_copy = match self.quirks.copies_for_each_filter {
                true => 1,
                false => wishes.len(),
            };
            for wishes in wishes.chunks(per_copy) {
                let copy = copy_for(&message, wishes);
                let quirks = self.quirks;
                self.with(number, |outbox| outbox.push(copy, wishes.len(), quirks));
            }
        }
        if message.retain && !self.quirks.retains_nothing {
            self.retain(message);
        }
    }

    fn retain(&mut self, message: Message) {
        match message.payload.is_empty() {
            true => self.retained.remove(&message.topic),
            false => (self.retained).insert(message.topic.clone(), Stored::new(message)),
        };
    }

    fn retained_for(&self, filter: &str, qos: QoS) -> Vec<Message> {
        let matching = self.retained.values();
        let matching =
            matching.filter(|stored| crate::topic_matches(&stored.message.topic, filter));
        let at = |message: Message| Message {
            qos: lower(message.qos, qos),
            ..message
        };
        matching.filter_map(Stored::unexpired).map(at).collect()
    }

    /// Ends the connection whose client id another one has taken. Returns its session if that can be resumed.
    fn take_over(&mut self, number: ClientNumber) -> Option<(HashMap<String, Wish>, Backlog)> {
        self.with(number, |outbox| outbox.tell(Control::TakenOver));
        let client = self.clients.get_mut(&number)?;
        client.leaves = true;
        let (will, filters) = (client.will.take(), std::mem::take(&mut client.filters));
        let backlog = client.outbox.take_backlog();
        let away_secs = client.disconnected_at.map(|at| at.elapsed().as_secs());
        let is_kept = away_secs.unwrap_or(0) < u64::from(client.expiry_secs);
        if away_secs.is_some() {
            self.clients.remove(&number);
        }
        for filter in filters.keys() {
            self.subscribers.remove(number, filter);
        }
        if let Some(will) = will {
            self.publish(number, will);
        }
        is_kept.then_some((filters, backlog))
    }

    /// The will that is to be published.
    fn forget(&mut self, number: ClientNumber) -> Option<Message> {
        let client = self.clients.remove(&number)?;
        for filter in client.filters.keys() {
            self.subscribers.remove(number, filter);
        }
        if self.names.get(&client.name) == Some(&number) {
            self.names.remove(&client.name);
        }
        client.will
    }
}

/// Returns the one message that serves all these subscriptions of a client.
fn copy_for(message: &Message, wishes: &[Wish]) -> Message {
    let mut copy = message.clone();
    copy.qos = match wishes.iter().all(|it| it.qos == QoS::AtMostOnce) {
        true => QoS::AtMostOnce,
        false => at_most_once_or_at_least_once(message.qos),
    };
    copy.retain &= wishes.iter().any(|it| it.as_published);
    for id in wishes.iter().filter_map(|it| it.id) {
        let properties = copy.properties.get_or_insert_default();
        properties.subscription_identifiers.push(id);
    }
    copy
}

fn lower(one: QoS, other: QoS) -> QoS {
    match one == QoS::AtMostOnce || other == QoS::AtMostOnce {
        true => QoS::AtMostOnce,
        false => QoS::AtLeastOnce,
    }
}

/// Messages leave this broker at QoS 0 or 1.
fn at_most_once_or_at_least_once(qos: QoS) -> QoS {
    lower(qos, QoS::AtLeastOnce)
}
