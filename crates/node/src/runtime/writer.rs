//! The thread that owns the disk: waits for writes, makes all that wait durable with one sync.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use bytes::Bytes;
use raft::{Persist, PersistSeq};
use store::{RealDisk, Store, WriteError};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use crate::files::archive::replace_file;
use crate::files::side_files::SideFile;
use crate::metrics::Histogram;
use crate::runtime::disk_watch::DiskWatch;

/// A job for the thread.
enum Job {
    Persist(Vec<Persist>),
    Formation(Bytes),
    Side(SideFile, Bytes),
}

/// A report of the thread.
pub(crate) enum Written {
    /// All writes up to this one are durable.
    Persisted(PersistSeq),
    /// The formation record is.
    Formation,
    /// A file beside the log was replaced, or could not be.
    Side(SideFile, crate::error::Result<()>),
    /// The disk's problem has changed; `None`: there is none any more.
    Trouble(Option<replica::Problem>),
    /// The newest snapshot that was set aside in the directory has changed; `None`: there is none any more.
    SetAside(Option<String>),
    /// Nothing more will be: the node must stop.
    Failed(WriteError),
}

/// The owner's end of the thread.
pub(crate) struct Writer {
    backend: Backend,
    pub(crate) load: Arc<DiskLoad>,
}

enum Backend {
    Thread(mpsc::Sender<Job>, JoinHandle<()>),
    /// A simulation does each job at once, because its clock would not wait for a thread.
    Inline(Box<Disk>),
    Stopped,
}

/// How busy the disk is.
#[derive(Default)]
pub(crate) struct DiskLoad {
    /// How long writes took, with their sync.
    pub(crate) syncs: Histogram,
    /// Jobs that are not done yet.
    pub(crate) waiting: AtomicU64,
}

impl Writer {
    /// Starts the thread; the store is in `dir`. Who asks bounds what waits in its queue: entries take at most
    /// [`raft::Options::max_unpersisted_bytes`], a leader's snapshots come one at a time, this
    /// node's own each after about as many applied bytes, and term and vote once an election. The
    /// store keeps at most two of its own: the one that it is saving and the newest.
    pub(crate) fn start(
        store: Store<RealDisk>,
        dir: &Path,
        reports: UnboundedSender<Written>,
    ) -> std::io::Result<Writer> {
        let load = Arc::<DiskLoad>::default();
        let mut disk = Disk {
            store,
            dir: dir.to_owned(),
            watch: DiskWatch::new(dir),
            reports,
            load: Arc::clone(&load),
        };
        let backend = if mqtt::rt::is_simulated() {
            while disk.tidy() {}
            Backend::Inline(Box::new(disk))
        } else {
            let (jobs, queue) = mpsc::channel();
            let thread = std::thread::Builder::new().name("mqraft-disk".to_owned());
            Backend::Thread(jobs, thread.spawn(move || disk.run(&queue))?)
        };
        Ok(Writer { backend, load })
    }

    pub(crate) fn persist(&mut self, writes: Vec<Persist>) {
        self.send(Job::Persist(writes));
    }

    pub(crate) fn save_formation(&mut self, record: Bytes) {
        self.send(Job::Formation(record));
    }

    pub(crate) fn replace(&mut self, file: SideFile, bytes: Bytes) {
        self.send(Job::Side(file, bytes));
    }

    fn send(&mut self, job: Job) {
        self.load.waiting.fetch_add(1, Ordering::Relaxed);
        match &mut self.backend {
            // Sending fails only if the writer thread has exited, and it has already reported its error.
            Backend::Thread(jobs, _) => drop(jobs.send(job)),
            Backend::Inline(_) if mqtt::rt::is_disk_stalled() => {}
            Backend::Inline(disk) => match disk.write(&mut std::iter::once(job)) {
                true => while disk.tidy() {},
                false => self.backend = Backend::Stopped,
            },
            Backend::Stopped => {}
        }
    }
}

impl Drop for Writer {
    /// Waits until everything asked for is written and the directory is free again. A snapshot that is
    /// being saved is left: the log holds what it contains.
    fn drop(&mut self) {
        if let Backend::Thread(jobs, thread) =
            std::mem::replace(&mut self.backend, Backend::Stopped)
        {
            drop(jobs);
            let _ = thread.join();
        }
    }
}

