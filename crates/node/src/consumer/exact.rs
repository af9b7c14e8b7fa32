//! Commits a handler's writes together with the identity of its messages.
//!
//! `crates/replica/src/consumer/receipts.rs` has the rule and its reasons.

use std::time::Duration;

use mqtt::Events;
use replica::consumer::{Receipt, Receipts, Report};
use replica::{Action, KeyRange, RangeRequest, Transaction};

use super::Output;
use super::consume::Consumer;
use super::loss_watch::LossWatch;
use super::retained::SideConnection;
use super::window::Call;
use crate::brokers::setup::random;
use crate::error::messaging::MessagingError;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::messaging::PublishOptions;
use crate::messaging::traits::trial;

/// The key of the receipt, and the end of the stamp's topic.
const RECEIPT: &str = "receipt";
pub(super) const STAMP: &str = "-stamp";

/// How often to ask the broker before going on without an exact count. It may forbid a topic by staying silent.
const TRIES: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// After this many conflicts in a row, a commit checks only the keys that it overwrites. A key that changes all the time
/// would otherwise stop a handler that only reads it or adds to it.
const MAX_CONFLICTS: u32 = 3;

/// The state of one connection.
#[derive(Default)]
pub(super) struct Exact {
    pub(super) receipts: Receipts,
    /// Whether the broker's packet ids identify messages, and it allows the stamp.
    is_trusted: bool,
    /// How many commits in a row have failed because of another writer.
    conflicts: u32,
}

impl Exact {
    /// Reads the receipt of the last commit.
    pub(super) async fn load(consumer: &Consumer, kv: &Kv) -> Result<Receipt> {
        // Unlike a read, this waits for a commit of the last connection whose outcome is unknown.
        let barrier = Action::get(KeyRange::Key(consumer.key().into()));
        kv.transact(Transaction::of([barrier])).await?;
        let key = KeyRange::Key(consumer.subkey(RECEIPT).into());
        let record = kv
            .range_as_leader(RangeRequest::all(key))
            .await?
            .pairs
            .pop();
        let receipt = record.and_then(|it| serde_json::from_slice(&it.value).ok());
        Ok(receipt.unwrap_or_default())
    }

    /// Finds out which messages have been committed. Call this before subscribing.
    pub(super) async fn resume(
        consumer: &Consumer,
        out: &Output,
        events: &Events,
        losses: &mut LossWatch<'_>,
        (receipt, side): (Receipt, Option<SideConnection>),
    ) -> Result<Exact> {
        let reading = read_stamp(consumer, out, &receipt, side);
        let (stamp, ()) = tokio::try_join!(reading, round_trip(consumer, out))?;
        let reports = receipt.reports.clone();
        let mut exact = Exact {
            receipts: Receipts::resume(receipt, stamp.as_deref().ok()),
            is_trusted: stamp.is_ok(),
            conflicts: 0,
        };
        if let Err(obstacle) = stamp {
            // A receipt shows that the stamp has worked before, so the failure is probably a passing one.
            if obstacle == Obstacle::NoAnswer && exact.receipts.is_unsure() {
                return Err(MessagingError::Interrupted.into());
            }
            consumer.warn_rarely("exact", || obstacle.warning(consumer));
        }
        if exact.is_trusted && exact.receipts.is_unsure() {
            losses.add(0);
            losses.doubt_count();
            consumer.warn(
                "the broker or the cluster has gone back to an older state, so messages may be lost or counted twice; \
                 stop Mosquitto in an orderly way, or lower its autosave_interval",
            );
        }
        if (!exact.is_trusted || !events.has_message()) && exact.receipts.has_expired(None) {
            let mut retired = exact.receipts.retire();
            // A standby that is cut off learns from them that it has missed commits.
            if let Some(retired) = &mut retired {
                retired.reports = reports;
            }
            store_receipt(consumer, out, retired).await?;
        }
        consumer.update(|it| it.is_inexact = !exact.is_trusted);
        Ok(exact)
    }

    pub(super) async fn delete_receipt(&mut self, consumer: &Consumer, out: &Output) -> Result<()> {
        round_trip(consumer, out).await?;
        store_receipt(consumer, out, None).await?;
        self.receipts = Receipts::default();
        Ok(())
    }

    /// Retains a new stamp behind the PUBACKs of all earlier messages, and returns it.
    pub(super) async fn stamp(&self, consumer: &Consumer, out: &Output) -> Result<Option<u64>> {
        if !self.is_trusted {
            return Ok(None);
        }
        let stamp = u64::from_be_bytes(random()?);
        settled(out).await?;
        let retain = PublishOptions::default().retain(true);
        out.publish_with(consumer.topic(STAMP), self.receipts.retained(stamp), retain)
            .await?;
        Ok(Some(stamp))
    }

