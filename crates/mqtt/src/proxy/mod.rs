//! Connects to a broker through an HTTP proxy.
//!
//! This file defines the proxy setting and parses its URL. `environment` selects a proxy from the
//! environment variables, and `tunnel` opens the connection with HTTP `CONNECT`.

mod environment;
mod tunnel;

use std::fmt;
use std::str::FromStr;

use crate::url::{BrokerUrl, UrlError};

pub(crate) use environment::{Way, of_environment};
#[cfg(feature = "websocket")]
pub(crate) use tunnel::may_pass;
pub(crate) use tunnel::open as open_tunnel;

/// Whether the broker is reached through an HTTP proxy.
///
/// ```
/// let proxy: mqtt::Proxy = "http://ann:secret@proxy.example:3128".parse().unwrap();
/// assert_eq!(proxy.to_string(), "http://proxy.example:3128");
/// assert_eq!("none".parse(), Ok(mqtt::Proxy::None));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Proxy {
    /// Through that of `HTTPS_PROXY`, unless the broker is on this machine or in `NO_PROXY`. Where that proxy fails and
    /// the broker answers without it, directly: the variable is meant for all programs of a machine.
    #[default]
    Environment,
    /// Directly, whatever the environment says.
    None,
    /// Through this one, whatever the environment says.
    Through(ProxyUrl),
}

/// `http://[user:password@]host[:port]`. `Display` and `Debug` leave out the user and the password.
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyUrl(BrokerUrl);

/// The reason why a proxy URL is invalid. It does not include the URL, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// The scheme is not supported. SOCKS and TLS connections to the proxy are not available.
    #[error(
        "only an HTTP proxy can be used: write http://HOST:PORT, also for a broker with TLS, which goes through it unread"
    )]
    Scheme,
    /// The host or port is invalid, or is followed by other text.
    #[error("write the proxy as http://HOST:PORT, or `none`")]
    Address,
    /// The part before `@` is not `user` or `user:password`.
    #[error(
        "write the proxy's user as http://USER:PASSWORD@HOST:PORT, with %25 for %, %40 for @ and %2F for /"
    )]
    Credentials,
}

impl ProxyUrl {
    /// Host, port and credentials.
    pub(crate) fn address(&self) -> &BrokerUrl {
        &self.0
    }
}

impl FromStr for ProxyUrl {
    type Err = ProxyError;

    /// Also without `http://`, as other programs take it.
    fn from_str(text: &str) -> Result<Self, ProxyError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        if !scheme.eq_ignore_ascii_case("http") {
            return Err(ProxyError::Scheme);
        }
        let rest = rest.trim_suffix('/');
        let (user, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        if user.contains('/') {
            return Err(ProxyError::Credentials);
        }
        if host.contains(['/', '?']) {
            return Err(ProxyError::Address);
        }
        // The scheme that has HTTP's port.
        match format!("ws://{rest}").parse() {
            Ok(address) => Ok(Self(address)),
            Err(UrlError::Host | UrlError::Port | UrlError::Path) => Err(ProxyError::Address),
            Err(_) => Err(ProxyError::Credentials),
        }
    }
}

impl FromStr for Proxy {
    type Err = ProxyError;

    /// A URL, or `none`; an empty text is `none` too, as for curl.
    fn from_str(text: &str) -> Result<Self, ProxyError> {
        let text = crate::input::value(text);
        let names = ["", "none", "off", "no", "false", "direct"];
        match names.iter().any(|name| text.eq_ignore_ascii_case(name)) {
            true => Ok(Self::None),
            false => text.parse().map(Self::Through),
        }
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Environment => out.write_str("that of the environment"),
            Self::None => out.write_str("none"),
            Self::Through(url) => url.fmt(out),
        }
    }
}

impl fmt::Display for ProxyUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "http://{}", self.0.authority())
    }
}

impl fmt::Debug for ProxyUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ProxyUrl({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_read_as_other_programs_read_it_and_its_password_is_never_shown() {
        use ProxyError::{Address, Credentials, Scheme};
        let table = [
            ("http://proxy:3128", Ok("http://proxy:3128")),
            ("HTTP://proxy:3128/", Ok("http://proxy:3128")),
            (" \"proxy:3128\" ", Ok("http://proxy:3128")),
            ("proxy", Ok("http://proxy:80")),
            ("ann:hunter2@[::1]:8080", Ok("http://[::1]:8080")),
            ("http://PLANT\\ann:hunter@2@proxy:1", Ok("http://proxy:1")),
            ("None", Ok("none")),
            ("", Ok("none")),
            ("socks5://ann:hunter2@proxy:1080", Err(Scheme)),
            ("https://proxy", Err(Scheme)),
            ("http://proxy/wpad.pac", Err(Address)),
            ("http://ann:hunter2@proxy:99999", Err(Address)),
            ("http://proxy\r\nHost: x", Err(Address)),
            ("http://ann:12/hunter2@proxy", Err(Credentials)),
            ("http://ann:hunter%@proxy", Err(Credentials)),
        ];
        for (text, expected) in table {
            let read = text.parse::<Proxy>();
            assert!(!format!("{read:?}").contains("hunter"), "{read:?}");
            let shown = read.map(|proxy| proxy.to_string());
            assert_eq!(shown, expected.map(str::to_owned), "{text:?}");
        }
    }
}
