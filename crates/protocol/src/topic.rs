//! The topics of one cluster: `<prefix>/<cluster>/…`.
//!
//! The sender stands in every topic that it publishes on, so that a broker's ACL can bind it.

use std::sync::Arc;

use crate::name::{ALL, Name, NameError};

/// Where one cluster's topics begin, and how they are built and read.
#[derive(Clone, Debug)]
pub struct Topics {
    root: Arc<str>,
}

/// A topic that was understood. Names in it are claims: the frame proves or refutes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    /// A frame to every node.
    Broadcast {
        /// The claimed sender.
        from: Name,
    },
    /// A frame to one node.
    Unicast {
        /// The receiver.
        to: Name,
        /// The claimed sender.
        from: Name,
    },
    /// A roll call, or the answer to one.
    Roll {
        /// The receiver; `None`: all nodes.
        to: Option<Name>,
        /// The claimed sender.
        from: Name,
    },
    /// A node's retained status.
    Status {
        /// Whose.
        node: Name,
    },
}

/// The reason why a topic prefix is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrefixError {
    /// One of its levels is not a valid name.
    #[error("prefix level {level:?}: {source}")]
    Level {
        /// The level.
        level: String,
        /// What is wrong with it.
        source: NameError,
    },
    /// It has too many levels. Some brokers allow only seven slashes in a topic.
    #[error("a prefix has at most {MAX_PREFIX_LEVELS} levels, this one has {0}")]
    TooDeep(usize),
}

/// A topic has at most seven slashes (AWS IoT), of which the longest of ours needs four.
const MAX_PREFIX_LEVELS: usize = 3;

/// The longest topic that every broker takes, in bytes (AWS IoT Core).
const MAX_TOPIC: usize = 256;

/// What a client of the cluster is called, `client-` and 16 digits, in bytes.
const CLIENT_NAME: usize = 23;

/// The prefix, cluster name and node names together make a topic too long.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "topics would have up to {length} bytes, and not every broker takes more than {MAX_TOPIC}: shorten the {what} {name:?}; only a node that joins a cluster with such names, and is given neither voters nor their number, starts with them"
)]
pub struct TopicLengthError {
    /// The length of the longest topic.
    pub length: usize,
    /// Which of the names is the longest: `"prefix"`, `"cluster name"` or `"node name"`.
    pub what: &'static str,
    /// The longest name.
    pub name: String,
}

/// The reason why the topic prefix of an integration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtherPrefixError {
    /// It is empty, or too long.
    #[error("it has 1 to {MAX_OTHER_PREFIX} bytes, not {0}")]
    Length(usize),
    /// It contains a character that is not allowed in a topic name.
    #[error("it holds no {0:?}")]
    Character(char),
    /// It begins like the broker's own topics.
    #[error("it does not begin with '$'")]
    Reserved,
    /// It has too many levels. Some brokers allow only seven slashes in a topic.
    #[error("it has at most {most} levels, not {levels}")]
    TooDeep {
        /// The number of levels.
        levels: usize,
        /// The maximum number of levels.
        most: usize,
    },
}

/// The longest prefix of others' topics, in bytes.
const MAX_OTHER_PREFIX: usize = 128;

/// The levels that brokers allow at least: AWS IoT takes seven slashes.
const MAX_LEVELS: usize = 8;

/// Checks what is to stand before `below` levels of others' topics.
pub fn check_other_prefix(prefix: &str, below: usize) -> Result<(), OtherPrefixError> {
    if prefix.is_empty() || prefix.len() > MAX_OTHER_PREFIX {
        return Err(OtherPrefixError::Length(prefix.len()));
    }
    let wrong = |c: &char| matches!(c, '+' | '#') || c.is_control();
    if let Some(wrong) = prefix.chars().find(wrong) {
        return Err(OtherPrefixError::Character(wrong));
    }
    if prefix.starts_with('$') {
        return Err(OtherPrefixError::Reserved);
    }
    let (levels, most) = (prefix.split('/').count(), MAX_LEVELS - below);
    match levels > most {
        true => Err(OtherPrefixError::TooDeep { levels, most }),
        false => Ok(()),
    }
}

