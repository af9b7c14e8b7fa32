//! The cluster key that a machine keeps, copies or creates. Only the first machine creates one.

use std::path::{Path, PathBuf};

use daemon::exit::{Exit, Failure};
use daemon::settings::places::CLUSTER_KEY;
use daemon::settings::{Layer, read_key_file};
use raft_over_mqtt::__private::input;

use super::paths::cannot;
use crate::secret_file;

/// The cluster key, and where it comes from.
pub(crate) enum Key {
    /// `--insecure`: no cluster key.
    Insecure,
    /// `--trust-broker`: no cluster key.
    Broker,
    /// The file exists already.
    Kept(PathBuf),
    /// The file is to be written, with a new cluster key or the one `from` a file or an invitation.
    New {
        path: PathBuf,
        text: String,
        from: Option<String>,
    },
    /// A machine that joins was given no key. The stand-in only serves to check the other settings.
    Missing { path: PathBuf, stand_in: String },
}

impl Key {
    pub(super) fn find(dir: &Path, layer: &Layer) -> Result<Key, Failure> {
        if layer.insecure == Some(true) {
            return Ok(Key::Insecure);
        }
        if layer.trust_broker == Some(true) {
            return Ok(Key::Broker);
        }
        let path = dir.join(CLUSTER_KEY);
        if let Some(text) = &layer.cluster_key {
            return Key::of_invitation(path, text);
        }
        let given = layer.cluster_key_file.as_ref();
        let is_there = |given: &PathBuf| {
            let is_same =
                matches!((given.canonicalize(), path.canonicalize()), (Ok(a), Ok(b)) if a == b);
            is_same || matches!((input::read(given), input::read(&path)), (Ok(a), Ok(b)) if a == b)
        };
        match given {
            None if !path.exists() => {
                let text = raft_over_mqtt::generate_cluster_key()?.to_text();
                Ok(match layer.join {
                    Some(true) => Key::Missing {
                        path,
                        stand_in: text,
                    },
                    _ => Key::New {
                        path,
                        text,
                        from: None,
                    },
                })
            }
            Some(given) if !is_there(given) => {
                if path.exists() {
                    let what = match given.exists() {
                        true => "holds another cluster key".to_owned(),
                        false => format!("exists, and {} does not", given.display()),
                    };
                    let path = path.display();
                    return Err(Failure::new(
                        Exit::Disk,
                        format!(
                            "{path} {what}: leave --cluster-key-file out to use the cluster key in {path}"
                        ),
                    ));
                }
                let text = read_key_file(given)?.to_text();
                let text = text.trim_end().to_owned();
                Ok(Key::New {
                    path,
                    text,
                    from: Some(given.display().to_string()),
                })
            }
            _ => {
                read_key_file(&path)?;
                Ok(Key::Kept(path))
            }
        }
    }

    fn of_invitation(path: PathBuf, text: &str) -> Result<Key, Failure> {
        if !path.exists() {
            let (text, from) = (text.to_owned(), Some("the invitation".to_owned()));
            return Ok(Key::New { path, text, from });
        }
        match read_key_file(&path)?.to_text().trim_end().ends_with(text) {
            true => Ok(Key::Kept(path)),
            false => Err(Failure::new(
                Exit::Disk,
                format!(
                    "{} holds another cluster key than the invitation, and may be its only copy: move it away, as `mqraft leave --force` does",
                    path.display()
                ),
            )),
        }
    }

    pub(super) fn path(&self) -> Option<&Path> {
        match self {
            Key::Insecure | Key::Broker => None,
            Key::Kept(path) | Key::New { path, .. } | Key::Missing { path, .. } => Some(path),
        }
    }

    pub(super) fn write(&self) -> Result<(), Failure> {
        match self {
            Key::New { path, text, .. } => secret_file::write_key(path, text),
            Key::Kept(path) => {
                secret_file::give_to_owner(path).map_err(cannot("let the service read", path))
            }
            Key::Insecure | Key::Broker | Key::Missing { .. } => Ok(()),
        }
    }

    pub(super) fn told(&self) -> Option<String> {
        match self {
            Key::Insecure | Key::Broker => None,
            Key::Kept(path) => Some(format!("kept {}: the cluster key", path.display())),
            Key::New {
                path,
                from: Some(from),
                ..
            } => Some(format!(
                "wrote {}: the cluster key, from {from}",
                path.display()
            )),
            Key::Missing { path, .. } => Some(format!(
                "warning: {} is missing: copy the cluster key there from the first machine before you start the node",
                path.display()
            )),
            Key::New { path, .. } => Some(format!("wrote {}: a new cluster key", path.display())),
        }
    }
}
