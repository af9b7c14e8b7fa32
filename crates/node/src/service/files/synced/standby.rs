//! A standby: it holds the changes in memory, and knows whether it could take over.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use replica::{Action, Condition, KeyRange, Target};
use service::ServiceKey;

use super::SyncedDir;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::service::files::choice;
use crate::service::files::download::Outline;
use crate::service::files::shadow::Shadow;
use crate::service::files::survey::{Records, Survey};
use crate::service::replace_record;

/// How often a standby examines its disk while the copy does not change.
const EXAMINE_EVERY: Duration = Duration::from_secs(5);

/// How long a candidate's first record waits to say whether the machine is ready.
const FIRST_EXAMINATION: Duration = Duration::from_millis(500);

/// After this time without an answer a disk counts as hanging.
const HANGING: Duration = Duration::from_secs(30);

impl SyncedDir {
    /// Returns whether the directory is empty and no copy is stored.
    ///
    /// # Errors
    /// [`Error::File`], and the errors of [`Kv::get`](crate::kv::Kv::get).
    #[doc(hidden)]
    pub async fn would_start_empty(&mut self, cluster: &Cluster) -> Result<bool> {
        let copy = self.fetch_outline(cluster).await?;
        if copy.is_none() {
            return Ok(!self.report.record.is_ahead);
        }
        if self.candidate.is_some() && self.custodian.is_none() {
            let examining = async {
                let records = self.read_records(cluster, copy).await?;
                self.examine(cluster, records, None).await
            };
            let _ = tokio::time::timeout(FIRST_EXAMINATION, examining).await;
        }
        Ok(false)
    }

    /// Without a copy, reports at once whether this machine has files: reading them may take longer than the first election.
    async fn fetch_outline(&mut self, cluster: &Cluster) -> Result<Option<Outline>> {
        let copy = self.copier.download.fetch(cluster, |_| false).await?;
        if copy.is_none() {
            let has_files = self.on_disk(Shadow::has_files).await?;
            self.update_report(|report| {
                (report.lacks_copy, report.record.is_ahead) = (true, has_files)
            });
        }
        Ok(copy)
    }

    /// Prefetches the copy into memory for a fast takeover, and [reports](SyncedDir::report_to) whether this machine
    /// could take over. Run this on a standby, once its program has ended.
    ///
    /// # Errors
    /// See [`SyncedDir::take_over`].
    pub async fn follow(&mut self, cluster: &Cluster) -> Result<!> {
        if let Some(custodian) = self.custodian.take() {
            custodian.seal().await;
        }
        self.update_report(|report| {
            (report.record.near_limit, report.record.is_empty) = (None, false)
        });
        let Err(error) = self.follow_copy(cluster).await;
        self.report_obstacle(&error);
        Err(error)
    }

    /// Keeps the candidate out of the election for an error that will not pass by itself.
    pub(super) fn report_obstacle(&mut self, error: &Error) {
        if matches!(error, Error::File { .. } | Error::Refused(_)) {
            self.update_report(|report| report.obstacle = Some(error.to_string()));
        }
    }

    async fn follow_copy(&mut self, cluster: &Cluster) -> Result<!> {
        let kv = cluster.kv();
        loop {
            let copy = self.fetch_outline(cluster).await?;
            let mut head = kv.watch(
                KeyRange::Key(self.copier.download.keys.head()),
                self.copier.download.revision + 1,
            );
            let records = self.read_records(cluster, copy).await?;
            let mut others = kv.watch(
                KeyRange::Prefix(ServiceKey::Custody.of(&self.service)),
                records.revision + 1,
            );
            if records
                .choice
                .record
                .as_ref()
                .is_some_and(|it| !it.keeps_own)
            {
                self.on_disk(|shadow| choice::follow_copy(&shadow.path))
                    .await?;
                let key = ServiceKey::Choice.of(&self.service);
                let unchanged =
                    Condition::equal(key.clone(), Target::Modified(records.choice.modified));
                kv.act([unchanged], [Action::Delete(KeyRange::Key(key))])
                    .await?;
            }
            let read = Arc::clone(&records);
            let mut survey = self
                .on_disk(move |shadow| Survey::of(shadow, read, None))
                .await?;
            self.fetch_missing(cluster, &survey).await?;
            let changed = loop {
                survey = self
                    .examine(cluster, Arc::clone(&records), Some(survey))
                    .await?;
                tokio::select! {
                changed = head.next_batch() => break changed,
                changed = others.next_batch() => break changed,
                () = tokio::time::sleep(EXAMINE_EVERY) => {}
                }
            };
            match changed {
                // The cluster has no watch to spare, which says nothing about this machine.
                Err(Error::Refused(_)) => tokio::time::sleep(EXAMINE_EVERY).await,
                other => drop(other?),
            }
        }
    }

    /// A disk that hangs makes the standby unfit meanwhile.
    async fn on_disk<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Shadow) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shadow = self.copier.shadow.clone();
        let mut working = std::pin::pin!(shadow.run(work));
        if let Ok(done) = tokio::time::timeout(HANGING, &mut working).await {
            return done;
        }
        self.update_report(|report| {
            report.obstacle = Some("the disk of its --sync-dir does not answer".to_owned())
        });
        working.await
    }

    /// Fetches the chunks that the directory lacks, unless its own files count.
    pub(super) async fn fetch_missing(&mut self, cluster: &Cluster, survey: &Survey) -> Result<()> {
        let (on_disk, download): (BTreeSet<_>, _) =
            (survey.local.chunks().collect(), &mut self.copier.download);
        if !survey.is_ahead
            && survey
                .wanted
                .chunks()
                .any(|id| !on_disk.contains(&id) && !download.chunks.contains_key(&id))
        {
            download.fetch(cluster, |id| !on_disk.contains(id)).await?;
        }
        Ok(())
    }

    /// Reports the state of the directory, and tells the cluster if the copy has fallen behind it unnoticed.
    async fn examine(
        &mut self,
        cluster: &Cluster,
        records: Arc<Records>,
        before: Option<Survey>,
    ) -> Result<Survey> {
        let code = self.code.clone();
        let (obstacle, missing_code, survey) = self
            .on_disk(move |shadow| {
                let survey = Survey::of(shadow, records, before)?;
                let missing_code = code.missing(|it| shadow.path.join(it).exists());
                Ok((survey.check(shadow).err(), missing_code, survey))
            })
            .await?;
        if let Some(custody) = &survey.late_report {
            replace_record(
                &cluster.kv(),
                ServiceKey::Custody.of(&self.service),
                survey.records.custody.modified,
                custody,
            )
            .await?;
        }
        self.update_report(|report| {
            report.obstacle = obstacle.map(|error| error.to_string());
            report.record.is_ahead = survey.is_ahead;
            report.record.has_unsaved = survey.has_unsaved;
            report.is_left_behind = survey.is_left_behind;
            (report.record.own_files, report.missing_code) = (survey.own_files, missing_code);
            (report.lacks_copy, report.copied_ms) = (survey.copied_ms.is_none(), survey.copied_ms);
        });
        self.report_disk().await;
        Ok(survey)
    }
}
