//! The notices of a node to the `mqraft run` of a section, as lines of JSON on that process's stdin.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// A process that has not read its earlier notices for so long hangs.
const SEND_LIMIT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) enum Notice {
    /// The section now has these arguments, which differ only in keys that need no restart.
    Revised(Vec<OsString>),
    /// The process is about to be stopped, and another takes its place at once.
    Replaced,
}

/// Writes a value as one line.
pub(super) async fn send(
    to: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    let line = serde_json::to_string(value)? + "\n";
    tokio::time::timeout(SEND_LIMIT, to.write_all(line.as_bytes())).await?
}
