//! The handle of a directory that follows its service.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use replica::{KeyRange, Queue};
use service::files::{ChunkId, Head, Local, MAX_MANIFEST, Manifest, Takeover, Writer};
use tokio::time::Instant;

use super::chunks::{Chunked, compress};
use super::download::{Download, Outline};
use super::exclude::{ExcludePattern, excluded_paths, without_excluded};
use super::listing::{Root, wall_ns};
use super::restore::{Moved, lock, mark, note_unsaved, restore};
use super::shadow::{Program, Shadow};
use super::upload::Upload;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::recipes::lock::Fence;

/// The first and the longest pause before a copy that found no room is sent again.
const FULL_PAUSES: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(3600));

/// The settings of a [`SyncedDir`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SyncSettings {
    /// The directory. It is made if it is missing.
    pub path: PathBuf,
    /// The files that stay on their machine.
    pub exclude: Vec<ExcludePattern>,
    /// How old the stored copy may be; default 5 s.
    pub age: Duration,
}

impl SyncSettings {
    /// The default settings for this directory.
    pub fn new(path: impl Into<PathBuf>) -> SyncSettings {
        SyncSettings {
            path: path.into(),
            exclude: Vec::new(),
            age: Duration::from_secs(5),
        }
    }
}

/// A directory of at most 32 MiB and 10,000 entries, of which the holder of a claim keeps a copy in the replicated state.
/// All its futures are safe to cancel.
///
/// ```no_run
/// use std::{sync::Arc, time::Duration};
/// use raft_over_mqtt::{Claim, Cluster, SyncSettings, SyncedDir};
///
/// # async fn work() {}
/// # async fn example(cluster: Cluster) -> raft_over_mqtt::Result<()> {
/// let ttl = Duration::from_secs(10);
/// let mut files = SyncedDir::open(SyncSettings::new("/var/lib/collector"), "collector", "gw-1", ttl)?;
/// let mut contender = cluster.contend(Claim::Election { name: "collector".into(), value: "gw-1".into() }, ttl);
/// let held = contender.next().await?;
/// let fence = held.fence();
/// files.take_over(&cluster, &fence).await?;
/// tokio::select! {
///     () = work() => {}
///     () = held.lost() => {}
///     never = files.keep_copying(&cluster, &fence, Arc::new(()), |fault| println!("{fault:?}")) => match never {},
/// }
/// files.hand_over(&cluster, &fence).await?;
/// # Ok(())
/// # }
/// ```
pub struct SyncedDir {
    settings: SyncSettings,
    machine: String,
    shadow: Arc<Mutex<Shadow>>,
    download: Download,
    /// Taken out while it is used, so that a failure or a cancellation leaves none.
    upload: Option<Upload>,
    full: Option<Full>,
    /// Locked, so that no other process uses the directory.
    own_folder: File,
}

/// A copy has found no room in the state. Each further try costs traffic.
#[derive(Clone, Copy)]
struct Full {
    /// The bytes that were to be added.
    bytes: usize,
    since: Instant,
    pause: Duration,
}

impl fmt::Debug for SyncedDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SyncedDir").field(&self.settings).finish()
    }
}

impl SyncedDir {
    /// Opens the directory of a service on this machine. `ttl` is the time to live of the service's claim.
    ///
    /// # Errors
    /// [`Error::File`] if the directory cannot be written; [`Error::Refused`] if another process has opened it.
    pub fn open(
        settings: SyncSettings,
        service: &str,
        machine: &str,
        ttl: Duration,
    ) -> Result<SyncedDir> {
        Queue::check_name(service).map_err(Error::Refused)?;
        let own_folder = lock(&settings.path)?;
        Ok(SyncedDir {
            shadow: Arc::new(Mutex::new(Shadow::new(
                settings.path.clone(),
                settings.exclude.clone(),
            ))),
            settings,
            machine: machine.to_owned(),
            download: Download::new(service, ttl),
            upload: None,
            full: None,
            own_folder,
        })
    }

    /// Whether the program would start without files here: the directory has none, and no copy is stored.
    ///
    /// # Errors
    /// [`Error::File`]; as [`Kv::get`](crate::Kv::get).
    pub async fn would_start_empty(&mut self, cluster: &Cluster) -> Result<bool> {
        let is_stored = cluster.kv().get(self.download.keys.head()).await?.is_some();
        Ok(!is_stored && !self.on_disk(Shadow::has_files).await?)
    }

