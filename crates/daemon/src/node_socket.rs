//! The Unix socket through which the `mqraft run` of a section `[service.NAME]` reaches its node.
//!
//! The socket is named rather than inherited, because the watchdog of a killed `mqraft run` connects anew to release the
//! claim. The name is abstract, so it needs no directory and ends with the node. Any local process can see such a name.
//! So the node admits only processes that know a secret from their environment, and those talk only
//! to the node's process.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use raft_over_mqtt::{RaftNode, generate_cluster_key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// Holds the socket's name, the secret and the node's process, with spaces between them.
pub(crate) const SOCKET_VARIABLE: &str = "_MQRAFT_NODE_SOCKET";

/// How long a process may take to send the secret.
const ADMISSION: Duration = Duration::from_secs(30);

/// How many processes of one other user may be about to send it. So no user takes the node's file descriptors.
const MOST_PENDING: usize = 64;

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
        format!("{} {} {}", self.name, self.secret, self.node_pid)
    }

    /// The socket that a node has given to this process, if any.
    #[cfg(target_os = "linux")]
    pub(crate) fn from_env() -> Option<NodeSocket> {
        NodeSocket::from_variable(&std::env::var(SOCKET_VARIABLE).ok()?)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn from_variable(value: &str) -> Option<NodeSocket> {
        let mut parts = value.split(' ');
        Some(NodeSocket {
            name: parts.next()?.to_owned(),
            secret: parts.next()?.to_owned(),
            node_pid: parts.next()?.parse().ok()?,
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
    let mut pending: BTreeMap<u32, Arc<()>> = BTreeMap::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_AGAIN).await;
            continue;
        };
        let Ok(peer) = stream.peer_cred() else {
            continue;
        };
        pending.retain(|_, places| Arc::strong_count(places) > 1);
        let places = pending.entry(peer.uid()).or_default();
        if peer.uid() == rustix::process::geteuid().as_raw()
            || Arc::strong_count(places) <= MOST_PENDING
        {
            tokio::spawn(serve(
                stream,
                Arc::clone(places),
                secret.clone(),
                node.clone(),
            ));
        }
    }
}

async fn serve(mut stream: UnixStream, place: Arc<()>, secret: String, node: RaftNode) {
    let mut sent = vec![0; secret.len()];
    let read = tokio::time::timeout(ADMISSION, stream.read_exact(&mut sent)).await;
    drop(place);
    // All bytes are compared, so that the time reveals nothing.
    let difference = secret
        .bytes()
        .zip(sent)
        .fold(0, |bits, (a, b)| bits | (a ^ b));
    if matches!(read, Ok(Ok(_))) && difference == 0 {
        node.serve_client(stream).await;
    }
}
