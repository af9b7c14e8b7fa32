//! Messages of the watchdog and of the helper of a check, which have no log.

use std::io::{self, Write};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::escape::printable;
use crate::process::SERVICE_VARIABLE;

/// A line on stderr, if that takes it at once: a reader that hangs must not keep this process alive.
pub fn log_line(what: &str) {
    let stderr = io::stderr();
    let mut fds = [PollFd::new(&stderr, PollFlags::OUT)];
    let at_once = Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    if poll(&mut fds, Some(&at_once)).is_ok_and(|ready| ready > 0) {
        let service = std::env::var(SERVICE_VARIABLE).map(|name| format!("service {name}: "));
        let service = service.unwrap_or_default();
        let line = printable(&format!("mqraft: {service}{what}")) + "\n";
        let _ = (&stderr).write_all(line.as_bytes());
    }
}
