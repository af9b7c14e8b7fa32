//! Merged settings, checked and completed with defaults: those of a connection, and those of a node.

use std::path::PathBuf;
use std::time::Duration;

use integrations::NodeBuilderExt;
use integrations::WriteAccess;
use raft_over_mqtt::config::{Autopilot, HandOver, KeyRing, REQUEST_TIMEOUT, Timeout};
use raft_over_mqtt::{Client, Mqtt, NodeBuilder, RaftNode};

use super::broker::{keys, mqtt, no_broker};
use super::duration::Span;
use super::http::HttpSettings;
use super::layer::Layer;
use super::{places, spelling};
use crate::exit::Failure;
use crate::node_socket::NodeSocket;

/// The broker, name and cluster key of a cluster.
#[derive(Clone)]
pub struct Connection {
    /// The brokers and their login.
    pub mqtt: Mqtt,
    /// The topic prefix.
    pub prefix: String,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster keys.
    pub keys: KeyRing,
    /// Limits the whole command, counted from when this was made.
    pub timeout: Timeout,
    /// The node that clients go through for as long as it lives.
    pub(crate) node: Option<NodeSocket>,
}

impl Connection {
    /// Connects a client.
    pub async fn client(
        &self,
        timeout: impl Into<Timeout>,
    ) -> Result<Client, raft_over_mqtt::Error> {
        let (mqtt, keys) = (self.mqtt.clone(), self.keys.clone());
        if let Some(node) = &self.node
            && let Ok(socket) = node.connect().await
        {
            return Client::through_node(socket, mqtt, &self.prefix, &self.cluster, keys, timeout)
                .await;
        }
        Client::connect(mqtt, &self.prefix, &self.cluster, keys, timeout).await
    }

    /// Checks the merged settings, and reads the files that they name.
    pub fn resolve(layer: &Layer) -> Result<Connection, Failure> {
        if layer.broker.is_none() {
            return Err(no_broker(layer));
        }
        Ok(Connection {
            keys: keys(layer)?,
            timeout: match layer.timeout {
                Some(span) => Timeout::overall(span.0),
                None => Timeout::overall(REQUEST_TIMEOUT).or_longer(),
            },
            prefix: layer.prefix().to_owned(),
            cluster: layer.cluster().to_owned(),
            mqtt: mqtt(layer.clone())?,
            node: None,
        })
    }
}

impl Layer {
    /// For a process that reaches the cluster only through its node. A client needs some key, and this one opens nothing.
    #[cfg(target_os = "linux")]
    pub(crate) fn without_secrets(self) -> Result<Layer, Failure> {
        Ok(Layer {
            cluster_key: Some(raft_over_mqtt::generate_cluster_key()?.to_text()),
            cluster_key_file: None,
            insecure: None,
            trust_broker: None,
            password_file: None,
            ca: None,
            cert: None,
            key: None,
            ..self
        })
    }
}

/// A node that is ready to start, and the settings that the process around it needs.
#[cfg_attr(not(feature = "http"), expect(dead_code))]
pub struct NodeSettings {
    /// The node, ready to start.
    pub builder: NodeBuilder,
    /// How clients on this machine reach the same cluster.
    pub connection: Connection,
    /// Read again on SIGHUP.
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) id: String,
    pub(crate) voters: Vec<String>,
    pub(crate) data_dir: PathBuf,
    pub(crate) election_timeout: Option<Duration>,
    pub(crate) requests: Option<WriteAccess>,
    pub(crate) one_session: bool,
    pub(crate) http: Option<HttpSettings>,
}

impl NodeSettings {
    /// Checks the merged settings of a node, and fills in the defaults.
    pub fn resolve(mut layer: Layer) -> Result<NodeSettings, Failure> {
        let id = layer.id.clone().map_or_else(places::node_name, Ok)?;
        let data_dir = layer.data_dir.clone().map_or_else(places::data_dir, Ok)?;
        layer.is_own_client_id = true;
        let voters = layer.voters().to_vec();
        if layer.expect.is_some() && !voters.is_empty() {
            return Err(Failure::usage("choose one of --voters and --expect"));
        }
        if layer.is_auto() && (layer.expect.is_some() || !voters.is_empty()) {
            return Err(Failure::usage(
                "choose one of --auto, --voters and --expect",
            ));
        }
        let (hand_over, autopilot) = (hand_over(&layer)?, autopilot(&layer)?);
        let requests = layer.write_access()?;
        let http = HttpSettings::resolve(&layer)?;
        let connection = Connection::resolve(&layer)?;
        let mut builder = layer
            .configure(RaftNode::initialize(connection.mqtt.clone(), &id))
            .data_dir(&data_dir)
            .keys(connection.keys.clone())
            .without_leader_work()
            .hand_over(hand_over);
        #[cfg(target_os = "linux")]
        {
            builder = builder.direct_addresses(host::address::own_addresses);
        }
        if let Some(autopilot) = autopilot {
            builder = builder.autopilot(autopilot);
        }
        if let Some(access) = &requests {
            builder = builder.requests(access.clone());
        }
        if http.is_some() {
            builder = builder.opens_sessions();
        }
        Ok(NodeSettings {
            builder,
            connection,
            key_file: layer.cluster_key_file,
            id,
            voters,
            data_dir,
            election_timeout: layer.election_timeout.map(|span| span.0),
            requests,
            one_session: layer.one_session == Some(true),
            http,
        })
    }
}

/// A warning for a node that is missing from its own list of voters: its name may be misspelt.
pub fn unlisted(id: &str, voters: &[String]) -> Option<String> {
    if voters.is_empty() || voters.iter().any(|voter| voter == id) {
        return None;
    }
    let meant = spelling::nearest(id, voters.iter().map(String::as_str));
    let meant = meant.map_or(String::new(), |voter| {
        format!("; is {voter} the same machine?")
    });
    Some(format!(
        "{id} is not in the list of voters ({}), so it joins as an observer{meant}",
        voters.join(", ")
    ))
}

fn hand_over(layer: &Layer) -> Result<Option<HandOver>, Failure> {
    let defaults = HandOver::default();
    let hold = match layer.transfer_after.as_deref() {
        Some("never") => return Ok(None),
        None => defaults.hold,
        Some(text) => {
            let span: Result<Span, _> = text.parse();
            let wrong = |error| Failure::usage(format!("--transfer-after: {error}, or never"));
            span.map_err(wrong)?.0
        }
    };
    let hysteresis = layer.transfer_margin.unwrap_or(defaults.hysteresis);
    if !(hysteresis.is_finite() && hysteresis >= 0.0) {
        return Err(Failure::usage(
            "--transfer-margin: write a number that is not negative",
        ));
    }
    let tenure = layer.transfer_tenure.map_or(defaults.tenure, |span| span.0);
    Ok(Some(HandOver {
        hysteresis,
        hold,
        tenure,
    }))
}

fn autopilot(layer: &Layer) -> Result<Option<Autopilot>, Failure> {
    let Some(target) = layer.autopilot else {
        return match layer.autopilot_dwell {
            None => Ok(None),
            Some(_) => Err(Failure::usage("--autopilot-dwell needs --autopilot N")),
        };
    };
    if !matches!(target, 3 | 5 | 7) {
        return Err(Failure::usage("--autopilot: 3, 5 or 7 voters"));
    }
    let usual = Autopilot::of(target as usize);
    let dwell = layer.autopilot_dwell.map_or(usual.dwell, |span| span.0);
    Ok(Some(Autopilot { dwell, ..usual }))
}
