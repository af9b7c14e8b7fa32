//! The topics that each node and client may read and write: a broker's access list for a cluster.
//!
//! A node may publish under its own name alone. A client of the cluster (the command line, `mqraft run`,
//! a program with the library's `Client`) draws its name at random, and no access list can bind it to
//! that: it may write what any node may send. Where that is too much, ask through requests instead.

use integration_rules::request_filter;
use raft_over_mqtt::__private::{SYSTEM_TOPICS, checked};
use raft_over_mqtt::Result;
use replica::{Name, Topics};

/// The kind of access to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Subscribing.
    Read,
    /// Publishing.
    Write,
    /// Subscribing and publishing.
    ReadWrite,
}

/// One rule of a broker's access list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Right {
    /// The kind of access.
    pub access: Access,
    /// The topic filter.
    pub filter: String,
}

/// Generates the access list that a cluster needs on its broker.
#[derive(Clone, Debug)]
pub struct Rights {
    topics: Topics,
    requests: bool,
    mirror: bool,
    tiebreaker: bool,
    home_assistant: Option<String>,
    legacy: Option<String>,
}

impl Rights {
    /// Creates the rules for `cluster` under the topic prefix `prefix`.
    ///
    /// # Errors
    /// Fails if either is not valid in a topic.
    pub fn new(prefix: &str, cluster: &str) -> Result<Rights> {
        Ok(Rights {
            topics: Topics::new(prefix, &checked("cluster", cluster)?)?,
            requests: false,
            mirror: false,
            tiebreaker: false,
            home_assistant: None,
            legacy: None,
        })
    }

    /// Sets whether to include the topics for JSON requests. Off by default.
    pub fn requests(self, requests: bool) -> Rights {
        Rights { requests, ..self }
    }

    /// Sets whether to include the topics for mirrored keys. Off by default.
    pub fn mirror(self, mirror: bool) -> Rights {
        Rights { mirror, ..self }
    }

    /// Sets whether to include the topics for the broker as tiebreaker. Off by default.
    pub fn tiebreaker(self, tiebreaker: bool) -> Rights {
        Rights { tiebreaker, ..self }
    }

    /// Sets Home Assistant's discovery prefix. By default, its topics are not included.
    pub fn home_assistant(self, prefix: Option<String>) -> Rights {
        Rights {
            home_assistant: prefix,
            ..self
        }
    }

    /// Sets the common name of the node-raft-over-mqtt 1.2.1 nodes, if there are any.
    pub fn legacy(self, prefix: Option<String>) -> Rights {
        Rights {
            legacy: prefix,
            ..self
        }
    }

    /// Returns the cluster's root topic, `<prefix>/<cluster>`.
    pub fn root(&self) -> &str {
        self.topics.root()
    }

    /// Returns the rules for the node `id`. All nodes have the same rules, except for their names.
    ///
    /// # Errors
    /// Fails if the name is invalid.
    pub fn node(&self, id: &str) -> Result<Vec<Right>> {
        let me = checked("node id", id)?;
        Ok(self.node_called(me.as_str()))
    }

    /// Returns the rules for any node, with a placeholder for its name, such as Mosquitto's `%u`.
    pub fn any_node(&self, placeholder: &str) -> Vec<Right> {
        self.node_called(placeholder)
    }

    fn node_called(&self, me: &str) -> Vec<Right> {
        let root = self.topics.root();
        let mut rights = Vec::new();
        for kind in ["rpc", "roll"] {
            rights.push(read(format!("{root}/{kind}/all/+")));
            rights.push(read(format!("{root}/{kind}/{me}/+")));
            rights.push(write(format!("{root}/{kind}/+/{me}")));
        }
        rights.push(read(self.statuses()));
        rights.push(write(format!("{root}/nodes/{me}/status")));
        rights.push(both(self.topics.leader()));
        rights.push(write(format!("{}/#", self.topics.services())));
        rights.push(both(format!("{root}/consumers/+")));
        if self.tiebreaker {
            rights.push(read(format!("{root}/pair/+")));
            rights.push(write(format!("{root}/pair/{me}")));
            // For the doctor, which logs in as the node.
            rights.extend(SYSTEM_TOPICS.map(|filter| read(filter.to_owned())));
        }
        if self.requests {
            rights.push(read(request_filter(root)));
            rights.push(write(format!("{root}/req/+/#")));
        }
        if self.mirror {
            rights.push(both(format!("{root}/kv/#")));
        }
        if let Some(prefix) = &self.home_assistant {
            rights.push(both(self.topics.health()));
            rights.push(both(format!("{prefix}/device/+/config")));
            rights.push(read(format!("{prefix}/status")));
        }
        if let Some(prefix) = &self.legacy {
            rights.push(both(format!("{prefix}/raft/#")));
        }
        rights
    }

