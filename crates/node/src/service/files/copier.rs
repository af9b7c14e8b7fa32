//! Taking one copy of the directory, and storing it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use service::files::{ChunkId, Head, MAX_MANIFEST, Manifest, Stage, Writer};
use tokio::sync::watch;
use tokio::time::Instant;

use super::anchor::Anchor;
use super::blocking::Blocking;
use super::chunks::{compress_all, cut_manifest};
use super::download::{Download, Outline};
use super::evict::evict_one;
use super::listing::Root;
use super::shadow::{Program, Shadow};
use super::upload::Upload;
use crate::cluster::Cluster;
use crate::coordination::lock::Fence;
use crate::error::{Error, Result};

/// The first and the longest pause before a copy that found no room is sent again.
const FULL_PAUSES: (Duration, Duration) = (Duration::from_secs(15), Duration::from_hours(1));

pub(super) struct Copier {
    pub(super) machine: String,
    age: Duration,
    pub(super) shadow: Blocking<Shadow>,
    pub(super) download: Download,
    /// Taken out while it is used, so that a failure or a cancellation leaves none.
    upload: Option<Upload>,
    full: Option<Full>,
    /// The last capture that the stored copy equals, and its writer.
    stored: Option<(Arc<Manifest>, Writer)>,
    /// How far the present try has come.
    pub(super) stage: watch::Sender<Stage>,
    /// The warning for the last capture.
    pub(super) near_limit: Option<String>,
}

/// A copy has found no room in the state. Each further try costs traffic.
#[derive(Clone, Copy)]
struct Full {
    /// The bytes that were to be added.
    bytes: usize,
    since: Instant,
    pause: Duration,
}

impl Copier {
    pub(super) fn new(machine: &str, age: Duration, shadow: Shadow, download: Download) -> Copier {
        Copier {
            machine: machine.to_owned(),
            age,
            shadow: Blocking::new(shadow),
            download,
            upload: None,
            full: None,
            stored: None,
            stage: watch::Sender::new(Stage::Reading),
            near_limit: None,
        }
    }

    /// Goes on with the upload of a takeover.
    pub(super) fn resume(&mut self, upload: Option<Upload>) {
        (self.upload, self.stored) = (upload, None);
    }

    /// Whether the stored copy is known to be missing, or to have no files.
    pub(super) fn has_stored_no_file(&self) -> bool {
        let copy = self.upload.as_ref().map(|upload| upload.current.as_ref());
        copy.is_some_and(|copy| copy.is_none_or(|it| !it.manifest.has_files()))
    }

    /// Stores the directory if it has changed, and returns when it was read; `None` if there is nothing to copy yet.
    /// `program` is `None` once it has ended.
    pub(super) async fn store(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        anchor: &Blocking<Anchor>,
        program: Option<Arc<dyn Program>>,
    ) -> Result<Option<u64>> {
        match self
            .try_store(cluster, fence, anchor, program.clone())
            .await
        {
            // Another service has dropped the previous copy, which must not make this one late.
            Err(Error::Busy) => {
                self.stage.send_replace(Stage::Sending);
                self.try_store(cluster, fence, anchor, program).await
            }
            other => other,
        }
    }

    async fn try_store(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        anchor: &Blocking<Anchor>,
        program: Option<Arc<dyn Program>>,
    ) -> Result<Option<u64>> {
        let running = program.as_ref().map(|_| fence);
        self.full = self.full.filter(|_| running.is_some());
        let (root, taken_ns, manifest, listing, exclude) = self
            .shadow
            .run(move |shadow| {
                let root = Root::open(&shadow.path)?;
                if program.is_none() {
                    shadow.distrust_stamps();
                }
                let taken_ns = shadow.capture(&root, program.as_deref().unwrap_or(&()))?;
                let folders = shadow
                    .listing()
                    .iter()
                    .filter(|(_, stamp)| stamp.kind.is_dir());
                let folders = folders
                    .map(|(path, stamp)| (path.clone(), *stamp))
                    .collect();
                Ok((
                    root,
                    taken_ns,
                    shadow.manifest(),
                    folders,
                    super::exclude::texts(&shadow.exclude),
                ))
            })
            .await?;
        let path = root.path.clone();
        let marker_ns = anchor
            .run(move |anchor| {
                anchor.verify(&root, &listing)?;
                anchor.sync_if_unsaved()?;
                Ok(anchor.marker_ns)
            })
            .await?;
        if !self
            .upload
            .as_ref()
            .is_some_and(|upload| upload.is_under(fence))
        {
            self.stored = None;
            self.upload = Some(Upload::begin(cluster, fence, &mut self.download).await?);
        }
        let writer = self.writer(marker_ns, exclude, running);
        if self
            .stored
            .as_ref()
            .is_some_and(|(stored, by)| Arc::ptr_eq(stored, &manifest) && *by == writer)
        {
            return Ok(Some(taken_ns));
        }
        self.near_limit = manifest.near_limit();
        let is_writer = |other: &Writer| {
            other.digest.is_some()
                && writer
                    == Writer {
                        taken_ns: 0,
                        digest: None,
                        ..other.clone()
                    }
        };
        match &self.upload.as_ref().expect("it was just begun").current {
            None if manifest.entries.len() <= 1 => return Ok(None),
            Some(copy) if copy.manifest == *manifest && is_writer(&copy.head.writer) => {}
            Some(copy) if copy.manifest.has_files() && !manifest.has_files() => {
                return Err(Error::Refused(format!(
                    "{} is empty, and does not replace the stored files: stop and start the service to get them back, or put a file there",
                    path.display()
                )));
            }
            _ => {
                let (next, new) = self
                    .encode(
                        Arc::clone(&manifest),
                        Writer {
                            taken_ns,
                            ..writer.clone()
                        },
                    )
                    .await?;
                self.send(cluster, fence, next, new).await?;
                // Without the note, files that are left behind here go unreported until they are set aside.
                let _ = anchor.run(move |anchor| anchor.note_stored(taken_ns)).await;
            }
        }
        self.stored = Some((manifest, writer));
        Ok(Some(taken_ns))
    }

