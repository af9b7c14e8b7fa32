//! Runs a `replica::Observer`, which only announces its presence.
//!
//! Observers are for large fleets: nodes that all hold the state receive messages in the order of the square of their
//! number.

use std::time::Duration;

use mqtt::{Event, Events, Publisher, Qos, rt};
use replica::{KeyRing, LinkSession, ObserverInput, Tags};
use tokio::task::JoinHandle;

use crate::boxed::boxed;
use crate::brokers::connection::Mqtt;
use crate::brokers::setup::{self, checked, random, subscriptions};
use crate::clock;
use crate::error::Result;

/// Thousands of observers may come at once: a broker that is busy with the others is not down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A process that only announces its presence. It has no vote, no state and no disk.
///
/// Use it for fleets of thousands, where full nodes would cost too much. It appears among the
/// [`AgreedMembers`](crate::presence::AgreedMembers) until it is dropped or its process dies. If several brokers are given, it
/// uses only the first.
///
/// ```no_run
/// use raft_over_mqtt::{Mqtt, presence::Observer};
///
/// # fn example() -> raft_over_mqtt::Result<()> {
/// let mqtt = Mqtt::new("mqtt://127.0.0.1:1883")?;
/// let tags = [("site".to_owned(), "north".to_owned())];
/// let sensor = Observer::start(mqtt, "raft", "plant-a", "sensor-17", None, tags)?;
/// # drop(sensor);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Observer {
    task: JoinHandle<()>,
}

impl Observer {
    /// Starts an observer on the current tokio runtime. It connects in the background, and retries until it succeeds.
    ///
    /// `name` must be unique: of two processes with the same name, the first stays. All nodes see the `tags`. Passing
    /// `None` for `keys` is allowed only with a broker on this machine.
    ///
    /// # Errors
    /// Fails if an argument is invalid.
    pub fn start(
        mqtt: Mqtt,
        prefix: &str,
        cluster: &str,
        name: &str,
        keys: impl Into<KeyRing>,
        tags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Observer> {
        let tags = tags.into_iter().collect();
        Observer::starting(mqtt, prefix, [cluster, name], keys.into(), tags)
    }

    fn starting(
        mqtt: Mqtt,
        prefix: &str,
        [cluster, name]: [&str; 2],
        ring: KeyRing,
        tags: Vec<(String, String)>,
    ) -> Result<Observer> {
        let (cluster, name) = (checked("cluster", cluster)?, checked("node id", name)?);
        mqtt.check_keys(&ring)?;
        let mqtt = mqtt.needing_broker()?;
        let tags = Tags::new(tags)?;
        let observer = replica::Observer::new(prefix, &cluster, name, ring, tags, random()?)?;
        let (plan, filters) = (observer.session_plan(), observer.subscriptions());
        let client_id = mqtt.client_id.clone();
        let mut options = mqtt.heard_on(&plan.own_topic()).first();
        options.connect_timeout = options.connect_timeout.max(CONNECT_TIMEOUT);
        let (publisher, events) = mqtt::connect(options, move |epoch| {
            let session = LinkSession::first(epoch.0);
            let subscriptions = subscriptions(&filters, Qos::AtMostOnce);
            setup::session(&plan, client_id.as_ref(), session, subscriptions)
        })?;
        let task = rt::spawn(boxed(run(
            observer,
            publisher.repeating_while(|| true),
            events,
        )));
        Ok(Observer { task })
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(mut observer: replica::Observer, publisher: Publisher, mut events: Events) {
    loop {
        let deadline = observer.next_deadline();
        let timer = clock::wait_until(deadline);
        let input = tokio::select! {
            event = events.next() => match event {
                None => return,
                Some(Event::Connected { epoch }) => ObserverInput::Connected { epoch: epoch.0 },
                Some(Event::Disconnected { .. }) => ObserverInput::Disconnected,
                Some(Event::Message(message)) => ObserverInput::Received {
                    topic: message.topic,
                    payload: message.payload,
                },
                Some(_) => ObserverInput::Tick,
            },
            () = timer => ObserverInput::Tick,
        };
        for publish in observer.step([input], clock::now()) {
            let qos = match publish.retain {
                true => Qos::AtLeastOnce,
                false => Qos::AtMostOnce,
            };
            // If this fails, the next session publishes the status again.
            let _ = publisher.publish(publish.topic, publish.payload, qos, publish.retain);
        }
    }
}
