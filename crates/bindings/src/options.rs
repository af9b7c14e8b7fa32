//! The options of a node and of a client. Missing options get the library's defaults.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;

use integrations::NodeBuilderExt;
use integrations::WriteAccess;
use raft_over_mqtt::__private::input::redact;
use raft_over_mqtt::config::{Failover, HandOver, KeyRing};
use raft_over_mqtt::{Error, KeyFile, Mqtt, NodeBuilder, RaftNode};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, Deserialize, Deserializer, IntoDeserializer, MapAccess, SeqAccess, Visitor};

use crate::data::Millis;
use crate::failure::Failure;
use crate::secrets;

/// One broker URL or several.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(untagged, expecting = "`broker` is a URL or a list of URLs")]
pub enum OneOrMany {
    /// A single URL.
    One(String),
    /// A list of URLs.
    Many(Vec<String>),
}

impl From<OneOrMany> for Vec<String> {
    fn from(texts: OneOrMany) -> Vec<String> {
        match texts {
            OneOrMany::One(text) => vec![text],
            OneOrMany::Many(texts) => texts,
        }
    }
}

/// A switch, or detailed settings.
#[derive(Clone, Debug)]
pub enum SwitchOr<T> {
    /// Off, or on with the library's defaults.
    Switch(bool),
    /// On, with these settings.
    Set(T),
}

/// Not as an untagged enum, which does not say what is wrong with the details.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for SwitchOr<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SwitchOr<T>, D::Error> {
        deserializer.deserialize_any(SwitchOrVisitor(PhantomData))
    }
}

