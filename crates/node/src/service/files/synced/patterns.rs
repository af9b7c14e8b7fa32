//! The holder follows the service's patterns, so that a file that is no longer left out is copied at once.

use std::time::Duration;

use bytes::Bytes;
use replica::{Action, KeyRange};
use service::ServiceKey;
use service::files::{Excludes, InstalledCode, is_overruled};

use super::SyncedDir;
use crate::cluster::Cluster;
use crate::coordination::lock::Fence;
use crate::error::Result;
use crate::service::files::code::excluded_packages;
use crate::service::files::custodian::Versioned;
use crate::service::files::exclude::{parse_all, texts};
use crate::service::{replace_record, to_json};

/// The pause after a read or a watch that has failed.
const RETRY: Duration = Duration::from_secs(5);

/// Waits for a record of the patterns other than the one of this revision.
pub(super) async fn next_record(cluster: &Cluster, key: &Bytes, known: u64) -> Versioned<Excludes> {
    loop {
        let kv = cluster.kv();
        if let Ok(read) = Versioned::read(&kv, key).await {
            if read.modified != known {
                return read;
            }
            let mut watch = kv.watch(KeyRange::Key(key.clone()), read.revision + 1);
            if watch.next_batch().await.is_ok() {
                continue;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

impl SyncedDir {
    /// Tells operators if the service's patterns are not this machine's.
    pub(super) fn report_patterns(&mut self, agreed: &[String]) {
        let own = texts(&self.settings.exclude);
        let differs = is_overruled(&own, agreed);
        if differs && !self.report.record.has_other_excludes {
            tracing::warn!(
                "of --sync-exclude {own:?} the service leaves out only {agreed:?}, since another machine differs: give all machines the same"
            );
        }
        self.update_report(|report| report.record.has_other_excludes = differs);
    }

    /// Forgets the patterns of machines that are both offline and drained: one that is gone for good cannot agree to new ones.
    pub(super) async fn forget_retired(&self, cluster: &Cluster) -> Result<()> {
        let (kv, key) = (cluster.kv(), ServiceKey::Excludes.of(&self.service));
        let (view, read) = tokio::try_join!(
            kv.service_view(&self.service),
            Versioned::<Excludes>::read(&kv, &key)
        )?;
        let mut excludes = read.record.clone().unwrap_or_default();
        view.retired().for_each(|machine| excludes.forget(machine));
        if read.record.is_some_and(|before| before != excludes) {
            replace_record(&kv, key, read.modified, &excludes).await?;
        }
        Ok(())
    }

    /// Records the installed code that the patterns leave out, or reports what this machine lacks of it. After a
    /// failure, the next call tries again.
    pub(super) async fn record_code(&mut self, fence: &Fence) {
        let (known, machine) = (self.code.clone(), self.copier.machine.clone());
        let examining = self.copier.shadow.run(move |shadow| {
            let packages = excluded_packages(&shadow.path, &shadow.exclude)?;
            let own = InstalledCode { machine, packages };
            let exists = |it: &str| shadow.path.join(it).exists();
            Ok(match known.yields_to(&own, exists) {
                true => (Some(own), None),
                false => (None, known.missing(exists)),
            })
        });
        let Ok((next, missing)) = examining.await else {
            return;
        };
        self.update_report(|report| report.missing_code = missing);
        if let Some(next) = next {
            let put = Action::put(ServiceKey::Code.of(&self.service), to_json(&next));
            if fence.write([put]).await.is_ok() {
                self.code = next;
            }
        }
    }

    pub(super) async fn adopt_patterns(&mut self, mut excludes: Excludes) -> Result<()> {
        // The record may have been deleted.
        excludes.register(&self.copier.machine, &texts(&self.settings.exclude), None);
        let agreed = excludes.agreed();
        self.report_patterns(&agreed);
        let adopting = self.copier.shadow.run(move |shadow| {
            let before = std::mem::replace(&mut shadow.exclude, parse_all(&agreed));
            Ok((before != shadow.exclude).then(|| shadow.exclude.clone()))
        });
        let Some(patterns) = adopting.await? else {
            return Ok(());
        };
        tracing::info!("--sync-dir now leaves out {:?}", texts(&patterns));
        let Some(custodian) = &self.custodian else {
            return Ok(());
        };
        let setting = custodian.anchor.run(move |anchor| {
            anchor.set_exclude(patterns);
            Ok(())
        });
        setting.await
    }
}
