//! The data directory of a node that was not given one.

use std::fs;
use std::path::{Path, PathBuf};

use replica::KeysOnDisk;

use crate::error::{Error, Result};
use crate::files::archive;
use crate::sys;

const OURS: &str = "raft-over-mqtt";

/// The longest folder name that is derived from a broker and a cluster. File systems allow 255 bytes.
const MAX_FOLDER: usize = 200;

/// How many other nodes' directories are read at a start. Each takes a few milliseconds.
const MAX_SIBLINGS: usize = 8;

/// Returns a directory in the user's state folder, or in a temporary folder if there is no state folder to write to.
pub(super) fn choose(broker: &mqtt::BrokerUrl, topic_root: &str, node: &str) -> Result<PathBuf> {
    let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let cluster = folder_name(broker, topic_root);
    configured
        .into_iter()
        .chain(sys::state_homes())
        .filter(|home| home.is_absolute())
        .map(|home| home.join(OURS))
        .chain(sys::private_temp_folders(OURS))
        .map(|folder| dir_named(&dir_named(&folder, &cluster), node))
        .find(|dir| sys::is_writable(dir))
        .ok_or(Error::Missing(
            "a node needs a data directory, and neither the home directory nor the temporary one is writable: set one, or set XDG_STATE_HOME",
        ))
}

/// Creates the folders above a directory of [`choose`] for this user alone, as the XDG specification asks.
pub(super) fn create_parents(dir: &Path) {
    if let Some(parent) = dir.parent() {
        // Opening the directory reports any failure.
        let _ = sys::create_private_dirs(parent);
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

/// Returns the directory in `folder` for the name of a node or a cluster. Different names get different directories, even
/// on macOS and Windows, whose file systems ignore case. An existing directory of exactly this name is kept.
pub fn dir_named(folder: &Path, name: &str) -> PathBuf {
    let exists =
        || fs::read_dir(folder).is_ok_and(|found| found.flatten().any(|it| it.file_name() == name));
    match cfg!(any(windows, target_vendor = "apple")) && !exists() {
        true => folder.join(portable_name(name)),
        false => folder.join(name),
    }
}

/// Puts a checksum before a name that has capitals, ends in a dot, or is a device on Windows. No valid name has a `+`.
fn portable_name(name: &str) -> String {
    let stem = name.split('.').next().unwrap_or(name);
    let stem = stem.trim_end_matches(|c: char| c.is_ascii_digit());
    let is_device = ["con", "prn", "aux", "nul", "com", "lpt"].contains(&stem);
    match is_device || name.ends_with('.') || name.contains(char::is_uppercase) {
        true => format!(
            "{:08x}+{}",
            crc32fast::hash(name.as_bytes()),
            name.trim_end_matches('.')
        ),
        false => name.to_owned(),
    }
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
    fn similar_and_reserved_names_get_directories_of_their_own() {
        let names = [
            "GW",
            "gw",
            "Gw",
            "gw.",
            "gw..",
            "nul",
            "NUL",
            "com1",
            "con.example",
        ];
        let folded: std::collections::BTreeSet<_> =
            names.map(|name| portable_name(name).to_lowercase()).into();
        assert_eq!(folded.len(), names.len());
        assert_eq!(portable_name("gw-1.example"), "gw-1.example");

        let folder = testkit::temp_dir();
        for name in names {
            let dir = dir_named(folder.path(), name);
            fs::create_dir(&dir).expect(name);
            assert_eq!(dir_named(folder.path(), name), dir);
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), names.len());
    }
}
