//! The options of a consumer.

use std::time::Duration;

use crate::error::messaging::MessagingError;
use crate::messaging::message::check_topic;

/// The largest batch, and the largest whose receipt fits into a transaction.
const MAX_BATCH: usize = 8_192;
const MAX_EXACT_BATCH: usize = 1_000;

/// The options of [`RaftNode::consume_with`](crate::RaftNode::consume_with) and
/// [`RaftNode::consume_batches`](crate::RaftNode::consume_batches). Use the same on every node.
#[derive(Clone, Debug)]
#[must_use]
pub struct ConsumeOptions {
    pub(super) batch: Option<usize>,
    pub(super) batch_wait: Duration,
    pub(super) is_exact: bool,
    pub(super) timeout: Option<Duration>,
    pub(super) dead_letter: Option<(String, u32)>,
    pub(super) retained: bool,
    pub(super) retain_as_published: bool,
    pub(super) availability: Option<String>,
    pub(super) standbys_listen: bool,
    pub(crate) never_blocks: bool,
}

impl Default for ConsumeOptions {
    fn default() -> ConsumeOptions {
        ConsumeOptions {
            batch: None,
            batch_wait: Duration::ZERO,
            is_exact: false,
            timeout: None,
            dead_letter: None,
            retained: false,
            retain_as_published: false,
            availability: None,
            standbys_listen: true,
            never_blocks: false,
        }
    }
}

impl ConsumeOptions {
    /// Sets the most messages in one call of [`consume_batches`](crate::RaftNode::consume_batches). The default is 100,
    /// and the maximum 8,192, or 1,000 with [`exactly_once`](Self::exactly_once).
    ///
    /// A batch that exceeds the [`timeout`](Self::timeout), or the size of a commit or of a publish, is split and tried
    /// again. That is no failure of the handler.
    ///
    /// With MQTT 3.1.1 the broker limits a batch too, Mosquitto by `max_inflight_messages`.
    pub fn batch(mut self, limit: usize) -> ConsumeOptions {
        self.batch = Some(limit);
        self
    }

    /// Lets a batch that is not full wait for further messages, until its oldest has waited this long. The default is zero.
    ///
    /// A message with an expiry waits for at most half of it. If the broker limits the batch, each one waits the full time.
    pub fn batch_wait(mut self, time: Duration) -> ConsumeOptions {
        self.batch_wait = time;
        self
    }

    /// Applies the handler's writes through [`Output::kv`](crate::messaging::Output::kv) exactly once for each message.
    ///
    /// The writes of one call are committed in one transaction when it has succeeded, together with the identity of its
    /// messages, which a successor then skips. Until then only the handler sees them, with the revision 0. One call can
    /// put, delete, add to, or compare and swap 126 keys.
    ///
    /// Reads cost no round trip. If another writer changes a key that the handler has read or added to, the handler runs
    /// again. Its publishes and other effects always happen at least once.
    ///
    /// In three cases the handler runs again only for the keys that it also puts or deletes: for the keys of a list, after
    /// three such repeats in a row, and if one message reads more than 128 keys. Each read was still current when it was
    /// made, and no write is lost.
    ///
    /// This needs a broker that keeps a session's packet ids and retained messages, and was tested on Mosquitto 2.0 and
    /// 2.1. In these cases the consumer warns, its verdict is not ok, and it may count a message again with
    /// [`redelivered`](crate::messaging::Message::redelivered) set:
    ///
    /// - The broker fails the consumer's test of that.
    /// - The broker has crashed and restored an older file, or Mosquitto has restarted with its SQLite plugin.
    /// - With MQTT 3.1.1, two filters overlap, and the broker sends a copy for each. That includes an old and a new
    ///   filter during a rollout.
    ///
    /// **A message that was published twice counts twice,** without a mark or a warning. A publisher with QoS 1 does
    /// that if it misses the broker's acknowledgement. Messages from [`retained`](Self::retained) count once for each
    /// leader. After the broker has dropped almost a multiple of 65,535 messages in a row, one batch of identical
    /// messages can be mistaken for a repeat.
    pub fn exactly_once(mut self, is_on: bool) -> ConsumeOptions {
        self.is_exact = is_on;
        self
    }

    /// Limits each call of the handler. A call that takes longer is cancelled. A batch is then split, and a single
    /// message counts as failed.
    ///
    /// The time in which the handler waits for the cluster or the broker, through its [`Output`](crate::messaging::Output), does
    /// not count.
    ///
    /// By default a handler may wait for ever, and is only reported as stuck after the node's
    /// [`stall_timeout`](crate::NodeBuilder::stall_timeout). A handler that blocks its thread fails only when it returns.
    pub fn timeout(mut self, timeout: Duration) -> ConsumeOptions {
        self.timeout = Some(timeout);
        self
    }

