//! The sockets on which commands reach the node of a configuration file on this machine.
//!
//! A socket is abstract, and its name has its purpose, the node's process, its file and a random part, so that no other
//! process can take the name first. A caller finds it in the kernel's list. The node answers only root and its own user.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use rustix::process::{geteuid, getpid};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// How long a caller waits: less than systemd gives a reload.
const PATIENCE: Duration = Duration::from_secs(80);

/// The longest line, in bytes.
const LONGEST_LINE: u64 = 4 << 20;

/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// The node that is meant.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// A node with this process id.
    Process(i32),
    /// Each node that was started with this file.
    File(&'a Path),
}

pub(super) fn listen(purpose: &str, file: &Path) -> io::Result<UnixListener> {
    let random = RandomState::new().hash_one(());
    UnixListener::bind(format!(
        "\0{purpose}-{}-{}-{random:x}",
        getpid(),
        identity(file)?
    ))
}

/// The next caller, and whether it is root or this process's user.
pub(super) async fn accept(listener: &UnixListener) -> (UnixStream, bool) {
    loop {
        if let Ok((caller, _)) = listener.accept().await {
            let allowed = [0, geteuid().as_raw()];
            let is_allowed = caller
                .peer_cred()
                .is_ok_and(|peer| allowed.contains(&peer.uid()));
            return (caller, is_allowed);
        }
        tokio::time::sleep(ACCEPT_AGAIN).await;
    }
}

/// A connection to each node that is the target.
pub(super) async fn connect(purpose: &str, target: Target<'_>) -> Vec<UnixStream> {
    let sockets = std::fs::read("/proc/self/net/unix").unwrap_or_default();
    let sockets = String::from_utf8_lossy(&sockets);
    let names = sockets
        .lines()
        .filter_map(|line| Some(line.rsplit_once(" @")?.1));
    let mut nodes = Vec::new();
    for name in BTreeSet::from_iter(names) {
        nodes.extend(connect_to(name, purpose, target).await);
    }
    nodes
}

/// Reads one line of JSON. `None` if none comes in time.
pub(super) async fn receive<T: DeserializeOwned>(from: &mut UnixStream) -> Option<T> {
    let (mut line, mut from) = (String::new(), BufReader::new(from.take(LONGEST_LINE)));
    let _ = tokio::time::timeout(PATIENCE, from.read_line(&mut line)).await;
    serde_json::from_str(&line).ok()
}

/// `None` for the socket of anything but the target.
async fn connect_to(name: &str, purpose: &str, target: Target<'_>) -> Option<UnixStream> {
    let mut parts = name.strip_prefix(purpose)?.split('-').skip(1);
    let (pid, file): (i32, _) = (parts.next()?.parse().ok()?, parts.next()?);
    let is_target = match target {
        Target::Process(wanted) => wanted == pid,
        Target::File(path) => identity(path).is_ok_and(|wanted| wanted == file),
    };
    let address = is_target.then(|| format!("\0{name}"))?;
    let node = UnixStream::connect(address).await.ok()?;
    (node.peer_cred().ok()?.pid() == Some(pid)).then_some(node)
}

/// The same for each path to a file, and after an editor has replaced the file.
fn identity(file: &Path) -> io::Result<String> {
    let file = std::path::absolute(file)?;
    let dir = file.parent().unwrap_or(&file).metadata()?;
    let mut hasher = DefaultHasher::new();
    (dir.dev(), dir.ino(), file.file_name()).hash(&mut hasher);
    Ok(format!("{:x}", hasher.finish()))
}