/// Checks a level of a prefix: a name, or what brokers let a client publish below that has a certificate. Its
/// common name may hold spaces and letters of any language.
fn check_level(level: &str) -> Result<(), NameError> {
    match Name::new(level) {
        Err(NameError::Character(_) | NameError::First(_)) => {}
        checked => return checked.map(drop),
    }
    let wrong = |c: &char| matches!(c, '+' | '#') || c.is_control();
    if let Some(wrong) = level.chars().find(wrong) {
        return Err(NameError::Character(wrong));
    }
    match BROKER_LEVELS.iter().any(|it| level.starts_with(it)) {
        true => Err(NameError::First('$')),
        false => Ok(()),
    }
}

/// Brokers keep topics that begin like these to themselves. Any other `$` is allowed, since it hides a cluster from `#`.
const BROKER_LEVELS: [&str; 6] = ["$SYS", "$CONTROL", "$share", "$queue", "$aws", "$$"];

impl Topics {
    /// The topics of `cluster` below `prefix`.
    ///
    /// # Errors
    /// When a level of the prefix cannot stand in a topic, or there are too many.
    pub fn new(prefix: &str, cluster: &Name) -> Result<Topics, PrefixError> {
        let levels: Vec<&str> = prefix.split('/').collect();
        if levels.len() > MAX_PREFIX_LEVELS {
            return Err(PrefixError::TooDeep(levels.len()));
        }
        for level in levels {
            check_level(level).map_err(|source| PrefixError::Level {
                level: level.to_owned(),
                source,
            })?;
        }
        Ok(Topics {
            root: format!("{prefix}/{cluster}").into(),
        })
    }