    /// Retries a message that fails, and after so many `attempts` publishes it on `topic` and goes on.
    ///
    /// Errors, timeouts, refused publishes and crashes all count, on whichever node, but [not now](crate::messaging::Output::not_now)
    /// does not. The pause between attempts doubles from 250 ms to 4 s. A failed batch is retried whole and then by
    /// halves, and only a call with one message is an attempt. The first crash or refused publish may go uncounted. A
    /// process that keeps crashing for another reason can turn good messages into dead letters.
    ///
    /// After two dead letters in a row, or 8 s of attempts at one message, the fault may be in this node. If another is
    /// online, this one [backs off](crate::RaftNode::try_lead), and the verdict is not ok meanwhile.
    ///
    /// The consumer still fails if the broker forbids its connection, a filter or the dead-letter topic.
    ///
    /// The dead letter is a JSON object:
    ///
    /// | field | contents |
    /// |---|---|
    /// | `topic`, `payload` | The message. A payload that is not UTF-8 is in `payload_base64` instead. |
    /// | `properties` | Those of `response_topic`, `correlation_data_base64`, `content_type`, `expiry_seconds` and `user_properties` that it has. |
    /// | `cause` | The last error in the format `{:#}`, in which `anyhow` and `eyre` show the whole chain of causes. |
    /// | `attempts`, `consumer`, `node` | How often the message was tried, and who gave it up. |
    /// | `shortened`, `payload_bytes` | `true` and the payload's full size, if the letter was cut to fit the broker's limit, or a consumer's of 16 MiB. |
    /// | `generation` | 2 if the message was itself a dead letter. If such a letter fails in turn, it is dropped and counts as lost. |
    ///
    /// With MQTT 3.1.1, Mosquitto drops a letter above its `message_size_limit` without telling. Use `max_packet_size` there.
    pub fn dead_letter(mut self, topic: impl Into<String>, attempts: u32) -> ConsumeOptions {
        self.dead_letter = Some((topic.into(), attempts));
        self
    }

    /// Passes the broker's retained messages to the handler first, each time that the consumer begins on a node.
    ///
    /// [`Message::retained`](crate::messaging::Message::retained) is set on these messages. The backlog follows, and may contain older ones.
    pub fn retained(mut self, is_on: bool) -> ConsumeOptions {
        self.retained = is_on;
        self
    }

    /// Sets [`Message::retained`](crate::messaging::Message::retained) if the publisher has set that flag. This needs MQTT 5.
    pub fn retain_as_published(mut self, is_on: bool) -> ConsumeOptions {
        self.retain_as_published = is_on;
        self
    }

    /// Retains `online` on this topic while the consumer runs on some node, and `offline` otherwise.
    ///
    /// The topic reads `offline` between one leader's connection and the next. After a crash of the broker, its value
    /// may be wrong until a node leads.
    pub fn availability(mut self, topic: impl Into<String>) -> ConsumeOptions {
        self.availability = Some(topic.into());
        self
    }

    /// Sets whether the leader and two standbys subscribe to the messages beside the session. The default is true.
    ///
    /// Turn it off on a metered link. Each message then goes only to the leader, and only once. But a failover loses the
    /// messages with QoS 0, and a backlog those that exceed the broker's queue.
    pub fn standbys_listen(mut self, is_on: bool) -> ConsumeOptions {
        self.standbys_listen = is_on;
        self
    }

    pub(super) fn limit(&self) -> usize {
        self.batch.unwrap_or(1)
    }

    /// The topics on which the consumer itself publishes.
    pub(super) fn own_topics(&self) -> impl Iterator<Item = &String> {
        self.dead_letter
            .iter()
            .map(|(topic, _)| topic)
            .chain(&self.availability)
    }

    pub(super) fn check(&self) -> Result<(), MessagingError> {
        let max = if self.is_exact {
            MAX_EXACT_BATCH
        } else {
            MAX_BATCH
        };
        let mistake = if !(1..=max).contains(&self.limit()) {
            format!(
                "a batch of this consumer has 1 to {max} messages, not {}",
                self.limit()
            )
        } else if self.timeout == Some(Duration::ZERO) {
            "a consumer's timeout must be longer than zero".to_owned()
        } else if matches!(self.dead_letter, Some((_, 0))) {
            "a message needs at least one attempt before it goes to the dead-letter topic"
                .to_owned()
        } else {
            return self.own_topics().try_for_each(|it| check_topic(it));
        };
        Err(MessagingError::Invalid(mistake))
    }
}
