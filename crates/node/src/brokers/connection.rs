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

/// A broker to meet at, or several that are used at once.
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
/// With several, everything goes out on each of them and the first copy of it counts, so the end of
/// one of two costs neither an election nor a write. They need know nothing of each other, and nodes may
/// list them in different orders; but each node must share one with each other node.
///
/// ```
/// # use raft_over_mqtt::Mqtt;
/// let mqtt = Mqtt::new("mqtt://10.0.0.1")?.and(Mqtt::new("mqtt://10.0.0.2")?);
/// # Ok::<(), raft_over_mqtt::Error>(())
/// ```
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

impl Mqtt {
    /// The broker at `url`: `mqtt://`, `mqtts://`, `ws://` or `wss://`, with a host, and where
    /// they are not the usual ones a port and, for WebSockets, a path.
    ///
    /// `direct://HOST:PORT` names the [`direct`](crate::NodeBuilder::direct) listener of a node, in place of a broker or
    /// beside one. All nodes may have the same list, their own address included.
    ///
    /// # Errors
    /// When the URL is none of these.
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

    /// Adds other brokers. All are used at once; at most four.
    pub fn and(mut self, others: Mqtt) -> Mqtt {
        self.brokers.extend(others.brokers);
        self.client_id = self.client_id.or(others.client_id);
        self.is_trusted &= others.is_trusted;
        self.has_keep_alive |= others.has_keep_alive;
        self.failover = self.failover.or(others.failover);
        self
    }

    /// Each of these brokers by itself, with what was said of all.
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

    /// User name and password; they win over those in the URL. As all that follows, for each of the
    /// brokers given so far.
    pub fn credentials(self, username: &str, password: &str) -> Mqtt {
        self.each(|options| options.credentials = Some(Credentials::new(username, password)))
    }

    /// As [`Mqtt::credentials`], where either may be left to each broker's URL. A URL's password is used for that URL's
    /// user only.
    ///
    /// # Errors
    /// When there is a password, and a broker has no user.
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

    /// Lets `choose` name the local address of each connection to a broker or proxy that is not on loopback, on a machine
    /// whose addresses come and go. It gets the peer, and may block. `None` leaves the choice to the system, and an error
    /// fails this attempt to connect.
    pub fn source_address(self, choose: fn(SocketAddr) -> std::io::Result<Option<IpAddr>>) -> Mqtt {
        self.each(|options| options.source_address = Some(choose))
    }

    /// The MQTT client id, for brokers that know their clients by it. It is that of the session with the
    /// first broker; the others have it with `-b2` to `-b4` behind it, and the second session of a node
    /// that leads with `-out`. Give no two processes the same: each would end the other's sessions.
    ///
    /// Without it ids are drawn for each session and begin with the name of a node, or `client-`.
    pub fn client_id(mut self, id: impl Into<String>) -> Mqtt {
        self.client_id = Some(ClientId(id.into()));
        self
    }

    /// A client id that begins with this one and goes on by lot: for a process beside one that has it.
    ///
    /// # Errors
    /// When the system gives no random bytes.
    pub fn client_id_below(self, id: &str) -> Result<Mqtt> {
        let drawn = u32::from_be_bytes(random()?);
        Ok(self.client_id(format!("{id}-{drawn:08x}")))
    }

    /// The options for a second connection of this process: with an id below that of the first, where one was given.
    ///
    /// # Errors
    /// As [`Mqtt::client_id_below`].
    pub fn beside(self) -> Result<Mqtt> {
        match self.client_id.clone() {
            Some(ClientId(id)) => self.client_id_below(&id),
            None => Ok(self),
        }
    }

    /// A file with the password of the user that [`Mqtt::credentials`] or the URL names; it wins over both.
    /// Like the certificates it is read again at each connect, so that a changed one costs no restart.
    pub fn password_file(self, file: impl Into<PathBuf>) -> Mqtt {
        let file = file.into();
        self.each(|options| options.password_file = Some(file.clone()))
    }

    /// Whether there are files that are read again at each connect.
    pub fn has_files(&self) -> bool {
        let has_files = |options: &mqtt::Options| {
            options.password_file.is_some() || options.tls != TlsFiles::default()
        };
        self.brokers.iter().any(has_files)
    }

    /// Whether the files with certificates, keys and the password can be used as they are now.
    ///
    /// # Errors
    /// The first that cannot, with what to do about it.
    pub fn check_files(&self) -> Result<()> {
        let mut brokers = self.brokers.iter().filter(|options| !options.is_direct());
        Ok(brokers.try_for_each(mqtt::Options::check_files)?)
    }

    /// PEM files: the authority that the broker's certificate must come from, and this client's
    /// certificate and key. Each may be the PEM text itself in place of a path; no message shows it.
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

    /// As [`Mqtt::load_certificates`], each file where it is needed: without an authority the
    /// system's are trusted, without a certificate the broker must not ask for one.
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

