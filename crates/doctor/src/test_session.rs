//! One MQTT session of the examination. It does not come back: that it ended is what was to be known.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{
    Answer, DisconnectReason, Event, Events, Incoming, Options, PublishError, Publisher, Qos,
    SessionSetup, Will,
};
use raft_over_mqtt::{Error, Result};
use tokio::time::{Instant, timeout_at};

/// The pause after a session's end, longer than any examination. Where a user has one session, one that came back
/// would end its successor.
const NEVER: Duration = Duration::from_hours(7 * 24);

pub(super) struct TestSession {
    publisher: Publisher,
    events: Events,
}

/// An event of a session.
pub(super) enum News {
    Message(Incoming),
    /// The broker said that it does not take what was published there.
    Refused {
        topic: String,
        answer: Answer,
    },
    /// The session has ended.
    Ended(DisconnectReason),
    /// Nothing before the deadline.
    Silence,
}

impl TestSession {
    /// Opens a session: one attempt. The outer error is of the options, the inner one the broker's.
    pub(super) async fn open(
        mut options: Options,
        client_id: String,
        will: Option<Will>,
        filters: &[String],
    ) -> Result<std::result::Result<TestSession, DisconnectReason>> {
        (options.backoff_min, options.backoff_max) = (NEVER, NEVER);
        // Each message arrives with the QoS that it was sent with, so that the two can be compared.
        let subscriptions = raft_over_mqtt::__private::subscriptions(filters, Qos::AtLeastOnce);
        let (publisher, mut events) = mqtt::connect(options, move |_| SessionSetup {
            client_id: client_id.clone(),
            will: will.clone(),
            subscriptions: subscriptions.clone(),
        })?;
        // It retains on the status of a node that does not run, and on no other topic.
        let publisher = publisher.repeating_while(|| true);
        loop {
            match events.next().await {
                Some(Event::Connected { .. }) => return Ok(Ok(TestSession { publisher, events })),
                Some(Event::Disconnected { reason, .. }) => return Ok(Err(reason)),
                Some(_) => {}
                None => return Err(Error::Closed),
            }
        }
    }

    /// Whether the broker has an address of this machine.
    pub(super) fn is_broker_local(&self) -> bool {
        self.publisher.is_broker_local()
    }

    pub(super) fn say(
        &self,
        topic: &str,
        payload: Bytes,
        qos: Qos,
        retain: bool,
    ) -> std::result::Result<(), PublishError> {
        self.publisher.publish(topic, payload, qos, retain)
    }

    /// Subscribes, also to a topic that is subscribed already. What is refused shows in that nothing comes.
    pub(super) fn subscribe(&self, topic: &str) {
        let _ = self
            .publisher
            .subscribe([(topic.to_owned(), Qos::AtMostOnce)]);
    }

    /// Subscribes to each topic as soon as the one before is granted, as a node reads flags. Returns all messages until
    /// each topic's retained one has come; `None` if one does not.
    pub(super) async fn read(
        &mut self,
        topics: &[String],
        until: Instant,
    ) -> Option<Vec<Incoming>> {
        let (mut to_ask, mut messages) = (topics.iter(), Vec::<Incoming>::new());
        let mut awaited = to_ask.next().inspect(|topic| self.subscribe(topic));
        loop {
            let is_answered = |topic: &String| {
                let mut answers = messages.iter().filter(|message| message.retained);
                answers.any(|answer| answer.topic == *topic)
            };
            if awaited.is_none() && topics.iter().all(is_answered) {
                return Some(messages);
            }
            match timeout_at(until, self.events.next()).await.ok()?? {
                Event::Message(message) => messages.push(message),
                Event::Subscribed { filter } if awaited == Some(&filter) => {
                    awaited = to_ask.next().inspect(|topic| self.subscribe(topic));
                }
                Event::SubscribeRefused { .. } | Event::Disconnected { .. } => return None,
                _ => {}
            }
        }
    }

    /// The largest packet that the broker takes, as far as it has said.
    pub(super) fn max_packet(&self) -> usize {
        self.publisher.max_packet()
    }

    pub(super) async fn hear(&mut self, until: Instant) -> News {
        loop {
            match timeout_at(until, self.events.next()).await {
                Ok(Some(Event::Message(message))) => return News::Message(message),
                Ok(Some(Event::PublishRefused { topic, answer })) => {
                    return News::Refused {
                        topic: topic.to_string(),
                        answer,
                    };
                }
                Ok(Some(Event::Disconnected { reason, .. })) => return News::Ended(reason),
                Ok(Some(_)) => {}
                Ok(None) => {
                    return News::Ended(DisconnectReason::ClosedByBroker { detail: None });
                }
                Err(_) => return News::Silence,
            }
        }
    }

    /// Publishes at QoS 0 and waits for it to come back; how long that took.
    pub(super) async fn echo(
        &mut self,
        topic: &str,
        payload: Bytes,
        patience: Duration,
    ) -> std::result::Result<Option<Duration>, Lost> {
        let since = Instant::now();
        match self.say(topic, payload.clone(), Qos::AtMostOnce, false) {
            Ok(()) => {}
            Err(PublishError::TooLarge { .. }) => return Err(Lost::TooLarge),
            Err(_) => return Err(Lost::Ended),
        }
        loop {
            match self.hear(since + patience).await {
                News::Message(message) if message.topic == topic && message.payload == payload => {
                    return Ok(Some(since.elapsed()));
                }
                News::Message(_) | News::Refused { .. } => {}
                News::Ended(_) => return Err(Lost::Ended),
                News::Silence => return Ok(None),
            }
        }
    }

    /// Ends the session as a node does that is shut down; what was said is acknowledged first.
    pub(super) async fn close(&self) {
        self.publisher.disconnect().await;
    }
}

/// Why something was not even tried to the end.
pub(super) enum Lost {
    /// The session has ended.
    Ended,
    /// The broker had said that it takes no packets of this size.
    TooLarge,
}

#[cfg(test)]
mod tests {
    use mqtt::broker::EmbeddedBroker;

    use super::*;

    #[tokio::test]
    async fn a_session_that_was_taken_over_leaves_its_successor_alone() {
        let broker = EmbeddedBroker::start().await.expect("a broker");
        let options = Options::new(broker.url().parse().expect("a URL"));
        let open = async || {
            let opened = TestSession::open(options.clone(), "gw-1".to_owned(), None, &[]).await;
            opened.expect("valid options").expect("a session")
        };
        let mut first = open().await;
        let mut second = open().await;
        let end = first.hear(Instant::now() + Duration::from_secs(30)).await;
        assert!(matches!(end, News::Ended(DisconnectReason::TakenOver)));
        // Nothing but time tells that the first does not come back.
        let news = second.hear(Instant::now() + 10 * options.backoff_min).await;
        assert!(matches!(news, News::Silence));
    }
}
