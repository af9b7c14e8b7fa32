//! A cluster's demands on a broker, worked out from its settings alone.

use std::time::Duration;

use daemon::exit::Failure;
use daemon::settings::Layer;
use doctor::{Right, Timeouts};

use super::super::node::{ELECTION_TIMEOUT, rights};

/// The number of nodes if neither `--voters` nor `--expect` gives it.
const USUAL_NODES: usize = 3;

/// A client id is a node's name, eight random digits and a session's number.
const CLIENT_ID_BESIDE_NAME: usize = "-01234567-99999".len();

/// The topic filters of every node, and those that settings add to its own session.
const NODE_FILTERS: usize = 5;
const HOME_ASSISTANT_FILTERS: usize = 3;
const LEGACY_FILTERS: usize = 4;

/// The demands of a cluster with these settings.
#[derive(Debug)]
pub(super) struct Needs {
    /// `<prefix>/<cluster>`.
    pub(super) root: String,
    pub(super) nodes: usize,
    pub(super) election_timeout: Duration,
    pub(super) heartbeat_interval: Duration,
    /// The longest topic on which nodes speak; those of mirrored keys are not counted.
    pub(super) longest_topic: String,
    pub(super) client_id_bytes: usize,
    /// The topic filters without which a node has no session.
    pub(super) subscriptions: usize,
    /// Those of requests and the mirror, where they share that session.
    pub(super) shared_subscriptions: usize,
    /// The prefixes of mirrored keys.
    pub(super) mirrored: Vec<String>,
    /// Whether `--broker` says TLS; `None` without it.
    pub(super) tls: Option<bool>,
}

impl Needs {
    pub(super) fn of(mut layer: Layer) -> Result<Needs, Failure> {
        let rights = rights(&layer)?;
        let mut names = layer.voters().to_vec();
        names.extend(layer.id.take().filter(|id| !names.contains(id)));
        let expected = layer.expect.and_then(|count| usize::try_from(count).ok());
        let nodes = match names.len() {
            0 | 1 => expected.unwrap_or(USUAL_NODES),
            named => named,
        };
        if names.is_empty() {
            names.push("gw-1".to_owned());
        }
        let each: Result<Vec<_>, _> = names.iter().map(|name| rights.node(name)).collect();
        let each = each?;
        let election_timeout = layer.election_timeout().unwrap_or(ELECTION_TIMEOUT);
        let heartbeat = layer.heartbeat_interval();
        // Beside the service there may be other brokers.
        let has_tls = |url: &String| {
            let url = url.to_ascii_lowercase();
            url.starts_with("mqtts:") || url.starts_with("wss:")
        };
        let tls = layer.broker.as_ref().map(|urls| urls.iter().any(has_tls));
        Ok(Needs {
            root: rights.root().to_owned(),
            nodes,
            election_timeout,
            heartbeat_interval: heartbeat
                .unwrap_or_else(|| Timeouts::heartbeat_interval(election_timeout)),
            longest_topic: longest_topic(rights.root(), &each),
            client_id_bytes: match layer.client_id.take() {
                // Where the longer id of a second session is refused, the node does without one.
                Some(given) => given.len(),
                None => longest(&names).len() + CLIENT_ID_BESIDE_NAME,
            },
            subscriptions: subscriptions(&layer),
            shared_subscriptions: shared_subscriptions(&layer),
            mirrored: layer.mirror.unwrap_or_default(),
            tls,
        })
    }

    /// Publishes a second that each node sends at most while nothing is written: the leader its
    /// heartbeats, the others their answers.
    pub(super) fn sent_idle(&self) -> f64 {
        1.0 / self.heartbeat_interval.as_secs_f64().max(1e-3)
    }

    /// Publishes a second that the leader is sent meanwhile: the answers to its heartbeats.
    pub(super) fn received_idle(&self) -> f64 {
        self.answers() * self.sent_idle()
    }

    /// Publishes a second that the broker takes and delivers meanwhile: a heartbeat goes out to each
    /// other node, and some answer.
    pub(super) fn messages_idle(&self) -> f64 {
        (1.0 + self.others() + 2.0 * self.answers()) * self.sent_idle()
    }

    /// Publishes for one write of a client: request, append, acknowledgements, answer.
    pub(super) fn messages_per_write(&self) -> f64 {
        1.0 + 3.0 * self.others() + 4.0
    }

    /// So many answer a heartbeat: a majority with the leader.
    pub(super) fn answers(&self) -> f64 {
        u32::try_from(self.nodes / 2).map_or(f64::MAX, f64::from)
    }

    pub(super) fn others(&self) -> f64 {
        u32::try_from(self.nodes.saturating_sub(1)).map_or(f64::MAX, f64::from)
    }
}

fn subscriptions(layer: &Layer) -> usize {
    NODE_FILTERS
        + usize::from(layer.is_auto())
        + layer
            .homeassistant_prefix
            .as_ref()
            .map_or(0, |_| HOME_ASSISTANT_FILTERS)
        + layer.legacy_prefix.as_ref().map_or(0, |_| LEGACY_FILTERS)
}

fn shared_subscriptions(layer: &Layer) -> usize {
    let filters = usize::from(layer.requests == Some(true)) + usize::from(layer.mirror.is_some());
    filters * usize::from(layer.one_session == Some(true))
}

/// The longest of all topics that these rights allow, with the longest name in place of each `+`.
fn longest_topic(root: &str, nodes: &[Vec<Right>]) -> String {
    // As it stands in a topic, a name may be longer than as it is typed.
    let names = nodes.iter().flatten().filter_map(|right| {
        let below = right.filter.strip_prefix(root)?.strip_prefix("/nodes/")?;
        below.strip_suffix("/status").filter(|name| *name != "+")
    });
    let name = names.max_by_key(|name| name.len()).unwrap_or("gw-1");
    let topics = nodes.iter().flatten();
    let topics = topics.filter(|right| !right.filter.ends_with('#'));
    let topics = topics.map(|right| right.filter.replace('+', name));
    topics.max_by_key(String::len).unwrap_or_default()
}

fn longest(names: &[String]) -> &str {
    let longest = names.iter().max_by_key(|name| name.len());
    longest.map_or("", String::as_str)
}
