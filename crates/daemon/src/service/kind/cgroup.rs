//! The processes of units and containers, as the kernel knows them. That needs neither systemd nor an engine to answer.

use host::process::descendants::{self, Process};
use host::procfs;
use rustix::process::{Pid, Signal, getpid};

use crate::service::config::NODE_UNIT;

/// The processes of these units, or of the containers with these ids.
pub(super) fn processes<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<Process> {
    let names = Vec::from_iter(names);
    match names.is_empty() {
        true => Vec::new(),
        false => living(|groups| names.iter().any(|name| is_in_group(groups, name))),
    }
}

pub(super) fn signal<'a>(names: impl IntoIterator<Item = &'a String>, signal: Signal) {
    for process in processes(names) {
        descendants::signal(process, signal);
    }
}

/// Whether any container runs on this machine, apart from one that holds this process too.
pub(super) fn has_containers() -> bool {
    let own = procfs::cgroups(getpid());
    let is_other = |word: &str| is_container_id(word) && !own.contains(word);
    !living(|groups| groups.split(['/', '-', '.', '\n']).any(is_other)).is_empty()
}

pub(super) fn is_container_id(word: &str) -> bool {
    word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The service of systemd in which this process runs.
pub(super) fn own_unit() -> Option<String> {
    unit_of_process(getpid())
}

/// The service whose stop waits for this process: its own, or that of the node for which root has started it.
pub(super) fn supervising_unit() -> Option<String> {
    std::env::var(NODE_UNIT).ok().or_else(own_unit)
}

pub(crate) fn unit_of_process(pid: Pid) -> Option<String> {
    let groups = procfs::cgroups(pid);
    let mut units = groups.lines().filter_map(unit_of);
    units
        .find(|unit| unit.ends_with(".service"))
        .map(str::to_owned)
}

/// `groups` is the text of `/proc/PID/cgroup`.
pub(super) fn is_in_group(groups: &str, name: &str) -> bool {
    let is_container = |part: &str| part.contains(name) && !part.contains("conmon");
    groups.lines().any(|line| match name.contains('.') {
        true => unit_of(line) == Some(name),
        false => line.split('/').skip(1).any(is_container),
    })
}

/// A unit of the same name may run in a container or for a user: ours has only slices above it.
fn unit_of(line: &str) -> Option<&str> {
    line.split('/')
        .skip(1)
        .find(|part| !part.ends_with(".slice"))
}

/// Without zombies, which an engine that hangs does not reap.
fn living(is_wanted: impl Fn(&str) -> bool) -> Vec<Process> {
    let mut all = descendants::processes().unwrap_or_default();
    all.retain(|process| {
        is_wanted(&procfs::cgroups(process.pid))
            && procfs::threads(process.pid).any(|thread| !matches!(thread.state, 'Z' | 'X'))
    });
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_processes_of_the_unit_or_the_container_are_found() {
        assert!(is_in_group(
            "3:cpu:/\n0::/system.slice/door.service/worker\n",
            "door.service"
        ));
        assert!(!is_in_group(
            "0::/system.slice/backdoor.service",
            "door.service"
        ));
        assert!(!is_in_group(
            "0::/user.slice/user@1000.service/app.slice/door.service",
            "door.service"
        ));
        assert!(is_in_group("0::/system.slice/docker-4f2a.scope", "4f2a"));
        assert!(!is_in_group(
            "0::/machine.slice/libpod-conmon-4f2a.scope",
            "4f2a"
        ));
    }
}