    /// Checks that every topic of a cluster with these nodes fits every broker, also once others with names
    /// as long have joined.
    ///
    /// # Errors
    /// With the name to shorten.
    pub fn check_length<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a Name>,
    ) -> Result<(), TopicLengthError> {
        let nodes = nodes.into_iter().map(Name::as_str);
        let node = nodes.max_by_key(|name| name.len()).unwrap_or_default();
        let longest = "x".repeat(node.len().max(CLIENT_NAME));
        let length = self.below(["/roll/", &longest, "/", &longest]).len();
        if length <= MAX_TOPIC {
            return Ok(());
        }
        let (prefix, cluster) = self.root.rsplit_once('/').unwrap_or_default();
        let names = [
            ("prefix", prefix),
            ("cluster name", cluster),
            ("node name", node),
        ];
        let (what, name) = names
            .into_iter()
            .max_by_key(|(_, name)| name.len())
            .unwrap_or_default();
        Err(TopicLengthError {
            length,
            what,
            name: name.to_owned(),
        })
    }

    /// `<prefix>/<cluster>`.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Frames of `from` to every node.
    pub fn broadcast(&self, from: &Name) -> String {
        self.below(["/rpc/", ALL, "/", from.as_str()])
    }

    /// Frames of `from` to `to`.
    pub fn unicast(&self, to: &Name, from: &Name) -> String {
        self.below(["/rpc/", to.as_str(), "/", from.as_str()])
    }

    /// Roll calls of `from`, and its answers to others': to one node, or to all.
    pub fn roll(&self, to: Option<&Name>, from: &Name) -> String {
        let to = to.map_or(ALL, Name::as_str);
        self.below(["/roll/", to, "/", from.as_str()])
    }

    /// The retained status of `node`.
    pub fn status(&self, node: &Name) -> String {
        self.below(["/nodes/", node.as_str(), "/status", ""])
    }

    fn below(&self, levels: [&str; 4]) -> String {
        let length: usize = levels.iter().map(|level| level.len()).sum();
        let mut topic = String::with_capacity(self.root.len() + length);
        topic.push_str(&self.root);
        levels.iter().for_each(|level| topic.push_str(level));
        topic
    }

    /// The retained flag of `node`, by which the broker decides in a pair.
    pub fn flag(&self, node: &Name) -> String {
        self.below(["/pair/", node.as_str(), "", ""])
    }

    /// The branch of all flags, with its last `/`.
    pub fn flags(&self) -> String {
        format!("{}/pair/", self.root)
    }

    /// The node whose flag stands on this topic.
    pub fn flag_of(&self, topic: &str) -> Option<Name> {
        name_in(topic.strip_prefix(&*self.root)?.strip_prefix("/pair/")?)
    }

    /// The retained hint at the leader.
    pub fn leader(&self) -> String {
        format!("{}/leader", self.root)
    }

    /// The retained health of the cluster, where it is published.
    pub fn health(&self) -> String {
        format!("{}/health", self.root)
    }

    /// The branch of the services' retained topics.
    pub fn services(&self) -> String {
        format!("{}/services", self.root)
    }

    /// Where the node `me` tries its right to publish in that branch. Readers of `services/+` do not get it.
    pub fn services_probe(&self, me: &Name) -> String {
        format!("{}/_probe/{me}", self.services())
    }

    /// What the node `me` subscribes to.
    pub fn subscriptions(&self, me: &Name) -> [String; 5] {
        let root = &self.root;
        let [roll, own_roll] = self.roll_subscriptions(me);
        [
            format!("{root}/rpc/{ALL}/+"),
            format!("{root}/rpc/{me}/+"),
            format!("{root}/nodes/+/status"),
            roll,
            own_roll,
        ]
    }

    /// What `me` subscribes to if it is there and nothing more.
    pub fn roll_subscriptions(&self, me: &Name) -> [String; 2] {
        let root = &self.root;
        [
            format!("{root}/roll/{ALL}/+"),
            format!("{root}/roll/{me}/+"),
        ]
    }

    /// Reads a topic; `None` for any that is none of ours.
    pub fn parse(&self, topic: &str) -> Option<Topic> {
        let rest = topic.strip_prefix(&*self.root)?.strip_prefix('/')?;
        let mut levels = rest.split('/');
        let parsed = match (levels.next()?, levels.next()?, levels.next()?) {
            ("rpc", ALL, from) => Topic::Broadcast {
                from: name_in(from)?,
            },
            ("rpc", to, from) => Topic::Unicast {
                to: name_in(to)?,
                from: name_in(from)?,
            },
            ("roll", ALL, from) => Topic::Roll {
                to: None,
                from: name_in(from)?,
            },
            ("roll", to, from) => Topic::Roll {
                to: Some(name_in(to)?),
                from: name_in(from)?,
            },
            ("nodes", node, "status") => Topic::Status {
                node: name_in(node)?,
            },
            _ => return None,
        };
        levels.next().is_none().then_some(parsed)
    }
}

