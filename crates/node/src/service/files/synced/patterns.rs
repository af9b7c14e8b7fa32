//! The holder follows the service's patterns, so that a file that is no longer left out is copied at once.

use std::time::Duration;

use bytes::Bytes;
use replica::KeyRange;
use service::files::Excludes;

use super::SyncedDir;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::service::files::custodian::Versioned;
use crate::service::files::exclude::{parse_all, texts};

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
    pub(super) async fn adopt_patterns(&mut self, excludes: Excludes) -> Result<()> {
        let adopting = self.copier.shadow.run(move |shadow| {
            let narrower = excludes.narrower_than(&texts(&shadow.exclude));
            Ok(narrower
                .map(parse_all)
                .inspect(|it| shadow.exclude.clone_from(it)))
        });
        let Some(patterns) = adopting.await? else {
            return Ok(());
        };
        tracing::info!("--sync-dir now leaves out {:?}", texts(&patterns));
        let differs = texts(&patterns) != texts(&self.settings.exclude);
        self.update_report(|report| report.record.has_other_excludes = differs);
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
