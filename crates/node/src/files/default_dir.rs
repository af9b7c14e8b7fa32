//! The data directory of a node that was not given one.
//!
//! A directory is named after the broker's address at its first start, because one user may run the same cluster and node
//! name against several brokers. The node then keeps it however that address is spelt. Of the directories with the node's
//! cluster and name, it takes the first that applies:
//!
//! 1. One that holds keys and has the same [`Address`].
//! 2. One that holds the keys of the cluster which the broker names in its retained topic `leader`.
//! 3. One without keys that has the same address.
//! 4. A new one, unless a directory of another address holds keys. These may or may not be the node's, so it refuses to start.
//!
//! A directory is never moved, so a crash leaves nothing half done, and earlier releases find it where they left it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use raft::{Index, Term};
use replica::{ClusterId, KeysOnDisk, LeaderRecord};
use store::{RealDisk, Store};

use crate::boxed::unblock;
use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};
use crate::files::archive;
use crate::files::dir_names::{Address, dir_named, folder_name};
use crate::files::side_files::SideFile;
use crate::sys;
use crate::terms::in_own_terms;

const OURS: &str = "raft-over-mqtt";

/// How many other nodes' directories are read at a start. Each takes a few milliseconds.
const MAX_SIBLINGS: usize = 8;

/// The default data directory of one node.
#[derive(Clone, Debug)]
pub(crate) struct DefaultDir {
    /// Until [`choose`](Self::choose), the path for a new directory.
    pub(crate) path: PathBuf,
    /// Holds a folder for each cluster and address.
    home: PathBuf,
    is_temporary: bool,
    topic_root: String,
    node: String,
    /// The addresses of the node's brokers, of which the first names a new directory.
    addresses: Vec<Address>,
}

/// An existing directory with the node's cluster and name.
struct Candidate {
    path: PathBuf,
    has_same_address: bool,
    contents: Contents,
    /// When a process last opened or closed it.
    used: Option<SystemTime>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    NoKeys,
    Keys {
        cluster: ClusterId,
        /// The end of the log.
        last: (Term, Index),
    },
    /// The log cannot be read. `has_keys` is what the marker beside it says.
    Damaged {
        has_keys: bool,
    },
}

impl DefaultDir {
    /// Selects the user's state folder, or a temporary folder if there is no state folder to write to.
    pub(crate) fn locate(mqtt: &Mqtt, topic_root: &str, node: &str) -> Result<DefaultDir> {
        let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
        configured
            .into_iter()
            .chain(sys::state_homes())
            .filter(|home| home.is_absolute())
            .map(|home| (home.join(OURS), false))
            .chain(sys::private_temp_folders(OURS).map(|home| (home, true)))
            .map(|(home, is_temporary)| DefaultDir {
                is_temporary,
                ..DefaultDir::below(home, mqtt, topic_root, node)
            })
            .find(|dir| sys::is_writable(&dir.path))
            .ok_or(Error::Missing(
                "a node needs a data directory, and neither the home directory nor the temporary one is writable: set one, or set XDG_STATE_HOME",
            ))
    }

    fn below(home: PathBuf, mqtt: &Mqtt, topic_root: &str, node: &str) -> DefaultDir {
        let first = mqtt.first().broker;
        let others = mqtt.brokers.iter().skip(1).filter(|it| !it.is_direct());
        let brokers = std::iter::once(&first).chain(others.map(|it| &it.broker));
        DefaultDir {
            path: dir_named(&dir_named(&home, &folder_name(&first, topic_root)), node),
            home,
            is_temporary: false,
            topic_root: topic_root.to_owned(),
            node: node.to_owned(),
            addresses: brokers.map(Address::of).collect(),
        }
    }

    /// Chooses among the existing directories. `leader` asks the broker, and is awaited only if its answer matters.
    pub(crate) async fn choose(
        mut self,
        leader: impl Future<Output = Option<LeaderRecord>>,
    ) -> Result<DefaultDir> {
        let this = self.clone();
        let found = unblock(move || this.candidates()).await;
        let (keyed, keyless): (Vec<_>, Vec<_>) =
            (found.map_err(|_| Error::Closed)?.into_iter()).partition(Candidate::has_keys);
        let (here, elsewhere): (Vec<_>, Vec<_>) = keyed.iter().partition(|it| it.has_same_address);
        if !here.is_empty() {
            self.path = newest_of_one_cluster(&here).ok_or_else(|| several_clusters(&here))?;
            return Ok(self);
        }
        if !elsewhere.is_empty()
            && let Some(record) = leader.await
        {
            let mut named = elsewhere.clone();
            named.retain(|it| it.cluster().and_then(|it| record.is_of(it)) == Some(true));
            if let Some(path) = newest_of_one_cluster(&named) {
                self.path = path;
                return self.remember_address().await;
            }
        }
        let is_usable = |it: &Candidate| it.contents == Contents::NoKeys || it.path == self.path;
        let usable = keyless
            .into_iter()
            .filter(|it| it.has_same_address && is_usable(it));
        match usable.max_by_key(|it| it.used) {
            Some(last) => self.path = last.path,
            None if elsewhere.is_empty() => {}
            None => {
                // The remedies need the folder.
                create_parents(&self.path);
                return Err(other_address(&elsewhere, &self.path));
            }
        }
        Ok(self)
    }

    fn candidates(&self) -> Vec<Candidate> {
        let mut dirs = self.folders();
        for (path, _) in &mut dirs {
            *path = dir_named(path, &self.node);
        }
        dirs.retain(|(path, _)| path.is_dir());
        // The usual case needs no reading.
        if dirs.iter().all(|(path, _)| *path == self.path) {
            return Vec::new();
        }
        let candidate = |(path, is_ours): (PathBuf, bool)| Candidate {
            has_same_address: is_ours || self.is_marked(&path),
            contents: Contents::read(&path, &self.topic_root),
            used: modified(&path.join(store::LOCK)),
            path,
        };
        dirs.into_iter().map(candidate).collect()
    }

