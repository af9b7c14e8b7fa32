//! The topic filters of a consumer's session. MQTT has no way to ask the broker for them, so the cluster records them.

use replica::{Action, Transaction};
use tokio::time::timeout;

use super::consume::Consumer;
use super::{Output, copies};
use crate::error::Result;
use crate::kv::Kv;
use crate::messaging::filter;

#[derive(Default)]
pub(super) struct RecordedFilters {
    /// The filters of the session, separated by NUL, or `None` if it is not known to exist.
    record: Option<String>,
    /// The broker's copy from before this node first led, if it has a filter that ours replace.
    early_copy: Option<String>,
    /// Whether the cluster had no record when the connection began.
    pub(super) was_missing: bool,
    /// Whether the cluster's key has to be written.
    pub(super) is_outdated: bool,
    /// Whether the broker's retained copy has to be written.
    is_copy_outdated: bool,
}

impl RecordedFilters {
    /// Reads the broker's copy while the node waits for the lead. A new cluster has no record, and must know the former
    /// filters before it subscribes to a wider one.
    pub(super) async fn read_ahead(&mut self, consumer: &Consumer) {
        let ours = &consumer.filters;
        let is_replaced = |old: &str| {
            !ours.iter().any(|it| it == old) && ours.iter().any(|it| filter::overlap(it, old))
        };
        let copy = consumer.swap_retained(consumer.topic(""), None).await;
        self.early_copy = copy.filter(|it| !it.is_empty() && it.split('\0').any(is_replaced));
    }

    /// Reads the record, and adds any new filters to it before they are subscribed. The next leader could not remove them
    /// otherwise, if this one fails.
    pub(super) async fn prepare(&mut self, consumer: &Consumer, kv: &Kv) -> Result<()> {
        self.load(consumer).await;
        self.was_missing = !self.exist();
        self.record = self.record.take().or(self.early_copy.take());
        if self.was_missing && copies::has_overlap(&consumer.filters) {
            // Their identifiers depend on their recorded order.
            let copy = consumer.swap_retained(consumer.topic(""), None).await;
            self.record = copy.filter(|it| !it.is_empty());
        }
        let (mut all, wanted) = (self.list(), self.wanted(consumer));
        let new = Vec::from_iter(wanted.into_iter().filter(|it| !all.contains(it)));
        if self.exist() && !new.is_empty() {
            // The empty item keeps the record from looking current.
            all.extend(new.into_iter().chain([String::new()]));
            kv.transact(Transaction::of([Action::put(
                consumer.key(),
                all.join("\0"),
            )]))
            .await?;
        }
        Ok(())
    }

    async fn load(&mut self, consumer: &Consumer) {
        if let Ok(record) = consumer.node.get_str(&consumer.key()).await {
            self.record = record.clone().or(self.record.take());
            self.is_outdated = record != Some(self.wanted(consumer).join("\0"));
            self.is_copy_outdated = self.is_outdated;
        }
    }

    /// The consumer's filters, in the order in which they are subscribed and recorded.
    pub(super) fn wanted(&self, consumer: &Consumer) -> Vec<String> {
        copies::by_age(&consumer.filters, &self.list())
    }

    /// Whether some leader has had a session before.
    pub(super) fn exist(&self) -> bool {
        self.record.is_some()
    }

    /// Whether the last leader has subscribed to the same filters.
    pub(super) fn are_current(&self) -> bool {
        self.exist() && !self.is_outdated
    }

    /// Updates the retained copy. A cluster of `elect` that was formed anew has lost the key, and learns from the old copy.
    pub(super) async fn swap_copy(&mut self, consumer: &Consumer) {
        if !std::mem::take(&mut self.is_copy_outdated) {
            return;
        }
        let (topic, filters) = (consumer.topic(""), self.wanted(consumer).join("\0"));
        if self.exist() {
            return consumer.retain_in_background(topic, filters);
        }
        let retained = consumer.swap_retained(topic, Some(filters)).await;
        self.record = retained.filter(|it| !it.is_empty());
    }

    pub(super) fn list(&self) -> Vec<String> {
        let recorded = self.record.iter().flat_map(|it| it.split('\0'));
        let valid = recorded.filter(|it| mqtt::is_topic_filter(it));
        valid.map(str::to_owned).collect()
    }

    /// The filters that only another version of the program had.
    pub(super) fn dropped(&self, consumer: &Consumer) -> Vec<String> {
        let mut recorded = self.list();
        recorded.retain(|it| !consumer.filters.contains(it));
        recorded
    }

    /// Unsubscribes from the dropped filters, and records the present ones.
    pub(super) async fn replace(&mut self, consumer: &Consumer, out: &Output) {
        let (publisher, kv) = (out.publisher(), out.kv());
        let dropped = self.dropped(consumer);
        publisher.unsubscribe_inherited(dropped);
        if timeout(kv.timeout(), publisher.flushed()).await.is_ok() {
            let filters = self.wanted(consumer).join("\0");
            let filters = self.record.insert(filters);
            let put = Action::put(consumer.key(), filters.clone());
            if let Err(error) = kv.transact(Transaction::of([put])).await {
                consumer.warn_rarely("record", || {
                    format!("cannot record its filters until it next connects: {error}")
                });
            }
        }
    }
}
