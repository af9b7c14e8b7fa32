//! The socket on which the program reports through `sd_notify`.
//!
//! It is a file where that is possible, since not every library knows abstract sockets. Like systemd's, it is open to all
//! users, because a program may give up its privileges; the kernel says who has sent a message.

use std::fs::{self, Permissions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

use host::process::descendants;
use rustix::net::sockopt::set_socket_passcred;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, UCred, recvmsg};
use rustix::process::geteuid;
use tokio::io::Interest;

const PREFIX: &str = "mqraft-notify-";

/// The longest message that systemd takes.
const MAX_MESSAGE: usize = 4096;

/// How many messages are read at once: more than the kernel queues.
const MAX_WAITING: usize = 1024;

/// A socket that is younger may be one that another process is just binding.
const STALE_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct NotifySocket {
    socket: tokio::net::UnixDatagram,
    /// The value of `NOTIFY_SOCKET`.
    address: String,
}

impl NotifySocket {
    pub(crate) fn open() -> io::Result<NotifySocket> {
        match bind_file(&new_name()) {
            Ok((socket, address)) => NotifySocket::of(socket, address),
            Err(_) => NotifySocket::open_abstract(),
        }
    }

    pub(crate) fn open_abstract() -> io::Result<NotifySocket> {
        let name = new_name();
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        NotifySocket::of(socket, format!("@{name}"))
    }

    fn of(socket: UnixDatagram, address: String) -> io::Result<NotifySocket> {
        socket.set_nonblocking(true)?;
        set_socket_passcred(&socket, true)?;
        let socket = tokio::net::UnixDatagram::from_std(socket)?;
        Ok(NotifySocket { socket, address })
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The next message; empty if it was a stranger's. Safe to cancel.
    pub(crate) async fn next(&self) -> String {
        let message = self.socket.async_io(Interest::READABLE, || self.receive());
        message.await.unwrap_or_default()
    }

    /// The messages that have arrived, whether the runtime has noticed or not.
    pub(crate) fn waiting(&self) -> Vec<String> {
        let messages = std::iter::from_fn(|| self.receive().ok());
        messages.take(MAX_WAITING).collect()
    }

    /// Descriptors that come with a message are closed, which is what `BARRIER=1` waits for.
    fn receive(&self) -> io::Result<String> {
        let mut bytes = [0; MAX_MESSAGE];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmCredentials(1))];
        let mut attached = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        let buffers = &mut [IoSliceMut::new(&mut bytes)];
        let length = recvmsg(&self.socket, buffers, &mut attached, flags)?.bytes;
        let is_ours = attached.drain().any(|message| {
            matches!(message, RecvAncillaryMessage::ScmCredentials(sender) if may_report(sender))
        });
        let heard = if is_ours { &bytes[..length] } else { &[] };
        Ok(String::from_utf8_lossy(heard).into_owned())
    }
}

impl Drop for NotifySocket {
    fn drop(&mut self) {
        if !self.address.starts_with('@') {
            let _ = fs::remove_file(&self.address);
        }
    }
}

/// A user who could kill the program anyway, or one of its processes. A helper such as `systemd-notify` may have ended
/// by now.
fn may_report(sender: UCred) -> bool {
    sender.uid == geteuid() || sender.uid.is_root() || descendants::is_descendant(sender.pid)
}

fn new_name() -> String {
    format!("{PREFIX}{:016x}", RandomState::new().hash_one(()))
}

fn bind_file(name: &str) -> io::Result<(UnixDatagram, String)> {
    let dir = std::path::absolute(std::env::temp_dir())?;
    remove_stale(&dir);
    let path = dir.join(name);
    let address = path.to_str().ok_or(ErrorKind::InvalidFilename)?;
    let socket = UnixDatagram::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o666))?;
    Ok((socket, address.to_owned()))
}

/// Removes the sockets of this user's processes that were killed.
fn remove_stale(dir: &Path) {
    let is_old = |file: fs::Metadata| {
        let age = file.modified().ok().and_then(|at| at.elapsed().ok());
        let is_ours = file.file_type().is_socket() && file.uid() == geteuid().as_raw();
        is_ours && age > Some(STALE_AFTER)
    };
    let is_unused = |path: &Path| {
        let connected = UnixDatagram::unbound().and_then(|socket| socket.connect(path));
        connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(is_old)
            && is_unused(&entry.path())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}
