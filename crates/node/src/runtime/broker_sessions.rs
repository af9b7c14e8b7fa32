//! A node's sessions with its brokers: turns their events into inputs, publishes, and logs their failures.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use litemap::LiteMap;
use mqtt::{DisconnectReason, PublishError, Qos};
use raft::Time;
use replica::{Input, Link, LinkSession, Publish, Replica};

use crate::brokers::flag_topics::FlagTopics;
use crate::brokers::links::{self, Links, Reached};
use crate::clock;
use crate::error::{Error, Result};
use crate::files::side_files::SideFile;
use crate::log::once::LoggedOnce;
use crate::log::outage::Contact;
use crate::log::{self, ClusterLog, Log};
use crate::metrics::BrokerMetrics;
use crate::node::shared::Shared;
use crate::node::status::Broker;
use crate::runtime::integrations::Integrations;
use crate::runtime::leader_topic::LeaderTopic;
use crate::runtime::status_publisher::StatusPublisher;
use crate::runtime::writer::Writer;

/// How often the log reports that another client has the node's client id.
const CONTEST_TOLD: Duration = Duration::from_mins(10);

pub(crate) struct BrokerSessions {
    pub(super) links: Links,
    /// The brokers' addresses, and the text of them that was last written to the data directory.
    addresses: (mqtt::AddressCache, String),
    urls: Vec<String>,
    reached: Reached,
    /// Whether the node has been connected since it started.
    was_connected: bool,
    /// The last logged connection state of each broker.
    contacts: LiteMap<Link, Contact>,
    /// When it was last logged that another client has our client id, for each broker.
    contested: LiteMap<Link, Time>,
    leader_topic: LeaderTopic,
    pub(super) flags: FlagTopics,
    /// The term that the node leads.
    led_term: Option<raft::Term>,
    logged_warnings: LoggedOnce,
    logged_errors: LoggedOnce,
    shared: Arc<Shared>,
    log: Log,
}

/// The parts of the driver that a session's event affects.
pub(super) struct Node<'a> {
    pub(super) replica: &'a Replica,
    pub(super) inputs: &'a mut Vec<Input>,
    pub(super) integrations: &'a mut Integrations,
    pub(super) cluster_log: &'a mut ClusterLog,
    pub(super) publisher: &'a mut StatusPublisher,
    pub(super) writer: &'a mut Writer,
    pub(super) has_direct_path: bool,
}

impl BrokerSessions {
    pub(super) fn new(
        links: Links,
        addresses: (mqtt::AddressCache, String),
        urls: Vec<String>,
        topic_root: &str,
        shared: Arc<Shared>,
        log: Log,
    ) -> BrokerSessions {
        BrokerSessions {
            links,
            addresses,
            urls,
            reached: Reached::default(),
            was_connected: false,
            contacts: LiteMap::new(),
            contested: LiteMap::new(),
            leader_topic: LeaderTopic::default(),
            flags: FlagTopics::new(topic_root),
            led_term: None,
            logged_warnings: LoggedOnce::default(),
            logged_errors: LoggedOnce::default(),
            shared,
            log,
        }
    }

    pub(super) fn are_all_down(&self) -> bool {
        self.reached.is_empty()
    }

    /// Whether a first attempt to connect has succeeded or failed.
    pub(super) fn has_tried(&self) -> bool {
        !self.contacts.is_empty()
    }

    /// Whether the node reaches neither a broker nor another node, and cannot work without them.
    pub(super) fn is_cut_off(&self, replica: &Replica, has_direct_path: bool) -> bool {
        self.are_all_down() && !has_direct_path && !replica.may_work_offline()
    }

