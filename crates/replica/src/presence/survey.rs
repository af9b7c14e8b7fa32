//! What the statuses that a broker retains say to a process that no node answers.
//!
//! Any client of the broker can write such a status, so the result only explains a failure or makes `setup` wait.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use protocol::channel::keys::KeyRing;
use protocol::channel::refused::Refused;
use protocol::name::Name;
use protocol::topic::{Topics, name_in};
use serde::Deserialize;

use super::status::{STOPPED, Status};
use crate::formation::evidence::{Awaits, Evidence};

/// How many statuses are kept, and how many nodes or clusters a message names.
const MAX_STATUSES: usize = 4_096;
const MAX_NAMED: usize = 5;

/// The retained statuses of nodes, of this cluster and of others.
#[derive(Clone, Debug)]
pub struct Survey {
    own: Place,
    ring: KeyRing,
    nodes: BTreeMap<(Place, Name), Seen>,
    evidence: Evidence,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    prefix: String,
    cluster: Name,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    is_online: bool,
    was_stopped: bool,
    is_starting: bool,
    signed: Signed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Signed {
    AsOurs,
    WithoutKey,
    WithOtherKey,
}

/// The fields that can be read without the cluster key.
#[derive(Deserialize)]
struct Unchecked {
    state: String,
    #[serde(default)]
    role: String,
}

impl Survey {
    /// An empty survey for a process with these settings.
    pub fn new(prefix: &str, cluster: Name, ring: KeyRing) -> Survey {
        let prefix = prefix.to_owned();
        Survey {
            own: Place { prefix, cluster },
            ring,
            nodes: BTreeMap::new(),
            evidence: Evidence::default(),
        }
    }

    /// Changes the keys that further statuses are checked with.
    pub fn set_keys(&mut self, ring: KeyRing) {
        self.ring = ring;
    }

    /// The filter for the statuses of the process's own cluster.
    pub fn own_filter(&self) -> String {
        format!("{}/{}/nodes/+/status", self.own.prefix, self.own.cluster)
    }

    /// The common start of the topics of the process's own cluster.
    pub fn root(&self) -> String {
        let topics = Topics::new(&self.own.prefix, &self.own.cluster);
        topics.map(|it| it.root().to_owned()).unwrap_or_default()
    }

    /// The topic `leader` of the process's own cluster.
    pub fn leader_topic(&self) -> String {
        format!("{}/leader", self.root())
    }

    /// The filters for those of all clusters: a prefix has up to three levels.
    pub fn wide_filters() -> [String; 3] {
        [1, 2, 3].map(|levels| format!("{}+/nodes/+/status", "+/".repeat(levels)))
    }

    /// Takes a message. Any but a node's status and the topic `leader` is ignored.
    pub fn take(&mut self, topic: &str, payload: &[u8]) {
        if topic == self.leader_topic() {
            self.evidence
                .on_hint(topic, crate::LeaderRecord::parse(payload));
        } else if self.nodes.len() < MAX_STATUSES {
            let read = self.read(topic, payload);
            self.nodes.extend(read);
        }
    }

    fn read(&self, topic: &str, payload: &[u8]) -> Option<((Place, Name), Seen)> {
        let (root, node) = topic.strip_suffix("/status")?.rsplit_once("/nodes/")?;
        let (prefix, cluster) = root.rsplit_once('/')?;
        let (prefix, cluster) = (prefix.replace("%2E", "."), name_in(cluster)?);
        let (topics, node) = (Topics::new(&prefix, &cluster).ok()?, name_in(node)?);
        let check = |ring: &KeyRing| Status::parse(ring, topics.root(), &node, payload);
        let signed = match check(&self.ring) {
            Ok(_) => Signed::AsOurs,
            Err(Refused::Tag) if check(&KeyRing::insecure()).is_ok() => Signed::WithoutKey,
            Err(Refused::Tag) => Signed::WithOtherKey,
            Err(_) => return None,
        };
        let said: Unchecked = serde_json::from_slice(payload).ok()?;
        let seen = Seen {
            is_online: said.state == "online",
            was_stopped: said.role == STOPPED,
            is_starting: said.role == "starting",
            signed,
        };
        Some(((Place { prefix, cluster }, node), seen))
    }

    fn own_nodes(&self, is_meant: impl Fn(&Seen) -> bool) -> Vec<&Name> {
        let nodes = self.nodes.iter();
        let own = nodes.filter(|((place, _), seen)| *place == self.own && is_meant(seen));
        own.map(|((_, node), _)| node).collect()
    }

    /// Whether a node of this name of cluster is online, whatever its key.
    pub fn has_online_node(&self) -> bool {
        !self.own_nodes(|seen| seen.is_online).is_empty()
    }

