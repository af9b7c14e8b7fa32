//! The holder: it stores each change in time, or else records that the copy is behind.

use std::sync::Arc;
use std::time::Duration;

use raft::Time;
use service::ServiceKey;
use service::files::{Stage, Takeover};

use super::SyncedDir;
use super::patterns::next_record;
use crate::clock;
use crate::cluster::Cluster;
use crate::coordination::lock::Fence;
use crate::error::{Error, Result};
use crate::service::files::shadow::Program;
use crate::service::files::survey::Survey;

/// The pause before a record that could not be written is written again.
const RETRY: Duration = Duration::from_secs(1);

/// How often the files of a program that runs without a claim are put on the disk.
const UNCLAIMED_SYNC: Duration = Duration::from_secs(30);

/// How long a program may take to write its first file before the empty directory is reported.
const FIRST_FILE: Duration = Duration::from_secs(5);

/// The result of one try to store the directory.
pub(super) struct Tried {
    result: Result<()>,
    /// When to try again.
    next: Time,
}

impl SyncedDir {
    /// Stores changes continuously. Run this while the program runs.
    ///
    /// `report` receives the reason when the copy falls behind, and `None` when it is current again.
    pub async fn keep_copying(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        program: Arc<dyn Program>,
        mut report: impl FnMut(Option<String>),
    ) -> ! {
        let key = ServiceKey::Excludes.of(&self.service);
        let mut patterns = Box::pin(next_record(cluster, &key, 0));
        let first_file_due = clock::now() + FIRST_FILE;
        loop {
            let fault = self.fault_in_words();
            let copying = self.copy_once(cluster, fence, Some(Arc::clone(&program)), || {
                report(Some(fault))
            });
            let Tried { next, .. } = copying.await;
            let is_current = self.custodian.as_ref().is_some_and(|it| {
                !it.is_behind() && (self.fault.is_none() || next < it.pace.due())
            });
            report((!is_current).then(|| self.fault_in_words()));
            let too_slow = self.custodian.as_ref().and_then(|it| it.pace.warning());
            let near_limit = self
                .copier
                .near_limit
                .clone()
                .or(too_slow)
                .filter(|_| is_current);
            let lacks_files = is_current && self.copier.has_stored_no_file();
            let is_empty = lacks_files && clock::now() >= first_file_due;
            let next = if lacks_files && !is_empty {
                next.min(first_file_due)
            } else {
                next
            };
            self.update_report(|report| {
                (report.record.near_limit, report.record.is_empty) = (near_limit, is_empty)
            });
            let due = self
                .custodian
                .as_ref()
                .map(|it| it.pace.due())
                .filter(|due| clock::now() < *due);
            let next = due.map_or(next, |due| due.min(next));
            tokio::select! {
                read = &mut patterns => {
                    patterns.set(next_record(cluster, &key, read.modified));
                    // It fails only when the runtime shuts down.
                    let _ = self.adopt_patterns(read.record.unwrap_or_default()).await;
                    clock::sleep_until(next).await;
                }
                () = async { self.record_code(fence).await; self.report_disk().await; std::future::pending().await } => {}
                () = clock::sleep_until(next) => {}
            }
        }
    }

    /// Records in the directory that it is newer than the copy, so that this is known even after a power cut. Run this
    /// while the program keeps running after its claim has ended.
    #[doc(hidden)]
    pub async fn outlast_claim(&mut self) -> ! {
        let Some(custodian) = &mut self.custodian else {
            std::future::pending().await
        };
        clock::sleep_until(custodian.pace.due()).await;
        loop {
            custodian.note_unsaved().await;
            tokio::time::sleep(UNCLAIMED_SYNC).await;
        }
    }

