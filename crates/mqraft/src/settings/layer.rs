//! What one source says of the settings, and how one is laid over another.

use std::collections::BTreeMap;
use std::path::PathBuf;

use raft_over_mqtt::WriteAccess;
use raft_over_mqtt::input;
use serde::de::{self, Deserialize, Deserializer, SeqAccess, Visitor};

use crate::cli::LogFormat;
use crate::duration::Span;
use crate::exit::Failure;
use crate::mqtt_version::MqttVersion;
use crate::places;

/// What one source says. The configuration file has these keys and no others; an alias is a key's earlier name.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Layer {
    #[serde(default)]
    pub(crate) broker: Texts,
    /// Where it is set, for messages; empty: by a flag.
    #[serde(skip)]
    pub(crate) broker_from: String,
    /// Why the usual configuration file names none, for the message that one is missing.
    #[serde(skip)]
    pub(crate) no_broker: String,
    /// Of the file that was read.
    #[serde(skip)]
    pub(crate) path: PathBuf,
    /// Settings that stand below `[tags]` and may be meant as tags.
    #[serde(skip)]
    pub(crate) doubtful_tags: Vec<String>,
    pub(crate) prefix: Option<String>,
    pub(crate) cluster: Option<String>,
    pub(crate) username: Option<String>,
    #[serde(skip)]
    pub(crate) password: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) mqtt_version: Option<MqttVersion>,
    pub(crate) alpn: Option<String>,
    #[serde(skip)]
    pub(crate) cluster_key: Option<String>,
    #[serde(alias = "key-file")]
    pub(crate) cluster_key_file: Option<PathBuf>,
    pub(crate) insecure: Option<bool>,
    pub(crate) trust_broker: Option<bool>,
    pub(crate) timeout: Option<Span>,
    pub(crate) client_id: Option<String>,
    /// Whether a flag says it, so that it is meant for this process and for no other.
    #[serde(skip)]
    pub(crate) is_own_client_id: bool,
    pub(crate) id: Option<String>,
    #[serde(default)]
    pub(crate) voters: Texts,
    pub(crate) expect: Option<u32>,
    pub(crate) auto: Option<bool>,
    pub(crate) join: Option<bool>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) metric: Option<f64>,
    #[serde(default)]
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) election_timeout: Option<Span>,
    pub(crate) heartbeat_interval: Option<Span>,
    #[serde(alias = "hand-over-after")]
    pub(crate) transfer_after: Option<String>,
    #[serde(alias = "hand-over-margin")]
    pub(crate) transfer_margin: Option<f64>,
    #[serde(alias = "hand-over-tenure")]
    pub(crate) transfer_tenure: Option<Span>,
    pub(crate) autopilot: Option<u32>,
    pub(crate) autopilot_dwell: Option<Span>,
    pub(crate) frame_version: Option<u8>,
    pub(crate) legacy: Option<LegacySection>,
    pub(crate) requests: Option<RequestsSection>,
    pub(crate) mirror: Option<MirrorSection>,
    pub(crate) one_session: Option<bool>,
    pub(crate) homeassistant: Option<HomeAssistantSection>,
    pub(crate) http: Option<String>,
    pub(crate) http_token_file: Option<PathBuf>,
    pub(crate) log_format: Option<LogFormat>,
}

/// Requests of any MQTT client.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RequestsSection {
    pub(crate) enabled: bool,
    #[serde(default)]
    pub(crate) write: Vec<String>,
}

impl RequestsSection {
    /// A prefix that clients may write enables requests, unless it is said that they are not to be.
    pub(crate) fn of(enabled: Option<bool>, write: Vec<String>) -> Option<RequestsSection> {
        let enabled = enabled.or((!write.is_empty()).then_some(true))?;
        Some(RequestsSection { enabled, write })
    }

    /// Two settings, of which each may stand in another layer.
    fn over(self, below: Option<RequestsSection>) -> RequestsSection {
        let write = match self.write.is_empty() {
            true => below.map_or(Vec::new(), |below| below.write),
            false => self.write,
        };
        RequestsSection { write, ..self }
    }

    pub(super) fn access(self) -> Result<Option<WriteAccess>, Failure> {
        if self.write.iter().any(String::is_empty) {
            return Err(Failure::usage(
                "an empty prefix would let every MQTT client write every key: name the prefixes (--request-write)"
                    .to_owned(),
            ));
        }
        Ok(self.enabled.then(|| WriteAccess::below(self.write)))
    }
}

/// Keys to mirror as retained messages.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MirrorSection {
    pub(crate) prefixes: Vec<String>,
}

impl MirrorSection {
    pub(crate) fn of(prefixes: Vec<String>) -> Option<MirrorSection> {
        (!prefixes.is_empty()).then_some(MirrorSection { prefixes })
    }
}

/// A fleet of node-raft-over-mqtt to keep.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LegacySection {
    pub(crate) prefix: String,
}

impl LegacySection {
    pub(crate) fn of(prefix: Option<String>) -> Option<LegacySection> {
        prefix.map(|prefix| LegacySection { prefix })
    }
}

