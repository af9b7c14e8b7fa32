//! Settings of the HTTP server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::layer::Layer;
use crate::exit::Failure;

/// The address to listen on, and the file with the operators' token.
#[derive(Clone, Debug)]
pub(crate) struct HttpSettings {
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    pub(crate) address: SocketAddr,
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    pub(crate) token_file: Option<PathBuf>,
}

impl HttpSettings {
    /// `None` if the settings ask for no server.
    pub(crate) fn resolve(layer: &Layer) -> Result<Option<HttpSettings>, Failure> {
        let token_file = layer.http_token_file.as_deref();
        match (&layer.http, token_file) {
            (Some(_), _) if cfg!(not(feature = "http")) => Err(Failure::usage(
                "this build has no HTTP server: build it with the feature `http`",
            )),
            (Some(address), token_file) => HttpSettings::of(address, token_file).map(Some),
            (None, Some(_)) => Err(Failure::usage("--http-token-file needs --http ADDRESS")),
            (None, None) => Ok(None),
        }
    }

    pub(crate) fn of(address: &str, token_file: Option<&Path>) -> Result<HttpSettings, Failure> {
        let full = match address.parse::<u16>() {
            Ok(port) => format!("127.0.0.1:{port}"),
            Err(_) => address.replacen("localhost:", "127.0.0.1:", 1),
        };
        let address: SocketAddr = full.parse().map_err(|_| {
            Failure::usage(format!(
                "--http: {address:?} is not an address with a port, such as 127.0.0.1:7373"
            ))
        })?;
        if !address.ip().is_loopback() && token_file.is_none() {
            return Err(Failure::usage(format!(
                "--http {address} can be reached from other machines: it needs --http-token-file FILE (`openssl rand -hex 24` makes one)"
            )));
        }
        Ok(HttpSettings {
            address,
            token_file: token_file.map(Path::to_owned),
        })
    }
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use super::*;

    fn address(text: &str, token_file: Option<&str>) -> Result<String, String> {
        let settings = HttpSettings::of(text, token_file.map(Path::new));
        let settings = settings.map_err(|failure| failure.message)?;
        Ok(settings.address.to_string())
    }

    #[test]
    fn other_machines_need_a_token() {
        assert_eq!(address("7373", None).as_deref(), Ok("127.0.0.1:7373"));
        assert_eq!(address("localhost:80", None).as_deref(), Ok("127.0.0.1:80"));
        assert_eq!(address("[::1]:80", None).as_deref(), Ok("[::1]:80"));
        for open in ["0.0.0.0:80", "[::]:80", "10.0.0.1:80"] {
            let refused = address(open, None).expect_err("without a token");
            assert!(refused.contains("needs --http-token-file"), "{refused}");
            assert!(address(open, Some("token")).is_ok());
        }
        assert!(address("everywhere", None).is_err());
    }
}