    /// Reads every file and stores the last changes. Call this after the program has ended and before the claim is
    /// released.
    ///
    /// If the changes cannot be stored, the service waits for this machine.
    ///
    /// # Errors
    /// [`Error::File`], [`Error::Refused`] if the directory is too large or has been emptied, and the errors of
    /// [`Fence::write`].
    pub async fn hand_over(&mut self, cluster: &Cluster, fence: &Fence) -> Result<()> {
        self.copy_once(cluster, fence, None, || {}).await.result
    }

    /// Stores the directory, and records whether the copy is current. `program` is `None` once it has ended. `on_late` is called
    /// if the stored copy becomes too old meanwhile.
    pub(super) async fn copy_once(
        &mut self,
        cluster: &Cluster,
        fence: &Fence,
        program: Option<Arc<dyn Program>>,
        on_late: impl FnOnce(),
    ) -> Tried {
        if self.custodian.is_none()
            && let Err(error) = self.resume_custody(cluster, fence).await
        {
            self.fault = Some(error.to_string());
            return Tried {
                result: Err(error),
                next: clock::now() + RETRY,
            };
        }
        let (begun, is_open, why) = (clock::now(), program.is_some(), self.fault_in_words());
        let custodian = self.custodian.as_mut().expect("it was just resumed");
        let anchor = custodian.anchor.clone();
        self.copier.stage.send_replace(Stage::Reading);
        let mut stage = self.copier.stage.subscribe();
        let record_lateness = async {
            loop {
                let behind_at = custodian.pace.behind_at(begun, *stage.borrow_and_update());
                tokio::select! {
                    biased;
                    Ok(()) = stage.changed() => {}
                    () = clock::sleep_until(behind_at) => break,
                }
            }
            on_late();
            loop {
                let _ = custodian.record_behind(fence, is_open, &why).await;
                tokio::time::sleep(RETRY).await;
            }
        };
        let stored = tokio::select! {
        biased;
        stored = self.copier.store(cluster, fence, &anchor, program) => stored,
        never = record_lateness => never,
        };
        let now = clock::now();
        let (next, due) = (
            custodian.pace.tried(begun, now, stored.is_ok()),
            custodian.pace.due(),
        );
        self.fault = stored.as_ref().err().map(Error::to_string);
        if let Ok(Some(taken_ns)) = stored {
            custodian.note_copy(taken_ns);
        }
        let recorded = match &stored {
            Ok(_) if now < due || !is_open => custodian.record_current(fence, is_open).await,
            Err(error)
                if next >= due || custodian.is_behind() || !(is_open || error.is_transient()) =>
            {
                custodian
                    .record_behind(fence, is_open, &error.to_string())
                    .await
            }
            // Each try could end before its own record is written, and the copy be too old all the same.
            Ok(_) if custodian.is_behind() => custodian.record_behind(fence, is_open, &why).await,
            _ => Ok(()),
        };
        let next = if recorded.is_ok() {
            next
        } else {
            next.min(now + RETRY)
        };
        Tried {
            result: recorded.and(stored.map(drop)),
            next,
        }
    }

    /// For a program that goes on under a new claim without a takeover: its files are stored only if they count.
    async fn resume_custody(&mut self, cluster: &Cluster, fence: &Fence) -> Result<()> {
        self.await_last_seal().await?;
        let copy = self.copier.download.fetch(cluster, |_| false).await?;
        let records = self.read_records(cluster, copy).await?;
        let survey = self
            .copier
            .shadow
            .run(move |shadow| Survey::of(shadow, records, None))
            .await?;
        if survey.takeover != Ok(Takeover::Keep) {
            return Err(Error::Refused("the directory does not have the service's newest files: end the program, and take over first".to_owned()));
        }
        self.take_custody(fence, &survey).await.map(drop)
    }

    /// Why the copy is behind, if it is.
    fn fault_in_words(&self) -> String {
        let age = self.settings.age;
        self.fault.clone().unwrap_or_else(|| format!("the copy is more than {age:?} behind; if that lasts while the cluster answers, the link or the disk is too slow for the changes (--sync-exclude, --sync-age)"))
    }
}
