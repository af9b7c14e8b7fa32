//! The settings of a server.

use std::net::SocketAddr;

use integrations::WriteAccess;

use crate::frame::Origin;
use crate::token::Token;

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The secret of operators. Without it, `access` limits all requests.
    pub token: Option<Token>,
    /// A secret that allows only reads.
    pub read_token: Option<Token>,
    /// The sites that may show the dashboard in a frame.
    pub allow_frame: Vec<Origin>,
    /// The rights of requests to a server without any token.
    pub access: WriteAccess,
    /// The cluster's name, for the dashboard.
    pub cluster: String,
    /// The command that the dashboard names for examining the brokers.
    pub doctor: String,
}

/// The settings of a server without a read-only token and frames. Programs build it as a literal, so it gets no new field.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The secret of operators.
    pub token: Option<Token>,
    /// The rights of requests to a server without a token.
    pub access: WriteAccess,
    /// The cluster's name, for the dashboard.
    pub cluster: String,
}

impl From<Settings> for ServerSettings {
    fn from(settings: Settings) -> ServerSettings {
        ServerSettings {
            address: settings.address,
            token: settings.token,
            read_token: None,
            allow_frame: Vec::new(),
            access: settings.access,
            cluster: settings.cluster,
            doctor: "mqraft doctor".to_owned(),
        }
    }
}
