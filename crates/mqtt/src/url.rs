//! The address of a broker as a user writes it, checked once, at the door.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A user name and password. `Debug` shows neither.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    username: String,
    password: String,
}

impl Credentials {
    /// Both may hold any character but NUL; MQTT limits each to 65,535 bytes.
    pub fn new(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self {
            username: username.into(),
            password: password.into(),
        }
    }

    /// The user name.
    pub fn username(&self) -> &str {
        &self.username
    }

    /// The password, in the clear.
    pub fn password(&self) -> &str {
        &self.password
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Credentials(redacted)")
    }
}

/// How bytes travel to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// `mqtt://`: plain TCP, port 1883.
    Mqtt,
    /// `mqtts://`: TLS, port 8883.
    Mqtts,
    /// `ws://`: WebSocket, port 80.
    Ws,
    /// `wss://`: WebSocket over TLS, port 443.
    Wss,
    /// `direct://`: no broker, but the listener of a node, port 7374.
    Direct,
}

impl Scheme {
    /// Whether the connection is encrypted.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Mqtts | Self::Wss)
    }

    /// Whether MQTT is carried in WebSocket frames.
    pub fn is_websocket(self) -> bool {
        matches!(self, Self::Ws | Self::Wss)
    }

    fn parse(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "mqtt" => Some(Self::Mqtt),
            "mqtts" => Some(Self::Mqtts),
            "ws" => Some(Self::Ws),
            "wss" => Some(Self::Wss),
            "direct" => Some(Self::Direct),
            _ => None,
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Mqtt => 1883,
            Self::Mqtts => 8883,
            Self::Ws => 80,
            Self::Wss => 443,
            Self::Direct => 7374,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Mqtt => "mqtt",
            Self::Mqtts => "mqtts",
            Self::Ws => "ws",
            Self::Wss => "wss",
            Self::Direct => "direct",
        }
    }
}

/// A broker's address: `mqtt://[user:password@]host[:port]`, or `mqtts`, `ws`, `wss`.
///
/// `ws` and `wss` take a path, `/mqtt` by default, and a query, as in a presigned URL. `Display` and
/// `Debug` leave out the user, the password and the query, so a URL can be logged as it stands.
///
/// ```
/// let url: mqtt::BrokerUrl = "mqtts://ann:secret@broker.example".parse().unwrap();
/// assert_eq!(url.port(), 8883);
/// assert_eq!(url.to_string(), "mqtts://broker.example:8883");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct BrokerUrl {
    scheme: Scheme,
    /// A name or an address, IPv6 without brackets.
    host: String,
    port: u16,
    /// Begins with `/`; empty unless the scheme is a WebSocket one.
    path: String,
    /// What follows `?`: often a signature, so never shown.
    query: Option<Box<str>>,
    credentials: Option<Credentials>,
}

/// The reason why a broker URL is invalid. It does not include the URL, which may contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The URL does not begin with `scheme://`.
    #[error("the broker's address has no scheme: write mqtt:// before it, or mqtts:// for TLS")]
    NoScheme,
    /// The scheme is not supported.
    #[error("a broker URL begins with mqtt://, mqtts://, ws:// or wss://")]
    Scheme,
    /// The scheme is another library's name for a supported one.
    #[error(
        "a broker URL begins with mqtt://, mqtts://, ws:// or wss://: write {ours}:// in place of {theirs}://"
    )]
    OtherScheme {
        /// The scheme that was given.
        theirs: &'static str,
        /// The scheme to use instead.
        ours: &'static str,
    },
    /// The host is missing or contains invalid characters.
    #[error("the broker URL has no valid host, as in mqtt://broker.example:1883")]
    Host,
    /// The port is not a number from 1 to 65535.
    #[error("the broker URL's port must be a number from 1 to 65535")]
    Port,
    /// The URL has a path, query or fragment where none is allowed.
    #[error(
        "only ws:// and wss:// URLs have a path or a query, and these hold no space and no `#`"
    )]
    Path,
    /// The part before `@` is not `user` or `user:password`.
    #[error("write the user as user:password@host, with %40 for @, %3A for : and %2F for /")]
    Credentials,
    /// The user or password has an invalid percent escape.
    #[error(
        "the user or password in the broker URL has a % that begins no code such as %40: write %25 for % itself, or give the password apart from the URL"
    )]
    Percent,
}