    /// Commits the handler's `changes`, once the broker has accepted its publishes and the stamp.
    ///
    /// Returns false if another writer has changed a key that the handler has read.
    pub(super) async fn commit(
        &mut self,
        consumer: &Consumer,
        out: &Output,
        mut changes: Transaction,
        call: &Call,
        (messages, reports): (Vec<(u16, u32)>, Vec<Report>),
    ) -> Result<bool> {
        settled(out).await?;
        let is_divisible = call.count > 1;
        let mut receipt = (call.stamp)
            .filter(|_| !(messages.is_empty() && reports.is_empty()))
            .map(|it| self.receipts.receipt(it, messages));
        if let Some(receipt) = &mut receipt {
            receipt.reports = reports;
        }
        let record = receipt
            .iter()
            .map(|it| serde_json::to_vec(it).expect("a receipt is plain data"));
        changes
            .then
            .extend(record.map(|it| Action::put(consumer.subkey(RECEIPT), it)));
        if self.conflicts >= MAX_CONFLICTS || !is_divisible && changes.check_size().is_err() {
            check_only_overwritten(&mut changes);
        }
        if !changes.then.is_empty() && !out.kv().transact(changes).await?.succeeded {
            self.conflicts = self.conflicts.saturating_add(1);
            return Ok(false);
        }
        self.conflicts = 0;
        if let Some(receipt) = receipt {
            self.receipts.on_committed(&receipt);
        }
        Ok(true)
    }
}

/// Keeps the conditions without which another writer's change would be lost. The other reads were current when they were made.
fn check_only_overwritten(changes: &mut Transaction) {
    changes.conditions.retain(|condition| {
        changes.then.iter().any(|action| match action {
            Action::Put { key, .. } => *key == condition.key,
            Action::Delete(range) => range.contains(&condition.key),
            _ => false,
        })
    });
}

/// Replaces or deletes the receipt. The broker must have all PUBACKs first.
async fn store_receipt(consumer: &Consumer, out: &Output, receipt: Option<Receipt>) -> Result<()> {
    let key = consumer.subkey(RECEIPT);
    let action = match receipt {
        Some(it) => Action::put(
            key,
            serde_json::to_vec(&it).expect("a receipt is plain data"),
        ),
        None => Action::Delete(KeyRange::Key(key.into())),
    };
    out.kv().transact(Transaction::of([action])).await.map(drop)
}

/// Why a count cannot be exact on a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    ReusesIds,
    RetainsNothing,
    NoAnswer,
}

impl Obstacle {
    fn warning(self, consumer: &Consumer) -> String {
        let remedy = match self {
            Obstacle::ReusesIds => {
                "that needs a broker which keeps a session's packet ids, such as Mosquitto"
                    .to_owned()
            }
            Obstacle::RetainsNothing => {
                "that needs retained messages (Mosquitto: retain_available true)".to_owned()
            }
            Obstacle::NoAnswer => format!(
                "allow the nodes further connections, and to read and write {}",
                consumer.topic(STAMP)
            ),
        };
        format!(
            "it cannot recognise repeated messages on this broker, so it cannot count exactly; {remedy}"
        )
    }
}

/// Returns the broker's stamp, which is empty if it has none.
async fn read_stamp(
    consumer: &Consumer,
    out: &Output,
    receipt: &Receipt,
    mut side: Option<SideConnection>,
) -> Result<std::result::Result<String, Obstacle>> {
    let trial = trial(&consumer.endpoint, consumer.own_topic.clone())
        .await
        .ok_or(Error::Closed)?;
    for _ in 0..TRIES {
        if consumer.broker_retains_nothing() {
            return Ok(Err(Obstacle::RetainsNothing));
        }
        let stamp = (consumer.swap_retained_on(side.take(), consumer.topic(STAMP), None)).await;
        // Only a broker that has passed the test gets a stamp, so a new process need not wait for its own test.
        let has_passed = Receipts::resume(receipt.clone(), stamp.as_deref()).is_confirmed();
        let keeps_ids = match consumer.traits().keeps_ids.get() {
            None if has_passed => Some(true),
            _ => consumer.traits().test_ids(&trial).await,
        };
        match (keeps_ids, stamp) {
            (Some(true), Some(stamp)) => return Ok(Ok(stamp)),
            (Some(false), _) => return Ok(Err(Obstacle::ReusesIds)),
            _ => tokio::time::sleep(RETRY_PAUSE).await,
        }
        if !out.is_active() {
            return Err(MessagingError::Interrupted.into());
        }
    }
    Ok(Err(Obstacle::NoAnswer))
}

/// Waits until the broker has accepted all publishes so far.
pub(super) async fn settled(out: &Output) -> Result<()> {
    let is_settled = out.publisher().settled().await && out.is_active();
    is_settled.ok_or(MessagingError::Interrupted.into())
}

/// Waits until the broker has processed all that was sent, and all that it sent before has arrived.
pub(super) async fn round_trip(consumer: &Consumer, out: &Output) -> Result<()> {
    settled(out).await?;
    out.publisher()
        .unsubscribe_inherited(vec![consumer.topic(STAMP)]);
    let is_answered = out.publisher().flushed_unless_ended().await;
    is_answered.ok_or(MessagingError::Interrupted.into())
}
