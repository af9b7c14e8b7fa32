//! The settings of one source (flags, environment or file), and how sources override each other.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use integrations::NodeBuilderExt;
use integrations::WriteAccess;
use raft_over_mqtt::__private::input;
use raft_over_mqtt::config::{DEFAULT_CLUSTER, DEFAULT_PREFIX, Failover};
use raft_over_mqtt::{Mqtt, NodeBuilder};

use super::duration::Span as Time;
use super::mqtt_version::MqttVersion as Version;
use super::places;
use super::section::Section;
use super::spec::{SETTINGS, Setting};
use super::value::Field;
use crate::exit::Failure;
use crate::log::LogFormat;

/// Home Assistant's default discovery prefix.
pub const DISCOVERY_PREFIX: &str = "homeassistant";

macro_rules! derive_layer {
    ($($group:ident { $(
        $(#[doc = $help:literal])* $field:ident: $type:ty { $($spec:tt)* }
        $(option $option:ident)? $(=> $apply:expr)?;
    )* })*) => {
        /// The settings of one source, or of several merged. `None`: not set.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct Layer {
            $($(#[doc = concat!("The setting `", stringify!($field), "`.")] pub $field: Option<$type>,)*)*
            /// The variable or file that set `broker`, for messages; `None` for the flag.
            pub broker_from: Option<String>,
            /// Why the default file supplied no broker, for messages.
            pub no_broker: String,
            /// Whether `client_id` is for this process alone, and not shared with a node on this machine.
            pub is_own_client_id: bool,
            /// The configuration file that was read.
            pub file: Option<PathBuf>,
            /// Its sections `[service.NAME]`.
            pub services: Vec<Section>,
        }

        impl Layer {
            /// Each setting with its field.
            pub(super) fn fields(&mut self) -> impl Iterator<Item = (&'static Setting, &mut dyn Field)> {
                SETTINGS.iter().zip([$($(&mut self.$field as &mut dyn Field,)*)*])
            }

            /// Takes each setting that is not set here from `below`.
            fn or(self, below: Layer) -> Layer {
                Layer {
                    broker_from: if self.broker.is_some() { self.broker_from } else { below.broker_from },
                    no_broker: self.no_broker + &below.no_broker,
                    is_own_client_id: self.is_own_client_id || below.is_own_client_id,
                    file: self.file.or(below.file),
                    services: [self.services, below.services].concat(),
                    $($($field: self.$field.or(below.$field),)*)*
                }
            }

            /// Passes on the settings that go straight to a node.
            pub(super) fn configure(&self, mut node: NodeBuilder) -> NodeBuilder {
                $($($(if let Some(value) = self.$field.clone() {
                    node = ($apply as fn(NodeBuilder, $type) -> NodeBuilder)(node, value);
                })?)*)*
                node
            }
        }
    };
}
raft_over_mqtt::settings_table!(derive_layer);

impl Layer {
    /// Whether the broker is the pair's tiebreaker.
    pub fn is_broker_tiebreaker(&self) -> bool {
        self.tiebreaker.as_deref() == Some("broker")
    }

    /// Merges two layers; this one wins. Settings that exclude each other all come from one layer.
    pub fn over(self, mut below: Layer) -> Layer {
        if self.password.is_some() || self.password_file.is_some() {
            (below.password, below.password_file) = (None, None);
        }
        if self.names_secret() {
            (below.cluster_key, below.cluster_key_file) = (None, None);
            (below.insecure, below.trust_broker) = (None, None);
        }
        if self.names_voters() {
            (below.voters, below.expect, below.auto) = (None, None, None);
        }
        if self.tiebreaker.is_some() || self.fence.is_some() {
            (below.tiebreaker, below.fence) = (None, None);
        }
        // `--auto` in a unit does not undo the `join` of a file.
        if self.is_told_voters() {
            below.join = None;
        }
        self.or(below)
    }

    /// A writable prefix enables requests, unless the same layer disables them.
    pub(super) fn enable_requests_that_write(&mut self) {
        if self.request_write.is_some() {
            self.requests.get_or_insert(true);
        }
    }

    /// Splits lists, and removes spaces and quotes around names.
    pub fn tidied(self) -> Layer {
        let each = |texts: Option<Vec<String>>, split: fn(&str) -> Vec<String>| {
            Some(texts?.iter().flat_map(|text| split(text)).collect())
        };
        let name = |text: Option<String>| text.map(|text| input::value(&text).to_owned());
        Layer {
            broker: each(self.broker, input::urls),
            voters: each(self.voters, input::words),
            cluster: name(self.cluster),
            prefix: name(self.prefix),
            id: name(self.id),
            ..self
        }
    }

    /// Defaults to the cluster key that `mqraft init` wrote.
    pub(super) fn with_usual_key(mut self) -> Layer {
        if !self.names_secret() {
            let usual = places::config_dir().map(|dir| dir.join(places::CLUSTER_KEY));
            self.cluster_key_file = usual.filter(|path| path.exists());
        }
        self
    }

    /// Whether the cluster runs without a cluster key.
    pub(crate) fn is_without_key(&self) -> bool {
        self.insecure == Some(true) || self.trust_broker == Some(true)
    }

    fn names_secret(&self) -> bool {
        self.is_without_key() || self.cluster_key_file.is_some() || self.cluster_key.is_some()
    }

    pub(super) fn names_voters(&self) -> bool {
        self.is_auto() || self.is_told_voters()
    }

    /// Whether the node gets its vote automatically.
    pub fn is_auto(&self) -> bool {
        self.auto == Some(true) || self.join == Some(true)
    }

    /// Whether the voters, or their number, are configured.
    pub fn is_told_voters(&self) -> bool {
        self.expect.is_some() || self.voters.is_some()
    }

    /// The election timeout that is set, or follows from `--failover`.
    pub fn election_timeout(&self) -> Option<Duration> {
        let set = self.election_timeout.map(|time| time.0);
        set.or(self.followed_failover().map(Failover::election_timeout))
    }

    /// The heartbeat interval that is set, or follows from `--failover`.
    pub fn heartbeat_interval(&self) -> Option<Duration> {
        let set = self.heartbeat_interval.map(|time| time.0);
        set.or(self.followed_failover().map(Failover::heartbeat_interval))
    }

    fn followed_failover(&self) -> Option<Failover> {
        let time = self.failover.filter(|_| self.election_timeout.is_none())?;
        Failover::new(time.0).ok()
    }

    /// Returns the brokers' URLs.
    pub fn brokers(&self) -> &[String] {
        self.broker.as_deref().unwrap_or_default()
    }

    /// How many of the URLs name a broker, and not the direct listener of a node.
    pub fn broker_count(&self) -> usize {
        let brokers = self
            .brokers()
            .iter()
            .filter_map(|url| Mqtt::new(url).ok()?.only_brokers());
        brokers.count()
    }

    /// Whether a broker's URL has a loopback address, which means another broker on each machine.
    pub fn has_loopback_broker(&self) -> bool {
        let mut brokers = self.brokers().iter().filter_map(|url| Mqtt::new(url).ok());
        let hosts = ["://127.", "://localhost:", "://[::1]"];
        brokers.any(|broker| hosts.iter().any(|host| broker.url().contains(host)))
    }

    /// Whether there are brokers, and all their URLs have this IP address as the host. Names are not resolved.
    pub fn has_all_brokers_at(&self, ip: IpAddr) -> bool {
        let ip_of = |url: &String| {
            let url = Mqtt::new(url).ok()?.url();
            let authority = url.split('/').nth(2)?;
            Some(authority.parse::<SocketAddr>().ok()?.ip())
        };
        !self.brokers().is_empty() && self.brokers().iter().all(|url| ip_of(url) == Some(ip))
    }

    /// Returns the configured voters.
    pub fn voters(&self) -> &[String] {
        self.voters.as_deref().unwrap_or_default()
    }

    /// Returns the topic prefix, or its default.
    pub fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or(DEFAULT_PREFIX)
    }

    /// Returns the cluster's name, or its default.
    pub fn cluster(&self) -> &str {
        self.cluster.as_deref().unwrap_or(DEFAULT_CLUSTER)
    }

    /// The keys that JSON requests may write; `None` if requests are off.
    pub(super) fn write_access(&self) -> Result<Option<WriteAccess>, Failure> {
        let prefixes = self.request_write.clone().unwrap_or_default();
        if prefixes.iter().any(String::is_empty) {
            return Err(Failure::usage(
                "an empty prefix would let every MQTT client write every key: name the prefixes (--request-write)",
            ));
        }
        Ok((self.requests == Some(true)).then(|| WriteAccess::below(prefixes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Layer {
        Layer::from_toml(text).unwrap()
    }

    #[test]
    fn the_upper_layer_wins_where_it_says_something() {
        let upper = file("cluster = 'a'\nmetric = 1.0");
        let lower = file("cluster = 'b'\nid = 'gw-1'\nbroker = 'mqtt://b'");
        let both = upper.over(lower);
        assert_eq!(both.cluster.as_deref(), Some("a"));
        assert_eq!(both.id.as_deref(), Some("gw-1"));
        assert_eq!(both.metric, Some(1.0));
        assert_eq!(both.brokers(), ["mqtt://b"]);
    }

    #[test]
    fn a_choice_is_taken_from_one_layer_whole() {
        let both = file("insecure = true").over(file("key-file = 'k'"));
        assert!(both.insecure == Some(true) && both.cluster_key_file.is_none());
        let both = file("key-file = 'k'").over(file("insecure = true"));
        assert!(both.insecure.is_none() && both.cluster_key_file.is_some());
        let both = file("trust-broker = true").over(file("key-file = 'k'"));
        assert!(both.trust_broker == Some(true) && both.cluster_key_file.is_none());
        let both = file("expect = 3").over(file("voters = ['a']"));
        assert_eq!(both.expect, Some(3));
        assert!(both.voters().is_empty());
        let both = file("voters = ['a']").over(file("expect = 3"));
        assert_eq!(both.expect, None);
        assert_eq!(both.voters(), ["a"]);
        let both = file("auto = true").over(file("voters = ['a']"));
        assert!(both.auto == Some(true) && both.voters().is_empty());
        assert_eq!(file("expect = 3").over(file("auto = true")).auto, None);
    }

    #[test]
    fn what_an_upper_layer_switches_off_is_off() {
        let all = "auto = true\none-session = true\ninsecure = true\n[requests]\nenabled = true";
        let none = all.replace("true", "false");
        let both = file(&none).over(file(all));
        let said = [both.auto, both.one_session, both.insecure];
        assert_eq!(said, [Some(false); 3]);
        assert!(!both.is_without_key());
        assert_eq!(both.requests, Some(false));
    }

    #[test]
    fn requests_are_enabled_in_one_layer_and_write_by_another() {
        let says = |requests, write: &[&str]| {
            let mut layer = Layer {
                requests,
                request_write: write.first().map(|&prefix| vec![prefix.to_owned()]),
                ..Layer::default()
            };
            layer.enable_requests_that_write();
            layer
        };
        let both = |upper: Layer, lower| {
            let both = upper.over(lower);
            (both.requests.unwrap(), both.request_write.unwrap())
        };
        let doors = vec!["door/".to_owned()];
        let (on, writes) = (|| says(Some(true), &[]), || says(None, &["door/"]));
        assert_eq!(both(on(), writes()), (true, doors.clone()));
        assert_eq!(both(writes(), on()), (true, doors.clone()));
        assert_eq!(
            both(says(Some(false), &[]), writes()),
            (false, doors.clone())
        );
        assert_eq!(both(writes(), says(Some(true), &["all/"])), (true, doors));
    }

    #[test]
    fn requests_and_the_mirror_have_sections() {
        let access = |text| file(text).requests.map(|_| file(text).write_access().ok());
        assert!(access("").is_none());
        assert_eq!(
            access("[requests]\nenabled = false\nwrite = ['a']"),
            Some(Some(None))
        );
        let reads = Some(Some(Some(WriteAccess::read_only())));
        assert_eq!(access("[requests]\nenabled = true"), reads);
        let writes = Some(Some(Some(WriteAccess::below(["door/"]))));
        assert_eq!(
            access("[requests]\nenabled = true\nwrite = ['door/']"),
            writes
        );
        assert_eq!(
            access("[requests]\nenabled = true\nwrite = ['']"),
            Some(None)
        );
        assert!(Layer::from_toml("[requests]\nwrite = ['a']").is_err());
        let mirror = file("[mirror]\nprefixes = ['door/', '']").mirror.unwrap();
        assert_eq!(mirror, ["door/", ""]);
    }

    #[test]
    fn a_stored_frame_version_is_ignored() {
        assert_eq!(file("frame-version = 2\ncluster = 'a'").cluster(), "a");
    }

    #[test]
    fn a_legacy_fleet_has_a_section() {
        let both = file("[legacy]\nprefix = 'Plant 7'").over(file("[legacy]\nprefix = 'b'"));
        assert_eq!(both.legacy_prefix.unwrap(), "Plant 7");
        assert!(Layer::from_toml("[legacy]").is_err(), "of which name?");
    }

    #[test]
    fn home_assistant_is_found_where_it_usually_is() {
        let prefix = |text| file(text).homeassistant_prefix;
        assert_eq!(prefix("[homeassistant]").as_deref(), Some("homeassistant"));
        assert_eq!(
            prefix("[homeassistant]\nprefix = 'ha'").as_deref(),
            Some("ha")
        );
        assert_eq!(prefix(""), None);
    }

    #[test]
    fn an_unknown_key_is_named_with_its_line() {
        let message = Layer::from_toml("cluster = 'a'\nmetrik = 1\n").unwrap_err();
        assert!(
            message.contains("metrik") && message.contains("line 2"),
            "{message}"
        );
    }
}
