//! A retained topic for each service, `<root>/services/<name>`, for any MQTT client.
//!
//! The leader publishes each change. A message must not go on saying that a service runs once that is no longer known.
//! So a voter that has no leader, or is the leader and stops, says `unknown`. For the case that no node is left, each
//! message has a time limit, and is renewed before it ends.
//!
//! A Last Will cannot do this: a session has only one, and that is the node's status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use raft::Time;
use replica::{Name, Topics};
use serde_json::json;

use crate::ServiceStatus;

/// How long a voter is without a leader before it says `unknown`: an election takes less.
const LEADERLESS: Duration = Duration::from_secs(3);

/// A message is renewed after this time, or after so many election timeouts, which are long where traffic is paid for.
const RENEWAL: Duration = Duration::from_secs(30);
const RENEWAL_TIMEOUTS: u32 = 10;

/// A message is valid for so many renewals: two may be lost.
const RENEWALS: u32 = 3;

/// The longest topic that every broker takes, in bytes.
const MAX_TOPIC: usize = 256;

/// What a node can say about services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Knowledge {
    /// It is the only leader, so its state is the cluster's.
    Certain,
    /// It leaves the topics to another node.
    Deferred,
    /// It is a voter without a leader.
    Lost,
    /// It stops, and knows of no other leader.
    Ending,
}

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceMessage {
    /// The service's topic.
    pub topic: String,
    /// JSON; empty for a service that was removed.
    pub payload: Bytes,
    /// When the broker is to drop it.
    pub expiry: Duration,
}

/// One node's part in keeping the topics.
#[derive(Debug)]
pub struct ServiceTopics {
    topics: Topics,
    node: Name,
    services: BTreeMap<String, ServiceStatus>,
    /// The services that have changed or gone since their last message.
    changed: BTreeSet<String>,
    knowledge: Knowledge,
    renew_at: Option<Time>,
}

impl ServiceTopics {
    /// The topics of a cluster, for one of its nodes.
    pub fn new(topics: &Topics, node: Name) -> ServiceTopics {
        ServiceTopics {
            topics: topics.clone(),
            node,
            services: BTreeMap::new(),
            changed: BTreeSet::new(),
            knowledge: Knowledge::Deferred,
            renew_at: None,
        }
    }

    /// A topic on which the node can try its right to publish.
    pub fn probe_topic(&self) -> String {
        self.topics.services_probe(&self.node)
    }

    /// The filter that an access list has to allow.
    pub fn filter(&self) -> String {
        format!("{}/#", self.topics.services())
    }

    /// The services, in the order of their names.
    pub fn services(&self) -> impl Iterator<Item = &ServiceStatus> {
        self.services.values()
    }

    /// Whether there is no service, and none whose removal is still to be told.
    pub fn is_idle(&self) -> bool {
        self.services.is_empty() && self.changed.is_empty()
    }

    /// Takes the services of the node's copy of the state. Returns whether they have changed.
    pub fn set_services(&mut self, services: Vec<ServiceStatus>) -> bool {
        let named = services.into_iter().map(|it| (it.name.clone(), it));
        let before = std::mem::replace(&mut self.services, named.collect());
        let names = before.keys().chain(self.services.keys());
        let differs = |name: &&String| before.get(*name) != self.services.get(*name);
        self.changed.extend(names.filter(differs).cloned());
        before != self.services
    }

    /// A session is up, with a broker that may have lost its messages.
    pub fn on_connected(&mut self) {
        (self.knowledge, self.renew_at) = (Knowledge::Deferred, None);
    }

    /// When to step if nothing happens before.
    pub fn next_deadline(&self) -> Option<Time> {
        self.renew_at.filter(|_| !self.is_idle())
    }

