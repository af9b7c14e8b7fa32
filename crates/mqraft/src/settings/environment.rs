//! Settings from the environment: `MQRAFT_*`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::str::FromStr;

use raft_over_mqtt::input;

use super::layer::{
    HomeAssistantSection, Layer, LegacySection, MirrorSection, RequestsSection, Texts, tags,
};
use crate::exit::{self, Failure};
use crate::spelling;

/// What `MQRAFT_` may stand before: each setting's name in the environment, earlier ones included.
const VARIABLES: [&str; 48] = [
    "ALPN",
    "AUTO",
    "AUTOPILOT",
    "AUTOPILOT_DWELL",
    "BROKER",
    "CA",
    "CERT",
    "CERT_KEY",
    "CLIENT_ID",
    "CLUSTER",
    "CLUSTER_KEY",
    "CLUSTER_KEY_FILE",
    "CONFIG",
    "DATA_DIR",
    "ELECTION_TIMEOUT",
    "EXPECT",
    "FRAME_VERSION",
    "HAND_OVER_AFTER",
    "HAND_OVER_MARGIN",
    "HAND_OVER_TENURE",
    "HEARTBEAT_INTERVAL",
    "HOMEASSISTANT_PREFIX",
    "HTTP",
    "HTTP_TOKEN_FILE",
    "ID",
    "INSECURE",
    "JOIN",
    "KEY",
    "KEY_FILE",
    "LEGACY_PREFIX",
    "LOG_FORMAT",
    "METRIC",
    "MIRROR",
    "MQTT_VERSION",
    "ONE_SESSION",
    "PASSWORD",
    "PASSWORD_FILE",
    "PREFIX",
    "REQUESTS",
    "REQUEST_WRITE",
    "TAGS",
    "TIMEOUT",
    "TRANSFER_AFTER",
    "TRANSFER_MARGIN",
    "TRANSFER_TENURE",
    "TRUST_BROKER",
    "USERNAME",
    "VOTERS",
];

/// What `mqraft` itself sets for the programs that `run`, `lock` and `watch` start.
const GIVEN: [&str; 7] = [
    "EVENT",
    "EVENT_KEY",
    "FENCING_TOKEN",
    "NAME",
    "NODE",
    "REVISION",
    "TERM",
];

impl Layer {
    pub(super) fn from_env() -> Result<Layer, Failure> {
        let is_text = |(name, value): &(OsString, OsString)| {
            value.to_str().is_some() || !name.to_string_lossy().starts_with("MQRAFT_")
        };
        if let Some((name, _)) = std::env::vars_os().find(|variable| !is_text(variable)) {
            let name = name.to_string_lossy();
            return Err(Failure::usage(format!(
                "{name} is not UTF-8 text: set it anew"
            )));
        }
        let path = |name| variable(name).map(PathBuf::from);
        Ok(Layer {
            broker: input::urls(&variable("BROKER").unwrap_or_default()).into(),
            broker_from: "MQRAFT_BROKER".to_owned(),
            no_broker: String::new(),
            path: PathBuf::new(),
            doubtful_tags: Vec::new(),
            prefix: variable("PREFIX"),
            cluster: variable("CLUSTER"),
            username: variable("USERNAME"),
            password: verbatim("PASSWORD"),
            password_file: path("PASSWORD_FILE"),
            ca: path("CA"),
            cert: path("CERT"),
            key: cert_key().map(PathBuf::from),
            mqtt_version: parsed("MQTT_VERSION")?,
            alpn: variable("ALPN"),
            cluster_key: variable("CLUSTER_KEY"),
            cluster_key_file: path("CLUSTER_KEY_FILE").or_else(|| path("KEY_FILE")),
            insecure: switch("INSECURE")?,
            trust_broker: switch("TRUST_BROKER")?,
            timeout: parsed("TIMEOUT")?,
            client_id: variable("CLIENT_ID"),
            is_own_client_id: false,
            id: variable("ID"),
            voters: input::words(&variable("VOTERS").unwrap_or_default()).into(),
            expect: parsed("EXPECT")?,
            auto: switch("AUTO")?,
            join: switch("JOIN")?,
            data_dir: path("DATA_DIR"),
            metric: parsed("METRIC")?,
            tags: tags(list("TAGS").into_vec())?,
            election_timeout: parsed("ELECTION_TIMEOUT")?,
            heartbeat_interval: parsed("HEARTBEAT_INTERVAL")?,
            transfer_after: variable("TRANSFER_AFTER").or_else(|| variable("HAND_OVER_AFTER")),
            transfer_margin: parsed("TRANSFER_MARGIN")?.or(parsed("HAND_OVER_MARGIN")?),
            transfer_tenure: parsed("TRANSFER_TENURE")?.or(parsed("HAND_OVER_TENURE")?),
            autopilot: parsed("AUTOPILOT")?,
            autopilot_dwell: parsed("AUTOPILOT_DWELL")?,
            frame_version: parsed("FRAME_VERSION")?,
            legacy: LegacySection::of(variable("LEGACY_PREFIX")),
            requests: RequestsSection::of(switch("REQUESTS")?, list("REQUEST_WRITE").into_vec()),
            mirror: MirrorSection::of(list("MIRROR").into_vec()),
            one_session: switch("ONE_SESSION")?,
            homeassistant: HomeAssistantSection::of(variable("HOMEASSISTANT_PREFIX")),
            http: variable("HTTP"),
            http_token_file: path("HTTP_TOKEN_FILE"),
            log_format: parsed("LOG_FORMAT")?,
        })
    }
}

