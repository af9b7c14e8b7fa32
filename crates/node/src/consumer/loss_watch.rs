//! Notices, logs and records the messages that a consumer loses.
//!
//! A gap in Mosquitto's packet ids shows only when the next message arrives. So after a burst the consumer sends itself a
//! *marker*, an empty message on a topic that every node may use.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{Incoming, Publisher, Qos};
use raft::Time;
use replica::consumer::{LossCounter, Losses};
use replica::{Action, Transaction};

use super::consume::Consumer;
use super::copies;
use crate::clock;
use crate::kv::Kv;
use crate::messaging::filter;
use crate::node::work_monitor::wall_clock;

/// This many messages without a pause may have filled the broker's queue.
const BURST: u32 = 10;

/// The least time between two records, and the same in commit times. An overloaded consumer must not get much slower.
const SAVE_GAP: Duration = Duration::from_secs(1);
const SAVE_COMMITS: u32 = 20;

/// The least time between two warnings while the consumer is busy.
const WARNING_GAP: Duration = Duration::from_secs(10);

const MAX_FORMER_FILTERS: usize = 64;

pub(super) struct LossWatch<'a> {
    consumer: &'a Consumer,
    losses: Losses,
    counter: LossCounter,
    is_v5: bool,
    /// The topic of the last message that had a packet id.
    last_topic: String,
    /// For how many subscriptions that message has come.
    deliveries: usize,
    /// The filters that this leader has dropped. For a moment the session had them beside the present ones.
    dropped_filters: Vec<String>,
    /// Missing packet ids, which count once the broker is known to number messages in sequence.
    missing: u64,
    /// Missing ids that the buffer may lack too, and how many messages it has supplied during this merge.
    doubtful: u64,
    filled_in: u64,
    /// Dropped messages that no warning has mentioned yet.
    unlogged: u64,
    /// The messages since the last pause.
    burst: u32,
    is_unsaved: bool,
    save_at: Time,
    warn_at: Time,
}