    /// This directory as a writer, without the time and digest of a copy. `running` is the claim under which the program
    /// may go on writing.
    pub(super) fn writer(
        &self,
        marker_ns: u64,
        exclude: Vec<String>,
        running: Option<&Fence>,
    ) -> Writer {
        let unsaved = running.map_or(Duration::ZERO, |fence| self.age + fence.session().ttl());
        let unsaved_ns = u64::try_from(unsaved.as_nanos()).unwrap_or(u64::MAX);
        Writer {
            machine: self.machine.clone(),
            marker_ns,
            taken_ns: 0,
            unsaved_ns,
            exclude,
            digest: None,
        }
    }

    /// The next copy, and the values of its chunks that are not stored.
    async fn encode(
        &self,
        manifest: Arc<Manifest>,
        mut writer: Writer,
    ) -> Result<(Outline, BTreeMap<ChunkId, Bytes>)> {
        let upload = self.upload.as_ref().ok_or(Error::Unexpected)?;
        // After an outage this copy may replace another machine's. Forgotten here, that machine sets its files aside.
        let before = upload.current.as_ref().map(|copy| copy.head.clone());
        let (before, stored) = (
            before.filter(|head| head.writer.machine == self.machine),
            upload.stored.clone(),
        );
        self.shadow
            .run(move |shadow| {
                let (ids, new) = new_chunks(shadow, &manifest, &stored)?;
                writer.digest = Some(manifest.digest());
                let stored_ns = before.as_ref().map(|head| head.writer.taken_ns);
                shadow.sent_ns.retain(|sent| Some(*sent) == stored_ns);
                shadow.sent_ns.push(writer.taken_ns);
                let head = Head::after(before.as_ref(), ids, writer);
                Ok((
                    Outline {
                        head,
                        manifest: Arc::unwrap_or_clone(manifest),
                    },
                    new,
                ))
            })
            .await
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
        let mut replaced = upload.replace(&next, &new, &self.stage).await;
        while matches!(replaced, Err(Error::Full(_))) {
            self.stage.send_replace(Stage::Sending);
            upload = Upload::begin(cluster, fence, &mut self.download).await?;
            if upload.has_previous() {
                tracing::warn!(
                    "dropping the copy from before the last takeover: the cluster's state has no room for it"
                );
                upload.drop_previous().await?;
            } else if !evict_one(cluster, fence.session().ttl()).await? {
                break;
            }
            upload.remove_leftovers(&next.chunks()).await?;
            replaced = upload.replace(&next, &new, &self.stage).await;
        }
        match replaced {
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
                upload.remove_leftovers(&BTreeSet::new()).await?;
            }
            Err(error) => return Err(error),
        }
        self.upload = Some(upload);
        self.full.map_or(Ok(()), |_| Err(no_room()))
    }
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
    let parts = cut_manifest(&encoded);
    let ids = parts.iter().map(|(id, _)| *id).collect();
    let new = compress_all(
        shadow
            .chunks()
            .chain(parts)
            .filter(|(id, _)| !stored.contains(id))
            .collect(),
    );
    // A cancelled capture may have run in between.
    match manifest
        .chunks()
        .all(|id| stored.contains(&id) || new.contains_key(&id))
    {
        true => Ok((ids, new)),
        false => Err(Error::Busy),
    }
}