/// A misspelt variable would be ignored, and the default be taken.
pub(super) fn warn_of_unknown_variables() {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names {
        let Some(setting) = name.strip_prefix("MQRAFT_") else {
            continue;
        };
        if VARIABLES.contains(&setting) || GIVEN.contains(&setting) || is_of_a_service(setting) {
            continue;
        }
        match spelling::nearest(setting, VARIABLES) {
            // Commands log errors alone, and one that was told of another cluster must not go on in silence.
            Some(meant) => {
                tracing::error!("{name} is no setting and is ignored: is MQRAFT_{meant} meant?")
            }
            None => tracing::warn!("{name} is no setting and is ignored"),
        }
    }
}

/// Whether Kubernetes sets such a variable, for a service whose name begins with `mqraft`.
fn is_of_a_service(variable: &str) -> bool {
    let mut words = variable.split('_');
    words.any(|word| matches!(word, "PORT" | "SERVICE"))
}

/// What of a layer says where the broker is and how to be let in, as variables of the environment: for
/// processes of ours. Empty where no broker is named.
#[cfg(feature = "demo")]
pub(crate) fn broker_variables(layer: &Layer) -> Vec<(&'static str, std::ffi::OsString)> {
    let brokers = match &layer.broker {
        Texts::None => return Vec::new(),
        Texts::One(url) => url.clone(),
        Texts::Many(urls) => urls.join(","),
    };
    let path = |path: &Option<PathBuf>| path.clone().map(PathBuf::into_os_string);
    let text = |text: &Option<String>| text.clone().map(Into::into);
    let version = layer.mqtt_version.map(|version| version.to_string());
    let variables = [
        ("MQRAFT_USERNAME", text(&layer.username)),
        ("MQRAFT_PASSWORD", text(&layer.password)),
        ("MQRAFT_PASSWORD_FILE", path(&layer.password_file)),
        ("MQRAFT_CA", path(&layer.ca)),
        ("MQRAFT_CERT", path(&layer.cert)),
        ("MQRAFT_KEY", path(&layer.key)),
        ("MQRAFT_MQTT_VERSION", version.map(Into::into)),
        ("MQRAFT_ALPN", text(&layer.alpn)),
    ];
    let said = variables
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    said.chain([("MQRAFT_BROKER", brokers.into())]).collect()
}

/// `MQRAFT_<name>` as it was meant: without the spaces and quotes around it. Set but empty counts as not
/// set, as container files often leave them.
pub(super) fn variable(name: &str) -> Option<String> {
    debug_assert!(VARIABLES.contains(&name) || GIVEN.contains(&name), "{name}");
    let text = std::env::var(format!("MQRAFT_{name}")).ok()?;
    Some(input::value(&text).to_owned()).filter(|value| !value.is_empty())
}

/// The file of the client certificate's key, as the environment names it. `MQRAFT_KEY` is also what `watch`
/// calls the key that changed: that is no file.
pub(crate) fn cert_key() -> Option<String> {
    let watched = variable("EVENT_KEY");
    let key = || variable("KEY").filter(|key| Some(key) != watched.as_ref());
    variable("CERT_KEY").or_else(key)
}

/// The same for a password: as it stands, since it may begin and end with anything.
fn verbatim(name: &str) -> Option<String> {
    debug_assert!(VARIABLES.contains(&name), "{name}");
    let text = std::env::var(format!("MQRAFT_{name}")).ok();
    text.filter(|text| !text.is_empty())
}

fn list(name: &str) -> Texts {
    input::list(&variable(name).unwrap_or_default()).into()
}

fn parsed<T: FromStr<Err: std::fmt::Display>>(name: &str) -> Result<Option<T>, Failure> {
    let parse = |text: String| {
        text.parse().map_err(|error: T::Err| {
            let why = exit::plain_words(&error.to_string());
            Failure::usage(format!("MQRAFT_{name}={text}: {why}"))
        })
    };
    variable(name).map(parse).transpose()
}

fn switch(name: &str) -> Result<Option<bool>, Failure> {
    let text = variable(name).map(|text| text.to_lowercase());
    match text.as_deref() {
        None => Ok(None),
        Some("0" | "false" | "no" | "off") => Ok(Some(false)),
        Some("1" | "true" | "yes" | "on") => Ok(Some(true)),
        Some(other) => Err(Failure::usage(format!(
            "MQRAFT_{name}={other}: write 1 or 0"
        ))),
    }
}
