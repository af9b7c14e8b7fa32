//! What a session is told before it starts, and what makes it refuse to start.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::direct::login::Pass;
use crate::encoding::PrefixMap;
use crate::input::InputError;
use crate::proxy::{Proxy, ProxyError};
use crate::reason::DisconnectReason;
use crate::tls::{TlsError, TlsFiles};
use crate::url::{BrokerUrl, Credentials, Scheme, UrlError};

/// The shortest [`Options::progress_timeout`]: below it, a busy but healthy broker or a paused
/// process is taken for a dead one.
pub const MIN_PROGRESS_TIMEOUT: Duration = Duration::from_millis(200);

/// The largest packet MQTT can express, fixed header included.
pub const MQTT_MAX_PACKET: usize = 268_435_460;

/// Room for one MQTT packet beside its payload: header, topic, properties.
const MIN_MAX_PACKET: usize = 1024;

/// The longest pause between two attempts to reach a node, which has few clients.
const NODE_BACKOFF: Duration = Duration::from_secs(1);

/// The MQTT protocol version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// Tries MQTT 5, and falls back to 3.1.1 if the broker refuses, disconnects or does not answer.
    #[default]
    Auto,
    /// MQTT 5 only.
    V5,
    /// MQTT 3.1.1 only.
    V311,
}

impl FromStr for Version {
    type Err = VersionError;

    /// As other MQTT clients call them: `5`, `3.1.1` and `auto`, also `5.0`, `v5`, `311`, `mqttv311`.
    fn from_str(text: &str) -> Result<Self, VersionError> {
        let name = text.trim().to_ascii_lowercase();
        let number = name
            .trim_start_matches("mqtt")
            .trim_start_matches(['v', '-', ' ']);
        match number {
            "auto" => Ok(Self::Auto),
            "5" | "5.0" | "50" => Ok(Self::V5),
            "3.1.1" | "311" => Ok(Self::V311),
            _ => Err(VersionError),
        }
    }
}

/// The error for an unknown MQTT version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write 5, 3.1.1 or auto")]
pub struct VersionError;

/// Quality of service. QoS 2 is left out: nothing here relies on the broker for exactly-once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Qos {
    /// QoS 0: sent once, never acknowledged.
    AtMostOnce,
    /// QoS 1: the broker acknowledges. Not repeated in a later session.
    AtLeastOnce,
}

/// What the broker publishes when the session ends without a DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    /// The topic; no wildcards.
    pub topic: String,
    /// The payload, at most 65,535 bytes.
    pub payload: Bytes,
    /// How the broker publishes it.
    pub qos: Qos,
    /// Whether the broker retains it.
    pub retain: bool,
}

/// The local address for a connection to a peer; `None` leaves it to the system. It may block.
type ChooseSource = fn(SocketAddr) -> std::io::Result<Option<IpAddr>>;

