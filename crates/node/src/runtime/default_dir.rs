//! The data directory of a node that was not given one.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use replica::KeysOnDisk;
use rustix::fs::Access;

use crate::error::{Error, Result};
use crate::files::archive;

const OURS: &str = "raft-over-mqtt";

/// The longest folder name that is derived from a broker and a cluster. File systems allow 255 bytes.
const MAX_FOLDER: usize = 200;

/// How many other nodes' directories are read at a start. Each takes a few milliseconds.
const MAX_SIBLINGS: usize = 8;

/// Returns a directory in the user's state folder, or in a temporary folder if there is no state folder to write to.
pub(super) fn choose(broker: &mqtt::BrokerUrl, topic_root: &str, node: &str) -> Result<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let homes = [
        variable("XDG_STATE_HOME"),
        std::env::home_dir().map(|home| home.join(".local/state")),
        // systemd sets this for a unit with `StateDirectory=`, whose user may have no home.
        variable("STATE_DIRECTORY"),
    ];
    let homes = homes
        .into_iter()
        .flatten()
        .filter(|home| home.is_absolute());
    let shared = [std::env::temp_dir(), PathBuf::from("/dev/shm")];
    let below = Path::new(&folder_name(broker, topic_root)).join(node);
    homes
        .map(|home| home.join(OURS))
        .chain(shared.iter().filter_map(|folder| private_folder(folder)))
        .map(|folder| folder.join(&below))
        .find(|dir| is_writable(dir))
        .ok_or(Error::Missing(
            "a node needs a data directory, and neither the home directory nor the temporary one is writable: set one, or set XDG_STATE_HOME",
        ))
}

/// Creates the folders above a directory of [`choose`] for this user alone, as the XDG specification asks.
pub(super) fn create_parents(dir: &Path) {
    if let Some(parent) = dir.parent() {
        // Opening the directory reports any failure.
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(parent);
    }
}

/// Looks for keys in the newest directories that [`choose`] gave to other nodes of the same broker and cluster.
pub(super) fn keys_beside(own: &Path, topic_root: &str) -> Option<KeysOnDisk> {
    let entries = fs::read_dir(own.parent()?).ok()?.flatten();
    let mut siblings: Vec<PathBuf> = entries
        .map(|it| it.path())
        .filter(|dir| dir != own)
        .collect();
    siblings.sort_by_cached_key(|dir| dir.metadata().and_then(|it| it.modified()).ok());
    let states = siblings
        .iter()
        .rev()
        .filter_map(|dir| Some((dir, archive::peek(dir)?)));
    let (dir, state) = states
        .take(MAX_SIBLINGS)
        .find(|(_, state)| state.has_user_keys())?;
    Some(KeysOnDisk {
        path: dir.display().to_string(),
        cluster: state.cluster_id(topic_root),
    })
}

fn folder_name(broker: &mqtt::BrokerUrl, topic_root: &str) -> String {
    let name = format!("{topic_root}@{}-{}", broker.host(), broker.port());
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@.-".contains(c);
    let plain = name.chars().map(|c| if is_plain(c) { c } else { '_' });
    plain.take(MAX_FOLDER).collect()
}

/// Whether this user can write to the directory, or create it.
fn is_writable(dir: &Path) -> bool {
    let existing = dir.ancestors().find(|path| path.exists());
    existing.is_some_and(|path| path.is_dir() && rustix::fs::access(path, Access::WRITE_OK).is_ok())
}

/// Creates a folder for this user alone inside one that all users can write. Refuses one that another user has prepared.
fn private_folder(shared: &Path) -> Option<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let folder = shared.join(format!("{OURS}-{user}"));
    // It may exist already. The checks below cover every other failure.
    let _ = DirBuilder::new().mode(0o700).create(&folder);
    let found = fs::symlink_metadata(&folder).ok()?;
    (found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0).then_some(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_name_is_one_path_component_without_the_password() {
        let name = |url: &str, root| folder_name(&url.parse().unwrap(), root);
        assert_eq!(
            name("mqtt://me:secret@broker.example", "raft/default"),
            "raft_default@broker.example-1883"
        );
        assert_eq!(
            name("mqtts://[::1]", "../Plant 7/x").matches('/').count(),
            0
        );
        assert_eq!(name("mqtt://a", &"x".repeat(999)).len(), MAX_FOLDER);
    }

    #[test]
    fn a_link_in_a_shared_folder_is_not_used() {
        let (shared, elsewhere) = (testkit::temp_dir(), testkit::temp_dir());
        let own = private_folder(shared.path()).expect("a new folder");
        assert!(is_writable(&own.join("not/there/yet")));
        fs::remove_dir(&own).unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), &own).unwrap();
        assert_eq!(private_folder(shared.path()), None);
    }
}