    /// On a standby: keeps in memory what the directory lacks of the copy, so that a takeover need not wait for it.
    ///
    /// # Errors
    /// As [`SyncedDir::take_over`].
    pub async fn follow(&mut self, cluster: &Cluster) -> Result<Infallible> {
        let on_disk: BTreeSet<ChunkId> = self.survey().await?.manifest.chunks().collect();
        loop {
            self.download
                .fetch(cluster, |id| !on_disk.contains(id))
                .await?;
            let head = KeyRange::Key(self.download.keys.head());
            cluster
                .kv()
                .watch(head, self.download.revision + 1)
                .next_batch()
                .await?;
        }
    }

    /// Before the program starts: puts the copy into the directory, unless the files there are newer. Files that differ
    /// are moved into its folder `.mqraft`.
    ///
    /// # Errors
    /// [`Error::File`]; [`Error::Refused`] for a damaged copy; as [`Fence::write`]. The program must not start then.
    pub async fn take_over(&mut self, cluster: &Cluster, fence: &Fence) -> Result<()> {
        self.upload = None;
        // The directory may have been removed, and the lock with it.
        let _ = self.own_folder.unlock();
        self.own_folder = self.on_disk(|shadow| lock(&shadow.path)).await?;
        let local = self.survey().await?;
        let mut upload = Upload::begin(cluster, fence, &mut self.download).await?;
        let restored = match upload.current.clone() {
            Some(copy) => self.restore(cluster, local, &copy).await?.then_some(copy),
            None => None,
        };
        let marker_ns = self
            .on_disk(|shadow| mark(&Root::open(&shadow.path)?))
            .await?;
        if let Some(Outline { head, manifest }) = restored {
            // From now on the last holder's directory is not the newest any more.
            let writer = self.writer(marker_ns, wall_ns(), Some(fence));
            let head = Head::after(Some(&head), head.manifest.clone(), writer);
            match upload
                .replace(Outline { head, manifest }, BTreeMap::new())
                .await
            {
                // A full state stops the copies, not the service.
                Err(Error::Full(_)) => return Ok(()),
                other => other?,
            }
        }
        self.upload = Some(upload);
        Ok(())
    }

