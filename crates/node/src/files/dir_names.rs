//! The names in the path of a default data directory, which is `<prefix>_<cluster>@<host>-<port>/<node>`.

use std::fs;
use std::path::{Path, PathBuf};

/// The longest name that is derived from a broker and a cluster. File systems allow 255 bytes.
const MAX_NAME: usize = 200;

/// A broker's host and port as part of a file name. Spellings that can only mean one address are equal.
///
/// Names are not resolved: hosted brokers share IP addresses, and are told apart by name alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address(String);

impl Address {
    pub(crate) fn of(broker: &mqtt::BrokerUrl) -> Address {
        Address::new(&plain(broker.host()), broker.port())
    }

    /// Reads the address in a [`folder_name`], if the folder belongs to this topic root.
    pub(crate) fn of_folder(name: &str, topic_root: &str) -> Option<Address> {
        let name = name.split_once('+').map_or(name, |(_checksum, name)| name);
        let (root, address) = name.rsplit_once('@')?;
        let (host, port) = address.rsplit_once('-')?;
        (root == plain(topic_root)).then_some(Address::new(host, port.parse().ok()?))
    }

    fn new(host: &str, port: u16) -> Address {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        match host.as_str() {
            "127.0.0.1" | "__1" | "__ffff_127.0.0.1" => Address(format!("localhost-{port}")),
            _ => Address(format!("{host}-{port}")),
        }
    }

    /// The name of an empty file, which says that its data directory is also used with this address.
    pub(crate) fn marker(&self) -> String {
        plain(&format!(".broker@{}", self.0))
    }
}

pub(crate) fn folder_name(broker: &mqtt::BrokerUrl, topic_root: &str) -> String {
    plain(&format!("{topic_root}@{}-{}", broker.host(), broker.port()))
}

fn plain(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@.-".contains(c);
    let plain = name.chars().map(|c| if is_plain(c) { c } else { '_' });
    plain.take(MAX_NAME).collect()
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
        assert_eq!(name("mqtt://a", &"x".repeat(999)).len(), MAX_NAME);
    }

    #[test]
    fn a_folder_is_recognised_under_every_spelling_of_its_address() {
        for (one, other, are_equal) in [
            ("mqtt://localhost", "mqtt://127.0.0.1:1883", true),
            ("mqtt://[::1]", "mqtt://me:secret@LOCALHOST", true),
            (
                "mqtt://Broker-1.example.",
                "ws://broker-1.example:1883",
                true,
            ),
            ("mqtt://localhost", "mqtt://localhost:1884", false),
            ("mqtt://127.0.0.1", "mqtt://127.0.0.2", false),
            ("mqtt://test.example", "mqtt://plant.example", false),
        ] {
            let folder = folder_name(&one.parse().unwrap(), "raft/default");
            let other = Address::of(&other.parse().unwrap());
            for name in [portable_name(&folder), folder] {
                let found = Address::of_folder(&name, "raft/default").expect(&name);
                assert_eq!(found == other, are_equal, "{name} and {other:?}");
                assert_eq!(Address::of_folder(&name, "raft/other"), None);
            }
        }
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
