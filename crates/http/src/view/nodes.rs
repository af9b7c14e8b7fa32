//! The nodes, each with what is known of it from whichever side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raft_over_mqtt::admin::{Members, NodeStatus};
use raft_over_mqtt::presence::{ActiveNode, AgreedNode, LEGACY_ROLE, Metric};
use serde_json::{Map, Value, json};

/// What is known of the cluster's nodes.
#[derive(Debug, Default)]
pub(super) struct Nodes {
    /// The members, by the leader.
    pub(super) members: Option<Members>,
    /// The nodes that are there, by this node: their names, and what they say of themselves.
    pub(super) seen: BTreeSet<String>,
    pub(super) active: Vec<ActiveNode>,
    /// The nodes that are there, as the cluster has agreed; by name.
    pub(super) agreed: BTreeMap<String, AgreedNode>,
    /// What nodes said when they were asked, by name.
    pub(super) statuses: BTreeMap<String, NodeStatus>,
    /// The voters by the newest word of any node.
    pub(super) voters: BTreeSet<String>,
    /// The leader, by the same.
    pub(super) leader: Option<String>,
    /// The node of this process, where there is one: then presence is what it sees, and not what is agreed.
    pub(super) own: Option<String>,
    /// Whether a broker is reached. Without one nothing is known of the others.
    pub(super) is_connected: bool,
    /// The voters that were stopped in good order.
    pub(super) stopped: BTreeSet<String>,
}

impl Nodes {
    pub(super) fn is_online(&self, name: &str) -> bool {
        match self.own.is_some() {
            true if self.own.as_deref() == Some(name) => true,
            true => self.seen.contains(name),
            // What is agreed may be behind: voters are asked.
            false if self.voters.contains(name) => self.statuses.contains_key(name),
            // Without a leader the agreed list stands still.
            false if self.leader.is_none() => self.statuses.contains_key(name),
            false => self.agreed.contains_key(name) || self.statuses.contains_key(name),
        }
    }

    pub(super) fn rows(&self) -> BTreeMap<String, Value> {
        let mut rows: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
        let mut row = |name: &str, fields: Value| {
            let row = rows.entry(name.to_owned()).or_default();
            if let Value::Object(fields) = fields {
                // Null is unknown, but a metric that is null is not set.
                let known = fields.into_iter();
                let known = known.filter(|(name, value)| name == "metric" || !value.is_null());
                row.extend(known);
            }
        };
        for (name, node) in &self.agreed {
            let tags: BTreeMap<&str, &str> = node.tags.iter().collect();
            row(
                name,
                json!({ "part": node.role.as_str(), "metric": if_set(node.metric), "tags": tags }),
            );
        }
        let is_legacy = |node: &&ActiveNode| node.role == LEGACY_ROLE;
        for node in self.active.iter().filter(|node| !is_legacy(node)) {
            let tags: BTreeMap<&str, &str> = node.tags.iter().collect();
            let metric = if_set(node.metric);
            row(
                node.name.as_str(),
                json!({ "metric": metric, "tags": tags }),
            );
        }
        for (name, status) in &self.statuses {
            row(
                name,
                json!({
                    "metric": status.metric_if_set(),
                    "log": status.last_index,
                    "version": status.version,
                }),
            );
        }
        for voter in &self.voters {
            row(voter, json!({ "part": "voter" }));
        }
        for member in self.members.iter().flat_map(|members| &members.members) {
            let part = match (member.witness, member.voter) {
                (true, _) => "witness",
                (_, true) => "voter",
                _ => "learner",
            };
            row(
                &member.name,
                json!({
                    "part": part,
                    // 0: this leader has not heard from it.
                    "log": Some(member.match_index).filter(|index| *index > 0),
                    "behind": !member.caught_up,
                }),
            );
        }
        for node in self.active.iter().filter(is_legacy) {
            // Old and new nodes may have the same name: the new one is shown.
            rows.entry(node.name.to_string()).or_insert_with(|| {
                let fields = [("part", LEGACY_ROLE.into()), ("online", true.into())];
                let mut row = Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value)));
                row.insert("metric".to_owned(), if_set(node.metric).into());
                row
            });
        }
        let finished = rows.into_iter().map(|(name, mut row)| {
            let is_known = self.is_connected || self.own.as_ref() == Some(&name);
            let online = is_known.then(|| self.is_online(&name));
            row.entry("online").or_insert(online.into());
            if online == Some(false) && self.stopped.contains(&name) {
                row.insert("stopped".to_owned(), true.into());
            }
            if self.leader.as_ref() == Some(&name) {
                row.insert("leads".to_owned(), true.into());
            }
            let meaning = row
                .get("metric")
                .and_then(|it| Metric::new(it.as_f64()?).ok()?.meaning());
            row.extend(meaning.map(|it| ("work".to_owned(), it.into())));
            row.entry("part").or_insert("observer".into());
            (name, Value::Object(row))
        });
        finished.collect()
    }
}

fn if_set(metric: Metric) -> Option<f64> {
    metric.is_set().then(|| metric.value())
}

/// As they are compared and sent.
pub(super) fn texts(rows: BTreeMap<String, Value>) -> BTreeMap<String, Arc<str>> {
    let text = |(name, row): (String, Value)| (name, row.to_string().into());
    rows.into_iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use raft_over_mqtt::presence::NodeKey;

    use super::*;

    #[test]
    fn a_metric_of_0_is_one() {
        let mut nodes = Nodes::default();
        // As they travel.
        for (name, metric) in [("zero", -0.0), ("none", 0.0), ("seven", 7.0)] {
            let status = NodeStatus {
                node: name.to_owned(),
                key: NodeKey(0),
                role: "follower".to_owned(),
                term: 1,
                leader: None,
                metric,
                last_index: 1,
                commit_index: 1,
                applied_index: 1,
                applied_digest: 0,
                revision: 1,
                voters: Vec::new(),
                is_leader: false,
                version: String::new(),
                incarnation: [0; 16],
                trouble: None,
                keys: None,
            };
            nodes.statuses.insert(name.to_owned(), status);
        }
        let rows = nodes.rows();
        let shown = ["zero", "none", "seven"].map(|name| rows[name]["metric"].as_f64());
        assert_eq!(shown, [Some(0.0), None, Some(7.0)]);
    }
}
