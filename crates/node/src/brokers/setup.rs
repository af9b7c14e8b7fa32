//! The common start of nodes, clients and observers: checked names, random bytes, sessions.

use std::time::Duration;

use mqtt::{Event, Events, Publisher, Qos};
use replica::{LinkSession, Name, SessionPlan};

use crate::brokers::client_id::ClientId;
use crate::error::{Error, Result};
use crate::timeout::deadline_in;

/// Parses a name. `what` is the kind of name, for the error message.
pub fn checked(what: &'static str, text: &str) -> Result<Name> {
    Name::new(text).map_err(|source| Error::Name {
        what,
        name: text.to_owned(),
        source,
    })
}

/// A session of a node or an observer. `client_id` is the one that the user gave, if any.
pub(crate) fn session(
    plan: &SessionPlan,
    client_id: Option<&ClientId>,
    session: LinkSession,
    subscriptions: Vec<(String, Qos)>,
) -> mqtt::SessionSetup {
    let will = plan.will(session);
    mqtt::SessionSetup {
        client_id: match client_id {
            Some(id) => id.of(session.link),
            None => plan.client_id(session),
        },
        will: Some(mqtt::Will {
            topic: will.topic,
            payload: will.payload,
            qos: Qos::AtLeastOnce,
            retain: true,
        }),
        subscriptions,
    }
}

/// Opens a session without a will, and waits until it is up. `late` is the error if the broker has not even refused it
/// within `timeout`.
pub async fn plain_session(
    options: mqtt::Options,
    client_id: impl Fn(u64) -> String + Send + 'static,
    filters: &[String],
    timeout: Duration,
    late: Error,
) -> Result<(Publisher, Events)> {
    let subscriptions = subscriptions(filters, Qos::AtLeastOnce);
    let (publisher, mut events) = mqtt::connect(options, move |epoch| {
        mqtt::SessionSetup::without_will(client_id(epoch.0), subscriptions.clone())
    })?;
    let (deadline, mut last) = (deadline_in(timeout), late);
    loop {
        match tokio::time::timeout_at(deadline, events.next()).await {
            Ok(Some(Event::Connected { .. })) => return Ok((publisher, events)),
            Ok(Some(Event::Disconnected { reason, .. })) if reason.is_permanent() => {
                return Err(Error::Connect(reason));
            }
            Ok(Some(Event::Disconnected { reason, .. })) => last = Error::Connect(reason),
            Ok(Some(_)) => {}
            Ok(None) => return Err(Error::Closed),
            Err(_) => return Err(last),
        }
    }
}

/// The same QoS for each of these filters.
pub fn subscriptions(filters: &[String], qos: Qos) -> Vec<(String, Qos)> {
    filters.iter().map(|filter| (filter.clone(), qos)).collect()
}

/// The subscriptions of a node. Only statuses need QoS 1: a busy broker drops QoS 0 first, and a will is sent only once.
pub(crate) fn node_subscriptions(plan: &SessionPlan) -> Vec<(String, Qos)> {
    let [broadcasts, own, statuses, roll, own_roll] = plan.subscriptions();
    vec![
        (broadcasts, Qos::AtMostOnce),
        (own, Qos::AtMostOnce),
        (statuses, Qos::AtLeastOnce),
        (roll, Qos::AtMostOnce),
        (own_roll, Qos::AtMostOnce),
    ]
}

/// Bytes that cannot be guessed, except in a simulation, where they follow from its seed.
pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    #[cfg(feature = "testing")]
    if let Some(simulation) = mqtt::rt::Simulation::current() {
        simulation.rng().fill(&mut bytes);
        return Ok(bytes);
    }
    getrandom::fill(&mut bytes).map_err(Error::Random)?;
    Ok(bytes)
}
