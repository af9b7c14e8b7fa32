//! The settings of a server.

use std::net::SocketAddr;

use raft_over_mqtt::WriteAccess;

use crate::guard::Token;

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The secret of operators. Without it, `access` limits all requests.
    pub token: Option<Token>,
    /// The rights of requests without the token.
    pub access: WriteAccess,
    /// The cluster's name, for the dashboard.
    pub cluster: String,
}
