//! The topic filters of a consumer's session. MQTT has no way to ask the broker for them, so the cluster records them.

use std::time::Duration;

use mqtt::{Event, Publisher, Qos};
use replica::{Action, Transaction};
use tokio::time::timeout;

use super::consumer::Consumer;
use super::filter;
use crate::brokers::setup::plain_session;
use crate::error::Error;

/// How long the broker may take for the retained record of filters, and the same in commit times.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);
const RECORD_COMMITS: u32 = 4;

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
            self.is_outdated = record != Some(consumer.filters.join("\0"));
            self.is_copy_outdated = self.is_outdated;
            self.record = record.or(self.record.take());
        }
    }

    /// Whether some leader has had a session before.
    pub(super) fn exist(&self) -> bool {
        self.record.is_some()
    }

    /// Updates the retained copy. A cluster of `elect` that was formed anew has lost the key, and learns from the old copy.
    pub(super) async fn swap_copy(&mut self, consumer: &Consumer) {
        if std::mem::take(&mut self.is_copy_outdated) {
            let retained = consumer
                .swap_retained_record(consumer.filters.join("\0"))
                .await;
            self.record = self.record.take().or(retained);
        }
    }

    /// The filters that only another version of the program had.
    pub(super) fn dropped(&self, consumer: &Consumer) -> Vec<String> {
        let recorded = self
            .record
            .iter()
            .flat_map(|it| it.split('\0').map(str::to_owned));
        recorded
            .filter(|it| mqtt::is_topic_filter(it) && !consumer.filters.contains(it))
            .collect()
    }

    /// Unsubscribes from the dropped filters, and records the present ones.
    pub(super) async fn replace(&mut self, consumer: &Consumer, publisher: &Publisher) {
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
        let kv = consumer.node.kv();
        if timeout(kv.timeout(), publisher.flushed()).await.is_ok() {
            let filters = self.record.insert(consumer.filters.join("\0"));
            let put = Action::put(consumer.key(), filters.clone());
            if let Err(error) = kv.transact(Transaction::of([put])).await {
                consumer.warn_rarely("record", || {
                    format!("cannot record its filters until it next connects: {error}")
                });
            }
        }
    }
}

impl Consumer {
    /// Replaces the broker's retained copy of the filters, and returns the old one. The copy outlives a cluster of `elect`.
    ///
    /// It is optional, and uses a connection of its own, because the broker may forbid the topic by hanging up.
    pub(super) async fn swap_retained_record(&self, record: String) -> Option<String> {
        let (messaging, limit) = (
            self.node.messaging(),
            RECORD_TIMEOUT.max(RECORD_COMMITS * self.node.kv().commit_time()),
        );
        let (options, id) = (
            messaging.endpoint().options().await.ok()?,
            messaging.endpoint().client_id().ok()?,
        );
        let topics = [format!(
            "{}/consumers/{}",
            self.node.topic_root(),
            self.client_id()
        )];
        let connecting = plain_session(options, move |_| id.clone(), &topics, limit, Error::Closed);
        let (publisher, mut events) = connecting.await.ok()?;
        publisher
            .publish(&*topics[0], record.into(), Qos::AtLeastOnce, true)
            .ok()?;
        // Either the old copy comes first, or the echo of the new one.
        let first = timeout(limit, async {
            loop {
                match events.next().await? {
                    Event::Message(it) => {
                        return it
                            .retained
                            .then(|| String::from_utf8_lossy(&it.payload).into_owned());
                    }
                    Event::PublishRefused { .. } | Event::Disconnected { .. } => return None,
                    _ => {}
                }
            }
        });
        let old = first.await.ok().flatten();
        publisher.disconnect().await;
        old
    }
}
