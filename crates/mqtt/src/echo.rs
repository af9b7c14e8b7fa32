//! Whether a broker carries dots in topics.
//!
//! It is tried before a session, with [`crate::Options::test_topic`]: what is published there has to come
//! back under the same topic. Dots are encoded only if the broker refuses or changes that topic and brings
//! the encoded one back, so neither a slow broker nor an access list changes a topic.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::encoding::{CODES, Encoding};
use crate::link::SessionSetup;
use crate::negotiation::Objection;
use crate::options::Qos;
use crate::reason::DisconnectReason;
use crate::session::{Attempt, BrokerConnection, OpenError};

/// How long a test message may take to come back, unless opening its session took longer.
const ECHO_TIMEOUT: Duration = Duration::from_secs(1);

impl Encoding {
    /// The same session with its topics as the broker is to see them.
    pub(crate) fn encode_setup(&self, mut setup: SessionSetup) -> SessionSetup {
        if let Some(will) = &mut setup.will {
            will.topic = self.encode(&will.topic).into_owned();
        }
        for (filter, _) in &mut setup.subscriptions {
            *filter = self.encode(filter).into_owned();
        }
        setup
    }

    /// Finds out whether dots have to be encoded.
    pub(crate) async fn test(
        &self,
        topic: &str,
        client_id: &str,
        attempt: &Attempt<'_>,
    ) -> Result<(), OpenError> {
        if self.carries_dots() {
            return Ok(());
        }
        let topic = &*self.map_prefix(topic);
        let started = Instant::now();
        let opened = attempt.open(&test_setup(client_id, topic)).await;
        let patience = ECHO_TIMEOUT.max(started.elapsed());
        match opened {
            Ok(session) => match echo(session, topic, patience).await {
                Echo::Same => {
                    self.found_dot();
                    return Ok(());
                }
                Echo::Silence => return Ok(()),
                Echo::Changed | Echo::Closed => {}
            },
            Err(error) => {
                // Some brokers hang up in place of a refusal, as RabbitMQ 3.10 does.
                let is_refusal = match error.reason.kind() {
                    DisconnectReason::SubscribeRefused { .. } => true,
                    DisconnectReason::ClosedByBroker { .. } => error.objection == Objection::None,
                    _ => false,
                };
                if !is_refusal {
                    return Err(error);
                }
            }
        }
        let (dot, code) = CODES[0];
        let encoded = topic.replace(dot, code);
        if let Ok(session) = attempt.open(&test_setup(client_id, &encoded)).await
            && matches!(echo(session, &encoded, patience).await, Echo::Same)
        {
            self.add(dot);
        }
        Ok(())
    }
}

/// What became of a test message.
enum Echo {
    Same,
    /// It came under another topic.
    Changed,
    /// The broker ended the session.
    Closed,
    Silence,
}

/// Publishes under `topic`, to which the session is subscribed, and ends the session.
async fn echo(mut session: BrokerConnection, topic: &str, patience: Duration) -> Echo {
    let came = match timeout(patience, session.echo(topic)).await {
        Ok(Ok(came)) if came == topic => Echo::Same,
        Ok(Ok(_)) => Echo::Changed,
        Ok(Err(_)) => Echo::Closed,
        Err(_) => Echo::Silence,
    };
    let _ = timeout(ECHO_TIMEOUT, session.say_goodbye()).await;
    came
}

/// A session that hears one topic and leaves no will.
fn test_setup(client_id: &str, filter: &str) -> SessionSetup {
    SessionSetup::without_will(client_id, vec![(filter.to_owned(), Qos::AtMostOnce)])
}
