//! Where the broker is and how to be let in.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use mqtt::{BrokerUrl, Credentials, TlsFiles, Version};
use replica::Failover;

use crate::brokers::client_id::ClientId;
use crate::brokers::setup::random;
use crate::error::{Error, Result};
use crate::timeout::Timeout;

/// The longest pause between attempts of a command, which a person waits for.
const SHORT_BACKOFF: Duration = Duration::from_secs(1);

/// However rare pings are, a connection that has died silently is replaced this soon after one.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The address and connection options of an MQTT broker.
///
/// ```
/// use raft_over_mqtt::Mqtt;
///
/// let mqtt = Mqtt::new("mqtts://broker.example:8883")?
///     .credentials("plant-a", "secret")
///     .load_certificates("authority.pem", "certificate.pem", "key.pem");
/// # Ok::<(), raft_over_mqtt::Error>(())
/// ```
///
/// Several brokers can be used at once. Every message is then sent through all of them, so losing one costs neither an
/// election nor a write. The brokers need not know of each other, but any two nodes must have one in common.
///
/// ```
/// # use raft_over_mqtt::Mqtt;
/// let mqtt = Mqtt::new("mqtt://10.0.0.1")?.and(Mqtt::new("mqtt://10.0.0.2")?);
/// # Ok::<(), raft_over_mqtt::Error>(())
/// ```
///
/// # Another TLS client in the same program
///
/// [Messaging](crate::messaging) needs no second client. This crate enables the `ring` provider of rustls, and crates such
/// as rumqttc enable `aws-lc-rs`. With both enabled, **their** TLS clients panic when they connect. Choose a provider at
/// the start of `main`:
///
/// ```ignore
/// rumqttc::tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
/// ```
///
/// If you depend on `rustls` directly, the path starts at `rustls::`.
#[derive(Clone, Debug)]
pub struct Mqtt {
    /// At least one, but after [`Mqtt::without_nodes`].
    pub(crate) brokers: Vec<mqtt::Options>,
    pub(crate) client_id: Option<ClientId>,
    /// The brokers are trusted in place of the cluster key.
    is_trusted: bool,
    /// The keep-alive was set, and follows no failover time.
    has_keep_alive: bool,
    pub(crate) failover: Option<Failover>,
}

impl TryFrom<&str> for Mqtt {
    type Error = Error;

    fn try_from(url: &str) -> Result<Mqtt> {
        Mqtt::new(url)
    }
}

impl TryFrom<&String> for Mqtt {
    type Error = Error;

    fn try_from(url: &String) -> Result<Mqtt> {
        Mqtt::new(url)
    }
}

impl TryFrom<String> for Mqtt {
    type Error = Error;

    fn try_from(url: String) -> Result<Mqtt> {
        Mqtt::new(&url)
    }
}