    /// Handles an event. Returns a received message, which the driver queues by its priority.
    pub(super) fn on_event(
        &mut self,
        link: Link,
        event: mqtt::Event,
        node: &mut Node<'_>,
    ) -> Result<Option<Input>> {
        let Some(event) = node.integrations.intercept(link, event) else {
            return Ok(None);
        };
        match event {
            mqtt::Event::Connected { epoch } => {
                self.on_packet_limit(node);
                self.reached.connected(link);
                self.locate_broker(link, node);
                self.was_connected = true;
                self.shared.connects.fetch_add(1, Ordering::Relaxed);
                self.shared.retains_nothing.store(false, Ordering::Relaxed);
                node.publisher.mark_changed();
                let is_news = self.contacts.entry(link).or_default().connected();
                node.integrations.on_connected();
                if is_news && !self.is_contested(link) {
                    let broker = self.broker(link);
                    self.log.info(&format!("connected to {broker}"));
                }
                let session = LinkSession {
                    link,
                    epoch: epoch.0,
                };
                node.inputs.push(Input::Connected(session));
            }
            mqtt::Event::FilesUnusable { detail } => self.log.warn(&format!(
                "{detail}; what was read from the files before stays in use"
            )),
            mqtt::Event::NothingRetained { .. } => {
                self.shared.retains_nothing.store(true, Ordering::Relaxed);
                let broker = self.broker(link);
                self.warn_once(format!(
                    "{broker} does not retain messages: the cluster works, but other MQTT clients see the leader, \
                     the nodes and mirrored keys only when they change"
                ));
            }
            mqtt::Event::Message(message) if node.integrations.on_message(&message) => {}
            mqtt::Event::Message(message) => {
                self.flags.on_message(&message.topic);
                let mqtt::Incoming {
                    topic,
                    payload,
                    retained,
                    ..
                } = message;
                return Ok(Some(Input::Received {
                    over: link,
                    topic,
                    payload,
                    retained,
                }));
            }
            mqtt::Event::Disconnected { reason, .. } => {
                self.on_disconnected(link, reason, node)?;
            }
            mqtt::Event::PacketLimit { max, source } => {
                self.on_packet_limit(node);
                if let Some(why) = links::told_limit(max, source) {
                    let broker = self.broker(link);
                    self.warn_once(format!("{broker} {why}"));
                }
            }
            mqtt::Event::PublishRefused { topic, answer } => {
                let fault = log::refused(&self.broker(link), &topic, &answer);
                if let Some(fault) = fault {
                    self.warn_once(fault);
                    let forbidden = Input::Forbidden(link, topic.to_string());
                    node.inputs.push(forbidden);
                }
            }
            _ => {}
        }
        Ok(None)
    }

    /// Tells the node where a new session has found its broker, and stores that for a start without a name server.
    fn locate_broker(&mut self, link: Link, node: &mut Node<'_>) {
        let Some((_, session)) = self.links.publishers().find(|(its, _)| *its == link) else {
            return;
        };

        let url = self.urls.get(link.place()).map_or("", String::as_str);
        let addresses = session.broker_addresses().into_iter();
        let addresses = addresses.map(|address| format!("{url} {address}"));
        node.inputs.push(Input::BrokerFound {
            link,
            addresses: addresses.collect(),
            is_local: session.is_broker_local(),
        });
        let text = self.addresses.0.to_text();
        if text != self.addresses.1 {
            node.writer.replace(SideFile::Brokers, text.clone().into());
            self.addresses.1 = text;
        }
    }

    fn on_packet_limit(&self, node: &mut Node<'_>) {
        let limit = self.links.max_packet();
        node.inputs.extend(limit.map(Input::PacketLimit));
    }

    fn on_disconnected(
        &mut self,
        link: Link,
        reason: DisconnectReason,
        node: &mut Node<'_>,
    ) -> Result<()> {
        node.publisher.mark_changed();
        let for_good = reason.is_permanent();
        let refusal = (!reason.is_broker_away()).then(|| reason.to_string());
        node.inputs.push(Input::BrokerFailed(link, refusal));
        // The others may take more.
        self.on_packet_limit(node);
        if let Some(warning) = self.flags.on_disconnected(clock::now()) {
            self.log.warn(&warning);
            // It may have taken the blame for those sessions.
            self.leader_topic = LeaderTopic::default();
        }
        if let Some(topic) = self.leader_topic.on_disconnected(link, &reason) {
            let broker = self.broker(link);
            self.warn_once(format!(
                "{broker} ends the session of this node for a message on {topic}: it publishes there no more, and other \
                 MQTT clients do not see that it leads. Let this user write {topic}, then restart the node"
            ));
        }
        if let Some(topic) = node.integrations.services.on_disconnected(link, &reason) {
            let broker = self.broker(link);
            self.warn_once(format!(
                "{broker} ends the session of this node for a message on {topic}: it publishes there no more, and other \
                 MQTT clients do not see where services run. Let this user write {topic}, then restart the node"
            ));
        }
        let mut meaning = "";
        // Also where there was no session: a node that may found a cluster then listens for longer before it does.
        node.inputs.push(Input::Disconnected(link));
        if self.reached.disconnected(link, for_good) && self.reached.is_empty() {
            node.integrations.on_disconnected();
            meaning = match node.has_direct_path {
                true => "; this node goes on over its direct paths",
                false => "; this node goes on alone for as long as that is safe",
            };
            if self.is_cut_off(node.replica, node.has_direct_path) {
                node.cluster_log.cut_off();
                meaning = "; until it is connected, this node cannot write, and leads no longer than its lease";
            }
        }
        let is_excused = node.integrations.explains(link, &reason);
        let is_known = reason.is_contest() && self.is_contested(link);
        // A member was let in before: what is wrong now may only have started later than the node.
        let gives_up = !node.replica.is_formed() && self.reached.is_hopeless(self.urls.len());
        // Of a single broker the end of the node says the same.
        let is_last_word = gives_up && self.urls.len() == 1;
        let is_told = is_excused || is_known || is_last_word;
        let told = (!is_told).then(|| reason.to_string());
        let contact = self.contacts.entry(link).or_default();
        let fault = contact.lost(told.as_deref());
        if let Some(fault) = fault {
            match reason.is_contest() {
                true => self.contested.insert(link, clock::now()),
                false => self.contested.remove(&link),
            };
            let broker = match self.urls.len() {
                1 => String::new(),
                _ => format!("{}: ", self.broker(link)),
            };
            let next = if gives_up { "" } else { "; retrying" };
            let message = format!("{broker}{fault}{meaning}{next}");
            match self.was_connected && self.is_cut_off(node.replica, node.has_direct_path) {
                true => self.log.error(&message),
                // A node that starts before its broker waits for it.
                false => self.log.warn(&message),
            }
        }
        match gives_up {
            true => Err(Error::Connect(reason)),
            false => Ok(()),
        }
    }

