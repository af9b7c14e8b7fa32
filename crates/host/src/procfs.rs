//! All that the program reads in `/proc`.
//!
//! The name of a process may hold any bytes. `procfs-core` parses `stat` with such names, but refuses a `status` or `maps`
//! that is not UTF-8, so those are read as lossy text.
// Most callers supervise services, which exist only on Linux.
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "parts of it serve only Linux")
)]

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;

use procfs_core::FromRead;
pub(crate) use procfs_core::process::Stat;
use rustix::io::Errno;
use rustix::process::{Pid, getpid};

/// The ids of all visible processes.
pub fn pids() -> io::Result<Vec<Pid>> {
    ids_in("/proc")
}

/// The children of this process's first thread; `None` if the kernel keeps no such list.
pub(crate) fn own_children() -> Option<Vec<Pid>> {
    let listed = fs::read_to_string(format!("/proc/self/task/{}/children", getpid())).ok()?;
    Some(
        listed
            .split_ascii_whitespace()
            .filter_map(parse_pid)
            .collect(),
    )
}

/// `None` for a process that has been reaped or is hidden.
pub fn stat(pid: Pid) -> io::Result<Option<Stat>> {
    read_stat(&format!("/proc/{pid}/stat"))
}

pub(crate) fn own_stat() -> Option<Stat> {
    read_stat("/proc/self/stat").ok()?
}

/// The threads of a process; none if it has been reaped or is hidden.
pub fn threads(pid: Pid) -> impl Iterator<Item = Stat> {
    let ids = ids_in(&format!("/proc/{pid}/task")).unwrap_or_default();
    ids.into_iter()
        .filter_map(move |id| read_stat(&format!("/proc/{pid}/task/{id}/stat")).ok()?)
}

/// The name of a process, as `ps` shows it.
pub fn name(pid: Pid) -> Option<String> {
    Some(text(&format!("/proc/{pid}/comm"))?.trim_end().to_owned())
}

/// The program and its arguments, empty ones included; `None` once the process has ended.
pub fn command_line(pid: Pid) -> Option<Vec<OsString>> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    Some(words.map(|word| OsStr::from_bytes(word).into()).collect())
}

/// The variables with which a process has started; none if it has ended or is hidden.
pub fn environment(pid: Pid) -> HashMap<String, OsString> {
    let all = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let variable = |entry: &[u8]| {
        let mut parts = entry.splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        Some((parts.next()?.to_str()?.to_owned(), parts.next()?.to_owned()))
    };
    all.split(|byte| *byte == 0).filter_map(variable).collect()
}

/// Whether a process runs the same executable as this one.
pub(crate) fn runs_own_program(pid: Pid) -> bool {
    fs::read_link(format!("/proc/{pid}/exe")).ok() == fs::read_link("/proc/self/exe").ok()
}

/// Returns a process's working directory, if we may read it.
pub fn working_dir(pid: Pid) -> Option<std::path::PathBuf> {
    fs::read_link(format!("/proc/{pid}/cwd")).ok()
}

/// The control groups of a process, one a line; empty if it has ended or is hidden.
pub fn cgroups(pid: Pid) -> String {
    text(&format!("/proc/{pid}/cgroup")).unwrap_or_default()
}

/// The memory mappings of a process, one a line; empty if it has ended or is hidden.
pub fn maps(pid: Pid) -> String {
    text(&format!("/proc/{pid}/maps")).unwrap_or_default()
}

/// Whether this process ignores SIGHUP now.
pub(crate) fn is_hang_up_ignored() -> bool {
    text("/proc/self/status").is_some_and(|status| is_first_signal_ignored(&status))
}

/// Whether a switch of the kernel, given by its path below `/proc/sys`, is on.
pub(crate) fn is_sysctl_on(path: &str) -> bool {
    text(&format!("/proc/sys/{path}")).is_some_and(|value| value != "0\n")
}

/// The kernel writes 0 for an id outside our PID namespace, and -1 for one that is gone.
pub fn pid_of(number: i32) -> Option<Pid> {
    Pid::from_raw(number.max(0))
}

fn parse_pid(text: &str) -> Option<Pid> {
    pid_of(text.parse().ok()?)
}

fn ids_in(directory: &str) -> io::Result<Vec<Pid>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(directory)? {
        ids.extend(entry?.file_name().to_str().and_then(parse_pid));
    }
    Ok(ids)
}

fn text(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

fn read_stat(path: &str) -> io::Result<Option<Stat>> {
    let is_absent = |error: &io::Error| {
        matches!(
            error.kind(),
            ErrorKind::NotFound | ErrorKind::PermissionDenied
        ) || Errno::from_io_error(error) == Some(Errno::SRCH)
    };
    match fs::read(path) {
        Ok(line) => Ok(Stat::from_read(line.as_slice()).ok()),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads the mask of ignored signals; the first is SIGHUP. Where there is none to read, none is ignored.
fn is_first_signal_ignored(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Parses a line of `stat` from its first eight fields. The process has started at tick 777.
    pub(crate) fn stat_beginning(start: &[u8]) -> Stat {
        let rest = " 4194304 90 0 0 0 0 0 0 0 20 0 1 0 777".to_owned() + &" 0".repeat(30);
        Stat::from_read([start, rest.as_bytes()].concat().as_slice()).expect("a whole line")
    }

    #[test]
    fn an_empty_or_missing_file_is_no_process() {
        for path in ["/dev/null", "/proc/0/stat"] {
            assert!(read_stat(path).expect("no error").is_none(), "{path}");
        }
    }

    #[test]
    fn the_mask_of_ignored_signals_is_read() {
        for (status, ignored) in [
            (
                "Name:\tmqraft\nSigIgn:\t0000000000001001\nSigCgt:\t0\n",
                true,
            ),
            (
                "SigBlk:\t0000000000000001\nSigIgn:\t0000000000001000\n",
                false,
            ),
            ("SigIgn:\tnone", false),
            ("", false),
        ] {
            assert_eq!(is_first_signal_ignored(status), ignored, "{status:?}");
        }
    }
}
