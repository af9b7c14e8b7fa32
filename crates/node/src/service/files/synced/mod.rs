//! [`SyncedDir`], the handle of a directory that moves with its service.
//!
//! Its methods follow a machine's role. A standby prefetches the stored copy (`standby.rs`), a machine that becomes
//! active restores it (`take_over.rs`), and the active machine stores its changes (`holding.rs`).

mod holding;
mod patterns;
mod standby;
mod take_over;

use std::fmt;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use replica::Queue;
use service::ServiceKey;
use service::files::{Choice, Excludes, FilesReport, InstalledCode};

use super::anchor::Anchor;
use super::blocking::Blocking;
use super::copier::Copier;
use super::custodian::{Custodian, Versioned};
use super::download::{Download, Outline};
use super::exclude::{ExcludePattern, has_match, texts};
use super::listing::Root;
use super::plan::Needs;
use super::restore::{lock, set_aside};
use super::shadow::Shadow;
use super::survey::Records;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::service::candidate::Candidate;
use crate::service::replace_record;

/// The settings of a [`SyncedDir`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SyncSettings {
    /// The directory, which is created if it is missing.
    pub path: PathBuf,
    /// The files that are not copied. A pattern applies only while all machines of the service have it.
    pub exclude: Vec<ExcludePattern>,
    /// The maximum age of the stored copy. The default is 5 s.
    pub age: Duration,
    /// Whether the program may start from a copy of any age, as suits a cache. By default it waits for the newest
    /// files.
    pub accepts_stale: bool,
    /// Whether the program also runs on standbys and may keep its files open. They are then restored in place.
    pub is_warm: bool,
    /// Whether files that a new machine already has wait for `mqraft service files --use`, instead of being set aside.
    #[doc(hidden)]
    pub asks_for_choice: bool,
}

impl SyncSettings {
    /// Returns the default settings for this directory.
    pub fn new(path: impl Into<PathBuf>) -> SyncSettings {
        SyncSettings {
            path: path.into(),
            exclude: Vec::new(),
            age: Duration::from_secs(5),
            accepts_stale: false,
            is_warm: false,
            asks_for_choice: false,
        }
    }

    /// For `mqraft`: whether an entry with this relative path is left out of the copy, given that its folder is not.
    #[doc(hidden)]
    pub fn leaves_out(&self, path: &std::path::Path, is_folder: bool) -> bool {
        let path = path.as_os_str().as_encoded_bytes();
        path == service::files::OWN_FOLDER.as_bytes()
            || path == b"lost+found"
            || super::exclude::is_excluded(&self.exclude, path, is_folder)
    }
}

/// A directory that moves with its service. The holder of the claim keeps a copy of it in the replicated state.
///
/// It can hold 32 MiB and 10,000 entries. All its methods are cancel safe.
///
/// ```no_run
/// use std::{sync::Arc, time::Duration};
/// use raft_over_mqtt::Cluster;
/// use raft_over_mqtt::coordination::Claim;
/// use raft_over_mqtt::service::{SyncSettings, SyncedDir};
///
/// # async fn work() {}
/// # async fn example(cluster: Cluster) -> raft_over_mqtt::Result<()> {
/// let ttl = Duration::from_secs(10);
/// let mut files = SyncedDir::open(SyncSettings::new("/var/lib/collector"), "collector", "gw-1", ttl)?;
/// let mut contender = cluster.kv().contend(Claim::Election { name: "collector".into(), value: "gw-1".into() }, ttl);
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
    service: String,
    copier: Copier,
    /// From a takeover until this machine is a standby again.
    custodian: Option<Custodian>,
    pub(super) last_anchor: Option<Blocking<Anchor>>,
    /// Why the last try to store the directory has failed.
    fault: Option<String>,
    candidate: Option<Candidate>,
    report: FilesReport,
    /// The cluster's record, as last read or written.
    code: InstalledCode,
    /// Locked, so that no other process uses the directory.
    own_folder: Arc<File>,
}

