//! The answers to another language, as data that its serializer writes.

use integrations::Data;
use raft_over_mqtt::admin::{Health, Member};
use raft_over_mqtt::kv::{ActionResult, KeyEvent, KeyValue, LeaseId, Transacted};
use raft_over_mqtt::presence::ActiveNode;
use raft_over_mqtt::{Role, Status};
use serde::Serialize;

use crate::data::Sum;
use crate::failure::Failure;
use crate::message::MessageInfo;
use crate::session::SessionEvent;

/// The result of a request: an answer or a failure.
#[derive(Clone, Debug, Serialize)]
pub struct Reply {
    /// The number that [`Engine::ask`](crate::Engine::ask) gave.
    pub number: u64,
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// The answer, if there is no failure.
    pub answer: Answer,
}

/// An answer. A variant with one value is serialized as that value.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
#[allow(missing_docs)]
pub enum Answer {
    /// Done, or nothing there.
    Nothing,
    /// A node that has started, and the directory of its files.
    Node {
        handle: u64,
        data_dir: String,
    },
    /// A client, candidate or session that further requests go to.
    Handle {
        handle: u64,
    },
    /// A claim, with its fencing token.
    Claim {
        handle: u64,
        token: u64,
    },
    /// A watch of the changes after a revision, with the entries at that revision.
    Watching {
        handle: u64,
        revision: u64,
        entries: Vec<Entry>,
    },
    Written {
        applied: bool,
        revision: u64,
    },
    Text(String),
    Data(Data),
    Sum(Sum),
    /// A lease: its number, and how long it lives unless it is kept alive, in milliseconds.
    Lease {
        lease: u64,
        ttl: u64,
    },
    Entry(Entry),
    Listed {
        revision: u64,
        entries: Vec<Entry>,
    },
    Transacted {
        succeeded: bool,
        revision: u64,
        results: Vec<Outcome>,
    },
    Changes(Vec<Change>),
    /// The winner of an election.
    Winner {
        value: Data,
        token: u64,
    },
    Members {
        leader: String,
        members: Vec<MemberInfo>,
    },
    /// Why a request is still waiting. Its real answer follows under the same number.
    Waiting {
        still_waiting: String,
    },
    Event(Event),
    SessionEvents(Vec<SessionEvent>),
    Messages(Vec<MessageInfo>),
    /// The messages for one call of a consumer's handler, with its number and the leader's fencing token.
    Delivery {
        delivery: u64,
        token: u64,
        messages: Vec<MessageInfo>,
    },
    /// The lead was lost, or the timeout passed, while the delivery with this number was being handled.
    Cancelled {
        cancelled: u64,
    },
    Health {
        ok: bool,
        node_ok: bool,
        verdict: &'static str,
        reason: String,
        problems: Vec<String>,
        consumers: Vec<ConsumerInfo>,
    },
}

/// A consumer, as the leader reports it.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "as in `ConsumerStatus`")]
pub struct ConsumerInfo {
    pub name: String,
    pub state: String,
    pub node: Option<String>,
    pub handled: u64,
    pub lost: u64,
    pub dead_letters: u64,
    pub expired: u64,
    pub idle: Option<u64>,
    pub wait: Option<u64>,
    pub wait_cause: Option<String>,
    pub caveat: Option<String>,
    pub listening: Option<u64>,
    pub caught_up: bool,
    pub problem: Option<String>,
}

impl From<Health> for Answer {
    fn from(health: Health) -> Answer {
        let ok = health.is_ok();
        let consumers = health.consumers.into_iter().map(|it| ConsumerInfo {
            name: it.name,
            state: it.state,
            node: it.node,
            handled: it.handled,
            lost: it.lost,
            dead_letters: it.dead_letters,
            expired: it.expired,
            idle: it.idle_ms,
            wait: it.wait_ms,
            wait_cause: it.wait_cause,
            caveat: it.caveat,
            listening: it.listening_ms,
            caught_up: it.is_caught_up,
            problem: it.problem.map(|it| it.to_string()),
        });
        Answer::Health {
            ok,
            node_ok: health.is_node_ok,
            verdict: health.verdict.level.as_str(),
            reason: health.verdict.reason,
            problems: health
                .verdict
                .problems
                .iter()
                .map(ToString::to_string)
                .collect(),
            consumers: consumers.collect(),
        }
    }
}

/// A key as it stands.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs)] // As in `KeyValue`.
pub struct Entry {
    pub key: Data,
    pub value: Data,
    pub created: u64,
    pub modified: u64,
    pub version: u64,
    pub lease: Option<u64>,
}

impl From<KeyValue> for Entry {
    fn from(pair: KeyValue) -> Entry {
        Entry {
            key: Data(pair.key),
            value: Data(pair.value),
            created: pair.created,
            modified: pair.modified,
            version: pair.version,
            lease: Some(pair.lease.0).filter(|lease| *lease != LeaseId::NONE.0),
        }
    }
}

