//! What `mqraft __start` has learnt about the present run of a unit or container, for the processes that end or pause
//! it. It is a file below `/run`, so it outlasts them all, but not a boot. Only root has one.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::selector::Selector;

/// The directory of records and locked files.
pub(super) const RUN_DIR: &str = "/run/mqraft";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RunRecord {
    /// The unit and its parts.
    pub(super) units: Vec<String>,
    /// What their processes have asked an engine to start.
    pub(super) selectors: BTreeSet<Selector>,
    /// The ids of the containers that were seen to run.
    pub(super) containers: BTreeSet<String>,
    /// The ids of containers that look like one without a name, and ran before the start.
    pub(super) foreign: BTreeSet<String>,
    /// Units that are active without a process or container, so that only their stop command can end their work.
    pub(super) opaque: Vec<String>,
    /// How a stop command has failed in an orderly stop.
    pub(super) failed_stop: Option<String>,
    /// A stop has left nothing.
    pub(super) is_stopped: bool,
}

impl RunRecord {
    /// An empty record if there is none.
    pub(super) fn read(name: &str) -> RunRecord {
        let text = fs::read(path(name, "json")).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    pub(super) fn write(&self, name: &str) -> Result<(), String> {
        let draft = path(name, "new");
        let write = || {
            let mut file = open_private(&draft)?;
            file.set_len(0)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            fs::rename(&draft, path(name, "json"))
        };
        write().map_err(|error| format!("cannot write below {RUN_DIR}: {error}"))
    }

    pub(super) fn remove(name: &str) {
        let _ = fs::remove_file(path(name, "json"));
    }
}

fn path(name: &str, extension: &str) -> PathBuf {
    Path::new(RUN_DIR).join(format!("{name}.{extension}"))
}

/// Locks a file, so that no second mqraft takes the same unit or container. `None` if another has it.
pub(super) fn try_own(name: &str) -> io::Result<Option<File>> {
    let file = open_private(&path(name, "lock"))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// A file that only root can open, and so only root can lock.
pub(super) fn open_private(path: &Path) -> io::Result<File> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(RUN_DIR)?;
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    options.open(path)
}