impl BrokerUrl {
    /// How bytes travel to the broker.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The host name or address, IPv6 without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The TCP port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The path of the WebSocket endpoint; empty for `mqtt` and `mqtts`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The user and password written in the URL, if any.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// Whether the broker is on this machine, so that no other machine can listen on the way.
    pub fn is_loopback(&self) -> bool {
        match self.host.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => address.is_loopback(),
            Ok(IpAddr::V6(address)) => {
                address.is_loopback()
                    || address
                        .to_ipv4_mapped()
                        .is_some_and(|mapped| mapped.is_loopback())
            }
            Err(_) => self.host.eq_ignore_ascii_case("localhost"),
        }
    }

    /// The URL of the WebSocket handshake, with its secrets. Without the usual port, as the header Host
    /// is to be: presigned URLs are signed with that header.
    #[cfg(feature = "websocket")]
    pub(crate) fn websocket_url(&self) -> String {
        let port = match (self.scheme, self.port) {
            (Scheme::Wss, 443) | (Scheme::Ws, 80) => String::new(),
            (_, port) => format!(":{port}"),
        };
        let host = match self.host.contains(':') {
            true => format!("[{}]", self.host),
            false => self.host.clone(),
        };
        let query = self.query.as_ref().map(|query| format!("?{query}"));
        let (scheme, path) = (self.scheme.as_str(), &self.path);
        format!("{scheme}://{host}{port}{path}{}", query.unwrap_or_default())
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub(crate) fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for BrokerUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = text.split_once("://").ok_or(UrlError::NoScheme)?;
        let scheme = Scheme::parse(scheme).ok_or_else(|| not_ours(scheme))?;
        let (authority, path) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, ""),
        };
        let (credentials, host) = match authority.rsplit_once('@') {
            Some((user, host)) => (Some(parse_credentials(user)?), host),
            None => (None, authority),
        };
        // A query may follow the host at once, and hold slashes.
        let (host, path) = match host.find('?') {
            Some(query) => (
                &host[..query],
                &rest[rest.len() - path.len() - host.len() + query..],
            ),
            None => (host, path),
        };
        // A slash in a password has ended the host early.
        let cause = |error| match path.contains('@') {
            true => UrlError::Credentials,
            false => error,
        };
        let (host, port) = parse_host(host).map_err(cause)?;
        let (path, query) = parse_path(scheme, path).map_err(cause)?;
        Ok(Self {
            scheme,
            host,
            port: port.unwrap_or(scheme.default_port()),
            path,
            query,
            credentials,
        })
    }
}

impl fmt::Display for BrokerUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{}://{}{}",
            self.scheme.as_str(),
            self.authority(),
            self.path
        )
    }
}

impl fmt::Debug for BrokerUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "BrokerUrl({self})")
    }
}

/// What other MQTT clients call the same thing.
fn not_ours(scheme: &str) -> UrlError {
    let others = [
        ("tcp", "mqtt"),
        ("ssl", "mqtts"),
        ("tls", "mqtts"),
        ("http", "ws"),
        ("https", "wss"),
    ];
    let known = others
        .into_iter()
        .find(|(theirs, _)| scheme.eq_ignore_ascii_case(theirs));
    known.map_or(UrlError::Scheme, |(theirs, ours)| UrlError::OtherScheme {
        theirs,
        ours,
    })
}

fn parse_credentials(text: &str) -> Result<Credentials, UrlError> {
    let (username, password) = text.split_once(':').unwrap_or((text, ""));
    let username = percent_decode(username)?;
    if username.is_empty() {
        return Err(UrlError::Credentials);
    }
    Ok(Credentials::new(username, percent_decode(password)?))
}

fn percent_decode(text: &str) -> Result<String, UrlError> {
    let bytes: Vec<u8> = percent_encoding::percent_decode_str(text).collect();
    // The decoder passes a malformed escape through. Each valid one shortens the text by two bytes.
    if bytes.len() + 2 * text.matches('%').count() != text.len() {
        return Err(UrlError::Percent);
    }
    let text = String::from_utf8(bytes).map_err(|_| UrlError::Percent)?;
    if text.contains('\0') {
        return Err(UrlError::Percent);
    }
    Ok(text)
}

