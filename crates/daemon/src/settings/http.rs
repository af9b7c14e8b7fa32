//! Settings of the HTTP server.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::layer::Layer;
use crate::exit::Failure;

/// The address to listen on, the files with the tokens, and the sites that may frame the page.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "http"), expect(dead_code))]
pub struct HttpSettings {
    pub(crate) address: SocketAddr,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) read_token_file: Option<PathBuf>,
    pub(crate) allow_frame: Vec<String>,
    /// The configuration file, if it names the broker.
    pub(crate) config: Option<PathBuf>,
}

impl HttpSettings {
    /// `None` if the settings ask for no server.
    pub(crate) fn resolve(layer: &Layer) -> Result<Option<HttpSettings>, Failure> {
        let needs = |flag| Err(Failure::usage(format!("{flag} needs --http ADDRESS")));
        match &layer.http {
            Some(_) if cfg!(not(feature = "http")) => Err(Failure::usage(
                "this build has no HTTP server: build it with the feature `http`",
            )),
            Some(address) => HttpSettings::of(address, layer).map(Some),
            None if layer.http_token_file.is_some() => needs("--http-token-file"),
            None if layer.http_read_token_file.is_some() => needs("--http-read-token-file"),
            None if layer.http_allow_frame.is_some() => needs("--http-allow-frame"),
            None => Ok(None),
        }
    }

    /// Whether a token is read from a file.
    pub fn has_token_files(&self) -> bool {
        self.token_file.is_some() || self.read_token_file.is_some()
    }

    /// Combines an address with the other HTTP settings.
    pub fn of(address: &str, layer: &Layer) -> Result<HttpSettings, Failure> {
        let full = match address.parse::<u16>() {
            Ok(port) => format!("127.0.0.1:{port}"),
            Err(_) => address.replacen("localhost:", "127.0.0.1:", 1),
        };
        let address: SocketAddr = full.parse().map_err(|_| {
            Failure::usage(format!(
                "--http: {address:?} is not an address with a port, such as 127.0.0.1:7373"
            ))
        })?;
        let from = layer.broker_from.as_deref().unwrap_or_default();
        let names_broker = |file: &PathBuf| from.starts_with(&file.display().to_string());
        let settings = HttpSettings {
            address,
            token_file: layer.http_token_file.clone(),
            read_token_file: layer.http_read_token_file.clone(),
            allow_frame: layer.http_allow_frame.clone().unwrap_or_default(),
            config: layer.file.clone().filter(names_broker),
        };
        if !address.ip().is_loopback() && !settings.has_token_files() {
            return Err(Failure::usage(format!(
                "--http {address} can be reached from other machines: it needs --http-token-file FILE or --http-read-token-file FILE (`openssl rand -hex 24` makes one)"
            )));
        }
        Ok(settings)
    }
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use super::*;

    fn address(text: &str, token_file: Option<&str>) -> Result<String, String> {
        let layer = Layer {
            http_token_file: token_file.map(PathBuf::from),
            ..Layer::default()
        };
        let settings = HttpSettings::of(text, &layer);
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
