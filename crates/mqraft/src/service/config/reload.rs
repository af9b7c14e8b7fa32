//! The socket on which `mqraft config reload` asks a node to reload, and learns the result. A signal has no answer.
//!
//! The socket is abstract, and its name has the node's process, its file and a random part, so that no other process can
//! take the name first. A caller finds it in the kernel's list. The node answers only root and its own user, who could
//! send it SIGHUP anyway.

use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Signal, geteuid, getpid, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;

use super::notice;
use crate::exit::{Exit, Failure};

const PREFIX: &str = "mqraft-reload";

/// How long a caller waits: less than systemd gives a reload.
const PATIENCE: Duration = Duration::from_secs(80);

/// The longest answer, in bytes.
const LONGEST_ANSWER: u64 = 1 << 20;

/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// A line for each change, or why the file was refused.
pub(super) type Outcome = Result<Vec<String>, String>;

/// The callers that wait for the next reload.
pub(super) struct Callers(mpsc::UnboundedReceiver<UnixStream>);

impl Callers {
    /// Each caller raises SIGHUP in this process, which reloads its keys and certificates too.
    pub(super) fn listen(file: &Path) -> io::Result<Callers> {
        let random = RandomState::new().hash_one(());
        let name = format!("\0{PREFIX}-{}-{}-{random:x}", getpid(), identity(file)?);
        let (listener, (sender, callers)) = (UnixListener::bind(name)?, mpsc::unbounded_channel());
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((mut caller, _)) if !may_reload(&caller) => {
                        let refusal = Outcome::Err(
                            "only root and the node's own user may reload it".to_owned(),
                        );
                        let _ = notice::send(&mut caller, &refusal).await;
                    }
                    Ok((caller, _)) => {
                        let _ = sender.send(caller);
                        let _ = kill_process(getpid(), Signal::HUP);
                    }
                    Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
                }
            }
        });
        Ok(Callers(callers))
    }

    /// To be called before the file is read: a later caller may have changed it again.
    pub(super) fn take(&mut self) -> Vec<UnixStream> {
        std::iter::from_fn(|| self.0.try_recv().ok()).collect()
    }
}

fn may_reload(caller: &UnixStream) -> bool {
    let allowed = [0, geteuid().as_raw()];
    caller
        .peer_cred()
        .is_ok_and(|peer| allowed.contains(&peer.uid()))
}

/// The same for each path to a file, and after an editor has replaced the file.
fn identity(file: &Path) -> io::Result<String> {
    let file = std::path::absolute(file)?;
    let dir = file.parent().unwrap_or(&file).metadata()?;
    let mut hasher = DefaultHasher::new();
    (dir.dev(), dir.ino(), file.file_name()).hash(&mut hasher);
    Ok(format!("{:x}", hasher.finish()))
}

/// The node that is to reload.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Process(i32),
    /// Each node that was started with this file.
    File(&'a Path),
}

/// Reloads, and returns a line for each change. `None` if no such node listens.
pub(crate) async fn request(target: Target<'_>) -> Result<Option<Vec<String>>, Failure> {
    let sockets = std::fs::read("/proc/self/net/unix").unwrap_or_default();
    let sockets = String::from_utf8_lossy(&sockets);
    let names = sockets
        .lines()
        .filter_map(|line| Some(line.rsplit_once(" @")?.1));
    let (mut changes, names) = (None, std::collections::BTreeSet::from_iter(names));
    for name in names {
        let Some(node) = connect(name, target).await else {
            continue;
        };
        let mut line = String::new();
        let mut node = BufReader::new(node.take(LONGEST_ANSWER));
        let _ = tokio::time::timeout(PATIENCE, node.read_line(&mut line)).await;
        let outcome: Outcome = serde_json::from_str(&line).map_err(|_| {
            Failure::new(
                Exit::OutcomeUnknown,
                "the node has not said whether it has reloaded: see its log",
            )
        })?;
        let lines = outcome
            .map_err(|why| Failure::usage(format!("not reloaded, nothing has changed: {why}")))?;
        changes.get_or_insert_with(Vec::new).extend(lines);
    }
    Ok(changes)
}

/// `None` for the socket of anything but the target.
async fn connect(name: &str, target: Target<'_>) -> Option<UnixStream> {
    let mut parts = name.strip_prefix(PREFIX)?.split('-').skip(1);
    let (pid, file): (i32, _) = (parts.next()?.parse().ok()?, parts.next()?);
    let is_target = match target {
        Target::Process(wanted) => wanted == pid,
        Target::File(path) => identity(path).is_ok_and(|wanted| wanted == file),
    };
    let address = is_target.then(|| format!("\0{name}"))?;
    let node = UnixStream::connect(address).await.ok()?;
    (node.peer_cred().ok()?.pid() == Some(pid)).then_some(node)
}