struct SwitchOrVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for SwitchOrVisitor<T> {
    type Value = SwitchOr<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("true, false or detailed settings")
    }

    fn visit_bool<E: de::Error>(self, switch: bool) -> Result<SwitchOr<T>, E> {
        Ok(SwitchOr::Switch(switch))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<SwitchOr<T>, E> {
        T::deserialize(number.into_deserializer()).map(SwitchOr::Set)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<SwitchOr<T>, E> {
        T::deserialize(number.into_deserializer()).map(SwitchOr::Set)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<SwitchOr<T>, E> {
        T::deserialize(number.into_deserializer()).map(SwitchOr::Set)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<SwitchOr<T>, A::Error> {
        T::deserialize(SeqAccessDeserializer::new(list)).map(SwitchOr::Set)
    }

    fn visit_map<A: MapAccess<'de>>(self, details: A) -> Result<SwitchOr<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(details)).map(SwitchOr::Set)
    }
}

/// When a leader hands over to a node with a better metric.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HandOverOptions {
    hysteresis: Option<f64>,
    hold: Option<Millis>,
    tenure: Option<Millis>,
}

/// Times are milliseconds.
type Time = Millis;
/// The MQTT version is a text.
type Version = String;

/// Derives [`Options`] from the rows of the library's table that have an `option`.
macro_rules! derive_options {
    ($($group:ident { $(
        $(#[doc = $help:literal])* $field:ident: $type:ty { $($spec:tt)* }
        $(option $option:ident $(=> $apply:expr)?)?;
    )* })*) => {
        /// The options of a node or a client, by their names in JavaScript.
        ///
        /// [`NodeBuilder`] and [`Mqtt`] describe their meaning, ranges and defaults.
        #[derive(Clone, Debug, serde::Deserialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        pub struct Options {
            broker: OneOrMany,
            $($($(pub(crate) $option: Option<$type>,)?)*)*
            keep_alive: Option<Millis>,
            hand_over: Option<SwitchOr<HandOverOptions>>,
            witness: Option<bool>,
            /// Starts from the settings of [`RaftNode::elect`].
            elect: Option<bool>,
            replicas: Option<usize>,
            single_broker: Option<bool>,
            ephemeral: Option<bool>,
            /// For programs of node-raft-over-mqtt 1.2.1: [`NodeBuilder::common_name`].
            common_name: Option<String>,
            requests: Option<SwitchOr<Vec<String>>>,
            /// The name of the main script. A node without a cluster name publishes it, to detect a different program.
            program: Option<String>,
            /// How long the program may hang; false: for ever.
            stall_timeout: Option<SwitchOr<Millis>>,
            /// Whether to pass on the node's log lines; by default they are.
            pub(crate) log: Option<bool>,
            /// The package prints warnings itself, through its language's console or logging. Only a client's messaging does not.
            pub(crate) stderr_warnings: Option<bool>,
        }

        impl Options {
            /// Passes on the options that go straight to a node.
            fn configure(&self, mut node: NodeBuilder) -> NodeBuilder {
                $($($($(if let Some(value) = self.$option.clone() {
                    node = ($apply as fn(NodeBuilder, $type) -> NodeBuilder)(node, value);
                })?)?)*)*
                node
            }
        }
    };
}
raft_over_mqtt::settings_table!(derive_options);

impl Options {
    /// Reads them. An error names the option, and never its value, which may be a secret.
    pub(crate) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Box<Options>, D::Error> {
        serde_path_to_error::deserialize(from).map_err(|error| {
            let why = secrets::without_value(&error.inner().to_string());
            match error.path().to_string() {
                path if path == "." || why.contains(&format!("`{path}`")) => de::Error::custom(why),
                path => de::Error::custom(format!("`{}`: {why}", redact(&path))),
            }
        })
    }

    /// Refuses content in place of a file, but for PEM where the library takes that.
    fn check_content(&self) -> Result<(), Failure> {
        let tls = [
            ("ca", &self.ca),
            ("certificate", &self.certificate),
            ("key", &self.key),
        ];
        for (option, value) in tls {
            let is_unusable = |value| {
                !raft_over_mqtt::__private::input::is_pem(value) && secrets::is_content(value)
            };
            if value.as_deref().is_some_and(is_unusable) {
                let why = "is neither the name of a file nor PEM content with its `BEGIN` and `END` lines";
                return Err(Failure::new("FILE", format!("`{option}` {why}")));
            }
        }
        for (file, remedy) in [
            (
                &self.cluster_key_file,
                "`{clusterKeyFile}`: give the key itself as `{clusterKey}`",
            ),
            (
                &self.password_file,
                "`{passwordFile}`: give the password itself as `password`",
            ),
        ] {
            if file.as_deref().is_some_and(secrets::is_content) {
                return Err(Failure::new("FILE", "no file has the name in ").naming(remedy));
            }
        }
        Ok(())
    }

    /// The brokers, with the login and TLS settings.
    pub(crate) fn mqtt(&self) -> Result<Mqtt, Failure> {
        self.check_content()?;
        let urls: Vec<String> = self.broker.clone().into();
        let mut brokers = urls.iter().map(|url| Mqtt::new(url));
        let first = brokers
            .next()
            .ok_or_else(|| Failure::option("`broker` holds no URL"))??;
        let mut mqtt = brokers.try_fold(first, |all, one| one.map(|one| all.and(one)))?;
        mqtt = mqtt
            .login(self.username.as_deref(), self.password.as_deref())
            .map_err(|_| {
                Failure::option("a `password` needs a `username`, or a user in the URL")
            })?;
        if let Some(file) = &self.password_file {
            mqtt = mqtt.password_file(file);
        }
        if self.ca.is_some() || self.certificate.is_some() || self.key.is_some() {
            mqtt = mqtt.tls(self.ca.clone(), self.certificate.clone(), self.key.clone());
        }
        if let Some(id) = &self.client_id {
            mqtt = mqtt.client_id(id);
        }
        if let Some(time) = self.keep_alive {
            mqtt = mqtt.keep_alive(time.0);
        }
        if let Some(version) = &self.mqtt_version {
            let version = version.parse().map_err(|error| {
                Failure::option(&format!("{version:?}: {error}")).naming(" (`{mqttVersion}`)")
            })?;
            mqtt = mqtt.version(version);
        }
        if let Some(name) = &self.alpn {
            mqtt = mqtt.alpn(name);
        }
        if let Some(url) = &self.proxy {
            mqtt = mqtt.proxy(url)?;
        }
        if self.trust_broker == Some(true) {
            mqtt = mqtt.trust_broker()?;
        }
        mqtt.check_files()?;
        Ok(mqtt)
    }

    /// The cluster keys.
    fn keys(&self) -> Result<KeyRing, Failure> {
        let without = [self.insecure, self.trust_broker].contains(&Some(true));
        match (&self.cluster_key, &self.cluster_key_file, without) {
            (Some(text), None, false) => {
                let file = KeyFile::parse(text);
                let file = file.map_err(|error| {
                    Failure::option(&raft_over_mqtt::__private::in_own_terms(&format!("the cluster key cannot be used: {error}")))
                })?;
                Ok(file.ring())
            }
            (None, Some(file), false) => Ok(KeyFile::read(file)?.ring()),
            (None, None, true) => Ok(KeyRing::insecure()),
            (None, None, false) => Err(Failure::option("the cluster key is missing: give ").naming(
                "`{clusterKey}` or `{clusterKeyFile}` ({generateKey}() makes a key), or `{insecure: true}` for a broker on this machine",
            )),
            _ => Err(Failure::option("give only one of ").naming("`{clusterKey}`, `{clusterKeyFile}`, `insecure` and `{trustBroker}`")),
        }
    }

    /// The node's name.
    pub(crate) fn id(&self) -> Result<String, Failure> {
        let id = self.id.clone();
        id.ok_or_else(|| Failure::option("a node needs an `id`"))
    }

    /// The node that was asked for, ready to start.
    pub(crate) fn node(&self) -> Result<NodeBuilder, Failure> {
        let id = self.id()?;
        let elects = self.elect == Some(true);
        let mut node = self.configure(match elects {
            true => RaftNode::elect(self.mqtt()?, id)?,
            false => RaftNode::initialize(self.mqtt()?, id),
        });
        node = node.stall_timeout(self.stall_timeout());
        match &self.hand_over {
            None | Some(SwitchOr::Switch(true)) => {}
            Some(SwitchOr::Switch(false)) => node = node.hand_over(None),
            Some(SwitchOr::Set(given)) => node = node.hand_over(Some(hand_over(given, elects))),
        }
        match &self.requests {
            None | Some(SwitchOr::Switch(false)) => {}
            Some(SwitchOr::Switch(true)) => node = node.requests(WriteAccess::read_only()),
            Some(SwitchOr::Set(prefixes)) => {
                node = node.requests(WriteAccess::below(prefixes.clone()))
            }
        }
        if let Some(name) = &self.common_name {
            node = node.common_name(name);
        }
        node = node.program(self.program.as_deref());
        if let Some(count) = self.replicas {
            node = node.replicas(count);
        }
        if self.single_broker == Some(true) {
            node = node.single_broker();
        }
        if self.ephemeral == Some(true) {
            node = node.ephemeral();
        }
        if self.witness == Some(true) {
            node = node.witness();
        }
        let has_key = self.cluster_key.is_some() || self.cluster_key_file.is_some();
        if !elects || has_key || self.insecure == Some(false) {
            node = node.keys(self.keys()?);
        }
        // The package prints them, through its language's console or logging.
        let node = node.stderr_warnings(false);
        match &self.data_dir {
            None if elects => Ok(node),
            Some(dir) if !dir.as_os_str().is_empty() => Ok(node),
            _ => Err(Failure::option("a node needs a ")
                .naming("`{dataDir}`: its votes and its log must outlive the process. `RaftNode.elect` chooses one")),
        }
    }

    /// A client's brokers, prefix, cluster name and cluster keys.
    pub(crate) fn client(&self) -> Result<(Mqtt, String, String, KeyRing), Failure> {
        self.check_content()?;
        let keys = self.keys()?;
        let prefix = self.prefix.clone();
        let cluster = self.cluster.clone();
        let mut mqtt = self.mqtt()?;
        if let Some(time) = self.failover {
            mqtt = mqtt.failover(Failover::new(time.0).map_err(Error::from)?);
        }
        Ok((
            mqtt,
            prefix.unwrap_or_else(|| raft_over_mqtt::config::DEFAULT_PREFIX.to_owned()),
            cluster.unwrap_or_else(|| raft_over_mqtt::config::DEFAULT_CLUSTER.to_owned()),
            keys,
        ))
    }

    /// Options of a plain MQTT session: the first broker, and the start of its client id.
    pub(crate) fn session(&self) -> Result<(mqtt::Options, String), Failure> {
        self.check_content()?;
        let urls: Vec<String> = self.broker.clone().into();
        let url = urls
            .first()
            .ok_or_else(|| Failure::option("`broker` holds no URL"))?;
        let url = url
            .parse()
            .map_err(|error| Error::Mqtt(mqtt::OptionsError::Url(error)))?;
        let mut options = mqtt::Options::new(url);
        options.tls = mqtt::TlsFiles {
            ca: self.ca.clone(),
            certificate: self.certificate.clone(),
            key: self.key.clone(),
        };
        let password = self.password.as_deref().unwrap_or_default();
        let username = self.username.as_ref();
        options.credentials = username.map(|name| mqtt::Credentials::new(name, password));
        options.password_file = self.password_file.clone();
        if let Some(url) = &self.proxy {
            options.proxy = url
                .parse()
                .map_err(|error| Error::Mqtt(mqtt::OptionsError::Proxy(error)))?;
        }
        if let Some(time) = self.keep_alive {
            options.keep_alive = time.0;
        }
        let drawn = raft_over_mqtt::coordination::now().0;
        let process = std::process::id();
        let client_id = self.client_id.clone();
        Ok((
            options,
            client_id.unwrap_or_else(|| format!("mqtt-{process}-{drawn}")),
        ))
    }

    /// `None`: the program may hang for ever.
    pub(crate) fn stall_timeout(&self) -> Option<Duration> {
        match self.stall_timeout {
            None | Some(SwitchOr::Switch(true)) => Some(raft_over_mqtt::__private::STALL_TIMEOUT),
            Some(SwitchOr::Switch(false)) => None,
            Some(SwitchOr::Set(time)) => (!time.0.is_zero()).then_some(time.0),
        }
    }

    pub(crate) fn request_timeout(&self) -> raft_over_mqtt::config::Timeout {
        use raft_over_mqtt::config::{REQUEST_TIMEOUT, Timeout};
        match self.request_timeout {
            Some(time) => Timeout::each(time.0),
            None => Timeout::each(REQUEST_TIMEOUT).or_longer(),
        }
    }
}

fn hand_over(given: &HandOverOptions, elects: bool) -> HandOver {
    let usual = match elects {
        true => HandOver::EAGER,
        false => HandOver::default(),
    };
    HandOver {
        hysteresis: given.hysteresis.unwrap_or(usual.hysteresis),
        hold: given.hold.map_or(usual.hold, |time| time.0),
        tenure: given.tenure.map_or(usual.tenure, |time| time.0),
    }
}