    /// The time that the broker waits for a sign of life before it publishes the will, and the
    /// client for the broker's before it connects anew. 1 s to 18 h, default 5 s.
    pub fn keep_alive(mut self, keep_alive: Duration) -> Mqtt {
        self.has_keep_alive = true;
        self.each(|options| options.keep_alive = keep_alive)
    }

    /// Lets reconnects and [`Kv::election_ttl`](crate::Kv::election_ttl) follow a failover time, and the keep-alive
    /// unless it was set. For a client: [`NodeBuilder::failover`](crate::NodeBuilder::failover) does it for a node.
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

    /// Gives a silent session up after this time at the latest. A later change of the keep-alive does not affect it.
    pub(crate) fn limit_silence(self, limit: Duration) -> Mqtt {
        self.each(|options| options.progress_timeout = Some(options.keep_alive.min(limit)))
    }

    /// Sets the keep-alive unless the user has.
    pub(crate) fn default_keep_alive(self, keep_alive: Duration) -> Mqtt {
        match self.has_keep_alive {
            true => self,
            false => self.keep_alive(keep_alive),
        }
    }

    /// MQTT 5 only or 3.1.1 only; by default 5 is tried first.
    pub fn version(self, version: Version) -> Mqtt {
        self.each(|options| options.version = version)
    }

    /// For a client that hears itself on this topic: where a broker carries no dots in topics, they are
    /// encoded.
    pub(crate) fn heard_on(self, topic: &str) -> Mqtt {
        self.each(|options| {
            options.test_topic = topic.contains('.').then(|| topic.to_owned());
            options.adopt_encoding = true;
        })
    }

    /// The application protocol to name in the TLS handshake (ALPN), for a port that serves several. By
    /// default none, and on port 443 of AWS IoT Core `x-amzn-mqtt-ca`, or `mqtt` without a certificate.
    pub fn alpn(self, name: impl Into<String>) -> Mqtt {
        let name = name.into();
        self.each(|options| options.alpn = Some(name.clone()))
    }

    /// The HTTP proxy through which the brokers given so far are reached, `http://[user:password@]host[:port]`, or `none`.
    /// By default it is that of `HTTPS_PROXY`, unless a broker is on this machine or `NO_PROXY` covers it; where that
    /// proxy fails and the broker answers without it, it is left out.
    ///
    /// # Errors
    /// When the text is neither.
    pub fn proxy(self, url: &str) -> Result<Mqtt> {
        let proxy: mqtt::Proxy = url.parse().map_err(mqtt::OptionsError::Proxy)?;
        Ok(self.each(|options| options.proxy = proxy.clone()))
    }

    /// Tries again often enough for a caller that waits no longer than that.
    pub(crate) fn with_patience(self, timeout: Timeout) -> Mqtt {
        self.each(|options| {
            if timeout.is_overall() {
                options.backoff_max = options.backoff_max.min(SHORT_BACKOFF);
            }
        })
    }

    /// The URL of the broker, or the URLs, without passwords.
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
    pub(crate) fn without_nodes(mut self) -> Mqtt {
        self.brokers.retain(|options| !options.is_direct());
        self
    }

    /// These brokers without the `direct://` URLs, for work that needs a broker; `None` if there are only those.
    pub fn only_brokers(self) -> Option<Mqtt> {
        Some(self.without_nodes()).filter(|mqtt| !mqtt.brokers.is_empty())
    }

    /// As [`Mqtt::only_brokers`], with an error that names the reason.
    pub(crate) fn needing_broker(self) -> Result<Mqtt> {
        let node = self.first().broker.to_string();
        let missing = mqtt::OptionsError::NoBroker { node };
        self.only_brokers().ok_or(Error::Mqtt(missing))
    }

    pub(crate) fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// The first of them.
    pub(crate) fn first(&self) -> mqtt::Options {
        self.brokers[0].clone()
    }

    /// Each of them by itself.
    pub(crate) fn each_alone(&self) -> impl Iterator<Item = Mqtt> {
        let alone = |options: &mqtt::Options| Mqtt {
            failover: self.failover,
            brokers: vec![options.clone()],
            client_id: self.client_id.clone(),
            is_trusted: self.is_trusted,
            has_keep_alive: self.has_keep_alive,
        };
        self.brokers.iter().map(alone)
    }

    /// Lets the brokers given so far stand for the cluster key, as where they know their clients by
    /// certificates and restrict where each may publish. **A client that may publish below the cluster's
    /// topics is a member then, and the brokers can read and write everything.** It takes effect with
    /// [`NodeBuilder::insecure`](crate::NodeBuilder::insecure), or where a client is given no key.
    ///
    /// # Errors
    /// When one of them is reached without TLS: any machine on the way could speak as any node.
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
    pub(crate) fn check_keys(&self, ring: &replica::KeyRing) -> Result<()> {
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