    /// The folders of this cluster's name, and whether each is known to be for one of the node's brokers.
    fn folders(&self) -> Vec<(PathBuf, bool)> {
        let folder = |path: PathBuf| {
            if self.path.parent() == Some(&*path) {
                return Some((path, true));
            }
            let address = Address::of_folder(path.file_name()?.to_str()?, &self.topic_root)?;
            Some((path, self.addresses.contains(&address)))
        };
        entries(&self.home).into_iter().filter_map(folder).collect()
    }

    fn is_marked(&self, dir: &Path) -> bool {
        (self.addresses.iter()).any(|it| dir.join(it.marker()).exists())
    }

    /// Lets later starts find the directory while the broker is away, or after it has lost its retained messages.
    async fn remember_address(self) -> Result<DefaultDir> {
        let marking = unblock(move || {
            // Without the marker, the next start asks the broker again.
            let marker = File::create(self.path.join(self.addresses[0].marker()));
            let _ = marker.and_then(|it| it.sync_all());
            let _ = File::open(&self.path).and_then(|it| it.sync_all());
            self
        });
        marking.await.map_err(|_| Error::Closed)
    }

    /// Looks for keys in the newest default directories of other nodes with the same broker and cluster.
    pub(crate) fn keys_beside(&self) -> Option<KeysOnDisk> {
        let mut siblings = Vec::new();
        for (folder, is_ours) in self.folders() {
            let dirs = entries(&folder).into_iter();
            siblings
                .extend(dirs.filter(|dir| *dir != self.path && (is_ours || self.is_marked(dir))));
        }
        siblings.sort_by_cached_key(|dir| modified(dir));
        let states = siblings
            .iter()
            .rev()
            .filter_map(|dir| Some((dir, archive::peek(dir)?)));
        let (dir, state) = states
            .take(MAX_SIBLINGS)
            .find(|(_, state)| state.has_user_keys())?;
        Some(KeysOnDisk {
            path: dir.display().to_string(),
            cluster: state.cluster_id(&self.topic_root),
        })
    }

    /// Why no keys may be written here, if the system may remove the directory.
    pub(crate) fn refusal_of_keys(&self) -> Option<String> {
        self.is_temporary.then(|| {
            in_own_terms(&format!(
                "no state folder is writable, so the data directory is the temporary {}, where keys would not last: \
                 set --data-dir or XDG_STATE_HOME, or set `ephemeral` on all nodes if the keys may be lost",
                self.path.display()
            ))
        })
    }
}

impl Candidate {
    fn has_keys(&self) -> bool {
        match self.contents {
            Contents::NoKeys => false,
            Contents::Keys { .. } => true,
            Contents::Damaged { has_keys } => has_keys,
        }
    }

    fn cluster(&self) -> Option<ClusterId> {
        match self.contents {
            Contents::Keys { cluster, .. } => Some(cluster),
            Contents::NoKeys | Contents::Damaged { .. } => None,
        }
    }
}

impl Contents {
    fn read(dir: &Path, topic_root: &str) -> Contents {
        match archive::peek(dir) {
            Some(state) if state.has_user_keys() => Contents::Keys {
                cluster: state.cluster_id(topic_root),
                last: (state.last.term, state.last.index),
            },
            None if !archive::is_unused_data_dir(dir)
                && Store::read(&RealDisk::peek(dir)).is_err() =>
            {
                Contents::Damaged {
                    has_keys: dir.join(SideFile::HasKeys.name()).exists(),
                }
            }
            _ => Contents::NoKeys,
        }
    }
}

/// Creates the folders above a default directory for this user alone, as the XDG specification asks.
pub(crate) fn create_parents(dir: &Path) {
    if let Some(parent) = dir.parent() {
        // Opening the directory reports any failure.
        let _ = sys::create_private_dirs(parent);
    }
}

/// Returns the directory with the newest log, unless they may belong to different clusters. Earlier releases left
/// several of one cluster, when a node joined again under another spelling.
fn newest_of_one_cluster(dirs: &[&Candidate]) -> Option<PathBuf> {
    let (first, others) = dirs.split_first()?;
    let is_same = |it: &&Candidate| it.cluster().is_some() && it.cluster() == first.cluster();
    let last = |it: &&&Candidate| match it.contents {
        Contents::Keys { last, .. } => Some((last, it.used)),
        Contents::NoKeys | Contents::Damaged { .. } => None,
    };
    let newest = dirs.iter().max_by_key(last)?;
    others.iter().all(is_same).then(|| newest.path.clone())
}

fn several_clusters(dirs: &[&Candidate]) -> Error {
    Error::AmbiguousDataDir(format!(
        "this node has stored keys for this broker in several data directories, which may belong to different clusters: {}. \
         Set --data-dir to the right one, or move the others away",
        listed(dirs)
    ))
}

fn other_address(dirs: &[&Candidate], new: &Path) -> Error {
    Error::AmbiguousDataDir(format!(
        "a node of this name and cluster has stored keys for another broker address in {}, and this broker has not \
         confirmed that it has the same cluster. To continue with those keys, set --data-dir to their directory, or rename \
         it to {new}. For a separate cluster, set --data-dir to a new directory, or create the empty directory {new}",
        listed(dirs),
        new = new.display()
    ))
}

fn listed(dirs: &[&Candidate]) -> String {
    let paths = dirs.iter().map(|it| it.path.display().to_string());
    paths.collect::<Vec<_>>().join(" and ")
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|it| it.path()).collect();
    paths.sort();
    paths
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().ok()?.modified().ok()
}