/// Everything but what changes with each session.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where the broker is.
    pub broker: BrokerUrl,
    /// Overrides the user and password in the URL.
    pub credentials: Option<Credentials>,
    /// A file with the password, in place of that of the credentials, which must name the user. Like the
    /// files for TLS it is read again at each connect.
    pub password_file: Option<PathBuf>,
    /// Files for `mqtts` and `wss`; must be the default for `mqtt` and `ws`.
    pub tls: TlsFiles,
    /// The application protocol to name in the TLS handshake (ALPN), for a port that serves several.
    /// `None`, the default, means none, and on port 443 of AWS IoT Core the one that it asks for.
    pub alpn: Option<String>,
    /// The HTTP proxy on the way. Default: [`Proxy::Environment`].
    pub proxy: Proxy,
    /// The proxy of the environment has failed, and the broker answers without it. Shared by all copies, so that a
    /// process finds it out once.
    pub(crate) bypasses_proxy: Arc<AtomicBool>,
    /// The addresses to use while a name cannot be looked up.
    pub address_cache: crate::AddressCache,
    /// Default: [`Version::Auto`].
    pub version: Version,
    /// The keep alive promised to the broker, in whole seconds rounded up; 1 s to 65,535 s.
    /// Default 5 s. The broker sends the will after up to 1.5 times this silence; Mosquitto looks
    /// only about every 6 s.
    pub keep_alive: Duration,
    /// How long a broker may be silent, although probed, before the session is given up. `None`,
    /// the default, means `keep_alive`. At least [`MIN_PROGRESS_TIMEOUT`].
    pub progress_timeout: Option<Duration>,
    /// How long the answer to a ping may take, if that is to be less than half of the progress timeout.
    pub ping_timeout: Option<Duration>,
    /// Whether to ping at once, and to wait only briefly, when another client with a clone of these options has had to
    /// reconnect. A new address kills all connections, but one with a long progress timeout would notice that late.
    pub follows_reconnects: bool,
    /// Notified after each such reconnect.
    pub(crate) reconnects: Arc<Notify>,
    /// Whether the latest session of any client with a clone of these options used MQTT 5.
    pub(crate) has_used_v5: Arc<AtomicBool>,
    /// From the first packet of a connection attempt to the last SUBACK. Default 5 s.
    pub connect_timeout: Duration,
    /// How long looking up the broker's name may take before that. Default 30 s: a system whose first name server is
    /// dead answers after 5 s, each time.
    pub lookup_timeout: Duration,
    /// The largest packet sent or accepted, in bytes. Default 256 KiB, twice the largest frame of
    /// ours, so that other clients' properties fit.
    pub max_packet: usize,
    /// Whether a broker that hangs up after a large packet lowers that limit. It helps only a caller that can split
    /// what it sends. Default: yes.
    pub learns_packet_limit: bool,
    /// The least that the broker must take in one packet; where it announces less, there is no session.
    /// Default 4 KiB.
    pub min_packet: usize,
    /// How many publishes may wait for the socket. Default 1024.
    pub outbound_queue: usize,
    /// How many bytes of payload may wait for the socket. Default 8 MiB.
    pub outbound_bytes: usize,
    /// How many events may wait for [`crate::Events::next`] before the session stops reading from
    /// the broker. Default 1024.
    pub inbound_queue: usize,
    /// How many bytes of payload may wait likewise. Default 8 MiB.
    pub inbound_bytes: usize,
    /// The pause before the first reconnect. Default 50 ms; doubled each time, with jitter.
    pub backoff_min: Duration,
    /// The longest pause between reconnects, and the pause after a refusal that no retry mends.
    /// Default 5 s.
    pub backoff_max: Duration,
    /// Whether to acknowledge TCP segments at once (Linux; no effect elsewhere). Default: yes. Without
    /// it, a broker that leaves Nagle's algorithm on shows how slow it is for other clients.
    pub quick_ack: bool,
    /// Chooses the local address of each connection that leaves the machine. Default: the system does.
    pub source_address: Option<ChooseSource>,
    /// Subscriptions, by their filter, on which this client does not want back what it publishes itself
    /// (MQTT 5, §3.8.3.1: no local). Default: none. It saves both ends work and must not be relied
    /// upon: 3.1.1 does not have it, and a broker that refuses a subscription is asked again without.
    pub no_local: Vec<String>,
    /// A topic with a dot, on which this client may both publish and be heard. Where it is given, a short
    /// session before the first one finds out whether the broker carries dots in topics; if it does not,
    /// they go percent-encoded. Default: none.
    pub test_topic: Option<String>,
    /// Whether to encode dots once another client is heard that does, for a client that has no topic to
    /// test with. Default: no.
    pub adopt_encoding: bool,
    /// Whether to encode dots from the start: another connection has found that the broker does not carry
    /// them. Default: no.
    pub encode_dots: bool,
    /// A prefix of topics that has another name at the broker. Default: none.
    pub prefix_map: Option<PrefixMap>,
    /// Resumes the broker's session for this client id, and leaves it there afterwards. Default: none.
    ///
    /// Messages then need [`Publisher::acknowledge`](crate::Publisher::acknowledge), and subscriptions ask for no retained
    /// messages (MQTT 5). There is only one connection, so no acknowledgement or publish can stray into a later one.
    pub persistence: Option<crate::Persistence>,
    /// The login for `direct://`.
    pub(crate) pass: Option<Pass>,
    /// The names of local sockets, which are used in place of the URL's address.
    pub(crate) local_sockets: Vec<String>,
}

