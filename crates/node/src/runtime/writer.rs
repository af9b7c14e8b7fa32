//! The thread that owns the disk: waits for writes, makes all that wait durable with one sync.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use raft::{Persist, PersistSeq};
use store::{RealDisk, Store, WriteError};
use tokio::sync::mpsc::UnboundedSender;

use crate::files::archive::replace_file;
use crate::metrics::Histogram;
use crate::runtime::disk_watch::DiskWatch;
use crate::runtime::side_files::SideFile;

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
    Side(SideFile, crate::Result<()>),
    /// The disk's problem has changed; `None`: there is none any more.
    Trouble(Option<replica::Problem>),
    /// The newest snapshot that was set aside in the directory has changed; `None`: there is none any more.
    SetAside(Option<String>),
    /// Nothing more will be: the node must stop.
    Failed(WriteError),
}

/// The owner's end of the thread.
pub(crate) struct Writer {
    jobs: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
    pub(crate) load: Arc<DiskLoad>,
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
        let (jobs, queue) = mpsc::channel();
        let load = Arc::<DiskLoad>::default();
        let counted = Arc::clone(&load);
        let (watch, dir) = (DiskWatch::new(dir), dir.to_owned());
        let thread = std::thread::Builder::new()
            .name("mqraft-disk".to_owned())
            .spawn(move || run(store, &dir, watch, &queue, &reports, &counted))?;
        Ok(Writer {
            jobs: Some(jobs),
            thread: Some(thread),
            load,
        })
    }

    pub(crate) fn persist(&self, writes: Vec<Persist>) {
        self.send(Job::Persist(writes));
    }

    pub(crate) fn save_formation(&self, record: Bytes) {
        self.send(Job::Formation(record));
    }

    pub(crate) fn replace(&self, file: SideFile, bytes: Bytes) {
        self.send(Job::Side(file, bytes));
    }

    fn send(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            self.load.waiting.fetch_add(1, Ordering::Relaxed);
            // Sending fails only if the writer thread has exited, and it has already reported its error.
            let _ = jobs.send(job);
        }
    }
}

impl Drop for Writer {
    /// Waits until everything asked for is written and the directory is free again. A snapshot that is
    /// being saved is left: the log holds what it contains.
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(
    mut store: Store<RealDisk>,
    dir: &Path,
    mut watch: DiskWatch,
    queue: &mpsc::Receiver<Job>,
    reports: &UnboundedSender<Written>,
    load: &DiskLoad,
) {
    while let Some(first) = next_job(&mut store, &mut watch, queue, reports) {
        let mut writes = Vec::new();
        let mut done = 0;
        for job in std::iter::once(first).chain(queue.try_iter()) {
            done += 1;
            let report = match job {
                Job::Persist(more) => {
                    writes.extend(more);
                    continue;
                }
                Job::Formation(record) => store.set_formation(record).map(|()| Written::Formation),
                Job::Side(file, bytes) => Ok(Written::Side(
                    file,
                    replace_file(dir.join(file.name()), &bytes),
                )),
            };
            if !send(reports, report) {
                return;
            }
        }
        if !writes.is_empty() {
            let started = Instant::now();
            let written = store.write_only(&writes).map(Written::Persisted);
            load.syncs.observe(started.elapsed());
            if !send(reports, written) {
                return;
            }
            store.keep_up();
        }
        load.waiting.fetch_sub(done, Ordering::Relaxed);
    }
}

/// The next job; until there is one, the store is kept tidy and saves its snapshot, one small step at a
/// time: no job waits for more than one.
fn next_job(
    store: &mut Store<RealDisk>,
    watch: &mut DiskWatch,
    queue: &mpsc::Receiver<Job>,
    reports: &UnboundedSender<Written>,
) -> Option<Job> {
    let tell = |watch: &mut DiskWatch| {
        if let Some(trouble) = watch.news() {
            // A node that has ended needs no news.
            let _ = reports.send(Written::Trouble(trouble));
        }
        if let Some(file) = watch.set_aside_news() {
            let _ = reports.send(Written::SetAside(file));
        }
    };
    loop {
        tell(watch);
        match queue.try_recv() {
            Ok(job) => return Some(job),
            Err(mpsc::TryRecvError::Disconnected) => return None,
            Err(mpsc::TryRecvError::Empty) => {}
        }
        match store.tidy() {
            Ok(true) => continue,
            Ok(false) => watch.tidied(),
            Err(error) => watch.failed(&error),
        }
        tell(watch);
        loop {
            match queue.recv_timeout(watch.wait()) {
                Ok(job) => return Some(job),
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
                Err(mpsc::RecvTimeoutError::Timeout) => tell(watch),
            }
            if watch.may_retry() {
                break;
            }
        }
    }
}

fn send(reports: &UnboundedSender<Written>, report: Result<Written, WriteError>) -> bool {
    let (report, goes_on) = match report {
        Ok(report) => (report, true),
        Err(error) => (Written::Failed(error), false),
    };
    reports.send(report).is_ok() && goes_on
}
