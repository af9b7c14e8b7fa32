//! The channel between the `mqraft run` of a section and its parent, which is the node or root's launcher.
//!
//! The child's stdin is a socket. The parent sends notices over it as lines of JSON. The child sends a number to ask for
//! its `env-file`, which only the parent may be allowed to read.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, spawn_blocking};

use crate::service::env_file::{Contents, EnvFile};

/// A process that has not read its earlier notices for so long hangs.
const SEND_LIMIT: Duration = Duration::from_secs(2);

/// A message from the parent to a service's process.
#[derive(Serialize, Deserialize)]
pub enum Notice {
    /// The section now has these arguments, which differ only in keys that need no restart.
    Revised(Vec<OsString>),
    /// The process is about to be stopped, and another takes its place at once.
    Replaced,
    /// The answer to the request with this number.
    EnvFile(u64, Result<Contents, String>),
}

/// The parent's end. It answers the child's requests until it is dropped.
pub(super) struct Channel {
    writer: Arc<Mutex<OwnedWriteHalf>>,
    _task: JoinSet<io::Result<()>>,
}

impl Channel {
    /// Returns the child's stdin too.
    pub(super) fn open(env_file: Option<EnvFile>) -> io::Result<(Channel, Stdio)> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let (mut requests, writer) = UnixStream::from_std(ours)?.into_split();
        let (writer, mut task) = (Arc::new(Mutex::new(writer)), JoinSet::new());
        if let Some(file) = env_file {
            let writer = Arc::clone(&writer);
            task.spawn(async move {
                loop {
                    let (number, file) = (requests.read_u64().await?, file.clone());
                    let answer =
                        Notice::EnvFile(number, spawn_blocking(move || file.read()).await?);
                    send(&mut *writer.lock().await, &answer).await?;
                }
            });
        }
        Ok((
            Channel {
                writer,
                _task: task,
            },
            OwnedFd::from(theirs).into(),
        ))
    }

    pub(super) async fn tell(&self, notice: &Notice) -> io::Result<()> {
        send(&mut *self.writer.lock().await, notice).await
    }
}

/// Writes a value as one line.
pub(super) async fn send(
    to: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    let line = serde_json::to_string(value)? + "\n";
    tokio::time::timeout(SEND_LIMIT, to.write_all(line.as_bytes())).await?
}
