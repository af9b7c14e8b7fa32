//! Defaults for the name of a node and its directories, by the platform's conventions.

use std::path::{Path, PathBuf};
use std::{env, io};

use raft_over_mqtt::presence::Name;

use crate::exit::Failure;

/// The file with the cluster key, in the directory of the configuration.
pub const CLUSTER_KEY: &str = "cluster.key";

/// The file with a node's settings, there too.
pub const CONFIG: &str = "mqraft.toml";

/// The directory of the machine's configuration.
const CONFIG_DIR: &str = "/etc/mqraft";

/// The remedy for a service that lacks rights.
#[cfg(target_os = "linux")]
pub(crate) const AS_ROOT: &str = "run mqraft as root, or as the packaged unit with /etc/mqraft and its mqraft.toml writable by root alone";

/// This machine's host name.
pub fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

/// The name of a node that was given none: the host's.
///
/// # Errors
/// When the host name is no valid node name, or many machines have it.
pub fn node_name() -> Result<String, Failure> {
    let host = host_name();
    let why = match Name::new(&host) {
        Ok(_) if is_common(&host) => "many machines have this name".to_owned(),
        Ok(_) => return Ok(host),
        Err(error) => error.to_string(),
    };
    Err(Failure::usage(format!(
        "the host name {host:?} cannot be a node's name: {why}; give each node a name of its own with --id ID"
    )))
}

fn is_common(host: &str) -> bool {
    let first = host.split('.').next().unwrap_or_default();
    ["localhost", "raspberrypi", "ubuntu", "debian", "openwrt"]
        .iter()
        .any(|common| first.eq_ignore_ascii_case(common))
}

/// The default data directory.
///
/// # Errors
/// When there is no such place.
pub fn data_dir() -> Result<PathBuf, Failure> {
    let variable = |name: &str| env::var_os(name);
    data_dir_by(&variable, is_root()).ok_or_else(|| {
        Failure::usage(
            "a node needs --data-dir DIR: its votes and its log must outlive the process",
        )
    })
}

/// The default directory of the configuration and the cluster key.
pub fn config_dir() -> Option<PathBuf> {
    config_dir_by(&|name| env::var_os(name), is_root())
}

/// The default configuration files, in this order: the user's own, and the machine's.
pub(crate) fn config_files() -> Vec<PathBuf> {
    let machines = PathBuf::from(CONFIG_DIR);
    let mut dirs: Vec<PathBuf> = config_dir().into_iter().chain([machines]).collect();
    dirs.dedup();
    dirs.iter().map(|dir| dir.join(CONFIG)).collect()
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The end of a message about a file, if a user at a shell lacks the rights for it. Otherwise it is empty.
pub fn sudo_hint(error: &io::Error) -> &'static str {
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
    match is_denied && !is_root() && !crate::log::is_journal() {
        true => "; run the command with sudo",
        false => "",
    }
}

type Variable<'a> = &'a dyn Fn(&str) -> Option<std::ffi::OsString>;

/// systemd says by `STATE_DIRECTORY` which directory it has made for a service, or which ones.
fn data_dir_by(variable: Variable<'_>, is_root: bool) -> Option<PathBuf> {
    if let Some(dirs) = variable("STATE_DIRECTORY")
        && let Some(first) = dirs.to_str()?.split(':').find(|dir| !dir.is_empty())
    {
        return Some(first.into());
    }
    match is_root {
        true => Some("/var/lib/mqraft".into()),
        false => below_home(variable, "XDG_STATE_HOME", ".local/state"),
    }
}

fn config_dir_by(variable: Variable<'_>, is_root: bool) -> Option<PathBuf> {
    match is_root {
        true => Some(CONFIG_DIR.into()),
        false => below_home(variable, "XDG_CONFIG_HOME", ".config"),
    }
}

/// The directory that a variable names, and else the usual one of the user; a relative one counts as none.
fn below_home(variable: Variable<'_>, named_by: &str, usual: &str) -> Option<PathBuf> {
    let absolute = |name| {
        let path = variable(name).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    let base = absolute(named_by).or_else(|| Some(absolute("HOME")?.join(usual)));
    Some(base?.join("mqraft"))
}

/// The file that the packaged units read.
pub fn machines_config() -> PathBuf {
    Path::new(CONFIG_DIR).join(CONFIG)
}

/// Whether no user but root can change a file, or the way to it.
pub(crate) fn is_roots_alone(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let is_guarded = |part: &Path| match part.symlink_metadata() {
        Ok(link) if link.is_symlink() => {
            link.uid() == 0
                && part.metadata().is_ok()
                && part
                    .read_link()
                    .is_ok_and(|to| is_roots_alone(&part.with_file_name(to)))
        }
        Ok(file) => file.uid() == 0 && file.mode() & 0o022 == 0,
        Err(_) => false,
    };
    path.is_absolute() && path.ancestors().all(is_guarded)
}

/// Whether every user of this machine can read a file.
pub fn is_readable_by_all(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_where_the_platform_has_them() {
        let none = |_: &str| None;
        let home = |name: &str| (name == "HOME").then(|| "/home/ada".into());
        let xdg = |name: &str| match name {
            "HOME" => Some("/home/ada".into()),
            "XDG_STATE_HOME" => Some("/state".into()),
            "XDG_CONFIG_HOME" => Some("relative".into()),
            _ => None,
        };
        let systemd =
            |name: &str| (name == "STATE_DIRECTORY").then(|| "/var/lib/a:/var/lib/b".into());
        let cases: [(Variable<'_>, bool, Option<&str>, Option<&str>); 5] = [
            (&none, true, Some("/var/lib/mqraft"), Some("/etc/mqraft")),
            (&none, false, None, None),
            (
                &home,
                false,
                Some("/home/ada/.local/state/mqraft"),
                Some("/home/ada/.config/mqraft"),
            ),
            (
                &xdg,
                false,
                Some("/state/mqraft"),
                Some("/home/ada/.config/mqraft"),
            ),
            (&systemd, true, Some("/var/lib/a"), Some("/etc/mqraft")),
        ];
        for (variable, is_root, data, config) in cases {
            assert_eq!(data_dir_by(variable, is_root), data.map(PathBuf::from));
            assert_eq!(config_dir_by(variable, is_root), config.map(PathBuf::from));
        }
    }

    #[test]
    fn a_file_is_not_roots_alone_where_others_may_write_above_it() {
        let dir = testkit::temp_dir();
        std::fs::set_permissions(&dir, std::os::unix::fs::PermissionsExt::from_mode(0o777))
            .unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("/", &link).unwrap();
        assert!(is_roots_alone(Path::new("/")));
        for path in [
            dir.path(),
            &link,
            Path::new("."),
            Path::new("/no/such/file"),
        ] {
            assert!(!is_roots_alone(path), "{path:?}");
        }
    }

    #[test]
    fn a_name_that_many_hosts_have_is_none() {
        for (host, common) in [
            ("localhost", true),
            ("RaspberryPi.local", true),
            ("gw-1", false),
        ] {
            assert_eq!(is_common(host), common, "{host}");
        }
    }
}