impl<'a> LossWatch<'a> {
    pub(super) fn new(consumer: &'a Consumer) -> LossWatch<'a> {
        LossWatch {
            consumer,
            losses: Losses::default(),
            counter: LossCounter::default(),
            is_v5: false,
            last_topic: String::new(),
            deliveries: 1,
            dropped_filters: Vec::new(),
            missing: 0,
            doubtful: 0,
            filled_in: 0,
            unlogged: 0,
            burst: 0,
            is_unsaved: false,
            save_at: Time(0),
            warn_at: Time(0),
        }
    }

    /// Continues from the record of earlier leaders.
    pub(super) async fn load(&mut self) {
        let record = self
            .consumer
            .node
            .get(self.consumer.subkey("losses"))
            .await
            .ok()
            .flatten();
        let losses = record.and_then(|it| serde_json::from_slice::<Losses>(&it).ok());
        if let Some(losses) = losses.filter(|it| !self.is_unsaved || it.total > self.losses.total) {
            self.losses = losses;
        }
        self.show();
    }

    pub(super) fn on_connected(&mut self, publisher: &Publisher) {
        self.is_v5 = publisher.is_v5();
        self.on_merge_ended();
        match publisher.is_resumed() {
            true => self.counter.on_resumed(),
            false => self.counter = LossCounter::default(),
        }
        // The queue may have been full while no node led.
        self.burst = BURST - 1;
    }

    /// Other leaders may acknowledge messages before this node leads again.
    pub(super) fn on_lead_ended(&mut self) {
        (self.counter, self.dropped_filters) = Default::default();
    }

    pub(super) fn on_filters_dropped(&mut self, filters: Vec<String>) {
        for filter in filters
            .into_iter()
            .filter(|it| !self.dropped_filters.contains(it))
            .collect::<Vec<_>>()
        {
            if !self
                .consumer
                .filters
                .iter()
                .any(|new| filter::covers(new, &filter))
            {
                self.consumer.warn(&format!(
                    "this node lacks the filter {filter:?} of the last leader, so it unsubscribes and those messages are lost; \
                     unless you have removed that filter, run the same version on all nodes"
                ));
            }
            let former = &mut self.losses.former_filters;
            former.retain(|it| *it != filter);
            former.insert(0, filter.clone());
            former.truncate(MAX_FORMER_FILTERS);
            self.dropped_filters.push(filter);
            self.is_unsaved = true;
        }
    }

    /// Records the session's `former` filters if they overlap, and returns the last list that did.
    pub(super) fn former_overlap(&mut self, former: Vec<String>, is_changing: bool) -> &[String] {
        if is_changing && copies::has_overlap(&former) {
            (self.losses.former_overlap, self.is_unsaved) = (former, true);
        }
        &self.losses.former_overlap
    }

    pub(super) fn is_of_former_filter(&self, topic: &str) -> bool {
        let mut former = self
            .dropped_filters
            .iter()
            .chain(&self.losses.former_filters);
        former.any(|it| filter::matches(it, topic))
    }

    /// The last message has come for this many subscriptions, which is at least 1.
    pub(super) fn on_deliveries(&mut self, count: usize) {
        self.deliveries = count;
    }

    /// Returns whether the broker has dropped messages before this one.
    pub(super) fn on_message(
        &mut self,
        topic: &str,
        packet_id: Option<u16>,
        is_redelivered: bool,
    ) -> bool {
        let Some(id) = packet_id else { return false };
        let before = self.missing;
        self.burst = self.burst.saturating_add(1);
        let missing = self
            .counter
            .on_message(id, is_redelivered, &mut self.losses);
        if missing > 0 {
            // Mosquitto also skips an id for each copy that it withholds: with MQTT 3.1.1, and after a restart.
            let copies = if self.is_v5 { self.deliveries - 1 } else { 0 };
            let skipped = self.further_matches().saturating_sub(copies);
            self.missing += missing.saturating_sub(skipped as u64);
        }
        topic.clone_into(&mut self.last_topic);
        self.missing > before && self.consumer.traits().keeps_ids.get() != Some(&false)
    }

    /// The buffer fills the last gap. Unless it `is_complete`, the end of the merge shows how many messages are lost.
    pub(super) fn on_gap_filled(&mut self, is_complete: bool) {
        self.doubtful += std::mem::take(&mut self.missing) * u64::from(!is_complete);
        // The record of the gap keeps a successor from counting it.
        self.is_unsaved = true;
    }

    /// The buffer has supplied a message that the session lacks.
    pub(super) fn on_filled_in(&mut self, message: &Incoming) {
        // Each filter that matches has taken a packet id, unless the broker sends one message for all.
        let filters = self.consumer.filters.iter();
        let matching = filters
            .filter(|it| filter::matches(it, &message.topic))
            .count();
        self.filled_in += (matching / message.subscription_ids.len().max(1)).max(1) as u64;
    }

    /// The session lacks a mark, which is no loss.
    pub(super) fn on_missing_mark(&mut self) {
        self.filled_in += 1;
    }

    pub(super) fn on_merge_ended(&mut self) {
        self.missing += self.doubtful.saturating_sub(self.filled_in);
        (self.doubtful, self.filled_in) = (0, 0);
    }

    /// How many filters beyond the first match the last message.
    fn further_matches(&self) -> usize {
        let filters = self.consumer.filters.iter().chain(&self.dropped_filters);
        filters
            .filter(|it| filter::matches(it, &self.last_topic))
            .skip(1)
            .count()
    }

    /// Adds a loss that the caller logs. `count` is 0 if the number of messages is unknown.
    pub(super) fn add(&mut self, count: u64) {
        self.losses.add(count, wall_clock());
        self.consumer.update(|it| it.listening_since = clock::now());
        self.is_unsaved = true;
        self.show();
    }

    /// A listener has heard messages that the session has not had, although its packet ids show no gap.
    pub(super) fn on_missed(&mut self, count: u32) {
        // Other brokers may deliver a message before a mark to one client, and after it to another.
        if self.consumer.traits().shows_drops.get() == Some(&true) {
            self.add(count.into());
            self.consumer.warn(&format!(
                "messages with QoS 0 were lost ({count} now): the broker dropped them because this node did not read them in time; \
                 publish with QoS 1, or raise Mosquitto's max_queued_messages"
            ));
        }
    }

    /// Shows for a while that messages may have been counted twice.
    pub(super) fn doubt_count(&mut self) {
        self.losses.doubt_count(wall_clock());
        self.is_unsaved = true;
        self.show();
    }

    pub(super) fn on_dead_letter(&mut self) {
        self.losses.dead_letters += 1;
        self.is_unsaved = true;
        self.show();
    }

    pub(super) fn on_expired(&mut self, count: usize) {
        if count > 0 {
            self.losses.expired += count as u64;
            self.is_unsaved = true;
            self.show();
            self.consumer.warn_rarely("expired", || {
                "skipped messages that had expired while they waited for the handler".to_owned()
            });
        }
    }

    /// No message has come for a while. Sends a marker if a burst has ended.
    pub(super) fn on_pause(&mut self, publisher: &Publisher) {
        let traits = self.consumer.traits();
        // The tests use the same topic.
        if traits.is_testing()
            || traits.keeps_ids.get() != Some(&true)
            || std::mem::take(&mut self.burst) < BURST
        {
            return;
        }
        self.request_marker(publisher);
    }

    /// Sends a marker, after subscribing to its topic if that is needed.
    pub(super) fn request_marker(&self, publisher: &Publisher) {
        let topic = &self.consumer.own_topic;
        match self.consumer.matches(topic) {
            true => self.send_marker(publisher),
            false => drop(publisher.subscribe([(topic.clone(), Qos::AtLeastOnce)])),
        }
    }

    pub(super) fn send_marker(&self, publisher: &Publisher) {
        // Without a marker, the next message shows the gap.
        let _ = publisher.publish(
            &*self.consumer.own_topic,
            Bytes::new(),
            Qos::AtLeastOnce,
            false,
        );
    }

    /// Logs and records new losses. While the consumer `is_busy`, it does so only now and then.
    pub(super) async fn report(&mut self, kv: impl FnOnce() -> Kv, is_busy: bool) {
        if self.missing > 0 && self.consumer.traits().keeps_ids.get() == Some(&true) {
            let dropped = std::mem::take(&mut self.missing);
            self.unlogged += dropped;
            self.add(dropped);
        }
        let is_due = |at| !is_busy || clock::now() >= at;
        if self.unlogged > 0 && is_due(self.warn_at) {
            self.warn_at = clock::now() + WARNING_GAP;
            self.consumer.warn(&format!(
                "messages were lost ({} now, {} in all): the broker dropped them because its queue was full, or they expired there; \
                 raise Mosquitto's max_queued_messages and max_queued_bytes, or make the handler faster",
                std::mem::take(&mut self.unlogged),
                self.losses.total
            ));
        }
        if self.is_unsaved && is_due(self.save_at) {
            Box::pin(self.save(kv())).await;
        }
    }

    async fn save(&mut self, kv: Kv) {
        let record = serde_json::to_vec(&self.losses).expect("losses are plain data");
        let put = Action::put(self.consumer.subkey("losses"), record);
        self.is_unsaved = kv.transact(Transaction::of([put])).await.is_err();
        self.save_at = clock::now() + SAVE_GAP.max(SAVE_COMMITS * kv.commit_time());
    }

    fn show(&self) {
        let until = clock::now() + self.losses.shown_for(wall_clock());
        let doubted_until = clock::now() + self.losses.doubted_for(wall_clock());
        self.consumer.update(|it| {
            it.doubted_until = doubted_until;
            (it.lost, it.loss_shown_until) = (self.losses.total, until);
            (it.dead_letters, it.expired) = (self.losses.dead_letters, self.losses.expired);
        });
    }
}
