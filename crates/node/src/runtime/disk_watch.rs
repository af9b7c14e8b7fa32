//! Notices that a disk is full or faulty before the log needs it: the node stops at the first write that
//! fails.

use std::path::{Path, PathBuf};
use std::time::Duration;

use replica::Problem;
use store::WriteError;
use tokio::time::Instant;

use crate::files::set_aside;
use crate::sys::free_space;

/// How often the free space is read.
const INTERVAL: Duration = Duration::from_secs(5);

/// A disk with less space than this is called full.
const FULL_BELOW: u64 = 1 << 20;

fn full() -> Problem {
    Problem::new(
        "the disk with the data directory is full",
        "free some space. The node stops at the first write that does not fit; nothing acknowledged is lost",
    )
}

/// The state of the disk, as the thread that owns it sees it.
pub(crate) struct DiskWatch {
    dir: PathBuf,
    read_at: Option<Instant>,
    /// In bytes; `None` where the file system does not say.
    free: Option<u64>,
    failure: Option<Failure>,
    told: Option<Problem>,
    /// The newest snapshot that was set aside, and whether that is yet to be reported.
    set_aside: (Option<PathBuf>, bool),
}

/// A step of housekeeping that failed.
struct Failure {
    problem: Problem,
    /// The free space at that time.
    free: Option<u64>,
}

impl DiskWatch {
    pub(crate) fn new(dir: &Path) -> DiskWatch {
        DiskWatch {
            dir: dir.to_owned(),
            read_at: None,
            free: None,
            failure: None,
            told: None,
            set_aside: (None, false),
        }
    }

    /// How long until the free space is to be read again.
    pub(crate) fn wait(&self) -> Duration {
        let left = |at: Instant| INTERVAL.saturating_sub(at.elapsed());
        self.read_at.map_or(Duration::ZERO, left)
    }

    /// The problem, if it has changed since the last call; `Some(None)`: it has ended.
    pub(crate) fn news(&mut self) -> Option<Option<Problem>> {
        if self.wait().is_zero() {
            self.read_at = Some(Instant::now());
            self.free = free_space(&self.dir);
            let newest = set_aside::newest(&self.dir);
            if newest != self.set_aside.0 {
                self.set_aside = (newest, true);
            }
        }
        let trouble = self.trouble();
        if trouble == self.told {
            return None;
        }
        self.told.clone_from(&trouble);
        Some(trouble)
    }

    /// The newest snapshot that was set aside, if that has changed since the last call.
    pub(crate) fn set_aside_news(&mut self) -> Option<Option<String>> {
        let (file, is_new) = &mut self.set_aside;
        std::mem::take(is_new).then(|| file.as_ref().map(|file| file.display().to_string()))
    }

    fn trouble(&self) -> Option<Problem> {
        if self.free.is_some_and(|free| free < FULL_BELOW) {
            return Some(full());
        }
        self.failure.as_ref().map(|failure| failure.problem.clone())
    }

    /// All housekeeping is done.
    pub(crate) fn tidied(&mut self) {
        self.failure = None;
    }

    /// A step of housekeeping failed. Nothing is lost with it.
    pub(crate) fn failed(&mut self, error: &WriteError) {
        let summary = "housekeeping in the data directory fails";
        let problem = match error {
            WriteError::DiskFull { .. } => full(),
            WriteError::Failed {
                file,
                operation,
                source,
            } => Problem::new(
                summary,
                format!("cannot {operation} {file}: {source}; check the disk"),
            ),
            error => Problem::new(summary, error.to_string()),
        };
        let free = free_space(&self.dir);
        self.failure = Some(Failure { problem, free });
    }

    /// Whether the step that failed may succeed now: each attempt takes space from other programs.
    pub(crate) fn may_retry(&self) -> bool {
        let more = |failure: &Failure| self.free > failure.free.map(|free| free + FULL_BELOW);
        self.failure.as_ref().is_none_or(more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(free: u64) -> DiskWatch {
        DiskWatch {
            read_at: Some(Instant::now()),
            free: Some(free),
            ..DiskWatch::new(Path::new("/"))
        }
    }

    #[test]
    fn a_full_disk_is_told_once_and_so_is_its_end() {
        let mut disk = watch(FULL_BELOW - 1);
        assert_eq!(disk.news(), Some(Some(full())));
        assert_eq!(disk.news(), None);
        disk.free = Some(FULL_BELOW);
        assert_eq!(disk.news(), Some(None));
        assert_eq!(disk.news(), None);
    }

    #[test]
    fn failed_housekeeping_is_told_until_it_succeeds() {
        let mut disk = watch(u64::MAX);
        let source = std::io::Error::other("broken");
        disk.failed(&WriteError::Failed {
            file: "next.tmp".to_owned(),
            operation: "create",
            source,
        });
        let told = disk.news().flatten().expect("a trouble").to_string();
        assert!(told.contains("cannot create next.tmp: broken"), "{told}");
        assert!(disk.may_retry(), "there is more space than before");
        disk.free = Some(0);
        assert!(!disk.may_retry());
        disk.tidied();
        disk.free = Some(u64::MAX);
        assert_eq!(disk.news(), Some(None));
    }
}
