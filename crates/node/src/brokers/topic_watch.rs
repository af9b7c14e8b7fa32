//! Whether messages keep arriving on a topic, told apart from whether the broker is there.

use std::fmt;
use std::time::Duration;

use mqtt::{Event, Qos, SessionSetup};
use replica::{Link, LinkSession};
use tokio::time::timeout;

use crate::brokers::connection::Mqtt;
use crate::brokers::links::Links;
use crate::brokers::setup::random;
use crate::error::{Error, Result};

/// How long a broker may take to confirm that it is there.
const PATIENCE: Duration = Duration::from_secs(5);

/// A session with each broker that listens to one topic filter, to see that a program keeps publishing.
///
/// ```no_run
/// use std::time::Duration;
/// use raft_over_mqtt::Mqtt;
/// use raft_over_mqtt::__private::{Heard, TopicWatch};
///
/// # async fn example() -> raft_over_mqtt::Result<()> {
/// let mut watch = TopicWatch::connect(Mqtt::new("mqtt://127.0.0.1")?, "plant/+/state").await?;
/// while watch.listen(Duration::from_secs(30)).await != Heard::Silence {}
/// println!("the broker is there, and nothing is published");
/// # Ok(())
/// # }
/// ```
pub struct TopicWatch {
    links: Links,
    filter: String,
    /// The brokers over which a message has come. Once there is one, silence at the others says nothing.
    carriers: Vec<Link>,
}

/// What [`TopicWatch::listen`] found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// A message was published. One that the broker had retained does not count.
    Message,
    /// None was, and the broker was there all the time.
    Silence,
    /// The broker refuses the subscription, for this reason.
    Refused(String),
    /// Nothing is known, because the broker is away for this reason.
    NoBroker(String),
}

impl fmt::Debug for TopicWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicWatch")
            .field("filter", &self.filter)
            .finish_non_exhaustive()
    }
}

impl TopicWatch {
    /// Whether this is a topic, or a filter with `+` and `#`.
    pub fn is_filter(filter: &str) -> bool {
        mqtt::is_topic_filter(filter)
    }

    /// Begins the sessions, beside those that this process has, and does not wait for them.
    ///
    /// # Errors
    /// [`Error::Refused`] for what is no topic filter, and where a broker would end the user's other session for
    /// this one; otherwise when the options cannot be used.
    pub async fn connect(mqtt: Mqtt, filter: &str) -> Result<TopicWatch> {
        if !TopicWatch::is_filter(filter) {
            return Err(Error::Refused(format!("{filter:?} is no topic filter")));
        }
        let mqtt = mqtt.needing_broker()?;
        for options in &mqtt.brokers {
            if options.has_login() && mqtt::takes_username_as_client_id(options).await == Some(true)
            {
                return Err(Error::Refused(format!(
                    "{} allows a user one session (use_username_as_clientid), and listening to a topic takes another",
                    options.broker
                )));
            }
        }
        let mqtt = mqtt.beside()?;
        let (given, drawn) = (mqtt.client_id.clone(), u64::from_be_bytes(random()?));
        let links = Links::connect(mqtt, move |LinkSession { link, epoch }| {
            let id = match &given {
                Some(id) => id.of(link),
                None => format!("check-{drawn:016x}-{}-{epoch}", link.place()),
            };
            SessionSetup::without_will(id, Vec::new())
        })?;
        Ok(TopicWatch {
            links,
            filter: filter.to_owned(),
            carriers: Vec::new(),
        })
    }

    /// Waits for a message, for `span` at most. Before it reports silence it has the broker confirm the
    /// subscription: a broker that hangs, or a cable that is cut, is silent too.
    pub async fn listen(&mut self, span: Duration) -> Heard {
        if let Ok(heard) = timeout(span, self.next(false)).await {
            return heard;
        }
        let up = self
            .links
            .publishers()
            .filter(|(_, one)| one.epoch().is_some());
        let up: Vec<Link> = up.map(|(link, _)| link).collect();
        up.into_iter().for_each(|link| self.subscribe(link));
        let asked = tokio::time::Instant::now();
        match timeout(PATIENCE, self.next(true)).await {
            // The publisher may be waiting for the same broker.
            Ok(Heard::Silence) if asked.elapsed() > span => {
                Heard::NoBroker("the broker answers late".to_owned())
            }
            Ok(heard) => heard,
            Err(_) => Heard::NoBroker("the broker does not answer".to_owned()),
        }
    }

    /// The next event that says something; an answer to a subscription does if it was `asked` for. Safe to cancel.
    async fn next(&mut self, asked: bool) -> Heard {
        loop {
            let Some((link, event)) = self.links.next().await else {
                return std::future::pending().await;
            };
            match event {
                Event::Connected { .. } => self.subscribe(link),
                Event::Message(message) if !message.retained => {
                    if !self.carriers.contains(&link) {
                        self.carriers.push(link);
                    }
                    return Heard::Message;
                }
                _ if !self.matters(link) => {}
                Event::Subscribed { .. } if asked => return Heard::Silence,
                Event::SubscribeRefused { detail, .. } if asked => return Heard::Refused(detail),
                Event::Disconnected { reason, .. } if !self.has_broker_beside(link) => {
                    return Heard::NoBroker(reason.to_string());
                }
                _ => {}
            }
        }
    }

    fn matters(&self, link: Link) -> bool {
        self.carriers.is_empty() || self.carriers.contains(&link)
    }

    fn has_broker_beside(&self, lost: Link) -> bool {
        let mut all = self.links.publishers();
        all.any(|(link, one)| link != lost && self.matters(link) && one.epoch().is_some())
    }

    fn subscribe(&self, link: Link) {
        for (_, publisher) in self.links.publishers().filter(|(one, _)| *one == link) {
            // The filter is checked, and the only one.
            let _ = publisher.subscribe([(self.filter.clone(), Qos::AtMostOnce)]);
        }
    }
}