impl Mqtt {
    /// Parses a broker URL of the form `scheme://[user:password@]host[:port]`.
    ///
    /// The scheme is `mqtt`, `mqtts`, `ws` or `wss`. A WebSocket URL may have a path.
    ///
    /// `direct://HOST:PORT` names another node's [`direct`](crate::NodeBuilder::direct) listener, instead of a broker
    /// or in addition to one. All nodes may use the same list, including their own address.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn new(url: &str) -> Result<Mqtt> {
        let url: BrokerUrl = url
            .parse()
            .map_err(|error| Error::Mqtt(mqtt::OptionsError::Url(error)))?;
        Ok(Mqtt {
            brokers: vec![mqtt::Options::new(url)],
            client_id: None,
            is_trusted: false,
            has_keep_alive: false,
            failover: None,
        })
    }

    /// Adds more brokers, up to four in total.
    ///
    /// Options such as [`credentials`](Self::credentials) apply to the brokers that were added before them.
    pub fn and(mut self, others: Mqtt) -> Mqtt {
        self.brokers.extend(others.brokers);
        self.client_id = self.client_id.or(others.client_id);
        self.is_trusted &= others.is_trusted;
        self.has_keep_alive |= others.has_keep_alive;
        self.failover = self.failover.or(others.failover);
        self
    }

    /// Splits a list of brokers into single ones, each with its options.
    pub fn split(self) -> impl Iterator<Item = Mqtt> {
        let (client_id, is_trusted) = (self.client_id, self.is_trusted);
        let has_keep_alive = self.has_keep_alive;
        let one = move |options| Mqtt {
            failover: self.failover,
            brokers: vec![options],
            client_id: client_id.clone(),
            is_trusted,
            has_keep_alive,
        };
        self.brokers.into_iter().map(one)
    }

    fn each(mut self, set: impl Fn(&mut mqtt::Options)) -> Mqtt {
        self.brokers.iter_mut().for_each(set);
        self
    }

    /// Sets the user name and password, overriding any in the URL.
    pub fn credentials(self, username: &str, password: &str) -> Mqtt {
        self.each(|options| options.credentials = Some(Credentials::new(username, password)))
    }

    /// Like [`credentials`](Self::credentials), but takes a missing user name or password from each broker's URL. A
    /// URL's password is used only with that URL's user.
    ///
    /// # Errors
    /// Fails if there is a password but no user name.
    pub fn login(mut self, username: Option<&str>, password: Option<&str>) -> Result<Mqtt> {
        for options in self.brokers.iter_mut().filter(|it| !it.is_direct()) {
            let in_url = options.broker.credentials();
            let Some(username) = username.or(in_url.map(Credentials::username)) else {
                match password {
                    Some(_) => return Err(Error::Missing("a password without a user name")),
                    None => continue,
                }
            };
            let in_url = in_url.filter(|url| url.username() == username);
            let password = password.or(in_url.map(Credentials::password));
            options.credentials = Some(Credentials::new(username, password.unwrap_or_default()));
        }
        Ok(self)
    }

    /// Sets a function that chooses the local address for each connection that leaves this machine.
    ///
    /// `choose` receives the remote address, and may block. `None` leaves the choice to the operating system, and an
    /// error fails this connection attempt.
    #[doc(hidden)]
    pub fn source_address(self, choose: fn(SocketAddr) -> std::io::Result<Option<IpAddr>>) -> Mqtt {
        self.each(|options| options.source_address = Some(choose))
    }

    /// Sets the MQTT client id, for brokers that identify clients by it. By default it is random, and begins with the
    /// node's name or with `client-`.
    ///
    /// Further connections append a suffix: `-b2` to `-b4` for other brokers, and `-out` for a leader's second
    /// connection. Two processes with the same id keep disconnecting each other.
    pub fn client_id(mut self, id: impl Into<String>) -> Mqtt {
        self.client_id = Some(ClientId(id.into()));
        self
    }

    /// Returns the client id, if the user has set one.
    #[doc(hidden)]
    pub fn given_client_id(&self) -> Option<&ClientId> {
        self.client_id.as_ref()
    }

    /// A client id that begins with this one and goes on by lot: for a process beside one that has it.
    ///
    /// # Errors
    /// When the system gives no random bytes.
    #[doc(hidden)]
    pub fn client_id_below(self, id: &str) -> Result<Mqtt> {
        let drawn = u32::from_be_bytes(random()?);
        Ok(self.client_id(format!("{id}-{drawn:08x}")))
    }

    /// The options for a second connection of this process: with an id below that of the first, where one was given.
    ///
    /// # Errors
    /// As [`Mqtt::client_id_below`].
    #[doc(hidden)]
    pub fn beside(self) -> Result<Mqtt> {
        match self.client_id.clone() {
            Some(ClientId(id)) => self.client_id_below(&id),
            None => Ok(self),
        }
    }

    /// Reads the password from a file, overriding any other. The user name comes from the URL or from
    /// [`credentials`](Self::credentials).
    ///
    /// Like the certificates, the file is read again on each connect, so it can change without a restart.
    pub fn password_file(self, file: impl Into<PathBuf>) -> Mqtt {
        let file = file.into();
        self.each(|options| options.password_file = Some(file.clone()))
    }

    /// Whether there are files that are read again at each connect.
    #[doc(hidden)]
    pub fn has_files(&self) -> bool {
        let has_files = |options: &mqtt::Options| {
            options.password_file.is_some() || options.tls != TlsFiles::default()
        };
        self.brokers.iter().any(has_files)
    }

    /// Checks that the certificate, key and password files are usable.
    ///
    /// # Errors
    /// Returns the problem with the first file that is not.
    #[doc(hidden)]
    pub fn check_files(&self) -> Result<()> {
        let mut brokers = self.brokers.iter().filter(|options| !options.is_direct());
        Ok(brokers.try_for_each(mqtt::Options::check_files)?)
    }

    /// Sets the CA certificate, client certificate and private key for mutual TLS.
    ///
    /// Each argument is the path of a PEM file, or the PEM text itself.
    pub fn load_certificates(
        self,
        authority: impl Into<PathBuf>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Mqtt {
        self.tls(
            Some(authority.into()),
            Some(certificate.into()),
            Some(key.into()),
        )
    }

    /// Like [`load_certificates`](Self::load_certificates), but each file is optional. Without `authority`, the
    /// system's root certificates are used.
    pub fn tls(
        self,
        authority: Option<PathBuf>,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Mqtt {
        let files = TlsFiles {
            ca: authority,
            certificate,
            key,
        };
        self.each(|options| options.tls = files.clone())
    }

    /// Sets the MQTT keep-alive, from 1 s to 18 h. The default is 5 s.
    ///
    /// The broker reports a silent node as gone after about 1.5 times this interval, and a node reconnects when the
    /// broker has been silent for it.
    pub fn keep_alive(mut self, keep_alive: Duration) -> Mqtt {
        self.has_keep_alive = true;
        self.each(|options| options.keep_alive = keep_alive)
    }

    /// Derives a client's reconnect delay, default keep-alive and [`Kv::election_ttl`](crate::kv::Kv::election_ttl) from a
    /// failover time. For a node, use [`NodeBuilder::failover`](crate::NodeBuilder::failover).
    pub fn failover(mut self, failover: Failover) -> Mqtt {
        self.failover = Some(failover);
        let has_keep_alive = self.has_keep_alive;
        self.each(|options| {
            options.backoff_max = options.backoff_max.min(failover.time() / 4);
            if !has_keep_alive {
                options.keep_alive = failover.keep_alive();
            }
            options.ping_timeout = Some(PING_TIMEOUT);
        })
    }

    /// Limits the pause between two attempts to connect.
    pub(crate) fn limit_backoff(self, limit: Duration) -> Mqtt {
        self.each(|options| options.backoff_max = options.backoff_max.min(limit))
    }

    /// Sets the keep-alive unless the user has.
    pub(crate) fn default_keep_alive(self, keep_alive: Duration) -> Mqtt {
        match self.has_keep_alive {
            true => self,
            false => self.keep_alive(keep_alive),
        }
    }

    /// Selects the MQTT version. By default, MQTT 5 is tried first and 3.1.1 second.
    pub fn version(self, version: Version) -> Mqtt {
        self.each(|options| options.version = version)
    }

    /// For a client that hears itself on this topic: where a broker carries no dots in topics, they are
    /// encoded.
    #[doc(hidden)]
    pub fn heard_on(self, topic: &str) -> Mqtt {
        self.each(|options| {
            options.test_topic = topic.contains('.').then(|| topic.to_owned());
            options.adopt_encoding = true;
        })
    }

    /// Sets the ALPN protocol of the TLS handshake.
    ///
    /// By default there is none, except on port 443 of AWS IoT Core, where it is `x-amzn-mqtt-ca` with a client
    /// certificate and `mqtt` without.
    pub fn alpn(self, name: impl Into<String>) -> Mqtt {
        let name = name.into();
        self.each(|options| options.alpn = Some(name.clone()))
    }

    /// Connects through the HTTP proxy at `http://[user:password@]host[:port]`, or directly if `url` is `none`.
    ///
    /// By default `HTTPS_PROXY` is used, unless the broker is on this machine or matches `NO_PROXY`. If that proxy
    /// fails and the broker is reachable without it, it is bypassed.
    ///
    /// # Errors
    /// Fails if `url` is invalid.
    pub fn proxy(self, url: &str) -> Result<Mqtt> {
        let proxy: mqtt::Proxy = url.parse().map_err(mqtt::OptionsError::Proxy)?;
        Ok(self.each(|options| options.proxy = proxy.clone()))
    }

    /// Tries again often enough for a caller that waits no longer than that.
    #[doc(hidden)]
    pub fn with_patience(self, timeout: Timeout) -> Mqtt {
        self.each(|options| {
            if timeout.is_overall() {
                options.backoff_max = options.backoff_max.min(SHORT_BACKOFF);
            }
        })
    }

    /// Returns the broker URLs without passwords, separated by commas.
    pub fn url(&self) -> String {
        self.urls().join(", ")
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        let url = |options: &mqtt::Options| options.broker.to_string();
        self.brokers.iter().map(url).collect()
    }

    /// The `direct://` URLs among them.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &mqtt::Options> {
        self.brokers.iter().filter(|options| options.is_direct())
    }

    /// Only the brokers, of which there may be none.
    #[doc(hidden)]
    pub fn without_nodes(mut self) -> Mqtt {
        self.brokers.retain(|options| !options.is_direct());
        self
    }

    /// These brokers without the `direct://` URLs, for work that needs a broker; `None` if there are only those.
    #[doc(hidden)]
    pub fn only_brokers(self) -> Option<Mqtt> {
        Some(self.without_nodes()).filter(|mqtt| !mqtt.brokers.is_empty())
    }

    /// As [`Mqtt::only_brokers`], with an error that names the reason.
    #[doc(hidden)]
    pub fn needing_broker(self) -> Result<Mqtt> {
        let node = self.first().broker.to_string();
        let missing = mqtt::OptionsError::NoBroker { node };
        self.only_brokers().ok_or(Error::Mqtt(missing))
    }

    pub(crate) fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// The first of them.
    #[doc(hidden)]
    pub fn first(&self) -> mqtt::Options {
        self.brokers[0].clone()
    }

    /// Relies on the broker's authentication and access control instead of a cluster key.
    ///
    /// This allows [`NodeBuilder::insecure`](crate::NodeBuilder::insecure), or a client without a key, on a remote
    /// broker. **Any client that may publish to the cluster's topics can then act as a member, and the broker can read
    /// and forge every message.**
    ///
    /// # Errors
    /// Fails if a broker is reached without TLS.
    pub fn trust_broker(mut self) -> Result<Mqtt> {
        let is_open = |options: &&mqtt::Options| !options.broker.scheme().is_tls();
        if let Some(open) = self.brokers.iter().find(is_open) {
            return Err(Error::Untrusted {
                broker: open.broker.to_string(),
            });
        }
        self.is_trusted = true;
        Ok(self)
    }

    /// A cluster may do without a key only if the brokers are on this machine, or are trusted.
    #[doc(hidden)]
    pub fn check_keys(&self, ring: &replica::KeyRing) -> Result<()> {
        let is_loopback = mqtt::Options::is_loopback;
        match ring.is_insecure() && !self.is_trusted && !self.brokers.iter().all(is_loopback) {
            true => {
                let way = |options: &mqtt::Options| match &options.proxy {
                    mqtt::Proxy::Through(proxy) => format!("{} behind {proxy}", options.broker),
                    _ => options.broker.to_string(),
                };
                let ways: Vec<String> = self.brokers.iter().map(way).collect();
                Err(Error::Insecure {
                    broker: ways.join(", "),
                })
            }
            false => Ok(()),
        }
    }
}
