//! The broker for a program's own messages.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::traits::BrokerTraits;
use crate::brokers::client_id::ClientId;
use crate::brokers::connection::Mqtt;
use crate::brokers::setup::random;
use crate::error::Result;
use crate::error::messaging::MessagingError;
use crate::log::Log;

/// How long the broker may be silent. It cannot answer a ping while a large message is crossing a slow link.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) struct Endpoint {
    pub(crate) mqtt: Mqtt,
    pub(crate) log: Log,
    pub(crate) traits: BrokerTraits,
    /// The program is ending with an error, so closing publishes its Last Will.
    pub(crate) has_failed: Arc<AtomicBool>,
    /// Whether another connection would end that of the node or client.
    has_one_connection: OnceLock<bool>,
}

impl Endpoint {
    /// If `has_one_connection` is `None`, the broker is asked.
    pub(crate) fn new(mqtt: Mqtt, log: Log, has_one_connection: Option<bool>) -> Endpoint {
        let has_one_connection = has_one_connection.map_or_else(OnceLock::new, OnceLock::from);
        Endpoint {
            mqtt,
            log,
            traits: BrokerTraits::default(),
            has_failed: Arc::default(),
            has_one_connection,
        }
    }

    pub(crate) fn broker_count(&self) -> usize {
        self.mqtt.brokers.len() - self.mqtt.nodes().count()
    }

    /// Returns the options of the first broker, unless connecting to it would disconnect the node or client.
    pub(crate) async fn options(&self) -> Result<mqtt::Options> {
        let mut options = self.mqtt.clone().needing_broker()?.first();
        options.progress_timeout = Some(PROGRESS_TIMEOUT.max(options.keep_alive));
        (options.ping_timeout, options.follows_reconnects) = (None, true);
        if self.has_one_connection.get().is_none() && options.has_login() {
            let answer = mqtt::takes_username_as_client_id(&options).await;
            self.has_one_connection.get_or_init(|| answer == Some(true));
        }
        match self.has_one_connection.get() {
            Some(true) => Err(MessagingError::OneConnection(options.broker.to_string()).into()),
            _ => Ok(options),
        }
    }

    /// Whether further connections are known to be harmless. Brokers cannot be asked about certificates.
    pub(crate) fn has_spare_connections(&self) -> bool {
        self.has_one_connection.get() != Some(&true) && self.mqtt.first().tls.certificate.is_none()
    }

    /// Returns a new client id, with the same prefix as those of the node or client.
    pub(crate) fn client_id(&self) -> Result<String> {
        let prefix = match &self.mqtt.client_id {
            Some(ClientId(id)) => id.clone(),
            None => self.log.node.replace('.', "_"),
        };
        Ok(format!("{prefix}-m{:08x}", u32::from_be_bytes(random()?)))
    }
}
