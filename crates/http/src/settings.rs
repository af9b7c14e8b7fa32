//! The settings of a server.

use std::net::SocketAddr;

use raft_over_mqtt::WriteAccess;

use crate::frame::Origin;
use crate::token::Token;

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct Settings {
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
