//! Where settings come from: flags, then `MQRAFT_*`, then the file, then the defaults.
//!
//! Each source is read into the same flat [`Layer`]; the first layer that says something wins. Where none names
//! a broker, commands that ask a cluster read the file that `mqraft init` has written.
//! What belongs together is taken from one layer: a `--insecure` on the command line is not
//! contradicted by a key file in the configuration, and a password not by a password file.

mod broker;
mod environment;
mod file;
mod layer;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use raft_over_mqtt::{Autopilot, Client, HandOver, KeyRing, Mqtt, Timeout, WriteAccess};

use broker::{keys, no_broker};
pub(crate) use broker::{mqtt, read_key_file};
#[cfg(feature = "demo")]
pub(crate) use environment::broker_variables;
pub(crate) use environment::cert_key;
use environment::{variable, warn_of_unknown_variables};
pub(crate) use layer::{
    HomeAssistantSection, Layer, LegacySection, MirrorSection, RequestsSection, Texts,
    discovery_prefix,
};

use crate::duration::Span;
use crate::exit::Failure;
use crate::http::HttpSettings;
use crate::log;
use crate::{places, spelling};

/// How long a request waits for its answer unless said otherwise.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Who reads the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A command that asks a cluster. Where nothing names a broker, it reads the usual configuration file.
    Client,
    /// A node. What it is told at its first start it can hardly be told anew, so it starts with a file only where
    /// one is named.
    Node,
    /// What works without a broker, or with one of its own.
    Other,
}

/// Reads all layers and lays them over each other. Paths in the file are relative to the file.
pub(crate) fn read(
    mut flags: Layer,
    config: Option<PathBuf>,
    reader: Reader,
) -> Result<Layer, Failure> {
    flags.is_own_client_id = flags.client_id.is_some();
    let env = Layer::from_env()?;
    log::use_format(env.log_format);
    let config = config.or_else(|| variable("CONFIG").map(PathBuf::from));
    let names_broker = |layer: &Layer| !matches!(layer.broker, Texts::None);
    let file = match config {
        Some(path) => Layer::from_file(&path)?,
        None if reader == Reader::Other || names_broker(&flags) || names_broker(&env) => {
            Layer::default()
        }
        None => Layer::from_usual_file(&places::config_files(), reader)?,
    };
    log::use_format(file.log_format);
    warn_of_unknown_variables();
    let given = flags.over(env);
    file.judge_tags(&given);
    Ok(given.over(file).tidied().with_usual_key())
}

/// Where the cluster is, and how to be let in: what every command needs.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) mqtt: Mqtt,
    pub(crate) prefix: String,
    pub(crate) cluster: String,
    pub(crate) keys: KeyRing,
    /// For a command as a whole, from when this was made.
    pub(crate) timeout: Timeout,
}

/// What a node needs beside.
pub(crate) struct NodeSettings {
    pub(crate) connection: Connection,
    /// Read again on SIGHUP.
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) id: String,
    pub(crate) voters: Vec<String>,
    pub(crate) expect: Option<u32>,
    pub(crate) auto: bool,
    pub(crate) join: bool,
    pub(crate) data_dir: PathBuf,
    pub(crate) metric: Option<f64>,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) election_timeout: Option<Duration>,
    pub(crate) heartbeat_interval: Option<Duration>,
    pub(crate) hand_over: Option<HandOver>,
    pub(crate) autopilot: Option<Autopilot>,
    pub(crate) frame_version: Option<u8>,
    pub(crate) legacy_prefix: Option<String>,
    pub(crate) requests: Option<WriteAccess>,
    pub(crate) mirror: Vec<String>,
    pub(crate) one_session: bool,
    pub(crate) homeassistant_prefix: Option<String>,
    pub(crate) http: Option<HttpSettings>,
}

impl Connection {
    /// A client of the cluster, with all that it can be asked.
    pub(crate) async fn client(
        &self,
        timeout: impl Into<Timeout>,
    ) -> Result<Client, raft_over_mqtt::Error> {
        let (mqtt, keys) = (self.mqtt.clone(), self.keys.clone());
        Client::connect(mqtt, &self.prefix, &self.cluster, keys, timeout).await
    }

    pub(crate) fn resolve(layer: Layer) -> Result<Connection, Failure> {
        if matches!(layer.broker, Texts::None) {
            return Err(no_broker(&layer));
        }
        let keys = keys(&layer)?;
        let timeout = match layer.timeout {
            Some(span) => Timeout::overall(span.0),
            None => Timeout::overall(TIMEOUT).or_longer(),
        };
        Ok(Connection {
            keys,
            timeout,
            prefix: layer.prefix.clone().unwrap_or_else(|| "raft".to_owned()),
            cluster: layer
                .cluster
                .clone()
                .unwrap_or_else(|| "default".to_owned()),
            mqtt: mqtt(layer)?,
        })
    }
}

impl NodeSettings {
    pub(crate) fn resolve(mut layer: Layer) -> Result<NodeSettings, Failure> {
        let id = match layer.id.take() {
            Some(id) => id,
            None => places::node_name()?,
        };
        let data_dir = match layer.data_dir.take() {
            Some(dir) => dir,
            None => places::data_dir()?,
        };
        layer.is_own_client_id = true;
        let voters = std::mem::take(&mut layer.voters).into_vec();
        if layer.expect.is_some() && !voters.is_empty() {
            return Err(Failure::usage("choose one of --voters and --expect"));
        }
        let auto = layer.is_auto();
        if auto && (layer.expect.is_some() || !voters.is_empty()) {
            return Err(Failure::usage(
                "choose one of --auto, --voters and --expect",
            ));
        }
        Ok(NodeSettings {
            id,
            voters,
            expect: layer.expect,
            auto,
            join: layer.join == Some(true),
            data_dir,
            metric: layer.metric,
            tags: layer.tags.clone(),
            election_timeout: layer.election_timeout.map(|span| span.0),
            heartbeat_interval: layer.heartbeat_interval.map(|span| span.0),
            key_file: layer.cluster_key_file.clone(),
            hand_over: hand_over(&layer)?,
            autopilot: autopilot(&layer)?,
            frame_version: layer.frame_version,
            legacy_prefix: layer.legacy.take().map(|legacy| legacy.prefix),
            requests: match layer.requests.take() {
                Some(requests) => requests.access()?,
                None => None,
            },
            mirror: layer
                .mirror
                .take()
                .map_or(Vec::new(), |mirror| mirror.prefixes),
            one_session: layer.one_session == Some(true),
            homeassistant_prefix: layer.homeassistant.take().map(|section| section.prefix),
            http: HttpSettings::resolve(&layer)?,
            connection: Connection::resolve(layer)?,
        })
    }
}

/// What to say of a node that forms its cluster by a list without its own name: it may be misspelt.
pub(crate) fn unlisted(id: &str, voters: &[String]) -> Option<String> {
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
            "--transfer-margin: a number that is not negative",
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
            Some(_) => Err(Failure::usage("--autopilot-dwell goes with --autopilot N")),
        };
    };
    if !matches!(target, 3 | 5 | 7) {
        return Err(Failure::usage("--autopilot: 3, 5 or 7 voters"));
    }
    let usual = Autopilot::of(target as usize);
    let dwell = layer.autopilot_dwell.map_or(usual.dwell, |span| span.0);
    Ok(Some(Autopilot { dwell, ..usual }))
}