/// An invalid broker option.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The broker's URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// The proxy's URL is invalid.
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// A TLS file cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The password file cannot be read.
    #[error("the password file: {0}")]
    PasswordFile(InputError),
    /// TLS files were given, but the URL does not use TLS.
    #[error("certificate files were given but {broker} does not use TLS; write mqtts:// or wss://")]
    TlsFilesWithoutTls {
        /// The broker's URL.
        broker: BrokerUrl,
    },
    /// The URL needs the Cargo feature `websocket`, which this build lacks.
    #[error(
        "{broker} needs WebSocket support, which this build lacks; enable the Cargo feature `websocket` of raft-over-mqtt, or write mqtt:// or mqtts://"
    )]
    WebSocketDisabled {
        /// The broker's URL.
        broker: String,
    },
    /// A `direct://` URL was given where a broker is required.
    #[error(
        "{node} is a node, which carries only the cluster's own messages: this needs an MQTT broker"
    )]
    NoBroker {
        /// The node's URL.
        node: String,
    },
    /// An option is out of range.
    #[error("{option} must be {range}")]
    OutOfRange {
        /// The option's name.
        option: &'static str,
        /// The allowed values.
        range: &'static str,
    },
    /// Called outside a tokio runtime, so there is nowhere to run the session.
    #[error("an MQTT session needs a running tokio runtime with time and I/O enabled")]
    NoRuntime,
}

impl Options {
    /// The defaults for this broker.
    pub fn new(broker: BrokerUrl) -> Self {
        Self {
            broker,
            credentials: None,
            password_file: None,
            tls: TlsFiles::default(),
            alpn: None,
            proxy: Proxy::Environment,
            bypasses_proxy: Arc::default(),
            address_cache: crate::AddressCache::default(),
            version: Version::Auto,
            keep_alive: Duration::from_secs(5),
            progress_timeout: None,
            ping_timeout: None,
            follows_reconnects: false,
            reconnects: Arc::default(),
            has_used_v5: Arc::default(),
            connect_timeout: Duration::from_secs(5),
            lookup_timeout: Duration::from_secs(30),
            max_packet: 256 * 1024,
            learns_packet_limit: true,
            min_packet: 4 * 1024,
            outbound_queue: 1024,
            outbound_bytes: 8 * 1024 * 1024,
            inbound_queue: 1024,
            inbound_bytes: 8 * 1024 * 1024,
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(5),
            quick_ack: true,
            source_address: None,
            no_local: Vec::new(),
            test_topic: None,
            adopt_encoding: false,
            encode_dots: false,
            prefix_map: None,
            persistence: None,
            pass: None,
            local_sockets: Vec::new(),
        }
    }

    /// Whether the URL names a node, and no broker.
    pub fn is_direct(&self) -> bool {
        self.broker.scheme() == Scheme::Direct
    }

    /// The options for a session with a node: the one that the URL names, or one on this machine that has a local socket
    /// of any of these names. Only the times are kept of what was set for brokers.
    #[must_use]
    pub fn to_node(&self, pass: Pass, local_sockets: Vec<String>) -> Options {
        Options {
            version: Version::V311,
            keep_alive: self.keep_alive,
            progress_timeout: self.progress_timeout,
            ping_timeout: self.ping_timeout,
            // The login takes two more round trips.
            connect_timeout: 2 * self.connect_timeout,
            backoff_max: self.backoff_max.min(NODE_BACKOFF),
            source_address: self.source_address,
            learns_packet_limit: false,
            pass: Some(pass),
            local_sockets,
            ..Options::new(self.broker.clone())
        }
    }

    /// [`Options::progress_timeout`] with its default worked out.
    pub fn effective_progress_timeout(&self) -> Duration {
        self.progress_timeout.unwrap_or(self.keep_alive)
    }

    /// Whether no byte leaves this machine: the broker is on it, and so is the proxy if there is one.
    pub fn is_loopback(&self) -> bool {
        let is_far = matches!(&self.proxy, Proxy::Through(url) if !url.address().is_loopback());
        self.broker.is_loopback() && !is_far
    }