    /// While the program runs: stores each change in time. `report` is told why the copy is older than it may be, and
    /// `None` when it is current.
    pub async fn keep_copying(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        program: Arc<dyn Program>,
        mut report: impl FnMut(Option<String>),
    ) -> Infallible {
        let age = self.settings.age;
        let (mut due, mut fault) = (Instant::now() + age, None);
        loop {
            let begun = Instant::now();
            let mut storing =
                std::pin::pin!(self.store(cluster, fence, Some(Arc::clone(&program))));
            let stored = match tokio::time::timeout_at(due, &mut storing).await {
                Ok(stored) => stored,
                Err(_) => {
                    let late = || {
                        format!(
                            "the copy is more than {age:?} behind; if that lasts, the link or the disk is too slow for the changes (--sync-exclude, --sync-age)"
                        )
                    };
                    report(Some(fault.clone().unwrap_or_else(late)));
                    storing.await
                }
            };
            fault = stored.err().map(|error| error.to_string());
            if fault.is_none() {
                due = begun + age;
            }
            // A copy has to last until the next one is stored, so more than half of the age is left for sending.
            let next = begun + age * 2 / 5;
            if fault.is_none() == (Instant::now().max(next) < due) {
                report(fault.clone());
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// After the program has ended, and before the claim is released: stores the last changes.
    ///
    /// # Errors
    /// [`Error::File`]; [`Error::Refused`] for a directory that is too large or has been emptied; as [`Fence::write`].
    pub async fn hand_over(&mut self, cluster: &Cluster, fence: &Fence) -> Result<()> {
        self.full = None;
        // The claim, or this process, may end first.
        self.note_unsaved(true).await;
        self.store(cluster, fence, None).await
    }

    /// Returns whether the copy was put into the directory.
    async fn restore(
        &mut self,
        cluster: &Cluster,
        mut local: Local,
        copy: &Outline,
    ) -> Result<bool> {
        let wanted = without_excluded(&self.settings.exclude, &copy.manifest);
        // Files that this machine used to leave out are newer than any copy.
        let own = copy
            .head
            .writers()
            .filter(|writer| writer.machine == self.machine);
        let before: Vec<ExcludePattern> = own
            .flat_map(|writer| &writer.exclude)
            .flat_map(|text| text.parse())
            .collect();
        local.changed_ns.extend(
            excluded_paths(&before, &local.manifest)
                .into_iter()
                .map(|path| (path, u64::MAX)),
        );
        let takeover = Takeover::of(&self.machine, &local, &copy.head, &wanted);
        if takeover == Takeover::Keep {
            return Ok(false);
        }
        let on_disk: BTreeSet<ChunkId> = local.manifest.chunks().collect();
        if wanted
            .chunks()
            .any(|id| !on_disk.contains(&id) && !self.download.chunks.contains_key(&id))
        {
            self.download
                .fetch(cluster, |id| !on_disk.contains(id))
                .await?;
        }
        let fetched = self.download.chunks.clone();
        let restoring = self.on_disk(move |shadow| {
            let chunks = shadow
                .chunks()
                .chain(fetched.iter().map(|(id, chunk)| (*id, &chunk[..])))
                .collect();
            restore(
                &Root::open(&shadow.path)?,
                &local.manifest,
                &wanted,
                &chunks,
                takeover,
            )
        });
        let Moved { count, folder } = restoring.await?;
        self.download
            .chunks
            .retain(|id, _| copy.head.manifest.contains(id));
        let (path, folder, from) = (
            self.settings.path.display(),
            folder.display(),
            &copy.head.writer.machine,
        );
        tracing::info!("restored {path} from the copy of {from:?}");
        match takeover {
            _ if count == 0 => {}
            Takeover::SetAside => tracing::warn!(
                "files that differed from the copy are set aside in {folder}, {count} in all"
            ),
            _ => tracing::info!("this machine's earlier files are in {folder}, {count} in all"),
        }
        Ok(true)
    }

    /// Stores the directory if it has changed. `program` is `None` once it has ended.
    async fn store(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        program: Option<Arc<dyn Program>>,
    ) -> Result<()> {
        let stored = self.try_store(cluster, fence, program).await;
        if !stored.as_ref().is_err_and(Error::is_transient) {
            self.note_unsaved(stored.is_err()).await;
        }
        stored
    }

    /// Where this fails, the files' times alone tell whether they were stored.
    async fn note_unsaved(&self, is_unsaved: bool) {
        let _ = self
            .on_disk(move |shadow| note_unsaved(&Root::open(&shadow.path)?, is_unsaved))
            .await;
    }

    async fn try_store(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        program: Option<Arc<dyn Program>>,
    ) -> Result<()> {
        let running = program.as_ref().map(|_| fence);
        let (manifest, marker_ns, taken_ns) = self
            .on_disk(move |shadow| capture(shadow, program.as_deref().unwrap_or(&())))
            .await?;
        if self.upload.is_none() {
            self.upload = Some(Upload::begin(cluster, fence, &mut self.download).await?);
        }
        let upload = self.upload.as_ref().expect("it was just begun");
        let writer = self.writer(marker_ns, taken_ns, running);
        match &upload.current {
            None if manifest.entries.len() <= 1 => return Ok(()),
            Some(copy)
                if copy.manifest == manifest
                    && writer
                        == Writer {
                            taken_ns,
                            ..copy.head.writer.clone()
                        } =>
            {
                return Ok(());
            }
            Some(copy) if copy.manifest.has_files() && !manifest.has_files() => {
                return Err(Error::Refused(format!(
                    "{} is empty, and does not replace the stored files: stop and start the service to get them back, or put a file there",
                    self.settings.path.display()
                )));
            }
            _ => {}
        }
        let (before, stored) = (
            // After an outage this copy may replace another machine's. Forgotten here, that machine sets its files aside.
            upload
                .current
                .as_ref()
                .map(|copy| copy.head.clone())
                .filter(|head| head.writer.machine == self.machine),
            upload.stored.clone(),
        );
        let (next, new) = self
            .on_disk(move |shadow| {
                let (ids, new) = new_chunks(shadow, &manifest, &stored)?;
                Ok((
                    Outline {
                        head: Head::after(before.as_ref(), ids, writer),
                        manifest,
                    },
                    new,
                ))
            })
            .await?;
        self.send(cluster, fence, next, new).await
    }

    async fn send(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        next: Outline,
        new: BTreeMap<ChunkId, Bytes>,
    ) -> Result<()> {
        let no_room = || {
            Error::Refused("the cluster's state has no room for the changes beside the last copy: delete keys, or leave files out (--sync-exclude)".to_owned())
        };
        let bytes = new.values().map(Bytes::len).sum();
        if self
            .full
            .is_some_and(|full| full.since.elapsed() < full.pause && bytes > full.bytes / 2)
        {
            return Err(no_room());
        }
        let mut upload = self.upload.take().ok_or(Error::Unexpected)?;
        let size = next.manifest.size();
        match upload.replace(next, new).await {
            Ok(()) => {
                tracing::debug!("stored a copy of {size} bytes, by sending {bytes}");
                self.full = None;
            }
            Err(Error::Full(_)) => {
                let pause = self
                    .full
                    .map_or(FULL_PAUSES.0, |full| FULL_PAUSES.1.min(2 * full.pause));
                self.full = Some(Full {
                    bytes,
                    since: Instant::now(),
                    pause,
                });
                // Other writers get the room back.
                upload = Upload::begin(cluster, fence, &mut self.download).await?;
                upload.remove_leftovers(&BTreeSet::new()).await?;
            }
            Err(error) => return Err(error),
        }
        self.upload = Some(upload);
        self.full.map_or(Ok(()), |_| Err(no_room()))
    }

    /// `running` is the claim under which the program may go on writing.
    fn writer(&self, marker_ns: u64, taken_ns: u64, running: Option<&Fence>) -> Writer {
        let unsaved = running.map_or(Duration::ZERO, |fence| {
            self.settings.age + fence.session().ttl()
        });
        let unsaved_ns = u64::try_from(unsaved.as_nanos()).unwrap_or(u64::MAX);
        Writer {
            machine: self.machine.clone(),
            marker_ns,
            taken_ns,
            unsaved_ns,
            exclude: self
                .settings
                .exclude
                .iter()
                .map(|pattern| pattern.text.clone())
                .collect(),
        }
    }

    async fn survey(&self) -> Result<Local> {
        self.on_disk(Shadow::survey).await
    }

    /// Works on another thread, so that no renewal waits for the disk. Work that was cancelled ends first.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Shadow) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shadow = Arc::clone(&self.shadow);
        let done = tokio::task::spawn_blocking(move || {
            work(&mut shadow.lock().unwrap_or_else(PoisonError::into_inner))
        });
        done.await.map_err(|_| Error::Closed)?
    }
}

/// The directory at one moment, the time of its marker, and that moment.
fn capture(shadow: &mut Shadow, program: &dyn Program) -> Result<(Manifest, u64, u64)> {
    let root = Root::open(&shadow.path)?;
    let taken_ns = shadow.capture(&root, program)?;
    // Without it, a program that begins anew in a wiped directory would replace the copy.
    let marker_ns = root.marker_ns().ok_or_else(|| {
        Error::Refused(format!(
            "{} was wiped or replaced: stop and start the service to get the stored files back, or create .mqraft/marker there to keep these",
            shadow.path.display()
        ))
    })?;
    Ok((shadow.manifest(), marker_ns, taken_ns))
}

/// The ids of the manifest's own chunks, and the values of all chunks that are not stored.
fn new_chunks(
    shadow: &Shadow,
    manifest: &Manifest,
    stored: &BTreeSet<ChunkId>,
) -> Result<(Vec<ChunkId>, BTreeMap<ChunkId, Bytes>)> {
    let encoded = manifest.encode();
    if encoded.len() > MAX_MANIFEST {
        return Err(shadow.too_large(&format!("{} MiB of file names", MAX_MANIFEST >> 20)));
    }
    // No machine could start from such a copy. The next capture names a limit that was passed in a pause.
    Manifest::decode(&encoded).ok_or(Error::Busy)?;
    let mut encoded = Chunked::of(encoded);
    let (ids, mut new) = (encoded.cut(), BTreeMap::new());
    for (id, chunk) in shadow
        .chunks()
        .chain(encoded.chunks())
        .filter(|(id, _)| !stored.contains(id))
    {
        new.entry(id).or_insert_with(|| compress(chunk));
    }
    // A cancelled capture may have run in between.
    match manifest
        .chunks()
        .all(|id| stored.contains(&id) || new.contains_key(&id))
    {
        true => Ok((ids, new)),
        false => Err(Error::Busy),
    }
}
