//! The stored copy of a service's files, for an operator: listed, or written into a new directory.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use replica::Queue;
use service::files::{Content, OWN_FOLDER, Takeover};

use super::download::{Download, Outline};
use super::listing::{Root, as_path};
use super::plan::Plan;
use super::restore::{remove_all, restore};
use super::shadow::Shadow;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The claim beside which an operator's download keeps its pace: it may share the link of any service.
const SHORT_CLAIM: Duration = Duration::from_secs(1);

/// The stored copy of a [`SyncedDir`](crate::service::SyncedDir).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredFiles {
    /// The machine that stored it.
    pub machine: String,
    /// The time when the copy was taken, by that machine's clock. An unchanged directory is not stored again.
    pub taken: SystemTime,
    /// The entries, in the order of their paths.
    pub files: Vec<StoredFile>,
}

/// An entry of [`StoredFiles`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredFile {
    /// The entry's path, relative to the directory.
    pub path: PathBuf,
    /// The kind of entry.
    pub kind: StoredFileKind,
    /// The Unix permission bits.
    pub mode: u32,
}

/// The kind of a [`StoredFile`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredFileKind {
    /// A folder.
    Folder,
    /// A regular file, with its size in bytes.
    File(u64),
    /// A symbolic link with this target.
    Symlink(PathBuf),
    /// A hard link to the file with this path.
    HardLink(PathBuf),
}

impl StoredFiles {
    /// Lists the copy of a service's files, if it has one.
    ///
    /// # Errors
    /// [`Error::Refused`] for a damaged copy, and the errors of [`Kv::get`](crate::kv::Kv::get).
    pub async fn list(cluster: &Cluster, service: &str) -> Result<Option<StoredFiles>> {
        StoredFiles::read(cluster, download(service)?, None).await
    }

    /// Writes the copy, if there is one, into a directory that is empty or missing.
    ///
    /// # Errors
    /// As [`StoredFiles::list`]; [`Error::Refused`] for a directory that is not empty; [`Error::File`].
    pub async fn fetch(cluster: &Cluster, service: &str, to: &Path) -> Result<Option<StoredFiles>> {
        StoredFiles::read(cluster, download(service)?, Some(to)).await
    }

    /// Lists or fetches the copy that the last takeover found, like [`list`](Self::list) and [`fetch`](Self::fetch).
    ///
    /// That copy is kept until the next takeover, unless a current copy needs its space.
    ///
    /// # Errors
    /// See [`StoredFiles::fetch`].
    pub async fn previous(
        cluster: &Cluster,
        service: &str,
        to: Option<&Path>,
    ) -> Result<Option<StoredFiles>> {
        StoredFiles::read(cluster, download(service)?.of_previous(), to).await
    }

    async fn read(
        cluster: &Cluster,
        mut download: Download,
        to: Option<&Path>,
    ) -> Result<Option<StoredFiles>> {
        let Some(to) = to else {
            return Ok(download
                .fetch(cluster, |_| false)
                .await?
                .as_ref()
                .map(StoredFiles::of));
        };
        must_be_empty(to)?;
        let Some(copy) = download.fetch(cluster, |_| true).await? else {
            return Ok(None);
        };
        let to = to.to_owned();
        let write = move || {
            let local = Shadow::new(to.clone(), Vec::new()).survey(&Root::create(&to)?)?;
            must_be_empty(&to)?;
            let (root, chunks) = (
                Root::open(&to)?,
                download
                    .chunks
                    .iter()
                    .map(|(id, chunk)| (*id, &chunk[..]))
                    .collect(),
            );
            let plan = Plan::new(&root, &local, &copy.manifest, Takeover::SetAside, None)?;
            if restore(&root, &plan, &chunks)?.count == 0 {
                remove_all(&root, OWN_FOLDER.as_bytes())?;
            }
            Ok(Some(StoredFiles::of(&copy)))
        };
        mqtt::rt::spawn_blocking(write)
            .await
            .map_err(|_| Error::Closed)?
    }

    fn of(Outline { head, manifest }: &Outline) -> StoredFiles {
        let files = manifest
            .entries
            .iter()
            .skip(1)
            .map(|(path, entry)| StoredFile {
                path: as_path(path).into(),
                kind: match &entry.content {
                    Content::Folder => StoredFileKind::Folder,
                    Content::File { size, .. } => StoredFileKind::File(*size),
                    Content::Symlink(target) => StoredFileKind::Symlink(as_path(target).into()),
                    Content::HardLink(first) => StoredFileKind::HardLink(as_path(first).into()),
                },
                mode: entry.mode,
            });
        StoredFiles {
            machine: head.writer.machine.clone(),
            taken: UNIX_EPOCH + Duration::from_nanos(head.writer.taken_ns),
            files: files.collect(),
        }
    }
}

pub(super) fn download(service: &str) -> Result<Download> {
    Queue::check_name(service).map_err(Error::Refused)?;
    Ok(Download::new(service, SHORT_CLAIM))
}

fn must_be_empty(dir: &Path) -> Result<()> {
    match dir
        .read_dir()
        .is_ok_and(|mut entries| entries.next().is_some())
    {
        true => Err(Error::Refused(format!(
            "{} is not empty: name a new directory",
            dir.display()
        ))),
        false => Ok(()),
    }
}
