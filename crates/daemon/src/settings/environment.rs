//! Settings from the environment: `MQRAFT_*`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use raft_over_mqtt::__private::input;

use super::duration::Span;
use super::layer::Layer;
use super::spec::SETTINGS;
use super::spelling;
use crate::exit::Failure;
use crate::log;

/// The variable that names the configuration file.
pub(super) const CONFIG: &str = "CONFIG";

/// Variables that `mqraft` sets for the programs that `run`, `lock` and `watch` start.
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
                "{name} is not UTF-8 text: set it again"
            )));
        }
        let mut layer = Layer {
            broker_from: Some("MQRAFT_BROKER".to_owned()),
            ..Layer::default()
        };
        for (setting, field) in layer.fields() {
            for name in &setting.variables {
                let read = if setting.spec.verbatim {
                    verbatim
                } else {
                    variable
                };
                let Some(text) = read(name) else { continue };
                let read = field.read_variable(&text, setting);
                read.map_err(|why| Failure::usage(format!("MQRAFT_{name}={text}: {why}")))?;
            }
        }
        layer.enable_requests_that_write();
        Ok(layer)
    }
}

/// Returns the user name and password in the environment, and the names of the other settings' variables that are set.
pub fn login_from_env() -> (Layer, Vec<String>) {
    let login = Layer {
        username: variable("USERNAME"),
        password: verbatim("PASSWORD"),
        password_file: variable("PASSWORD_FILE").map(PathBuf::from),
        ..Layer::default()
    };
    let used = ["USERNAME", "PASSWORD", "PASSWORD_FILE"];
    let others = variables().filter(|name| !used.contains(name) && variable(name).is_some());
    (login, others.map(|name| format!("MQRAFT_{name}")).collect())
}

/// The variables of all settings without `MQRAFT_`, aliases included.
fn variables<'a>() -> impl Iterator<Item = &'a str> {
    let settings = SETTINGS.iter().flat_map(|setting| &setting.variables);
    settings.map(String::as_str).chain([CONFIG])
}

/// Logs misspelt variables, which would otherwise leave the default in effect unnoticed.
pub(super) fn warn_of_unknown_variables() {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names {
        let Some(setting) = name.strip_prefix("MQRAFT_") else {
            continue;
        };
        if variables().chain(GIVEN).any(|known| known == setting) || is_of_a_service(setting) {
            continue;
        }
        match spelling::nearest(setting, variables()) {
            // An error, since commands log nothing less: one may be about to change the wrong cluster.
            Some(meant) => {
                tracing::error!(
                    "{name} is not a setting and is ignored: did you mean MQRAFT_{meant}?"
                )
            }
            None => tracing::warn!("{name} is not a setting and is ignored"),
        }
    }
}

/// Whether Kubernetes sets such a variable, for a service whose name begins with `mqraft`.
fn is_of_a_service(variable: &str) -> bool {
    let mut words = variable.split('_');
    words.any(|word| matches!(word, "PORT" | "SERVICE"))
}

/// A layer's broker and login as environment variables, for child processes. Empty if it names no broker.
pub fn broker_variables(layer: &Layer) -> Vec<(&'static str, OsString)> {
    let Some(brokers) = &layer.broker else {
        return Vec::new();
    };
    let path = |path: &Option<PathBuf>| path.as_deref().map(absolute);
    let text = |text: &Option<String>| text.clone().map(Into::into);
    let version = layer.mqtt_version.map(|version| version.to_string());
    let variables = [
        ("MQRAFT_USERNAME", text(&layer.username)),
        ("MQRAFT_PASSWORD", text(&layer.password)),
        ("MQRAFT_PASSWORD_FILE", path(&layer.password_file)),
        ("MQRAFT_CA", path(&layer.ca)),
        ("MQRAFT_CERT", path(&layer.cert)),
        ("MQRAFT_CERT_KEY", path(&layer.key)),
        ("MQRAFT_MQTT_VERSION", version.map(Into::into)),
        ("MQRAFT_ALPN", text(&layer.alpn)),
        // An empty variable would count as not set.
        (
            "MQRAFT_PROXY",
            text(&layer.proxy)
                .map(|url: OsString| if url.is_empty() { "none".into() } else { url }),
        ),
    ];
    let set = { variables.into_iter() }.filter_map(|(name, value)| Some((name, value?)));
    set.chain([("MQRAFT_BROKER", brokers.join(",").into())])
        .collect()
}

/// The variables that make a child process a client of this node's cluster, under the node's name. A client id
/// from the environment is only the beginning of the client's own, so none collides with the node's.
pub fn client_variables(node: &Layer) -> Vec<(&'static str, OsString)> {
    let text = |text: &Option<String>| text.clone().map(Into::into);
    let switch = |is_on: Option<bool>| (is_on == Some(true)).then(|| "1".into());
    let time = |span: Option<Span>| span.map(|span| span.to_string().into());
    let key_file = node.cluster_key_file.as_deref().map(absolute);
    let variables = [
        ("MQRAFT_CLUSTER", text(&node.cluster)),
        ("MQRAFT_PREFIX", text(&node.prefix)),
        ("MQRAFT_CLUSTER_KEY_FILE", key_file),
        ("MQRAFT_CLUSTER_KEY", text(&node.cluster_key)),
        ("MQRAFT_INSECURE", switch(node.insecure)),
        ("MQRAFT_TRUST_BROKER", switch(node.trust_broker)),
        ("MQRAFT_TIMEOUT", time(node.timeout)),
        ("MQRAFT_CLIENT_ID", text(&node.client_id)),
        ("MQRAFT_FAILOVER", time(node.failover)),
        ("MQRAFT_ID", text(&node.id)),
        ("MQRAFT_LOG_FORMAT", log::is_json().then(|| "json".into())),
    ];
    let set = { variables.into_iter() }.filter_map(|(name, value)| Some((name, value?)));
    set.chain(broker_variables(node)).collect()
}

/// The names of all variables that hold settings.
pub fn setting_variables() -> impl Iterator<Item = String> {
    variables().map(|name| format!("MQRAFT_{name}"))
}

/// A child process may have another working directory.
fn absolute(path: &Path) -> OsString {
    if input::is_pem(path) {
        return path.into();
    }
    std::path::absolute(path).map_or_else(|_| path.into(), Into::into)
}

/// `MQRAFT_<name>` without the spaces and quotes around it. An empty variable counts as not set, since container
/// files often leave them empty.
pub(super) fn variable(name: &str) -> Option<String> {
    let value = input::value(&verbatim(name)?).to_owned();
    // `watch` passes the changed key in `MQRAFT_KEY`, which otherwise names a file.
    let is_watched_key = name == "KEY" && variable("EVENT_KEY").as_ref() == Some(&value);
    Some(value).filter(|value| !value.is_empty() && !is_watched_key)
}

/// The file with the client certificate's private key, as the environment names it.
pub fn cert_key() -> Option<String> {
    variable("CERT_KEY").or_else(|| variable("KEY"))
}

/// `MQRAFT_<name>` unchanged: a password may begin and end with anything.
fn verbatim(name: &str) -> Option<String> {
    let text = std::env::var(format!("MQRAFT_{name}")).ok();
    text.filter(|text| !text.is_empty())
}