    /// Whether the broker learns a user from a password or a client certificate.
    pub fn has_login(&self) -> bool {
        self.effective_credentials().is_some() || self.tls.certificate.is_some()
    }

    pub(crate) fn effective_credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref().or(self.broker.credentials())
    }

    /// [`Options::alpn`] with its default worked out. AWS IoT Core tells MQTT from HTTP on port 443, and
    /// certificates from custom authorizers, by this name alone.
    pub(crate) fn effective_alpn(&self) -> Option<&str> {
        if let Some(alpn) = &self.alpn {
            return Some(alpn);
        }
        let is_mqtts = self.broker.scheme() == Scheme::Mqtts;
        let by_name = is_mqtts && self.broker.port() == 443 && is_aws_iot(self.broker.host());
        by_name.then_some(match self.tls.certificate {
            Some(_) => "x-amzn-mqtt-ca",
            None => "mqtt",
        })
    }

    /// The keep alive as it stands in CONNECT.
    pub(crate) fn keep_alive_secs(&self) -> u16 {
        let secs = self.keep_alive.as_secs() + u64::from(self.keep_alive.subsec_nanos() > 0);
        u16::try_from(secs).unwrap_or(u16::MAX)
    }

    /// Whether a broker that announces this limit is of use.
    pub(crate) fn check_limit(&self, announced: Option<usize>) -> Result<(), DisconnectReason> {
        let needed = self.min_packet.min(self.max_packet);
        match announced.filter(|max| *max < needed) {
            Some(max) => Err(DisconnectReason::PacketLimit { max, needed }),
            None => Ok(()),
        }
    }

    pub(crate) fn validate(&self) -> Result<(), OptionsError> {
        if self.is_direct() && self.pass.is_none() {
            let node = self.broker.to_string();
            return Err(OptionsError::NoBroker { node });
        }
        if self.broker.scheme().is_websocket() && !cfg!(feature = "websocket") {
            let broker = self.broker.to_string();
            return Err(OptionsError::WebSocketDisabled { broker });
        }
        if !self.broker.scheme().is_tls() && self.tls != TlsFiles::default() {
            return Err(OptionsError::TlsFilesWithoutTls {
                broker: self.broker.clone(),
            });
        }
        let alpn = |alpn: &String| {
            self.broker.scheme().is_tls() && (1..=usize::from(u8::MAX)).contains(&alpn.len())
        };
        let long = |credentials: &Credentials| {
            credentials
                .username()
                .len()
                .max(credentials.password().len())
                > usize::from(u16::MAX)
        };
        let checks = [
            (
                !self.keep_alive.is_zero() && self.keep_alive <= Duration::from_secs(65_535),
                "keep_alive",
                "above 0 and at most 65535 s",
            ),
            (
                self.effective_progress_timeout() >= MIN_PROGRESS_TIMEOUT,
                "progress_timeout",
                "at least 200 ms",
            ),
            (
                self.alpn.as_ref().is_none_or(alpn),
                "alpn",
                "a name of 1 to 255 bytes, and is for mqtts:// and wss:// only",
            ),
            (
                !self.connect_timeout.is_zero(),
                "connect_timeout",
                "above 0",
            ),
            (
                (MIN_MAX_PACKET..=MQTT_MAX_PACKET).contains(&self.max_packet),
                "max_packet",
                "1024 to 268435460 bytes",
            ),
            (self.outbound_queue > 0, "outbound_queue", "at least 1"),
            (self.outbound_bytes > 0, "outbound_bytes", "at least 1"),
            (self.inbound_queue > 0, "inbound_queue", "at least 1"),
            (self.inbound_bytes > 0, "inbound_bytes", "at least 1"),
            (
                !self.backoff_min.is_zero() && self.backoff_min <= self.backoff_max,
                "backoff_min",
                "above 0 and at most backoff_max",
            ),
            (
                !self.effective_credentials().is_some_and(long),
                "credentials",
                "at most 65535 bytes each",
            ),
        ];
        match checks.into_iter().find(|(holds, ..)| !holds) {
            Some((_, option, range)) => Err(OptionsError::OutOfRange { option, range }),
            None => Ok(()),
        }
    }
}

