//! The Unix socket through which the `mqraft run` of a section `[service.NAME]` reaches its node.
//!
//! The socket is named rather than inherited, because the watchdog of a killed `mqraft run` connects anew to release the
//! claim. The name is abstract, so it needs no directory and ends with the node. Any local process can see such a name.
//! So the node admits only processes of its own user that know a secret from their environment, and those talk only
//! to the node's process.

use std::io::{self, ErrorKind};
use std::time::Duration;

use raft_over_mqtt::{RaftNode, generate_cluster_key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// Holds the socket's name, a space, and the secret.
pub(crate) const SOCKET_VARIABLE: &str = "_MQRAFT_NODE_SOCKET";

/// How long a process may take to send the secret.
const ADMISSION: Duration = Duration::from_secs(30);

/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// The way to a node.
#[derive(Clone)]
pub(crate) struct NodeSocket {
    name: String,
    secret: String,
    node_pid: i32,
}

impl NodeSocket {
    /// Serves the node's children until this process ends.
    pub(crate) fn listen(node: &RaftNode) -> io::Result<NodeSocket> {
        let socket = NodeSocket {
            name: format!("mqraft-{}", random_text()?),
            secret: random_text()?,
            node_pid: std::process::id().cast_signed(),
        };
        let listener = UnixListener::bind(socket.address())?;
        tokio::spawn(accept(listener, socket.secret.clone(), node.clone()));
        Ok(socket)
    }

    /// The value of [`SOCKET_VARIABLE`] for a child.
    pub(crate) fn to_variable(&self) -> String {
        format!("{} {}", self.name, self.secret)
    }

    /// The socket that the node with this pid has given to this process, if any.
    #[cfg(target_os = "linux")]
    pub(crate) fn from_env(node_pid: i32) -> Option<NodeSocket> {
        let value = std::env::var(SOCKET_VARIABLE).ok()?;
        let (name, secret) = value.split_once(' ')?;
        Some(NodeSocket {
            name: name.to_owned(),
            secret: secret.to_owned(),
            node_pid,
        })
    }

    /// Fails if the node has ended.
    pub(crate) async fn connect(&self) -> io::Result<UnixStream> {
        let mut stream = UnixStream::connect(self.address()).await?;
        if stream.peer_cred()?.pid() != Some(self.node_pid) {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        stream.write_all(self.secret.as_bytes()).await?;
        Ok(stream)
    }

    fn address(&self) -> String {
        format!("\0{}", self.name)
    }
}

/// 128 random bits in hex.
fn random_text() -> io::Result<String> {
    let key = generate_cluster_key().map_err(io::Error::other)?;
    Ok(key.to_text().chars().rev().take(32).collect())
}

async fn accept(listener: UnixListener, secret: String, node: RaftNode) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) if is_own_user(&stream) => {
                drop(tokio::spawn(serve(stream, secret.clone(), node.clone())))
            }
            Ok(_) => {}
            Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
        }
    }
}

fn is_own_user(stream: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    stream.peer_cred().is_ok_and(|peer| peer.uid() == own)
}

async fn serve(mut stream: UnixStream, secret: String, node: RaftNode) {
    let mut sent = vec![0; secret.len()];
    let read = tokio::time::timeout(ADMISSION, stream.read_exact(&mut sent)).await;
    // All bytes are compared, so that the time reveals nothing.
    let difference = secret
        .bytes()
        .zip(sent)
        .fold(0, |bits, (a, b)| bits | (a ^ b));
    if matches!(read, Ok(Ok(_))) && difference == 0 {
        node.serve_client(stream).await;
    }
}
