//! The reports of a start's steps: `mqraft __start` tells the runner that they have succeeded, or which one has failed.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use service::Input;

use super::check::NotifySocket;

/// The variable with the address of the runner's socket.
pub(super) const VARIABLE: &str = "_MQRAFT_STEPS";

const DONE: &str = "done";
const FAILED: &str = "failed ";

/// The runner's end.
pub(super) struct Steps(NotifySocket);

impl Steps {
    pub(super) fn listen() -> io::Result<Steps> {
        NotifySocket::open_abstract().map(Steps)
    }

    pub(super) fn variable(&self) -> (&'static str, String) {
        (VARIABLE, self.0.address().to_owned())
    }

    /// The next report. Safe to cancel.
    pub(super) async fn next(&self) -> Input {
        parse(self.0.next().await)
    }

    /// The reports that have arrived, whether the runtime has noticed or not.
    pub(super) fn waiting(&self) -> impl Iterator<Item = Input> {
        self.0.waiting().into_iter().map(parse)
    }
}

fn parse(report: String) -> Input {
    match report.strip_prefix(FAILED) {
        Some(why) => Input::StepFailed(why.to_owned()),
        None if report == DONE => Input::Promoted,
        None => Input::Tick,
    }
}

pub(super) fn report_done() {
    let _ = send(DONE);
}

pub(super) fn report_failure(why: &str) {
    let _ = send(&format!("{FAILED}{why}"));
}

/// Fails where the runner is gone, and then no one needs the report.
fn send(report: &str) -> io::Result<usize> {
    let address = std::env::var(VARIABLE).map_err(io::Error::other)?;
    let address = SocketAddr::from_abstract_name(address.trim_start_matches('@'))?;
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(report.as_bytes(), &address)
}
