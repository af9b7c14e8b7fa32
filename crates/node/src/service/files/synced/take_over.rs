//! A takeover: the directory first, then its proof, then the cluster's record, then the head.
//!
//! The program starts after all four, so a crash between two of them loses nothing.

use std::sync::Arc;
use std::time::Duration;

use service::ServiceKey;
use service::files::{Pace, Takeover, Writer};

use super::SyncedDir;
use crate::clock;
use crate::cluster::Cluster;
use crate::coordination::lock::Fence;
use crate::error::{Error, Result};
use crate::service::files::anchor::Anchor;
use crate::service::files::blocking::Blocking;
use crate::service::files::custodian::Custodian;
use crate::service::files::exclude::parse_all;
use crate::service::files::listing::{Root, SET_ASIDE, as_path, wall_ns};
use crate::service::files::restore::{Moved, relock, restore};
use crate::service::files::set_aside::deduplicate;
use crate::service::files::survey::Survey;
use crate::service::files::upload::Upload;

/// How long a start waits for the copy of files that only this machine has. Until that is stored, no other can take over.
const FIRST_COPY: Duration = Duration::from_millis(500);

impl SyncedDir {
    /// Restores the copy into the directory, unless the local files are newer. Call this before the program starts.
    ///
    /// Local files that differ are moved to the subfolder `.mqraft`.
    ///
    /// # Errors
    /// [`Error::File`], the errors of [`Fence::write`], and [`Error::Refused`] if the copy is damaged, or outdated and
    /// not [accepted](crate::kv::Kv::accept_copy). After an error, release the claim instead of starting the program.
    pub async fn take_over(&mut self, cluster: &Cluster, fence: &Fence) -> Result<()> {
        (self.custodian, self.fault) = (None, None);
        self.await_last_seal().await?;
        // The directory may have been removed, and the lock with it.
        let held = Arc::clone(&self.own_folder);
        self.own_folder = self
            .copier
            .shadow
            .run(move |shadow| relock(&shadow.path, held))
            .await?;
        self.copier.resume(None);
        let mut upload = Upload::begin(cluster, fence, &mut self.copier.download).await?;
        let records = self.read_records(cluster, upload.current.clone()).await?;
        let survey = self.copier.shadow.run(move |shadow| {
            shadow.distrust_stamps();
            Survey::of(shadow, records, None)
        });
        let survey = Arc::new(survey.await?);
        let takeover = survey
            .takeover
            .clone()
            .map_err(|wait| Error::Refused(wait.to_string()));
        let takeover = takeover.inspect_err(|error| self.report_obstacle(error))?;
        if takeover != Takeover::Keep {
            self.fetch_missing(cluster, &survey).await?;
            self.restore(Arc::clone(&survey), takeover).await?;
        }
        let marker_ns = self.take_custody(fence, &survey).await?;
        // From now on the last holder's directory is not the newest any more.
        let restored = survey
            .records
            .copy
            .as_ref()
            .filter(|_| takeover != Takeover::Keep || survey.is_chosen);
        let writer = restored.map(|_| Writer {
            taken_ns: wall_ns(),
            digest: Some(survey.wanted.digest()),
            ..self
                .copier
                .writer(marker_ns, survey.records.left_out.clone(), Some(fence))
        });
        if let Some(copy) = upload.current.as_mut().filter(|_| survey.is_chosen) {
            copy.head.disown_writers();
        }
        match upload.record_takeover(survey.changes_hands, writer).await {
            Ok(()) => self.copier.resume(Some(upload)),
            // A full state stops the copies, not the service.
            Err(Error::Full(_)) => {}
            Err(error) => return Err(error),
        }
        self.update_report(|report| {
            (report.obstacle, report.lacks_copy, report.record.is_ahead) = (None, false, false);
            (report.record.has_unsaved, report.is_left_behind) = (false, false);
            (report.shortfall, report.record.own_files) = (survey.shortfall, None);
        });
        self.report_disk().await;
        self.record_code(fence).await;
        if self.report.record.has_other_excludes {
            // After a failure more is copied than need be, and the warning stays.
            let _ = self.forget_retired(cluster).await;
        }
        if let Some(custodian) = &mut self.custodian {
            // The copy ages only from the program's start, however long the takeover took.
            custodian.pace = Pace::new(self.settings.age, clock::now());
        }
        if survey.is_ahead {
            let _ = tokio::time::timeout(
                FIRST_COPY,
                self.copy_once(cluster, fence, Some(Arc::new(())), || {}),
            )
            .await;
        }
        Ok(())
    }