/// A change of a key: `value` is missing where it was removed.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs)]
pub struct Change {
    pub kind: &'static str,
    pub key: Data,
    pub value: Option<Data>,
    pub revision: u64,
}

impl From<KeyEvent> for Change {
    fn from(event: KeyEvent) -> Change {
        let revision = event.revision();
        match event {
            KeyEvent::Put(pair) => Change {
                kind: "put",
                key: Data(pair.key),
                value: Some(Data(pair.value)),
                revision,
            },
            KeyEvent::Delete { key, .. } => Change {
                kind: "delete",
                key: Data(key),
                value: None,
                revision,
            },
        }
    }
}

/// The result of one action of a transaction.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Outcome {
    /// A key was set.
    Put,
    /// The number of deleted keys, or the sum.
    Number(Sum),
    /// The entries that were read.
    Entries(Vec<Entry>),
}

impl From<Transacted> for Answer {
    fn from(done: Transacted) -> Answer {
        let result = |result| match result {
            ActionResult::Put => Outcome::Put,
            ActionResult::Deleted(number) => {
                Outcome::Number(Sum(i64::try_from(number).unwrap_or(i64::MAX)))
            }
            ActionResult::Sum(sum) => Outcome::Number(Sum(sum)),
            ActionResult::Got(pairs) => {
                Outcome::Entries(pairs.into_iter().map(Entry::from).collect())
            }
        };
        Answer::Transacted {
            succeeded: done.succeeded,
            revision: done.revision,
            results: done.results.into_iter().map(result).collect(),
        }
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct MemberInfo {
    pub name: String,
    pub voter: bool,
    pub witness: bool,
    pub heard: bool,
    pub caught_up: bool,
}

impl From<Member> for MemberInfo {
    fn from(member: Member) -> MemberInfo {
        MemberInfo {
            name: member.name,
            voter: member.voter,
            witness: member.witness,
            heard: member.heard,
            caught_up: member.caught_up,
        }
    }
}

/// An event of a node.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "event", rename_all = "camelCase")]
#[allow(missing_docs)]
pub enum Event {
    /// The node is the only leader from now on.
    Leader { token: u64 },
    /// The node is no longer the only leader.
    Follower,
    /// Role, leader, term, brokers or problems changed.
    Change { status: StatusInfo },
    /// Another node has `arrived`, `changed` its role, metric or tags, or `departed`.
    Presence { kind: &'static str, node: NodeInfo },
    /// The node has connected, or lost its connection.
    Connection { connected: bool },
    /// A line of the node's log, and its level: `info`, `warn` or `error`.
    Log {
        line: String,
        level: &'static str,
        /// The line for stderr if the program has no logger. `None` for `info` records and rate-limited ones.
        warning: Option<String>,
        /// Whether the line reports the error that `Ended` is about to bring.
        last: bool,
    },
    /// The program hung, and the node gave up the lead; or it runs again.
    Stalled { stalled: bool },
    /// The node has ended, by itself if there is an error.
    Ended {
        code: Option<&'static str>,
        message: Option<String>,
    },
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)] // As in `Status`.
pub struct StatusInfo {
    pub connected: bool,
    pub role: Option<&'static str>,
    pub term: u64,
    pub leader: Option<String>,
    pub metric: f64,
    pub leader_metric: Option<f64>,
    /// In milliseconds.
    pub lease: Option<u64>,
    pub voters: Vec<String>,
    pub missing_voters: Vec<String>,
    pub trouble: Option<String>,
}

impl From<&Status> for StatusInfo {
    fn from(status: &Status) -> StatusInfo {
        let role = |role| match role {
            Role::Learner => "learner",
            Role::Follower => "follower",
            Role::PreCandidate | Role::Candidate => "candidate",
            Role::Leader => "leader",
        };
        StatusInfo {
            connected: status.connected,
            role: status.role.map(role),
            term: status.term,
            leader: status.leader.clone(),
            metric: status.metric,
            leader_metric: status.leader_metric,
            lease: status.lease.map(|lease| lease.as_millis() as u64),
            voters: status.voters.clone(),
            missing_voters: status.missing_voters.clone(),
            trouble: status.trouble.clone(),
        }
    }
}

/// A node that is online.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[allow(missing_docs)] // As in `ActiveNode`.
pub struct NodeInfo {
    pub name: String,
    pub role: String,
    pub metric: f64,
    pub tags: std::collections::BTreeMap<String, String>,
}

impl From<ActiveNode> for NodeInfo {
    fn from(node: ActiveNode) -> NodeInfo {
        let tags = node.tags.iter();
        NodeInfo {
            name: node.name.to_string(),
            role: node.role,
            metric: node.metric.value(),
            tags: tags
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
        }
    }
}
