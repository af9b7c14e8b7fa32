//! A stream to the journal for each service, so that its lines can be told from those of the others in the same unit.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;

use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

/// The socket on which journald takes the output of processes.
pub const SOCKET: &str = "/run/systemd/journal/stdout";

/// The variable by which a process knows that its stderr is the journal.
pub(crate) const VARIABLE: &str = "JOURNAL_STREAM";

/// The `SYSLOG_IDENTIFIER` of a service's lines.
pub fn identifier(service: &str) -> String {
    format!("mqraft/{service}")
}

/// Opens a stream as `sd_journal_stream_fd` does: at the level `info`, unless a line begins with another.
pub(crate) async fn open(service: &str) -> io::Result<File> {
    let mut stream = UnixStream::connect(SOCKET).await?;
    let header = format!("{}\n\n6\n1\n0\n0\n0\n", identifier(service));
    stream.write_all(header.as_bytes()).await?;
    let stream = stream.into_std()?;
    stream.shutdown(std::net::Shutdown::Read)?;
    stream.set_nonblocking(false)?;
    Ok(OwnedFd::from(stream).into())
}

/// The value of [`VARIABLE`] for a stream: its device and its inode.
pub(crate) fn name_of(stream: &File) -> Option<String> {
    let stream = stream.metadata().ok()?;
    Some(format!("{}:{}", stream.dev(), stream.ino()))
}