    /// On a slow disk the last claim's thread may still be syncing. Its proof must not overwrite the next one.
    pub(super) async fn await_last_seal(&self) -> Result<()> {
        match &self.last_anchor {
            Some(anchor) => anchor.run(|_| Ok(())).await,
            None => Ok(()),
        }
    }

    /// Makes the directory the service's, on the disk and in the cluster. Returns the time of its marker.
    pub(super) async fn take_custody(&mut self, fence: &Fence, survey: &Survey) -> Result<u64> {
        let (mut custody, is_ahead) = (survey.next_custody.clone(), survey.is_ahead);
        let (floor, is_restored) = (custody.generation, survey.takeover != Ok(Takeover::Keep));
        let exclude = parse_all(&survey.records.exclude);
        let (generation, anchor) = self
            .copier
            .shadow
            .run(move |shadow| {
                shadow.exclude = exclude;
                let mut anchor =
                    Anchor::establish(&shadow.path, shadow.exclude.clone(), shadow.id)?;
                if is_restored {
                    anchor.proof.synced_ns = wall_ns();
                }
                Ok((anchor.advance(floor, false, is_ahead)?, anchor))
            })
            .await?;
        (custody.token, custody.directory, custody.generation) =
            (fence.token(), anchor.proof.directory, generation);
        let (marker_ns, key) = (anchor.marker_ns, ServiceKey::Custody.of(&self.service));
        let mut custodian = Custodian::new(
            Blocking::new(anchor),
            key,
            custody,
            survey.copied_ms.is_some(),
            self.settings.age,
            self.settings.accepts_stale,
        );
        self.last_anchor = Some(custodian.anchor.clone());
        let choice = survey.is_chosen.then(|| {
            (
                ServiceKey::Choice.of(&self.service),
                survey.records.choice.modified,
            )
        });
        custodian
            .replace(fence, &survey.records.custody, choice)
            .await?;
        self.custodian = Some(custodian);
        Ok(marker_ns)
    }

    async fn restore(&mut self, survey: Arc<Survey>, takeover: Takeover) -> Result<()> {
        let head = survey
            .records
            .copy
            .as_ref()
            .ok_or(Error::Unexpected)?
            .head
            .clone();
        let fetched = self.copier.download.chunks.clone();
        let restoring = self.copier.shadow.run(move |shadow| {
            let chunks = shadow
                .chunks()
                .chain(fetched.iter().map(|(id, chunk)| (*id, &chunk[..])));
            let root = Root::open(&shadow.path)?;
            let plan = survey.plan(&root, shadow, takeover)?;
            plan.needs().check(&root)?;
            let mut moved = restore(&root, &plan, &chunks.collect())?;
            if takeover == Takeover::SetAside && moved.count > 0 {
                // After a failure the folder stays whole where it is.
                moved.folder = deduplicate(&root, &moved.folder).unwrap_or(moved.folder);
            }
            Ok(moved)
        });
        let Moved { count, folder } = restoring.await?;
        self.copier
            .download
            .chunks
            .retain(|id, _| head.manifest.contains(id));
        let is_set_aside = folder.starts_with(SET_ASIDE);
        let folder = self.settings.path.join(as_path(&folder));
        let (path, folder, from) = (
            self.settings.path.display(),
            folder.display(),
            &head.writer.machine,
        );
        tracing::info!("restored {path} from the copy of {from:?}");
        match count {
            0 => {}
            _ if is_set_aside => tracing::warn!(
                "the directory as it was is set aside in {folder}; files that differed from the copy: {count}"
            ),
            _ => tracing::info!("this machine's earlier files are in {folder}, {count} in all"),
        }
        Ok(())
    }
}