    /// Returns what to publish. `wall` is the time since 1970.
    pub fn step(
        &mut self,
        knowledge: Knowledge,
        election_timeout: Duration,
        now: Time,
        wall: Duration,
    ) -> Vec<ServiceMessage> {
        if knowledge != std::mem::replace(&mut self.knowledge, knowledge) {
            self.renew_at = match knowledge {
                Knowledge::Certain | Knowledge::Ending => Some(now),
                Knowledge::Lost => Some(now + LEADERLESS),
                Knowledge::Deferred => None,
            };
        }
        let renewal = RENEWAL.max(election_timeout * RENEWAL_TIMEOUTS);
        if self.renew_at.is_some_and(|at| at <= now) {
            self.renew_at = (knowledge != Knowledge::Ending).then(|| now + renewal);
            self.changed.extend(self.services.keys().cloned());
        } else if knowledge != Knowledge::Certain {
            // The next leader may be this node, which then has to remove what has gone meanwhile.
            let has_gone = |name: &String| !self.services.contains_key(name);
            self.changed
                .retain(|name| knowledge == Knowledge::Lost && has_gone(name));
            return Vec::new();
        }
        let expiry = renewal * RENEWALS;
        let changed = std::mem::take(&mut self.changed).into_iter();
        let messages = changed.map(|name| ServiceMessage {
            topic: format!("{}/{}", self.topics.services(), topic_level(&name)),
            payload: self.payload(&name, wall + expiry),
            expiry,
        });
        messages.filter(|it| it.topic.len() <= MAX_TOPIC).collect()
    }

    fn payload(&self, name: &str, valid_until: Duration) -> Bytes {
        let mut payload = match (self.services.get(name), self.knowledge) {
            (None, _) => return Bytes::new(),
            (Some(service), Knowledge::Certain) => json!(service),
            (Some(_), _) => json!({ "name": name, "state": "unknown", "machine": null }),
        };
        payload["v"] = 1.into();
        payload["by"] = self.node.as_str().into();
        payload["valid_until"] = valid_until.as_secs().into();
        payload.to_string().into()
    }
}

/// A name as one level that every broker carries: percent-encoded, but for letters, digits, `-` and `_`.
fn topic_level(name: &str) -> String {
    let spelled = |letter: char| match letter.is_alphanumeric() || matches!(letter, '-' | '_') {
        true => letter.to_string(),
        false => utf8_percent_encode(&letter.to_string(), NON_ALPHANUMERIC).collect(),
    };
    name.chars().map(spelled).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::Knowledge::{Certain, Deferred, Ending, Lost};
    use super::*;
    use crate::ServiceView;

    fn node(services: &[&str]) -> ServiceTopics {
        let name = |text| Name::new(text).expect("a name");
        let topics = Topics::new("raft", &name("plant")).expect("a prefix");
        let mut node = ServiceTopics::new(&topics, name("gw-1"));
        set(&mut node, services);
        node
    }

    fn set(node: &mut ServiceTopics, services: &[&str]) {
        let status = |name: &&str| ServiceView::default().status(name);
        node.set_services(services.iter().map(status).collect());
    }

    /// The last level and the state of each message.
    fn step(node: &mut ServiceTopics, knowledge: Knowledge, second: u64) -> Vec<String> {
        let (time, timeout) = (Duration::from_secs(second), Duration::from_secs(1));
        let told = |message: ServiceMessage| {
            let payload: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
            assert!(payload.is_null() || payload["valid_until"] == second + 90);
            let level = message.topic.trim_start_matches("raft/plant/services/");
            format!("{level} {}", payload["state"].as_str().unwrap_or("removed"))
        };
        let messages = node.step(knowledge, timeout, Time(0) + time, time);
        messages.into_iter().map(told).collect()
    }

    #[test]
    fn the_leader_tells_changes_and_renews() {
        let mut leader = node(&["pump"]);
        assert_eq!(step(&mut leader, Certain, 0), ["pump down"]);
        assert!(step(&mut leader, Certain, 29).is_empty());
        assert_eq!(step(&mut leader, Certain, 30), ["pump down"]);
        set(&mut leader, &["a.b#ü", &"x".repeat(250)]);
        assert_eq!(
            step(&mut leader, Certain, 31),
            ["a%2Eb%23ü down", "pump removed"]
        );
        assert_eq!(step(&mut leader, Ending, 32), ["a%2Eb%23ü unknown"]);
        assert_eq!(leader.next_deadline(), None);
    }

    #[test]
    fn a_voter_says_unknown_unless_a_leader_comes_in_time() {
        let mut voter = node(&["fan", "pump"]);
        for (knowledge, second) in [(Deferred, 0), (Lost, 100), (Deferred, 102), (Lost, 103)] {
            assert!(step(&mut voter, knowledge, second).is_empty());
        }
        assert_eq!(step(&mut voter, Lost, 106), ["fan unknown", "pump unknown"]);
        set(&mut voter, &["pump"]);
        assert!(step(&mut voter, Lost, 107).is_empty());
        assert_eq!(step(&mut voter, Certain, 108), ["fan removed", "pump down"]);
    }
}