    /// Whether it was told of late that another client has our client id there: sessions come and go then,
    /// and a line for each would fill the log.
    fn is_contested(&self, link: Link) -> bool {
        let told = self.contested.get(&link);
        told.is_some_and(|told| clock::now().since(*told) < CONTEST_TOLD)
    }

    fn broker(&self, link: Link) -> String {
        match self.urls.as_slice() {
            [_] => "the broker".to_owned(),
            urls => urls.get(link.place()).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn publish(&mut self, over: Option<Link>, publish: Publish) {
        let Publish {
            topic,
            payload,
            retain,
        } = publish;
        // Frames may be lost, consensus repairs that; a status is to arrive.
        let qos = if retain {
            Qos::AtLeastOnce
        } else {
            Qos::AtMostOnce
        };
        let published = match over {
            Some(link) => self.links.publish_over(link, topic, payload, qos, retain),
            // However many clients ask, consensus does not wait behind the answers.
            None if replica::is_for_client(&topic) => {
                self.links.publish_in_background(topic, &payload)
            }
            // Only the topic `leader` is retained and the same for all brokers.
            None if retain => self.leader_topic.publish(&self.links, &topic, &payload),
            None => self.links.publish(topic, &payload, qos, retain),
        };
        if let Err(error) = published {
            // Sent again it would fail again.
            if let PublishError::TooLarge { .. } = error {
                self.error_once(format!("message not sent, other nodes need it: {error}; raise the broker's packet limit (Mosquitto: max_packet_size)"));
            }
            self.shared
                .count_rejection(format!("not published: {error}"));
        }
    }

    /// What a leader retains is sent again only while it holds a lease of the term in which it said it. What a node says
    /// without leading is sent once.
    pub(super) fn repeat_as_leader(&mut self, replica: &Replica) {
        let led = (replica.role() == Some(raft::Role::Leader)).then(|| replica.term());
        if std::mem::replace(&mut self.led_term, led) != led {
            let shared = Arc::clone(&self.shared);
            let is_of_term = move |lease: raft::Lease| Some(lease.epoch.term) == led;
            self.links
                .repeat_while(move || shared.current_lease().is_some_and(is_of_term));
        }
    }

    pub(super) fn brokers(&self) -> Vec<Broker> {
        let broker = |(place, url): (usize, &String)| Broker {
            url: url.clone(),
            connected: Link::new(place).is_some_and(|link| self.reached.is_up(link)),
        };
        self.urls.iter().enumerate().map(broker).collect()
    }

    pub(super) fn metrics(&self) -> Vec<BrokerMetrics> {
        let publishers = self.links.publishers();
        let brokers = publishers.map(|(link, publisher)| BrokerMetrics {
            url: self.urls.get(link.place()).cloned().unwrap_or_default(),
            connected: self.reached.is_up(link),
            round_trip: publisher.round_trip(),
            waiting_messages: publisher.queued(),
        });
        brokers.collect()
    }

    pub(super) async fn disconnect(&mut self) {
        self.links.disconnect().await;
        self.reached = Reached::default();
    }

    fn warn_once(&mut self, message: String) {
        if self.logged_warnings.is_new(&message) {
            self.log.warn(&message);
        }
    }

    fn error_once(&mut self, message: String) {
        if self.logged_errors.is_new(&message) {
            self.log.error(&message);
        }
    }
}
