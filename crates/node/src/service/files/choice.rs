//! An operator's choice between a standby's own files and the service's.

use std::path::Path;
use std::time::Duration;

use replica::{Action, Condition, KeyRange, Target};
use service::files::plan_choice;
use service::files::{Choice, OwnFiles};
use service::{Order, OrderReport, ServiceKey, ServiceView};
use tokio::time::timeout;

use super::anchor::create;
use super::listing::{ADDED, FOLLOWS, KEEP, MARKER, OUTDATED, PROOF, Root, STORED};
use super::stored::download;
use crate::cluster::Cluster;
use crate::coordination::session::Session;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::service::feed::Feed;
use crate::service::to_json;

/// How long a choice outlasts a command that was killed.
const TTL: Duration = Duration::from_secs(10);

/// How long a standby gets to notice a choice.
const NOTICE_TIME: Duration = Duration::from_secs(20);

/// How long the service gets to move.
const MOVE_TIME: Duration = Duration::from_mins(5);

fn has_run_service(root: &Root) -> bool {
    root.stamp(MARKER).or(root.stamp(PROOF)).is_some()
}

/// Whether any files in this directory are a user's, and not an earlier state of the service's.
pub(super) fn needs_choice(root: &Root) -> bool {
    !has_run_service(root) && root.stamp(FOLLOWS).or(root.stamp(OUTDATED)).is_none()
}

/// Records that a service is being added to this directory, or withdraws that. The marks of an earlier service then no
/// longer show whose files these are. This blocks.
///
/// # Errors
/// Fails if the directory does not exist or cannot be written.
pub fn mark_added(dir: &Path, is_added: bool) -> Result<()> {
    let root = Root::open(dir)?;
    match is_added && !needs_choice(&root) {
        true => create(&root, ADDED),
        false => root.remove_mark(ADDED),
    }
}

/// Lets the copy replace this directory's files at the next takeover.
pub(super) fn follow_copy(dir: &Path) -> Result<()> {
    let root = Root::open(dir)?;
    [KEEP, ADDED, STORED]
        .iter()
        .try_for_each(|mark| root.remove_mark(mark))?;
    create(&root, FOLLOWS)
}

/// A choice of files that has been checked, and has changed nothing yet.
#[derive(Debug)]
pub struct PlannedChoice {
    /// The decision.
    pub choice: Choice,
    /// The standby's files.
    pub own: OwnFiles,
    /// The machine that stored the copy, its size, and its latest modification time in milliseconds since 1970.
    pub copy: Option<(String, u64, u64)>,
    kv: Kv,
    service: String,
}

impl PlannedChoice {
    /// Plans to use the files of `machine`, or else the copy.
    ///
    /// # Errors
    /// [`Error::Refused`] if the choice could not take effect now, and the errors of [`Kv::get`].
    pub async fn new(
        cluster: &Cluster,
        service: &str,
        machine: &str,
        wants_own: bool,
    ) -> Result<PlannedChoice> {
        let kv = cluster.kv();
        let planned = plan_choice(&kv.known_service(service).await?, machine, wants_own);
        let (choice, own) = planned.map_err(|why| refused(service, &why))?;
        let copy = download(service)?.fetch(cluster, |_| false).await?;
        let copy = copy.map(|it| {
            (
                it.head.writer.machine,
                it.manifest.size(),
                it.manifest.modified_ms(),
            )
        });
        Ok(PlannedChoice {
            choice,
            own,
            copy,
            kv,
            service: service.to_owned(),
        })
    }

    /// Carries the choice out. Returns the report of the move, if there was one: the program may fail on its new files.
    ///
    /// # Errors
    /// [`Error::Refused`] if the choice was withdrawn without effect, and the errors of [`Kv::propose`].
    pub async fn carry_out(&self) -> Result<Option<OrderReport>> {
        let (kv, service, Choice { machine, keeps_own }) = (&self.kv, &*self.service, &self.choice);
        // The operator may have taken a while to confirm.
        let view = kv.known_service(service).await?;
        let (choice, _) =
            plan_choice(&view, machine, *keeps_own).map_err(|why| refused(service, &why))?;
        let session = Session::begin(kv, kv.ttl_or_longer(TTL)).await?;
        let key = ServiceKey::Choice.of(service);
        let is_absent = [Condition::equal(key.clone(), Target::Created(0))];
        let put = Action::put_with(key.clone(), to_json(&choice), Some(session.lease()));
        if choice != self.choice || !kv.act(is_absent, [put]).await?.succeeded {
            return Err(refused(
                service,
                "has been given another choice: see `mqraft status`, and try again",
            ));
        }
        let report = self.await_standby().await;
        // Either the standby has deleted the key, or this does.
        let is_pending = [Condition::equal(
            key.clone(),
            Target::Lease(session.lease()),
        )];
        let withdrawal = kv
            .act(is_pending, [Action::Delete(KeyRange::Key(key))])
            .await;
        let may_have_expired = !session.is_alive();
        // A lease that cannot be revoked expires.
        let _ = session.end().await;
        let is_withdrawn = withdrawal
            .map_err(|_| Error::Unknown(session.ttl()))?
            .succeeded;
        let target = view.order().0.target.clone().filter(|_| is_withdrawn);
        if *keeps_own && kv.known_service(service).await?.order().0.target != target {
            kv.amend_order(service, |order| order.target.clone_from(&target))
                .await?;
        }
        if is_withdrawn {
            let why = report?.map_or_else(
                || format!("got no answer from {machine}: see that machine's log"),
                |it| it.text,
            );
            return Err(refused(service, &why));
        }
        if may_have_expired {
            return Err(Error::Unknown(session.ttl()));
        }
        Ok(report.ok().flatten())
    }

    /// Waits for the standby to notice the choice, and moves the service there if its files were chosen.
    async fn await_standby(&self) -> Result<Option<OrderReport>> {
        let (service, Choice { machine, keeps_own }) = (&self.service, &self.choice);
        let waits = |view: ServiceView| view.own_files(machine).is_some_and(|it| it.awaits_choice);
        let mut feed = Feed::open(&self.kv, Some(service)).await?;
        let noticed = timeout(NOTICE_TIME, async {
            while waits(feed.keys.view(service)) {
                feed.changed().await?;
            }
            Ok::<(), Error>(())
        });
        if noticed.await.ok().transpose()?.is_none() || !keeps_own {
            return Ok(None);
        }
        let order = Order::Move {
            service: service.clone(),
            to: Some(machine.clone()),
        };
        let mut moved = self.kv.order(order).await?;
        timeout(MOVE_TIME, moved.settled())
            .await
            .unwrap_or(Ok(()))?;
        Ok(moved.reports().first().cloned())
    }
}

fn refused(service: &str, why: &str) -> Error {
    Error::Refused(format!(
        "no files were changed, because service {service:?} {why}"
    ))
}
