//! Detects that a disk was cloned, or moved to another machine.
//!
//! `mqraft setup` and `mqraft join` record the machine's identifiers beside the configuration. A
//! clone has the name and the votes of its original, so nothing starts where they differ.
//! Configurations without a record are never checked.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use host::escape::for_shell;
use raft_over_mqtt::__private::input;

use crate::exit::{Exit, Failure};
use crate::settings::places;

/// A copy of the record in the data directory, by which `join` recognises a clone whose configuration was deleted.
pub const IN_DATA_DIR: &str = ".machine";

/// A copy of a record that root has found to be from another machine.
const REJECTED: &str = "/run/mqraft-foreign.machine";

const MACHINE_ID: &str = "machine-id";

/// Only root can read the DMI files, so the packaged units first run [`check_as_root`].
const SOURCES: [(&str, &str); 5] = [
    (MACHINE_ID, "etc/machine-id"),
    ("serial", "sys/firmware/devicetree/base/serial-number"),
    ("board-serial", "sys/class/dmi/id/board_serial"),
    ("product-serial", "sys/class/dmi/id/product_serial"),
    ("product-uuid", "sys/class/dmi/id/product_uuid"),
];

/// Docker, Podman and Kubernetes create these in their containers.
const CONTAINER_MARKS: [&str; 3] = [
    ".dockerenv",
    "run/.containerenv",
    "run/secrets/kubernetes.io",
];

/// Returns the path of the record for a configuration file.
pub fn record_path(config: &Path) -> PathBuf {
    config.with_extension("machine")
}

/// Returns the record for this machine.
pub fn record() -> String {
    record_of(Path::new("/"))
}

/// Replaces the file `to` with a copy of the configuration's record, if there is one. A node works without the copy.
pub fn copy_record(config: &Path, to: &Path) {
    if let Ok(record) = input::read(&record_path(config)) {
        let _ = std::fs::remove_file(to);
        let _ = std::fs::File::create_new(to).and_then(|mut file| file.write_all(&record));
    }
}

/// Returns whether the record at `path` was written on another machine.
pub fn is_foreign(path: &Path) -> bool {
    let is_rejected = |record: &str| {
        !record.is_empty() && std::fs::read_to_string(REJECTED).is_ok_and(|it| it == record)
    };
    path.is_file()
        && input::read_text(path)
            .is_ok_and(|record| differs(&record, Path::new("/")) || is_rejected(&record))
}

/// Checks the machine's record as root, and leaves the result for processes that cannot read all identifiers.
pub fn check_as_root() -> Result<(), Failure> {
    let path = record_path(&places::machines_config());
    // The copy is public, so the node's user must not be able to point the path at another file.
    if !places::is_roots_alone(&path) || !is_foreign(&path) {
        return Ok(());
    }
    let new = format!("{REJECTED}.{}", std::process::id());
    std::fs::copy(&path, &new)
        .and_then(|_| std::fs::set_permissions(&new, PermissionsExt::from_mode(0o644)))
        .and_then(|()| std::fs::rename(&new, REJECTED))
        .map_err(|error| Failure::new(Exit::Disk, format!("cannot write {REJECTED}: {error}")))
}

/// Fails if the configuration file was set up on another machine.
pub fn check(config: Option<&Path>) -> Result<(), Failure> {
    let foreign = config.filter(|config| is_foreign(&record_path(config)));
    foreign.map_or(Ok(()), |config| Err(refusal(config)))
}

/// Returns the error for a configuration from another machine.
pub fn refusal(config: &Path) -> Failure {
    let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
    let dir = config
        .parent()
        .filter(|_| config != places::machines_config());
    let dir = dir.map_or(String::new(), |dir| {
        format!(" --dir {}", for_shell(&dir.to_string_lossy()))
    });
    Failure::new(
        Exit::Stopped,
        format!(
            "this disk was set up on a machine with another serial number or machine id, so nothing starts here. If it is a clone, `mqraft join{dir}` resets it and adds it as a new machine. If you have moved the original disk, confirm that with `mqraft setup --moved{dir}`"
        ),
    )
}

fn record_of(root: &Path) -> String {
    let mut found = identifiers(root);
    // On a read-only disk, systemd may mount a new machine id at each boot.
    let inode = |path| {
        root.join(path)
            .metadata()
            .ok()
            .map(|it| (it.dev(), it.ino()))
    };
    if inode("etc/machine-id") == inode("run/machine-id") {
        found.remove(MACHINE_ID);
    }
    Vec::from_iter(
        found
            .iter()
            .map(|(name, value)| format!("{name}={value}\n")),
    )
    .concat()
}

/// An identifier that either side lacks does not count, since a sandbox or a new kernel may hide it.
fn differs(record: &str, root: &Path) -> bool {
    let found = identifiers(root);
    let mut recorded = record.lines().filter_map(|line| line.split_once('='));
    recorded.any(|(name, value)| found.get(name).is_some_and(|own| own != value))
}

fn identifiers(root: &Path) -> BTreeMap<&'static str, String> {
    // A container without its own systemd is routinely recreated around its volumes, on any host.
    let exists = |path| root.join(path).exists();
    if CONTAINER_MARKS.into_iter().any(exists) && !exists("run/systemd/system") {
        return BTreeMap::new();
    }
    let read = |path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let cpu = read("proc/cpuinfo");
    let cpu = cpu.lines().find_map(|line| line.strip_prefix("Serial"));
    let mut found = BTreeMap::from(SOURCES.map(|(name, path)| (name, read(path))));
    found.extend(cpu.map(|serial| ("cpu-serial", serial.to_owned())));
    found.retain(|_, value| {
        value.retain(|c| c.is_ascii_alphanumeric());
        value.make_ascii_lowercase();
        // Placeholders are zeros, or words such as "Default string".
        value.contains(|c| matches!(c, '1'..='9'))
            || value.len() == 32 && value.contains(|c| c != '0')
    });
    found
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn write(root: &Path, path: &str, text: &str) {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs::write(root.join(path), text).unwrap();
    }

    #[test]
    fn any_changed_identifier_means_another_machine() {
        for (_, path) in SOURCES.into_iter().chain([("", "proc/cpuinfo")]) {
            let dir = testkit::temp_dir();
            let root = dir.path();
            write(root, "etc/machine-id", "77\n");
            write(root, path, "Serial\t: 1A\0");
            let record = record_of(root);
            for (text, is_other) in [
                ("Serial: 1a\n", false),
                ("Serial: 0000", false),
                ("Default string", false),
                ("", false),
                ("Serial: 1b", true),
            ] {
                write(root, path, text);
                assert_eq!(differs(&record, root), is_other, "{path}: {text}");
            }
        }
    }

    #[test]
    fn a_container_is_checked_only_if_it_runs_systemd() {
        let dir = testkit::temp_dir();
        write(dir.path(), "etc/machine-id", "2");
        write(dir.path(), ".dockerenv", "");
        assert!(!differs("machine-id=1", dir.path()));
        write(dir.path(), "run/systemd/system/a.service", "");
        assert!(differs("machine-id=1", dir.path()));
    }

    #[test]
    fn a_transient_machine_id_is_not_recorded() {
        let dir = testkit::temp_dir();
        let root = dir.path();
        write(root, "run/machine-id", "1");
        write(root, "etc/hostname", "gw-1");
        fs::hard_link(root.join("run/machine-id"), root.join("etc/machine-id")).unwrap();
        assert_eq!(record_of(root), "");
    }
}