/// The data directory, as the thread sees it.
struct Disk {
    store: Store<RealDisk>,
    dir: PathBuf,
    watch: DiskWatch,
    reports: UnboundedSender<Written>,
    load: Arc<DiskLoad>,
}

impl Disk {
    fn run(mut self, queue: &mpsc::Receiver<Job>) {
        while let Some(first) = self.next_job(queue) {
            if !self.write(&mut std::iter::once(first).chain(queue.try_iter())) {
                return;
            }
        }
    }

    /// Does the jobs, with one sync for all writes to the log. Returns false if the node must stop, or has stopped.
    fn write(&mut self, jobs: &mut dyn Iterator<Item = Job>) -> bool {
        let mut writes = Vec::new();
        let mut done = 0;
        for job in jobs {
            done += 1;
            let report = match job {
                Job::Persist(more) => {
                    writes.extend(more);
                    continue;
                }
                Job::Formation(record) => self
                    .store
                    .set_formation(record)
                    .map(|()| Written::Formation),
                Job::Side(file, bytes) => Ok(Written::Side(
                    file,
                    replace_file(self.dir.join(file.name()), &bytes),
                )),
            };
            if !self.report(report) {
                return false;
            }
        }
        if !writes.is_empty() {
            let started = Instant::now();
            let written = self.persist(&writes).map(Written::Persisted);
            self.load.syncs.observe(started.elapsed());
            if !self.report(written) {
                return false;
            }
            self.store.keep_up();
        }
        self.load.waiting.fetch_sub(done, Ordering::Relaxed);
        true
    }

    fn persist(&mut self, writes: &[Persist]) -> Result<PersistSeq, WriteError> {
        if (writes.iter()).any(|write| replica::has_lease_tag(&write.entries)) {
            self.store.bar_older_programs()?;
        }
        self.store.write_only(writes)
    }

    /// Waits for the next job. Meanwhile it tidies the store in small steps, so that no job waits for more than one.
    fn next_job(&mut self, queue: &mpsc::Receiver<Job>) -> Option<Job> {
        loop {
            self.report_state();
            match queue.try_recv() {
                Ok(job) => return Some(job),
                Err(mpsc::TryRecvError::Disconnected) => return None,
                Err(mpsc::TryRecvError::Empty) => {}
            }
            if self.tidy() {
                continue;
            }
            loop {
                match queue.recv_timeout(self.watch.wait()) {
                    Ok(job) => return Some(job),
                    Err(mpsc::RecvTimeoutError::Disconnected) => return None,
                    Err(mpsc::RecvTimeoutError::Timeout) => self.report_state(),
                }
                if self.watch.may_retry() {
                    break;
                }
            }
        }
    }

    /// Does one step of housekeeping, such as saving a part of a snapshot. Returns whether more remain.
    fn tidy(&mut self) -> bool {
        match self.store.tidy() {
            Ok(true) => return true,
            Ok(false) => self.watch.tidied(),
            Err(error) => self.watch.failed(&error),
        }
        self.report_state();
        false
    }

    /// Reports changes in the disk's state. A node that has ended needs no reports.
    fn report_state(&mut self) {
        if let Some(trouble) = self.watch.news() {
            let _ = self.reports.send(Written::Trouble(trouble));
        }
        if let Some(file) = self.watch.set_aside_news() {
            let _ = self.reports.send(Written::SetAside(file));
        }
    }

    fn report(&self, report: Result<Written, WriteError>) -> bool {
        let (report, goes_on) = match report {
            Ok(report) => (report, true),
            Err(error) => (Written::Failed(error), false),
        };
        self.reports.send(report).is_ok() && goes_on
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::testing::lone_node;

    #[tokio::test]
    async fn the_first_lease_closes_the_directory_to_older_programs() {
        let (node, _broker, dir) = lone_node().await;
        let format = || std::fs::read(dir.path().join("identity")).expect("a file")[8];
        node.put("door", "open").await.expect("written");
        assert_eq!(format(), 1);
        let granted = node.kv().grant(Duration::from_secs(60)).await;
        granted.expect("a lease");
        assert_eq!(format(), 2);
    }
}
