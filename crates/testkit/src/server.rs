//! What brokers as processes have in common: finding their programs, and ending them.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::skip::skip;
use crate::sys::{self, Signal};

/// Becomes the server, beside a watcher that waits for the end of the test. The test holds the other
/// end of standard input, which closes however the test ends, also by SIGKILL; the watcher then kills
/// the process group.
const WATCHED: &str = r#"exec 3<&0 </dev/null
(read -r _ <&3; kill -9 0) &
exec 3<&-
exec "$@""#;

/// A server with all processes that it starts; killed on drop, and when the test is killed.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
}

impl Server {
    /// Starts `command`, whose output goes to `log`. It needs its arguments and environment only.
    pub(crate) fn start(command: &Command, log: &File) -> Self {
        let mut watched = Command::new("/bin/sh");
        watched.args(["-c", WATCHED, "sh"]);
        watched.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => watched.env(name, value),
                None => watched.env_remove(name),
            };
        }
        let output = || log.try_clone().expect("share the log file");
        let child = sys::in_new_group(&mut watched)
            .stdin(Stdio::piped())
            .stdout(output())
            .stderr(output())
            .spawn()
            .expect("start /bin/sh");
        Self { child }
    }

    /// Sends the signal to the server alone, and waits until it has ended.
    pub(crate) fn end_with(mut self, signal: Signal) {
        sys::end(&mut self.child, signal);
        assert!(
            crate::wait_for(2 * crate::PATIENCE, || self.has_ended()),
            "the server did not end"
        );
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        sys::kill_group(&mut self.child);
        let _ = self.child.wait();
    }
}

/// True if the program is there; else prints `skipped: why` and returns false.
///
/// # Panics
///
/// Instead of skipping, if `MQRAFT_REQUIRE_ALL=1`.
pub(crate) fn present_or_skip(present: Result<(), String>) -> bool {
    let Err(why) = present else {
        return true;
    };
    skip(&why);
    false
}

/// Looks in `PATH`, then where Debian puts servers.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/usr/local/sbin", "/usr/bin"].map(PathBuf::from))
        .map(|dir| dir.join(name))
        .find(|path| cfg!(unix) && path.is_file())
}

pub(crate) fn accepts(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok()
}
