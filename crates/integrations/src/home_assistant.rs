//! Shows the cluster as a device in Home Assistant. This polls the nodes, and publishes what [`HomeAssistant`] makes of
//! their answers.

use std::time::Duration;

use integration_rules::{HomeAssistant, HomeView};
use raft::{Role, Time};
use raft_over_mqtt::__private::{Extension, ExtensionSettings, Step, clock};
use raft_over_mqtt::{Error, Result};
use replica::{OtherPrefixError, Replica, Topics};
use status::ClusterFacts;

/// The least time between two counts of the online nodes. Observers come and go by the thousand.
const COUNT_INTERVAL: Duration = Duration::from_millis(500);

/// How often all nodes are polled while nothing changes.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct HomeAssistantSettings {
    /// The discovery prefix.
    pub(crate) prefix: String,
}

impl ExtensionSettings for HomeAssistantSettings {
    fn needs_broker(&self) -> Option<&'static str> {
        Some("--homeassistant-prefix")
    }

    fn create(&self, topics: &Topics, seed: u64) -> Result<Box<dyn Extension>> {
        let version = env!("CARGO_PKG_VERSION");
        let rules = HomeAssistant::new(&self.prefix, topics, version, seed, clock::now());
        Ok(Box::new(Device {
            rules: rules.map_err(|source| invalid_prefix(&self.prefix, source))?,
            has_presence_changed: false,
            counted_at: Time(0),
            poll_at: None,
            awaits_poll: false,
            has_logged_withdrawal: false,
        }))
    }
}

pub(crate) fn invalid_prefix(prefix: &str, source: OtherPrefixError) -> Error {
    Error::OtherPrefix {
        what: "Home Assistant",
        prefix: prefix.to_owned(),
        source,
    }
}

struct Device {
    rules: HomeAssistant,
    /// Whether the online nodes have changed since `counted_at`.
    has_presence_changed: bool,
    counted_at: Time,
    /// When to poll the nodes next, if this node is the one that publishes.
    poll_at: Option<Time>,
    /// Whether the next step of the rules waits for the end of a poll.
    awaits_poll: bool,
    has_logged_withdrawal: bool,
}

impl Extension for Device {
    fn subscriptions(&self) -> Vec<String> {
        self.rules.subscriptions().into_iter().collect()
    }

    fn on_connected(&mut self) {
        self.rules.on_connected();
    }

    fn on_disconnected(&mut self) {
        self.rules.on_disconnected();
    }

    fn on_message(&mut self, message: &mqtt::Incoming) -> bool {
        let (topic, payload) = (&message.topic, &message.payload);
        self.rules
            .on_message(topic, payload, message.retained, clock::now())
    }

    fn on_presence(&mut self) {
        self.has_presence_changed = true;
    }

    fn next_deadline(&self) -> Option<Time> {
        let count = self
            .has_presence_changed
            .then(|| self.counted_at + COUNT_INTERVAL);
        let deadlines = [self.rules.next_deadline(), count, self.poll_at];
        deadlines
            .into_iter()
            .flatten()
            .min()
            .filter(|_| !self.awaits_poll)
    }

    fn has_polled(&self, replica: &Replica) -> bool {
        self.awaits_poll && !replica.is_polling()
    }

    fn step(&mut self, node: &mut Step<'_>) {
        let publishes = !self.rules.is_withdrawn()
            && match node.replica.role() {
                None | Some(Role::Learner) => false,
                Some(role) => role == Role::Leader || node.replica.leader().is_none(),
            };
        self.poll_at = publishes.then_some(node.now + POLL_INTERVAL);
        self.awaits_poll = publishes && !self.has_polled(node.replica);
        if self.awaits_poll {
            return node.poll();
        }
        (self.has_presence_changed, self.counted_at) = (false, node.now);
        for message in self.rules.step(home_view(node), node.now) {
            node.publish(message);
        }
        if self.rules.is_withdrawn() && !std::mem::replace(&mut self.has_logged_withdrawal, true) {
            node.log.info("the device was removed from Home Assistant: it is not announced again before this node is started anew");
        }
    }
}

/// Describes the cluster for Home Assistant.
fn home_view(node: &Step<'_>) -> HomeView {
    let replica = node.replica;
    let status = replica.status();
    let nodes = replica.active_nodes();
    let is_online = |voter: &&String| {
        nodes
            .iter()
            .any(|node| node.name.as_str() == voter.as_str())
    };
    let voters_online = status.voters.iter().filter(is_online).count();
    let mut facts = ClusterFacts::of_node(replica);
    facts.services = (!replica.is_witness()).then(|| node.services());
    let wall = clock::since_epoch();
    HomeView {
        verdict: facts.verdict(wall.unwrap_or_default().as_millis() as u64),
        votes: status.voters.contains(&status.node),
        leads: replica.role() == Some(Role::Leader),
        leader: replica.leader(),
        term: status.term,
        online: nodes.len(),
        voters_online,
        voters: status.voters,
        services: facts.services,
        encodes_dots: node.encodes_dots(),
    }
}
