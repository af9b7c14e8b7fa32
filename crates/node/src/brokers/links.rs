//! A session with each broker at once: what is published goes out in all of them, what arrives in
//! any is taken, and none waits for another.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use mqtt::{Event, Events, LimitSource, PublishError, Publisher, Qos, SessionSetup};
use replica::{Link, LinkSession};

use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};

/// The sessions of one process.
pub(crate) struct Links {
    links: Vec<One>,
    /// Where to look first for what has arrived: no broker's flood keeps another's messages waiting.
    turn: usize,
}

struct One {
    link: Link,
    publisher: Publisher,
    /// For topics on which no other process publishes: what is retained there is sent until the broker has it.
    own: Publisher,
    background: Publisher,
    events: Events,
}

impl Links {
    /// Starts a session with each broker. `setup` is asked for at each CONNECT.
    pub(crate) fn connect(
        mqtt: Mqtt,
        setup: impl Fn(LinkSession) -> SessionSetup + Clone + Send + 'static,
    ) -> Result<Links> {
        let brokers = mqtt.brokers.len();
        let mut links = Links {
            links: Vec::new(),
            turn: 0,
        };
        for (place, options) in mqtt.brokers.into_iter().enumerate() {
            let link = Link::new(place).ok_or(Error::TooManyBrokers(brokers))?;
            links.add(link, options, setup.clone())?;
        }
        Ok(links)
    }

    /// Starts one more session.
    pub(crate) fn add(
        &mut self,
        link: Link,
        options: mqtt::Options,
        setup: impl Fn(LinkSession) -> SessionSetup + Send + 'static,
    ) -> Result<()> {
        let (publisher, events) = mqtt::connect(options, move |epoch| {
            setup(LinkSession {
                link,
                epoch: epoch.0,
            })
        })?;
        self.links.push(One {
            link,
            own: publisher.repeating_while(|| true),
            background: publisher.in_background(),
            publisher,
            events,
        });
        Ok(())
    }

    /// From now on, what is retained on topics that all nodes share is sent again while the broker refuses it and `leads`
    /// says yes. Otherwise a copy could replace the message of the next leader.
    pub(crate) fn repeat_while(
        &mut self,
        leads: impl Fn() -> bool + Clone + Send + Sync + 'static,
    ) {
        for one in &mut self.links {
            one.publisher = one.publisher.repeating_while(leads.clone());
        }
    }

    /// Each of the sessions, with what publishes in it.
    pub(crate) fn publishers(&self) -> impl Iterator<Item = (Link, &Publisher)> {
        self.links.iter().map(|one| (one.link, &one.publisher))
    }

    /// The next event of any session; `None` once one of them has ended for good. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<(Link, Event)> {
        match self.links.as_mut_slice() {
            [] => return std::future::pending().await,
            [only] => return Some((only.link, only.events.next().await?)),
            _ => {}
        }
        self.turn = (self.turn + 1) % self.links.len();
        let first = self.turn;
        let waits = self.links.iter_mut().map(|one| {
            let wait: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(one.events.next());
            (one.link, wait)
        });
        let mut waits: Vec<_> = waits.collect();
        waits.rotate_left(first);
        let (link, event) = poll_fn(|context| {
            let ready =
                waits
                    .iter_mut()
                    .find_map(|(link, wait)| match wait.as_mut().poll(context) {
                        Poll::Ready(event) => Some((*link, event)),
                        Poll::Pending => None,
                    });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        Some((link, event?))
    }

    /// The next event if one is there already.
    pub(crate) fn try_next(&mut self) -> Option<(Link, Event)> {
        for _ in 0..self.links.len() {
            self.turn = (self.turn + 1) % self.links.len();
            let one = &mut self.links[self.turn];
            if let Some(event) = one.events.try_next() {
                return Some((one.link, event));
            }
        }
        None
    }

    /// The largest packet that all brokers take which there is a session with; `None` without any.
    pub(crate) fn max_packet(&self) -> Option<usize> {
        let publishers = self.links.iter().map(|one| &one.publisher);
        let up = publishers.filter(|publisher| publisher.epoch().is_some());
        up.map(Publisher::max_packet).min()
    }

    /// Publishes in every session that is up.
    ///
    /// # Errors
    /// When no session took it: what the first said that is up, or that none is.
    pub(crate) fn publish(
        &self,
        topic: impl Into<Arc<str>>,
        payload: &Bytes,
        qos: Qos,
        retain: bool,
    ) -> std::result::Result<(), PublishError> {
        self.publish_by(|one| &one.publisher, topic.into(), payload, qos, retain)
    }

    /// Publishes a message that no other message is to wait for.
    ///
    /// # Errors
    /// As [`Links::publish`].
    pub(crate) fn publish_in_background(
        &self,
        topic: impl Into<Arc<str>>,
        payload: &Bytes,
    ) -> std::result::Result<(), PublishError> {
        let (topic, qos) = (topic.into(), Qos::AtMostOnce);
        self.publish_by(|one| &one.background, topic, payload, qos, false)
    }

    /// How many messages wait in the background, and how many bytes, in the session where that is least: no broker
    /// waits for another.
    pub(crate) fn backlog(&self) -> (usize, usize) {
        let up = self.links.iter().map(|one| &one.background);
        let up = up.filter(|publisher| publisher.epoch().is_some());
        let least = up.map(Publisher::backlog).min_by_key(|(_, bytes)| *bytes);
        least.unwrap_or_default()
    }

    /// See [`Publisher::expect_load`].
    pub(crate) fn expect_load(&self, is_patient: bool, read_pause: Duration) {
        for one in &self.links {
            one.publisher.expect_load(is_patient, read_pause);
        }
    }

    /// The last round trip to the quickest broker that there is a session with. That to this machine's node counts
    /// only without any, since it says nothing of the way to the others.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        let up = self
            .publishers()
            .filter(|(_, publisher)| publisher.epoch().is_some());
        let measured = up.filter_map(|(link, it)| Some((link.is_direct(), it.round_trip()?)));
        measured.min().map(|(_, took)| took)
    }