    /// Returns the rules for a [`Client`](raft_over_mqtt::Client).
    pub fn client(&self) -> Vec<Right> {
        let root = self.topics.root();
        vec![
            both(format!("{root}/rpc/+/+")),
            read(self.statuses()),
            read(self.topics.leader()),
        ]
    }

    /// Returns the rules for an MQTT client that only reads the leader, presence, services and mirrored keys.
    pub fn reader(&self) -> Vec<Right> {
        let mut rights = vec![read(self.topics.leader()), read(self.statuses())];
        rights.push(read(format!("{}/+", self.topics.services())));
        if self.mirror {
            rights.push(read(format!("{}/kv/#", self.topics.root())));
        }
        rights
    }

    /// Returns the rules for an MQTT client that sends JSON requests under this name.
    ///
    /// # Errors
    /// Fails if the name is not valid in a topic.
    pub fn asker(&self, name: &str) -> Result<Vec<Right>> {
        let name: Name = checked("asker", name)?;
        let root = self.topics.root();
        Ok(vec![
            write(format!("{root}/req/{name}")),
            read(format!("{root}/req/{name}/#")),
        ])
    }

    fn statuses(&self) -> String {
        format!("{}/nodes/+/status", self.topics.root())
    }
}

fn read(filter: String) -> Right {
    let access = Access::Read;
    Right { access, filter }
}

fn write(filter: String) -> Right {
    let access = Access::Write;
    Right { access, filter }
}

fn both(filter: String) -> Right {
    let access = Access::ReadWrite;
    Right { access, filter }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may(rights: &[Right], wanted: Access, topic: &str) -> bool {
        rights.iter().any(|right| {
            (right.access == wanted || right.access == Access::ReadWrite)
                && mqtt::topic_matches(topic, &right.filter)
        })
    }

    /// The rights cover a node's own list in `Topics`, and nothing under another name.
    #[test]
    fn a_node_may_do_what_it_does_and_nothing_as_another() {
        let rights = Rights::new("raft", "plant").unwrap();
        let topics = rights.topics.clone();
        let [me, other] = ["gw-1", "gw-2"].map(|name| Name::new(name).unwrap());
        let node = rights.node("gw-1").unwrap();
        for filter in topics.subscriptions(&me) {
            let granted = |right: &Right| right.access == Access::Read && right.filter == filter;
            assert!(node.iter().any(granted), "{filter}");
        }
        let as_whom = |me: &Name, to: &Name| {
            [
                topics.broadcast(me),
                topics.unicast(to, me),
                topics.roll(None, me),
                topics.roll(Some(to), me),
                topics.status(me),
            ]
        };
        for topic in as_whom(&me, &other) {
            assert!(may(&node, Access::Write, &topic), "{topic}");
        }
        for topic in as_whom(&other, &me) {
            assert!(!may(&node, Access::Write, &topic), "{topic}");
        }
        assert!(may(&node, Access::Write, &topics.leader()));
        assert!(!may(&node, Access::Read, &topics.unicast(&other, &me)));
    }

    #[test]
    fn what_is_off_is_forbidden() {
        let rights = Rights::new("raft", "plant").unwrap();
        let off = rights.node("gw-1").unwrap();
        let all = rights.requests(true).mirror(true);
        let all = all.home_assistant(Some("ha".to_owned()));
        let all = all.legacy(Some("Plant 7".to_owned()));
        let on = all.node("gw-1").unwrap();
        let topics = [
            ("raft/plant/req/panel", Access::Read),
            ("raft/plant/req/panel/answer", Access::Write),
            ("raft/plant/kv/door/1", Access::Write),
            ("raft/plant/health", Access::Write),
            ("ha/device/x/config", Access::Write),
            ("ha/status", Access::Read),
            ("Plant 7/raft/vote", Access::Write),
        ];
        for (topic, access) in topics {
            assert!(may(&on, access, topic), "{topic}");
            assert!(!may(&off, access, topic), "{topic}");
        }
        assert!(!may(&all.reader(), Access::Write, "raft/plant/leader"));
        assert!(may(&all.reader(), Access::Read, "raft/plant/kv/door/1"));
        let panel = all.asker("panel").unwrap();
        assert!(may(&panel, Access::Write, "raft/plant/req/panel"));
        assert!(!may(&panel, Access::Write, "raft/plant/req/other"));
        assert!(!may(&panel, Access::Read, "raft/plant/req/other/answer"));
        assert!(all.asker("a/b").is_err() && all.node("+").is_err());
    }
}
