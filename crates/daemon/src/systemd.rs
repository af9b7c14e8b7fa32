//! Notifications to systemd (sd_notify): that this process is up, what it does, that it
//! is alive and that it ends.
//!
//! Up is a process whose settings and data are in order, with or without a broker: a machine that boots before its
//! broker, clock or name service must not take the service for failed.

use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use host::escape::printable;
use raft_over_mqtt::{RaftNode, Role, Status};
use sd_notify::NotifyState;
use tokio::sync::watch;

/// The variable with systemd's socket.
const SOCKET: &str = "NOTIFY_SOCKET";

/// The time to release claims and to hand over the lead.
const END_AFTER_SERVICES: Duration = Duration::from_secs(45);

/// This process is up. From now on it shows that it is alive: with a node, that the node's loop answers.
pub fn ready(node: Option<RaftNode>) {
    notify(&[NotifyState::Ready]);
    if let Some(limit) = sd_notify::watchdog_enabled() {
        tokio::spawn(async move {
            loop {
                if let Some(node) = &node {
                    // A node that has stopped has no loop any more; the process is about to end.
                    let _ = node.metrics().await;
                }
                notify(&[NotifyState::Watchdog]);
                tokio::time::sleep(limit / 2).await;
            }
        });
    }
}

/// Sets the text that `systemctl status` shows.
pub(crate) fn status(text: &str) {
    notify(&[NotifyState::Status(&printable(text))]);
}

/// This process has begun to end.
pub fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Asks for this time to stop services, and for the usual time after it, whatever `TimeoutStopSec=` says.
/// The request is repeated, since systemd forgets it in a reload; and so a process that hangs is still killed soon.
pub(crate) fn extend_stop(services: Duration) {
    let begun = Instant::now();
    let request = format!("EXTEND_TIMEOUT_USEC={}", END_AFTER_SERVICES.as_micros());
    tokio::spawn(async move {
        while begun.elapsed() < services {
            notify(&[NotifyState::Custom(&request)]);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
}

/// Tells of each change of the node's part in its cluster, as long as the node is there.
pub async fn follow(mut watch: watch::Receiver<Status>, cluster: String) {
    if std::env::var_os(SOCKET).is_none() {
        return;
    }
    let mut told = String::new();
    loop {
        let text = in_words(&watch.borrow_and_update(), &cluster);
        if text != told {
            status(&text);
            told = text;
        }
        if watch.changed().await.is_err() {
            return;
        }
    }
}

fn in_words(status: &Status, cluster: &str) -> String {
    let term = status.term;
    let part = match (&status.trouble, &status.role, &status.leader) {
        _ if !status.connected => format!("{cluster}: waiting for the broker"),
        (Some(trouble), ..) => format!("{cluster}: {trouble}"),
        (None, None, _) => format!("waiting for the first start of {cluster}"),
        (None, Some(Role::Leader), _) => format!("leader of {cluster}, term {term}"),
        (None, Some(_), Some(leader)) => format!("following {leader} in {cluster}, term {term}"),
        (None, Some(_), None) => format!("no leader in {cluster}, term {term}"),
    };
    part.replace('\n', " ")
}

/// Errors are ignored: a missing or deaf service manager changes nothing for the node.
fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = send(state) {
        tracing::debug!("systemd was not told: {error}");
    }
}

/// Not `sd_notify::notify`, which takes every address for a path.
fn send(state: &[NotifyState<'_>]) -> io::Result<()> {
    let Some(socket) = std::env::var_os(SOCKET) else {
        return Ok(());
    };
    let address = match socket.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&socket)?,
    };
    let message: String = state.iter().map(|line| format!("{line}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}