    fn publish_by(
        &self,
        publisher: impl Fn(&One) -> &Publisher,
        topic: Arc<str>,
        payload: &Bytes,
        qos: Qos,
        retain: bool,
    ) -> std::result::Result<(), PublishError> {
        let mut outcome = Err(PublishError::Disconnected);
        for one in &self.links {
            let (topic, payload) = (Arc::clone(&topic), payload.clone());
            match publisher(one).publish(topic, payload, qos, retain) {
                Ok(()) => outcome = Ok(()),
                Err(PublishError::Disconnected) => {}
                Err(error) if outcome == Err(PublishError::Disconnected) => outcome = Err(error),
                Err(_) => {}
            }
        }
        outcome
    }

    /// Publishes in the session with one broker, on a topic of this process alone.
    ///
    /// # Errors
    /// When it did not take it.
    pub(crate) fn publish_over(
        &self,
        link: Link,
        topic: impl Into<Arc<str>>,
        payload: Bytes,
        qos: Qos,
        retain: bool,
    ) -> std::result::Result<(), PublishError> {
        let one = self.links.get(link.place());
        let one = one.ok_or(PublishError::Disconnected)?;
        one.own.publish(topic, payload, qos, retain)
    }

    /// Subscribes to a topic in each session, also if it is subscribed already: the brokers send what they retain.
    pub(crate) fn subscribe(&self, topic: &str) {
        for one in &self.links {
            // Its caller asks again if no answer comes.
            let _ = one
                .publisher
                .subscribe([(topic.to_owned(), Qos::AtMostOnce)]);
        }
    }

    /// Ends all sessions; see [`Publisher::disconnect`].
    pub(crate) async fn disconnect(&self) {
        let mut ends: Vec<_> = self
            .links
            .iter()
            .map(|one| Box::pin(one.publisher.disconnect()))
            .collect();
        poll_fn(|context| {
            ends.retain_mut(|end| end.as_mut().poll(context).is_pending());
            match ends.is_empty() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
    }
}

/// The sessions that are up, and the brokers that refused us for good.
#[derive(Default)]
pub(crate) struct Reached {
    up: Vec<Link>,
    refused: Vec<Link>,
    /// There was a session with one of them.
    ever: bool,
}

impl Reached {
    /// A session is up. True if it is the only one.
    pub(crate) fn connected(&mut self, link: Link) -> bool {
        self.ever = true;
        self.refused.retain(|other| *other != link);
        if !self.up.contains(&link) {
            self.up.push(link);
        }
        self.up.len() == 1
    }

    /// There is no session with it (any more). True if there was one.
    pub(crate) fn disconnected(&mut self, link: Link, for_good: bool) -> bool {
        let count = self.up.len();
        self.up.retain(|other| *other != link);
        if for_good && !self.refused.contains(&link) {
            self.refused.push(link);
        }
        self.up.len() < count
    }

    pub(crate) fn is_up(&self, link: Link) -> bool {
        self.up.contains(&link)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.up.is_empty()
    }

    /// Whether it is of no use to go on: each of so many brokers refused us for good, and none ever
    /// took us. Once it has worked, what is wrong now may be mended there.
    pub(crate) fn is_hopeless(&self, brokers: usize) -> bool {
        !self.ever && self.refused.len() == brokers
    }
}

/// The log message for a packet limit that a broker did not announce.
pub(crate) fn told_limit(max: usize, source: LimitSource) -> Option<String> {
    let LimitSource::Learned { size } = source else {
        return None;
    };
    Some(format!(
        "closed the connection when a packet of {size} bytes came: from now on they have at most {max}. \
         Raise its limit on packets (rumqttd: max_payload_size), or have it announce one"
    ))
}
