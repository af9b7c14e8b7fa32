//! The topic filters of a consumer's session. MQTT has no way to ask the broker for them, so the cluster records them.

use replica::{Action, Transaction};
use tokio::time::timeout;

use super::consumer::Consumer;
use super::{Output, copies, filter};

#[derive(Default)]
pub(super) struct RecordedFilters {
    /// The filters of the session, separated by NUL, or `None` if it is not known to exist.
    record: Option<String>,
    /// Whether the cluster's key has to be written.
    pub(super) is_outdated: bool,
    /// Whether the broker's retained copy has to be written.
    is_copy_outdated: bool,
}

impl RecordedFilters {
    pub(super) async fn load(&mut self, consumer: &Consumer) {
        if let Ok(record) = consumer.node.get_str(&consumer.key()).await {
            let is_missing = record.is_none();
            self.record = record.or(self.record.take());
            self.is_outdated = is_missing || self.list() != self.wanted(consumer);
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
        for old in &dropped {
            if !consumer.filters.iter().any(|new| filter::covers(new, old)) {
                consumer.warn(&format!(
                    "this node lacks the filter {old:?} of the last leader, so it unsubscribes and those messages are lost; \
                     unless you have removed that filter, run the same version on all nodes"
                ));
            }
        }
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