/// The cluster is shown in Home Assistant.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HomeAssistantSection {
    #[serde(default = "discovery_prefix")]
    pub(crate) prefix: String,
}

impl HomeAssistantSection {
    pub(crate) fn of(prefix: Option<String>) -> Option<HomeAssistantSection> {
        prefix.map(|prefix| HomeAssistantSection { prefix })
    }
}

/// Where Home Assistant looks for devices unless it is told otherwise.
pub(crate) fn discovery_prefix() -> String {
    "homeassistant".to_owned()
}

/// One text or several.
#[derive(Debug, Default)]
pub(crate) enum Texts {
    #[default]
    None,
    One(String),
    Many(Vec<String>),
}

impl Texts {
    /// All of them.
    pub(crate) fn texts(&self) -> Vec<String> {
        match self {
            Texts::None => Vec::new(),
            Texts::One(text) => vec![text.clone()],
            Texts::Many(texts) => texts.clone(),
        }
    }

    pub(crate) fn into_vec(self) -> Vec<String> {
        match self {
            Texts::None => Vec::new(),
            Texts::One(text) => vec![text],
            Texts::Many(texts) => texts,
        }
    }

    fn or(self, other: Texts) -> Texts {
        match self {
            Texts::None => other,
            said => said,
        }
    }
}

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Texts, D::Error> {
        struct Written;
        impl<'de> Visitor<'de> for Written {
            type Value = Texts;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a text or a list of texts, as in [\"one\", \"two\"]")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Texts, E> {
                Ok(Texts::One(text.to_owned()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut texts: A) -> Result<Texts, A::Error> {
                let mut all = Vec::new();
                while let Some(text) = texts.next_element()? {
                    all.push(text);
                }
                Ok(Texts::Many(all))
            }
        }
        deserializer.deserialize_any(Written)
    }
}

impl From<Vec<String>> for Texts {
    fn from(texts: Vec<String>) -> Texts {
        match texts.is_empty() {
            true => Texts::None,
            false => Texts::Many(texts),
        }
    }
}

impl Layer {
    /// This layer's word, and where it says nothing the one of `below`.
    pub(super) fn over(self, below: Layer) -> Layer {
        let (secret, password) = (self.names_secret(), self.names_password());
        let voters = self.names_voters();
        let is_told_voters = self.is_told_voters();
        Layer {
            broker_from: match self.broker {
                Texts::None => below.broker_from,
                _ => self.broker_from,
            },
            broker: self.broker.or(below.broker),
            no_broker: self.no_broker + &below.no_broker,
            path: below.path,
            doubtful_tags: below.doubtful_tags,
            prefix: self.prefix.or(below.prefix),
            cluster: self.cluster.or(below.cluster),
            username: self.username.or(below.username),
            password: self.password.or(below.password.filter(|_| !password)),
            password_file: self
                .password_file
                .or(below.password_file.filter(|_| !password)),
            ca: self.ca.or(below.ca),
            cert: self.cert.or(below.cert),
            key: self.key.or(below.key),
            mqtt_version: self.mqtt_version.or(below.mqtt_version),
            alpn: self.alpn.or(below.alpn),
            cluster_key: self.cluster_key.or(below.cluster_key.filter(|_| !secret)),
            cluster_key_file: self
                .cluster_key_file
                .or(below.cluster_key_file.filter(|_| !secret)),
            insecure: self.insecure.or(below.insecure.filter(|_| !secret)),
            trust_broker: self.trust_broker.or(below.trust_broker.filter(|_| !secret)),
            timeout: self.timeout.or(below.timeout),
            client_id: self.client_id.or(below.client_id),
            is_own_client_id: self.is_own_client_id || below.is_own_client_id,
            id: self.id.or(below.id),
            expect: self.expect.or(below.expect.filter(|_| !voters)),
            auto: self.auto.or(below.auto.filter(|_| !voters)),
            // `--auto` in a unit does not undo the `join` of a file.
            join: self.join.or(below.join.filter(|_| !is_told_voters)),
            voters: match voters {
                true => self.voters,
                false => below.voters,
            },
            data_dir: self.data_dir.or(below.data_dir),
            metric: self.metric.or(below.metric),
            tags: match self.tags.is_empty() {
                true => below.tags,
                false => self.tags,
            },
            election_timeout: self.election_timeout.or(below.election_timeout),
            heartbeat_interval: self.heartbeat_interval.or(below.heartbeat_interval),
            transfer_after: self.transfer_after.or(below.transfer_after),
            transfer_margin: self.transfer_margin.or(below.transfer_margin),
            transfer_tenure: self.transfer_tenure.or(below.transfer_tenure),
            autopilot: self.autopilot.or(below.autopilot),
            autopilot_dwell: self.autopilot_dwell.or(below.autopilot_dwell),
            frame_version: self.frame_version.or(below.frame_version),
            legacy: self.legacy.or(below.legacy),
            requests: match self.requests {
                Some(requests) => Some(requests.over(below.requests)),
                None => below.requests,
            },
            mirror: self.mirror.or(below.mirror),
            one_session: self.one_session.or(below.one_session),
            homeassistant: self.homeassistant.or(below.homeassistant),
            http: self.http.or(below.http),
            http_token_file: self.http_token_file.or(below.http_token_file),
            log_format: self.log_format.or(below.log_format),
        }
    }

    /// Lists and names as they were meant, wherever they were typed.
    pub(crate) fn tidied(self) -> Layer {
        let each = |texts: Texts, split: fn(&str) -> Vec<String>| match texts {
            Texts::None => Texts::None,
            said => Texts::Many(said.texts().iter().flat_map(|text| split(text)).collect()),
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

    /// Where nothing is said of a key, the one that `mqraft init` wrote is meant.
    pub(super) fn with_usual_key(mut self) -> Layer {
        if !self.names_secret() {
            let usual = places::config_dir().map(|dir| dir.join(places::CLUSTER_KEY));
            self.cluster_key_file = usual.filter(|path| path.exists());
        }
        self
    }

    /// Whether the cluster is to have no key.
    pub(crate) fn is_without_key(&self) -> bool {
        self.insecure == Some(true) || self.trust_broker == Some(true)
    }

    fn names_secret(&self) -> bool {
        self.is_without_key() || self.cluster_key_file.is_some() || self.cluster_key.is_some()
    }

    pub(super) fn names_voters(&self) -> bool {
        self.is_auto() || self.is_told_voters()
    }

    /// Whether the node is to get its vote by itself.
    pub(crate) fn is_auto(&self) -> bool {
        self.auto == Some(true) || self.join == Some(true)
    }

    pub(crate) fn is_told_voters(&self) -> bool {
        self.expect.is_some() || !matches!(self.voters, Texts::None)
    }

    fn names_password(&self) -> bool {
        self.password.is_some() || self.password_file.is_some()
    }
}

/// Tags as they are given: each a key and a value.
pub(crate) fn tags(given: Vec<String>) -> Result<BTreeMap<String, String>, Failure> {
    let pair = |tag: String| match tag.split_once('=') {
        Some((key, value)) => Ok((input::value(key).to_owned(), input::value(value).to_owned())),
        None => Err(Failure::usage(format!("tag {tag:?}: say KEY=VALUE"))),
    };
    given.into_iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Layer {
        toml::from_str(text).unwrap()
    }

    #[test]
    fn the_upper_layer_wins_where_it_says_something() {
        let upper = file("cluster = 'a'\nmetric = 1.0");
        let lower = file("cluster = 'b'\nid = 'gw-1'\nbroker = 'mqtt://b'");
        let both = upper.over(lower);
        assert_eq!(both.cluster.as_deref(), Some("a"));
        assert_eq!(both.id.as_deref(), Some("gw-1"));
        assert_eq!(both.metric, Some(1.0));
        assert_eq!(both.broker.into_vec(), ["mqtt://b"]);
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
        assert!(both.voters.into_vec().is_empty());
        let both = file("voters = ['a']").over(file("expect = 3"));
        assert_eq!(both.expect, None);
        assert_eq!(both.voters.into_vec(), ["a"]);
        let both = file("auto = true").over(file("voters = ['a']"));
        assert!(both.auto == Some(true) && both.voters.texts().is_empty());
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
        assert!(!both.requests.unwrap().enabled);
    }

    #[test]
    fn requests_are_enabled_in_one_layer_and_write_by_another() {
        let says = |enabled, write: &[&str]| Layer {
            requests: RequestsSection::of(enabled, write.iter().map(|&p| p.to_owned()).collect()),
            ..Layer::default()
        };
        let both = |upper: Layer, lower| {
            let requests = upper.over(lower).requests.unwrap();
            (requests.enabled, requests.write)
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
        let access = |text| file(text).requests.map(|requests| requests.access().ok());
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
        assert!(toml::from_str::<Layer>("[requests]\nwrite = ['a']").is_err());
        let mirror = file("[mirror]\nprefixes = ['door/', '']").mirror.unwrap();
        assert_eq!(mirror.prefixes, ["door/", ""]);
    }

    #[test]
    fn a_legacy_fleet_has_a_section() {
        let both = file("[legacy]\nprefix = 'Plant 7'").over(file("[legacy]\nprefix = 'b'"));
        assert_eq!(both.legacy.unwrap().prefix, "Plant 7");
        assert!(
            toml::from_str::<Layer>("[legacy]").is_err(),
            "of which name?"
        );
    }

    #[test]
    fn home_assistant_is_found_where_it_usually_is() {
        let prefix = |text| file(text).homeassistant.map(|section| section.prefix);
        assert_eq!(prefix("[homeassistant]").as_deref(), Some("homeassistant"));
        assert_eq!(
            prefix("[homeassistant]\nprefix = 'ha'").as_deref(),
            Some("ha")
        );
        assert_eq!(prefix(""), None);
    }

    #[test]
    fn an_unknown_key_is_named_with_its_line() {
        let error = toml::from_str::<Layer>("cluster = 'a'\nmetrik = 1\n").unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains("metrik") && message.contains("line 2"),
            "{message}"
        );
    }
}