    /// The nodes that have a status, whatever their keys, and whether it shows a member that is online.
    pub fn members(&self) -> BTreeMap<Name, bool> {
        let own = self
            .nodes
            .iter()
            .filter(|((place, _), _)| *place == self.own);
        own.map(|((_, node), seen)| (node.clone(), seen.is_online && !seen.is_starting))
            .collect()
    }

    /// The retained topics of a node: its status, and its flag in a pair.
    pub fn topics_of(&self, node: &Name) -> Option<[String; 2]> {
        let topics = Topics::new(&self.own.prefix, &self.own.cluster).ok()?;
        Some([topics.status(node), topics.flag(node)])
    }

    /// The nodes of the cluster that were stopped in good order.
    pub fn stopped(&self) -> BTreeSet<String> {
        let stopped = self.own_nodes(|seen| seen.was_stopped && seen.signed == Signed::AsOurs);
        stopped.into_iter().map(Name::to_string).collect()
    }

    /// The nodes of the cluster that are online with another cluster key, and so look offline.
    pub fn with_other_key(&self) -> BTreeSet<String> {
        let nodes = self.own_nodes(|seen| seen.is_online && seen.signed != Signed::AsOurs);
        nodes.into_iter().map(Name::to_string).collect()
    }

    /// The nodes with another cluster key that would keep an empty node called `me` from creating a cluster.
    pub fn awaited_by(&self, me: &str) -> Vec<String> {
        let mut others = self.own_nodes(|seen| seen.signed != Signed::AsOurs);
        others.retain(|node| node.as_str() != me);
        let mut evidence = self.evidence.clone();
        others
            .iter()
            .for_each(|node| evidence.on_status(node, true));
        let waits = evidence
            .obstacle(Awaits::AnyCluster, |node| node.as_str() == me)
            .is_some();
        others
            .into_iter()
            .filter(|_| waits)
            .map(Name::to_string)
            .collect()
    }

    /// Why no node answers, with the remedy. `None` if the statuses do not explain it.
    pub fn cause(&self) -> Option<String> {
        let cluster = &self.own.cluster;
        let online = |signed| self.own_nodes(|seen| seen.is_online && seen.signed == signed);
        if !online(Signed::AsOurs).is_empty() {
            return None;
        }
        let (keyed, keyless) = (online(Signed::WithOtherKey), online(Signed::WithoutKey));
        if !keyed.is_empty() {
            let has = match self.ring.is_insecure() {
                true => "has a cluster key, and none was given here",
                false => "has another cluster key than the one given here",
            };
            return Some(format!(
                "the cluster {cluster} {has}: give --cluster-key-file a copy from one of its nodes ({})",
                listed(&keyed)
            ));
        }
        if !keyless.is_empty() {
            return Some(format!(
                "the cluster {cluster} runs without a cluster key, and one was given here: use --insecure or --trust-broker, as its nodes do ({})",
                listed(&keyless)
            ));
        }
        let (offline, others) = (self.own_nodes(|_| true), self.others());
        let own = match offline.is_empty() {
            true => format!("the broker knows no node of the cluster {cluster}"),
            false => format!(
                "all nodes of the cluster {cluster} are offline ({})",
                listed(&offline)
            ),
        };
        match (offline.is_empty(), others.is_empty()) {
            (true, true) => None,
            (false, true) => Some(format!("{own}: start them")),
            (_, false) => Some(format!(
                "{own}; for one that is online use {}",
                listed(&others)
            )),
        }
    }

    /// The flags for each other cluster with a node online, those with this process's key first.
    fn others(&self) -> Vec<String> {
        let mut places = BTreeMap::new();
        for ((place, _), seen) in self.nodes.iter().filter(|(_, seen)| seen.is_online) {
            *places.entry(place).or_insert(false) |= seen.signed == Signed::AsOurs;
        }
        let (ours, others): (Vec<_>, Vec<_>) =
            places.into_iter().partition(|(_, is_ours)| *is_ours);
        let flags = |(Place { prefix, cluster }, has_our_key): (&Place, bool)| {
            let key = if has_our_key { "" } else { " (another key)" };
            match *prefix == self.own.prefix {
                true => format!("--cluster {cluster}{key}"),
                false => format!("--prefix {prefix} --cluster {cluster}{key}"),
            }
        };
        ours.into_iter().chain(others).map(flags).collect()
    }
}

fn listed(all: &[impl fmt::Display]) -> String {
    let mut named: Vec<String> = all
        .iter()
        .take(MAX_NAMED)
        .map(|it| it.to_string())
        .collect();
    if all.len() > MAX_NAMED {
        named.push(format!("and {} more", all.len() - MAX_NAMED));
    }
    named.join(", ")
}