/// The name in a level of a topic. Where a broker carries no dots, nodes write `%2E` for each
/// (docs/internals/wire.md): a bridge may bring that to a broker that does.
pub fn name_in(level: &str) -> Option<Name> {
    match level.contains('%') {
        true => Name::new(&level.replace("%2E", ".")).ok(),
        false => Name::new(level).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_come_back_as_they_were_built() {
        let name = |text| Name::new(text).unwrap();
        let topics = Topics::new("raft", &name("plant-a")).unwrap();
        let (me, you) = (name("gw-1"), name("gw-2"));
        assert_eq!(topics.broadcast(&me), "raft/plant-a/rpc/all/gw-1");
        let broadcast = Topic::Broadcast { from: me.clone() };
        assert_eq!(topics.parse(&topics.broadcast(&me)), Some(broadcast));
        let unicast = Topic::Unicast {
            to: you.clone(),
            from: me.clone(),
        };
        assert_eq!(topics.parse(&topics.unicast(&you, &me)), Some(unicast));
        for to in [None, Some(you)] {
            let topic = topics.roll(to.as_ref(), &me);
            let from = me.clone();
            assert_eq!(topics.parse(&topic), Some(Topic::Roll { to, from }));
        }
        assert_eq!(
            topics.parse(&topics.status(&me)),
            Some(Topic::Status { node: me })
        );
    }

    #[test]
    fn encoded_dots_are_read_as_dots() {
        let name = |text| Name::new(text).unwrap();
        let topics = Topics::new("raft", &name("plant-a")).unwrap();
        let (from, to) = (name("gw-1.plant"), name("gw-2.plant"));
        for topic in [
            topics.broadcast(&from),
            topics.unicast(&to, &from),
            topics.roll(Some(&to), &from),
            topics.status(&from),
        ] {
            let encoded = topic.replace('.', "%2E");
            assert_eq!(topics.parse(&encoded), topics.parse(&topic), "{encoded}");
            assert!(topics.parse(&topic).is_some(), "{topic}");
        }
    }

    #[test]
    fn a_prefix_may_hold_what_a_common_name_holds() {
        let cluster = Name::new("main").unwrap();
        for prefix in ["Plant 7", "Werk Süd/raft", "Acme, Inc. (west)"] {
            let topics = Topics::new(prefix, &cluster).unwrap();
            let gw = Name::new("gw-1").unwrap();
            let topic = topics.unicast(&gw, &gw);
            assert!(matches!(topics.parse(&topic), Some(Topic::Unicast { .. })));
        }
        for prefix in ["", "a//b", "a+", "#", "$SYS", "a\0"] {
            assert!(Topics::new(prefix, &cluster).is_err(), "{prefix:?}");
        }
    }

    /// Names that pass the check have no topic that is too long, whichever of two nodes is the sender.
    #[test]
    fn names_that_are_too_long_together_are_refused() {
        let name = |length: usize| Name::new(&"n".repeat(length)).unwrap();
        for (prefix, cluster) in [(4, 7), (64, 30), (64, 48), (64, 49), (64, 64), (193, 64)] {
            let prefix: String = "p"
                .repeat(64)
                .chars()
                .chain("/".chars())
                .cycle()
                .take(prefix)
                .collect();
            let topics = Topics::new(prefix.trim_end_matches('/'), &name(cluster)).unwrap();
            for (me, you) in [(1, 1), (10, 64), (64, 10), (64, 64)] {
                let (me, you) = (name(me), name(you));
                let client = name(CLIENT_NAME);
                let longest = [
                    topics.roll(Some(&you), &me),
                    topics.unicast(&me, &me),
                    topics.unicast(&you, &you),
                    topics.unicast(&me, &client),
                    topics.status(&you),
                ];
                let longest = longest.iter().map(String::len).max().unwrap();
                let checked = topics.check_length([&me, &you]);
                match checked {
                    Ok(()) => assert!(longest <= MAX_TOPIC, "{longest}"),
                    Err(error) => {
                        assert!(error.length > MAX_TOPIC && error.length >= longest);
                        assert!(error.to_string().contains("shorten the"), "{error}");
                    }
                }
            }
        }
        let usual = Topics::new("raft", &name(64)).unwrap();
        assert_eq!(usual.check_length([&name(64)]), Ok(()));
    }

    #[test]
    fn foreign_topics_are_none_of_ours() {
        let topics = Topics::new("raft", &Name::new("plant-a").unwrap()).unwrap();
        for topic in [
            "",
            "raft",
            "raft/plant-a",
            "raft/plant-ab/rpc/all/gw-1",
            "raft/plant-b/rpc/all/gw-1",
            "raft/plant-a/rpc/all",
            "raft/plant-a/rpc/all/gw-1/more",
            "raft/plant-a/rpc/all/a:b",
            "raft/plant-a/rpc/all/a%2Fb",
            "raft/plant-a/rpc/all/%2E",
            "raft/plant-a/nodes/gw-1/state",
        ] {
            assert_eq!(topics.parse(topic), None, "{topic}");
        }
        assert!(Topics::new("a/+/b", &Name::new("c").unwrap()).is_err());
        assert!(Topics::new("a/b/c/d", &Name::new("c").unwrap()).is_err());
        assert!(Topics::new("", &Name::new("c").unwrap()).is_err());
    }
}
