//! Faults of the nodes' disks and of the broker's file. They are for `crates/scenarios`, and are no stable API.

use std::ffi::OsString;
use std::path::Path;
use std::{fmt, fs, io};

use mqtt::broker::BrokerCore;

use super::TestCluster;
use super::executor::Executor;

/// A simulation keeps files with this prefix in the data directory. A real node has them in memory.
const IN_MEMORY: &str = ".mqraft-resume-";

/// A copy of a data directory.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct DiskImage(Vec<(OsString, Vec<u8>)>);

/// A copy of the broker's retained messages and persistent sessions.
#[doc(hidden)]
pub struct BrokerImage(BrokerCore);

impl fmt::Debug for BrokerImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerImage").finish_non_exhaustive()
    }
}

impl DiskImage {
    fn read(dir: &Path) -> io::Result<DiskImage> {
        let mut files = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if !entry.file_name().to_string_lossy().starts_with(IN_MEMORY) {
                files.push((entry.file_name(), fs::read(entry.path())?));
            }
        }
        Ok(DiskImage(files))
    }

    /// Replaces `dir` with the image. An empty image leaves no directory.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        if dir.exists() {
            fs::remove_dir_all(dir)?;
        }
        for (name, bytes) in &self.0 {
            fs::create_dir_all(dir)?;
            fs::write(dir.join(name), bytes)?;
        }
        Ok(())
    }
}

#[doc(hidden)]
impl TestCluster {
    /// Copies the data directory of a node that has been started. In real time, kill the node first.
    #[track_caller]
    pub fn save_disk(&self, name: &str) -> DiskImage {
        let dir = self.data_dir(self.index(name));
        DiskImage::read(&dir).expect("cannot read the data directory")
    }

    /// Gives a node this data directory at its next [restart](Self::restart).
    #[track_caller]
    pub fn restore_disk(&mut self, name: &str, image: DiskImage) {
        let index = self.index(name);
        self.machines[index].next_disk = Some(image);
    }

    /// Lets no further write of a node's process reach its disk or finish. This needs virtual time.
    #[track_caller]
    pub fn stall_disk(&self, name: &str) {
        let tasks = self.process(name).tasks.as_ref();
        let process = tasks.and_then(Executor::process);
        process.expect("the clock must be paused").stall_disk();
    }

    /// Copies what a broker with persistence would now write to its file.
    pub fn save_broker(&self) -> BrokerImage {
        BrokerImage(self.network.data().saved())
    }

    /// Like [`stop_broker`](Self::stop_broker), but the broker will start again with the data in `image`.
    pub fn restore_broker(&mut self, image: &BrokerImage) {
        self.network.kill_broker();
        self.network.replace_data(image.0.saved());
    }
}
