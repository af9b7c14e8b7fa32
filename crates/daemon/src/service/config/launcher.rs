//! Services that need more rights than their node has.
//!
//! The packaged node is no root and lives in a sandbox. For such a service it connects to `mqraft-service.socket`, and
//! systemd starts a launcher in a unit of its own:
//!
//! ```text
//!  node ── the service's name, then notices ──▶ mqraft __launch (root) ──▶ mqraft run (the section's user)
//!                                                     │
//!                                          /etc/mqraft/mqraft.toml, which only root can change
//! ```
//!
//! The launcher reads the section itself, and takes no command, path or user from the node. So neither the node's user nor
//! the cluster key is a way to run anything else. The service ends when the connection does.

use std::io;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use super::notice;
use super::report::Report;
use crate::settings::{Layer, places};

/// Only the node's user may connect.
const SOCKET: &str = "/run/mqraft-service.socket";

/// How long a launcher may take to start and to examine a section.
const EXAMINATION: Duration = Duration::from_secs(25);

/// The node's first line.
#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) service: String,
    /// The launcher only answers with a line that has its report.
    pub(super) examines: bool,
    #[serde(default)]
    pub(super) is_witness: bool,
    /// The node's settings that its flags may have changed.
    pub(super) id: Option<String>,
    pub(super) failover: Option<String>,
    pub(super) log: Option<String>,
    pub(super) node_socket: Option<String>,
}

/// Whether a launcher would start the services of a node with these settings, and the node needs one.
pub(super) fn serves(node: &Layer) -> bool {
    let file = places::machines_config();
    !rustix::process::geteuid().is_root()
        && node.file.as_ref() == Some(&file)
        && Path::new(SOCKET).exists()
        && places::is_roots_alone(&file)
}

/// Has the service started. The service runs until the stream is shut down, and the stream ends once the service has.
pub(super) async fn connect(request: &Request) -> io::Result<UnixStream> {
    let mut launcher = UnixStream::connect(SOCKET).await?;
    notice::send(&mut launcher, request).await?;
    Ok(launcher)
}

/// Has the service examined.
pub(super) async fn examine(request: Request) -> Result<Report, String> {
    let ask = async {
        let mut answer = Vec::new();
        let mut launcher = connect(&Request {
            examines: true,
            ..request
        })
        .await?;
        tokio::time::timeout(EXAMINATION, launcher.read_to_end(&mut answer)).await??;
        io::Result::Ok(serde_json::from_slice(&answer)?)
    };
    ask.await.map_err(|error| {
        format!("mqraft-service.socket has not answered ({error}): see `journalctl -u 'mqraft-service*'`")
    })
}