/// `<prefix>-ats.iot.<region>.amazonaws.com`, in China with `.cn`, in some regions `iot-fips`.
fn is_aws_iot(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let host = host.trim_suffix(".cn");
    let service = host.strip_suffix(".amazonaws.com");
    service.is_some_and(|name| {
        name.split('.')
            .any(|label| matches!(label, "iot" | "iot-fips"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_is_checked_and_named() {
        type Edit = fn(&mut Options);
        let table: [(&str, Edit); 7] = [
            ("alpn", |options| options.alpn = Some("mqtt".to_owned())),
            ("keep_alive", |options| options.keep_alive = Duration::ZERO),
            ("progress_timeout", |options| {
                options.progress_timeout = Some(Duration::from_millis(199));
            }),
            ("max_packet", |options| options.max_packet = 10),
            ("outbound_queue", |options| options.outbound_queue = 0),
            ("backoff_min", |options| {
                options.backoff_min = Duration::from_secs(60)
            }),
            ("mqtts", |options| options.tls.ca = Some("ca.pem".into())),
        ];
        let good = Options::new("mqtt://b".parse().unwrap());
        assert!(good.validate().is_ok());
        for (word, edit) in table {
            let mut options = good.clone();
            edit(&mut options);
            let message = options.validate().unwrap_err().to_string();
            assert!(message.contains(word), "{message}");
        }
    }

    #[test]
    fn a_version_has_many_names() {
        for (names, version) in [
            ("auto AUTO", Version::Auto),
            ("5 5.0 v5 V5 mqttv5 MQTTv5 mqtt5", Version::V5),
            ("311 3.1.1 v3.1.1 mqttv311 MQTTv311", Version::V311),
        ] {
            for name in names.split(' ') {
                assert_eq!(name.parse(), Ok(version), "{name}");
            }
        }
        for name in ["", "4", "3.1", "31", "6", "v", "mqtt"] {
            assert_eq!(name.parse::<Version>(), Err(VersionError), "{name:?}");
        }
    }

    /// The table "Protocols, authentication, and port mappings" of AWS IoT Core's developer guide.
    #[test]
    fn aws_iot_is_told_the_protocol_on_port_443() {
        let table = [
            (
                "mqtts://a1-ats.iot.eu-west-1.amazonaws.com:443",
                true,
                Some("x-amzn-mqtt-ca"),
            ),
            (
                "mqtts://a1-ats.iot.eu-west-1.amazonaws.com:443",
                false,
                Some("mqtt"),
            ),
            (
                "mqtts://a1.ats.iot.cn-north-1.amazonaws.com.cn:443",
                true,
                Some("x-amzn-mqtt-ca"),
            ),
            ("mqtts://a1-ats.iot.eu-west-1.amazonaws.com", true, None),
            ("wss://a1-ats.iot.eu-west-1.amazonaws.com", false, None),
            ("mqtts://iot.example:443", true, None),
            ("mqtts://iot.amazonaws.com.example:443", true, None),
        ];
        for (url, certificate, alpn) in table {
            let mut options = Options::new(url.parse().unwrap());
            options.tls.certificate = certificate.then(|| "cert.pem".into());
            assert_eq!(options.effective_alpn(), alpn, "{url}");
            options.alpn = Some("other".to_owned());
            assert_eq!(options.effective_alpn(), Some("other"));
        }
    }

    #[test]
    fn a_fraction_of_a_second_of_keep_alive_is_rounded_up() {
        let mut options = Options::new("mqtt://b".parse().unwrap());
        options.keep_alive = Duration::from_millis(1200);
        assert_eq!(options.keep_alive_secs(), 2);
    }

    #[test]
    fn debug_output_holds_no_password() {
        let mut options = Options::new("mqtt://ann:hunter2@b".parse().unwrap());
        options.credentials = Some(Credentials::new("bob", "hunter3"));
        let shown = format!("{options:?} {options:#?}");
        assert!(!shown.contains("hunter"), "{shown}");
    }
}
