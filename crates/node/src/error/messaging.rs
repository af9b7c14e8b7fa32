//! The errors of publishing, subscribing and consuming.

use std::time::Duration;

use crate::error::ErrorKind;

/// The most bytes that may wait for the broker.
pub(crate) const MAX_QUEUED_BYTES: usize = 128 << 20;

/// The details of [`Error::Messaging`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessagingError {
    /// A topic, a filter or a setting is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The message exceeds the limit that the broker has announced.
    #[error("a message of {size} bytes exceeds the broker's limit of {max}")]
    TooLarge {
        /// The size of the packet.
        size: usize,
        /// The broker's limit.
        max: usize,
    },
    /// The broker refused a message or a subscription.
    #[error("the broker refused {topic:?}: {reason}; check its access list and its limits")]
    Refused {
        /// The topic or topic filter.
        topic: String,
        /// The broker's reason.
        reason: String,
    },
    /// The broker kept disconnecting or stayed silent instead of acknowledging the message on this topic.
    #[error(
        "the broker did not acknowledge the message on {0:?}, and may or may not have it: check its access list and its limits"
    )]
    Unacknowledged(String),
    /// The broker allows no connection beside the cluster's.
    #[error(
        "messaging needs a connection of its own, but {0} allows only one for each user: turn off Mosquitto's use_username_as_clientid, and do not limit the node to one session"
    )]
    OneConnection(String),
    /// A consumer has lost its connection or the lead. Its handler may return this error without counting as failed.
    #[error(
        "the message was not published: the consumer has lost its connection or the lead, or the handler has ended"
    )]
    Interrupted,
    /// A call of a consumer's handler took longer than [`ConsumeOptions::timeout`](crate::messaging::ConsumeOptions::timeout).
    #[error("the handler did not finish within its timeout of {0:?}")]
    HandlerTimedOut(Duration),
    /// A consumer's handler cannot take its messages now. See [`Output::not_now`](crate::messaging::Output::not_now).
    #[error(transparent)]
    NotNow(NotNow),
    /// Publishes of 128 MiB are waiting for the broker. They stay queued, and this one was not added.
    #[error(
        "the queue of messages that wait for the broker has reached its limit of {} MiB, so further publishes fail: await each call, or give it a timeout",
        MAX_QUEUED_BYTES >> 20
    )]
    QueueFull,
}

/// The error of [`Output::not_now`](crate::messaging::Output::not_now).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not now: {0}")]
pub struct NotNow(pub(crate) String);

impl MessagingError {
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::TooLarge { .. } => ErrorKind::TooLarge,
            Self::Refused { .. } | Self::OneConnection(_) => ErrorKind::Refused,
            Self::Unacknowledged(_) | Self::HandlerTimedOut(_) => ErrorKind::Unknown,
            Self::Interrupted => ErrorKind::Broker,
            Self::QueueFull => ErrorKind::Busy,
            Self::NotNow(_) => ErrorKind::NotYet,
        }
    }
}
