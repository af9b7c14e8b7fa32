//! The brokers, the password and the cluster key that the settings name.

use std::path::Path;

use raft_over_mqtt::__private::input;
use raft_over_mqtt::config::{Failover, KeyRing};
use raft_over_mqtt::{KeyFile, Mqtt};

use super::file::in_file;
use super::layer::Layer;
use super::mqtt_version::MqttVersion;
use super::places;
use crate::exit::{self, Failure};

pub(super) fn no_broker(layer: &Layer) -> Failure {
    let hint = match layer.no_broker.as_str() {
        "" => ". To set this machine up, run `mqraft setup` or `mqraft join`",
        hint => hint,
    };
    Failure::usage(format!(
        "a broker is required: --broker URL, as in --broker mqtt://127.0.0.1:1883, or a file that names it: --config FILE{hint}"
    ))
}

/// The brokers, with the login and TLS settings.
pub fn mqtt(layer: Layer) -> Result<Mqtt, Failure> {
    let password = password(&layer)?;
    let from = layer.broker_from.as_deref().unwrap_or("--broker");
    let wrong = |error| Failure::usage(format!("{from}: {error}"));
    let missing = no_broker(&layer);
    let brokers = layer.broker.unwrap_or_default();
    let mut each = brokers.iter().map(|url| Mqtt::new(url).map_err(wrong));
    let Some(first) = each.next() else {
        return Err(missing);
    };
    let all = each.try_fold(first?, |all, next| Ok::<_, Failure>(all.and(next?)))?;
    let all = match (layer.client_id, layer.is_own_client_id) {
        (Some(id), true) => all.client_id(id),
        // The environment and the file are often those of a node, whose session this must not end.
        (Some(id), false) => all.client_id_below(&id)?,
        (None, _) => all,
    };
    #[cfg(target_os = "linux")]
    let all = all.source_address(host::address::source_for);
    let mut mqtt = all.tls(layer.ca, layer.cert, layer.key);
    if let Some(MqttVersion(version)) = layer.mqtt_version {
        mqtt = mqtt.version(version);
    }
    if let Some(time) = layer.failover {
        mqtt = mqtt.failover(Failover::new(time.0)?);
    }
    if let Some(name) = layer.alpn {
        mqtt = mqtt.alpn(name);
    }
    if let Some(url) = layer.proxy {
        let wrong = |error| Failure::usage(format!("--proxy: {error}"));
        mqtt = mqtt.proxy(&url).map_err(wrong)?;
    }
    if layer.trust_broker == Some(true) {
        let untrusted = |error| Failure::usage(format!("--trust-broker: {error}"));
        mqtt = mqtt.trust_broker().map_err(untrusted)?;
    }
    // The file is read again at each connect; above it was read only to check it.
    if let Some(file) = layer.password_file {
        mqtt = mqtt.password_file(file);
    }
    if password.is_none() && brokers.iter().any(|url| has_code_in_login(url)) {
        exit::hint_only_at_refusal(
            "in the URL's user and password % begins the code of a character: write %25 for % itself".to_owned(),
        );
    }
    let login = mqtt.login(layer.username.as_deref(), password.as_deref());
    login.map_err(|error| {
        Failure::usage(format!(
            "{error}: add --username NAME, or write the user into each broker URL"
        ))
    })
}

fn has_code_in_login(url: &str) -> bool {
    let login = url.rsplit_once('@');
    login.is_some_and(|(login, _)| login.contains('%'))
}

fn password(layer: &Layer) -> Result<Option<String>, Failure> {
    match (&layer.password, &layer.password_file) {
        (Some(_), Some(_)) => Err(Failure::usage(
            "both MQRAFT_PASSWORD and MQRAFT_PASSWORD_FILE are set: choose one",
        )),
        (Some(password), None) => {
            suspect("MQRAFT_PASSWORD", password);
            Ok(Some(password.clone()))
        }
        (None, Some(file)) => {
            let password = input::read_password(file).map_err(in_file("the password file"))?;
            suspect(&file.display().to_string(), &password);
            Ok(Some(password))
        }
        (None, None) => Ok(None),
    }
}

/// Notes spaces, quotes and line ends that may be in a password by mistake. The password is sent unchanged, and the
/// note is shown if a broker refuses it.
fn suspect(from: &str, password: &str) {
    let is_quoted = input::value(password).len() + 2 <= password.trim().len();
    let why = if password.is_empty() {
        "is empty"
    } else if password.contains(['\r', '\n']) {
        "has several lines, and all of them are sent"
    } else if password.trim() != password {
        "begins or ends with a space, which is sent with it"
    } else if is_quoted {
        "is in quotes, which are sent with it (`docker --env-file` keeps them)"
    } else {
        return;
    };
    exit::hint_at_refusal(format!("the password in {from} {why}"));
}

pub(super) fn keys(layer: &Layer) -> Result<KeyRing, Failure> {
    if layer.insecure == Some(true) && layer.trust_broker == Some(true) {
        return Err(Failure::usage(
            "choose one of --insecure and --trust-broker",
        ));
    }
    match (
        &layer.cluster_key,
        &layer.cluster_key_file,
        layer.is_without_key(),
    ) {
        (None, None, true) => Ok(KeyRing::insecure()),
        (Some(text), None, false) => {
            let file = KeyFile::parse(text);
            let file = file.map_err(|e| Failure::usage(format!("MQRAFT_CLUSTER_KEY: {e}")))?;
            Ok(file.ring())
        }
        (None, Some(file), false) => {
            let ring = read_key_file(file)?.ring();
            if places::is_readable_by_all(file) {
                let file = file.display();
                tracing::warn!("every user of this machine can read {file}: chmod 600 {file}");
            }
            Ok(ring)
        }
        (None, None, false) => Err(Failure::usage(
            "the cluster key is missing: use --cluster-key-file FILE with a copy from another machine (`mqraft keygen` makes a new one), or --insecure for a broker on this machine, or --trust-broker for a broker that authenticates its clients",
        )),
        _ => Err(Failure::usage(
            "choose one of --cluster-key-file, MQRAFT_CLUSTER_KEY, --insecure and --trust-broker",
        )),
    }
}

/// The cluster key from its file, and the one that is replacing it.
pub fn read_key_file(path: &Path) -> Result<KeyFile, Failure> {
    KeyFile::read(path).map_err(|error| {
        let mut failure = Failure::from(error);
        // The usual remedy, to make the file readable, is wrong for a secret.
        let denied = std::fs::File::open(path).err();
        if let Some(hint) = denied
            .as_ref()
            .map(places::sudo_hint)
            .filter(|it| !it.is_empty())
        {
            failure.message = format!("cannot read {}: permission denied{hint}", path.display());
        }
        failure
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_machine_without_a_configuration_is_sent_to_setup() {
        let mut layer = Layer::default();
        assert!(no_broker(&layer).message.contains("`mqraft setup`"));
        layer.no_broker = "; mqraft.toml names no broker".to_owned();
        assert!(no_broker(&layer).message.ends_with(&layer.no_broker));
    }
}