fn parse_host(text: &str) -> Result<(String, Option<u16>), UrlError> {
    if let Some(rest) = text.strip_prefix('[') {
        let (host, port) = rest.split_once(']').ok_or(UrlError::Host)?;
        host.parse::<Ipv6Addr>().map_err(|_| UrlError::Host)?;
        let port = match port.strip_prefix(':') {
            Some(port) => Some(parse_port(port)?),
            None if port.is_empty() => None,
            None => return Err(UrlError::Host),
        };
        return Ok((host.to_owned(), port));
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, Some(parse_port(port)?)),
        None => (text, None),
    };
    if !is_host(host) {
        return Err(UrlError::Host);
    }
    Ok((host.to_owned(), port))
}

/// An IPv4 address or a DNS name; `_` is not allowed in host names but is common in container
/// networks.
fn is_host(host: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    if host
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        return host.parse::<Ipv4Addr>().is_ok();
    }
    host.len() <= 253 && host.trim_suffix('.').split('.').all(label)
}

fn parse_port(text: &str) -> Result<u16, UrlError> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(UrlError::Port);
    }
    match text.parse() {
        Ok(0) | Err(_) => Err(UrlError::Port),
        Ok(port) => Ok(port),
    }
}

/// The path, and the query if there is one.
fn parse_path(scheme: Scheme, text: &str) -> Result<(String, Option<Box<str>>), UrlError> {
    if !scheme.is_websocket() {
        return match text {
            "" | "/" => Ok((String::new(), None)),
            _ => Err(UrlError::Path),
        };
    }
    if !text
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'#')
    {
        return Err(UrlError::Path);
    }
    let (path, query) = match text.split_once('?') {
        Some((path, query)) => (path, Some(query.into())),
        None => (text, None),
    };
    let path = if path.is_empty() { "/mqtt" } else { path };
    Ok((path.to_owned(), query))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_urls_are_read_as_written() {
        let table = [
            ("mqtt://broker", "mqtt://broker:1883"),
            ("mqtts://broker", "mqtts://broker:8883"),
            ("ws://broker", "ws://broker:80/mqtt"),
            ("wss://broker", "wss://broker:443/mqtt"),
            ("MQTT://broker:1", "mqtt://broker:1"),
            ("mqtt://broker.example./", "mqtt://broker.example.:1883"),
            ("ws://b_1:9001/a/b", "ws://b_1:9001/a/b"),
            ("ws://b:9001/", "ws://b:9001/"),
            ("wss://b/a?x=1&y=2/3", "wss://b:443/a"),
            ("wss://b?x=a/b", "wss://b:443/mqtt"),
            ("ws://ann:p?ss@b:9001/a", "ws://b:9001/a"),
            ("mqtt://127.0.0.1:1884", "mqtt://127.0.0.1:1884"),
            ("mqtt://[::1]", "mqtt://[::1]:1883"),
            ("mqtts://[fe80::1]:9", "mqtts://[fe80::1]:9"),
            ("mqtt://ann@broker", "mqtt://broker:1883"),
            ("mqtt://ann:p%40ss@broker", "mqtt://broker:1883"),
        ];
        for (text, shown) in table {
            let url: BrokerUrl = text
                .parse()
                .unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(url.to_string(), shown, "{text}");
        }
    }

    #[test]
    fn bad_urls_are_refused_with_the_part_at_fault() {
        use UrlError::{Credentials, Host, NoScheme, OtherScheme, Path, Percent, Port, Scheme};
        let other = |theirs, ours| OtherScheme { theirs, ours };
        let table = [
            ("", NoScheme),
            ("broker", NoScheme),
            ("broker:1883", NoScheme),
            ("mqtt:/broker", NoScheme),
            ("ftp://broker", Scheme),
            ("http://broker", other("http", "ws")),
            ("SSL://broker", other("ssl", "mqtts")),
            ("mqtt://", Host),
            ("mqtt:///", Host),
            ("mqtt://:1883", Host),
            ("mqtt://a..b", Host),
            ("mqtt://a b", Host),
            ("mqtt://bröker", Host),
            ("mqtt://999.1.1.1", Host),
            ("mqtt://1.2.3", Host),
            ("mqtt://[::1", Host),
            ("mqtt://[x]", Host),
            ("mqtt://[::1]1883", Host),
            ("mqtt://b:", Port),
            ("mqtt://b:0", Port),
            ("mqtt://b:+1", Port),
            ("mqtt://b:65536", Port),
            ("mqtt://b:1:2", Port),
            ("mqtt://b/topic", Path),
            ("ws://b/a b", Path),
            ("mqtt://b?x=1", Path),
            ("mqtt://b/?x=1", Path),
            ("wss://b/a?x y", Path),
            ("ws://b/a#x", Path),
            ("ws://b/a\r\nHost: c", Path),
            ("mqtt://@b", Credentials),
            ("mqtt://:secret@b", Credentials),
            ("mqtt://a:%zz@b", Percent),
            ("mqtt://a:%4@b", Percent),
            ("mqtt://a:%ff@b", Percent),
            ("mqtt://a:%00@b", Percent),
            ("mqtt://a:b/c@d", Credentials),
            ("mqtt://a:12/c@d", Credentials),
        ];
        for (text, fault) in table {
            assert_eq!(text.parse::<BrokerUrl>(), Err(fault), "{text:?}");
        }
    }

    #[test]
    fn garbage_never_panics() {
        let mut random = fastrand::Rng::with_seed(1);
        let alphabet: Vec<char> = "mqts:/@[]%.#?0aé\0\u{7f}".chars().collect();
        for _ in 0..20_000 {
            let len = random.usize(..24);
            let tail: String = (0..len)
                .map(|_| alphabet[random.usize(..alphabet.len())])
                .collect();
            let _ = tail.parse::<BrokerUrl>();
            let _ = format!("mqtt://{tail}").parse::<BrokerUrl>();
            let _ = format!("wss://{tail}").parse::<BrokerUrl>();
        }
    }

    #[test]
    fn the_password_is_kept_and_never_shown() {
        let url: BrokerUrl = "mqtt://ann:h%3Ater@b".parse().unwrap();
        let credentials = url.credentials().unwrap();
        assert_eq!(credentials.username(), "ann");
        assert_eq!(credentials.password(), "h:ter");
        for shown in [
            format!("{url} {url:?} {url:#?}"),
            format!("{credentials:?}"),
        ] {
            assert!(!shown.contains("ter"), "{shown}");
        }
        let error = "mqtt://ann:hunter2@".parse::<BrokerUrl>().unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }

    /// A presigned URL is a password.
    #[cfg(feature = "websocket")]
    #[test]
    fn the_query_reaches_the_broker_and_is_never_shown() {
        let table = [
            (
                "wss://ann:secret@b.example/mqtt?X-Amz-Signature=secret%2F",
                "wss://b.example/mqtt?X-Amz-Signature=secret%2F",
            ),
            ("ws://b.example:80?secret", "ws://b.example/mqtt?secret"),
            ("wss://[::1]:9001/a", "wss://[::1]:9001/a"),
            ("ws://b:443/a?", "ws://b:443/a?"),
        ];
        for (text, asked) in table {
            let url: BrokerUrl = text.parse().unwrap();
            assert_eq!(url.websocket_url(), asked);
            let shown = format!("{url} {url:?} {url:#?}");
            assert!(!shown.contains("secret"), "{shown}");
        }
    }

    #[test]
    fn loopback_is_recognised() {
        for (host, loopback) in [
            ("localhost", true),
            ("LocalHost", true),
            ("127.0.0.1", true),
            ("127.9.9.9", true),
            ("[::1]", true),
            ("[::ffff:127.0.0.1]", true),
            ("localhost.example", false),
            ("10.0.0.1", false),
            ("[::2]", false),
        ] {
            let url: BrokerUrl = format!("mqtt://{host}").parse().unwrap();
            assert_eq!(url.is_loopback(), loopback, "{host}");
        }
    }
}