impl Drop for SyncedDir {
    fn drop(&mut self) {
        // A child that is being started shares the descriptor for a moment, and would keep the lock.
        let _ = self.own_folder.unlock();
    }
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
        let own_folder = Arc::new(lock(&settings.path)?);
        let mut shadow = Shadow::new(settings.path.clone(), settings.exclude.clone());
        shadow.is_warm = settings.is_warm;
        Ok(SyncedDir {
            copier: Copier::new(machine, settings.age, shadow, Download::new(service, ttl)),
            report: FilesReport {
                accepts_stale: settings.accepts_stale,
                ..FilesReport::default()
            },
            settings,
            service: service.to_owned(),
            custodian: None,
            last_anchor: None,
            fault: None,
            code: InstalledCode::default(),
            candidate: None,
            own_folder,
        })
    }

    /// Keeps this candidate out of the election while it could not start with the right files, and lets operators see the
    /// directory's state. Without it, [`SyncedDir::take_over`] fails in such a case.
    pub fn report_to(&mut self, candidate: &Candidate) {
        candidate.set_files(self.report.clone());
        self.candidate = Some(candidate.clone());
    }

    fn update_report(&mut self, change: impl FnOnce(&mut FilesReport)) {
        let before = self.report.clone();
        change(&mut self.report);
        if let Some(why) = &self.report.obstacle
            && before.obstacle.as_ref() != Some(why)
        {
            tracing::warn!("this machine cannot take the service: {why}");
        }
        if let (None, Some(warning)) = (&before.record.near_limit, &self.report.record.near_limit) {
            tracing::warn!("--sync-dir: {warning}");
        }
        if let Some(candidate) = self.candidate.as_ref().filter(|_| self.report != before) {
            candidate.set_files(self.report.clone());
        }
    }

    /// Reports what both the holder and a standby check: whether the disk can be written, and what is set aside.
    async fn report_disk(&mut self) {
        let examining = self.copier.shadow.run(|shadow| {
            let root = Root::open(&shadow.path).ok();
            let fault = root.and_then(|root| Needs::check_writable(&root).err());
            Ok((
                fault.map(|error| error.to_string()),
                set_aside(&shadow.path),
            ))
        });
        let found = examining.await.unwrap_or_default();
        self.update_report(|report| (report.unwritable, report.record.set_aside) = found);
    }

    /// Reads the records that go with this copy, and registers this machine's patterns.
    async fn read_records(
        &mut self,
        cluster: &Cluster,
        copy: Option<Outline>,
    ) -> Result<Arc<Records>> {
        let (kv, machine, own) = (
            cluster.kv(),
            self.copier.machine.clone(),
            texts(&self.settings.exclude),
        );
        let [custody_key, key, choice_key, code_key] = [
            ServiceKey::Custody,
            ServiceKey::Excludes,
            ServiceKey::Choice,
            ServiceKey::Code,
        ]
        .map(|key| key.of(&self.service));
        loop {
            let (custody, read, mut choice, code) = tokio::try_join!(
                Versioned::read(&kv, &custody_key),
                Versioned::<Excludes>::read(&kv, &key),
                Versioned::<Choice>::read(&kv, &choice_key),
                Versioned::<InstalledCode>::read(&kv, &code_key)
            )?;
            choice.record.take_if(|it| it.machine != machine);
            self.code = code.record.unwrap_or_default();
            let mut excludes = read.record.clone().unwrap_or_default();
            excludes.register(&machine, &own, copy.as_ref().map(|it| &it.head));
            if read.record.as_ref() != Some(&excludes)
                && !replace_record(&kv, key.clone(), read.modified, &excludes).await?
            {
                continue;
            }
            let exclude = excludes.agreed();
            self.report_patterns(&exclude);
            let left_out = copy.as_ref().map_or_else(Vec::new, |copy| {
                copy.head
                    .left_out_for(&machine, |it| has_match(it, &copy.manifest))
            });
            let revision = custody
                .revision
                .min(read.revision)
                .min(choice.revision)
                .min(code.revision);
            return Ok(Arc::new(Records {
                machine,
                service: self.service.clone(),
                asks_for_choice: self.settings.asks_for_choice,
                accepts_stale: self.settings.accepts_stale,
                copy,
                custody,
                choice,
                exclude,
                left_out,
                revision,
            }));
        }
    }
}
