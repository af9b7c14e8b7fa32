//! The results of the tests that a node's consumers run on their broker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::Mutex;

use super::Endpoint;
use crate::brokers::session_trial::SessionTrial;

#[derive(Default)]
pub(crate) struct BrokerTraits {
    /// Whether a packet id identifies a message, and a gap in the ids means that messages were dropped.
    pub(crate) keeps_ids: OnceLock<bool>,
    /// Whether a message may come once for each filter that matches it. Only a test with MQTT 3.1.1 rules that out.
    pub(crate) sends_copies: OnceLock<bool>,
    /// Whether each message that the broker drops leaves such a gap.
    pub(crate) shows_drops: OnceLock<bool>,
    drop_test: Mutex<()>,
    /// A consumer of this node would get the messages of that test.
    pub(crate) is_overheard: AtomicBool,
    /// Locked while `keeps_ids` and `sends_copies` are tested. Two tests at once would see each other's messages.
    id_test: Mutex<()>,
    is_unfit: AtomicBool,
    /// Whether the broker has kept a message for an absent session. Locked while the tests run.
    has_passed: Mutex<bool>,
}

impl BrokerTraits {
    /// Whether the broker is known to queue nothing for an absent session.
    pub(crate) fn is_unfit(&self) -> bool {
        self.is_unfit.load(Ordering::Relaxed)
    }

    pub(crate) fn is_testing(&self) -> bool {
        self.has_passed.try_lock().is_err() || self.id_test.try_lock().is_err()
    }

    /// Waits for a running test of the packet ids.
    pub(crate) async fn await_id_test(&self) {
        if self.keeps_ids.get().is_none() {
            drop(self.id_test.lock().await);
        }
    }

    /// Returns whether the broker numbers messages in sequence, and tests that if it is not known yet.
    pub(crate) async fn test_ids(&self, trial: &SessionTrial) -> Option<bool> {
        if let Some(keeps_ids) = self.keeps_ids.get() {
            return Some(*keeps_ids);
        }
        let _testing = self.id_test.lock().await;
        if let Some(keeps_ids) = self.keeps_ids.get() {
            return Some(*keeps_ids);
        }
        let keeps_ids = trial.keeps_ids().await?;
        Some(*self.keeps_ids.get_or_init(|| keeps_ids))
    }

    /// Runs the tests whose results a leader needs from its first message on.
    pub(crate) async fn test_ids_ahead(endpoint: Arc<Endpoint>, topic: String) -> Option<()> {
        let trial = trial(&endpoint, topic).await?;
        endpoint.traits.test_ids(&trial).await;
        endpoint.traits.test_copies(&trial).await;
        Some(())
    }

    /// Finds out whether the broker shows its drops, unless that is known. No other test may use the topic.
    pub(crate) async fn test_drops(endpoint: Arc<Endpoint>, topic: String) -> Option<()> {
        let traits = &endpoint.traits;
        let _testing = traits.drop_test.try_lock().ok()?;
        if traits.shows_drops.get().is_some() || traits.keeps_ids.get() == Some(&false) {
            return None;
        }
        let trial = trial(&endpoint, topic).await?;
        let shows_drops = match traits.is_overheard.load(Ordering::Relaxed) {
            true => trial.is_mosquitto().await?,
            false => trial.shows_drops().await?,
        };
        traits.shows_drops.set(shows_drops).ok()
    }

    async fn test_copies(&self, trial: &SessionTrial) {
        let _testing = self.id_test.lock().await;
        if self.sends_copies.get().is_none() {
            let sends_copies = trial.sends_copies().await;
            self.sends_copies
                .get_or_init(|| sends_copies != Some(false));
        }
    }

    /// Runs the tests that have no result yet. It repeats a failed one, since the broker may have new settings.
    pub(crate) async fn test(endpoint: Arc<Endpoint>, topic: String) -> Option<()> {
        let traits = &endpoint.traits;
        let mut has_passed = traits.has_passed.try_lock().ok()?;
        let trial = trial(&endpoint, topic).await?;
        traits.test_ids(&trial).await;
        traits.test_copies(&trial).await;
        if !*has_passed {
            *has_passed = trial.keeps_messages().await?;
            traits.is_unfit.store(!*has_passed, Ordering::Relaxed);
        }
        if !*has_passed {
            endpoint.log.warn(&format!(
                "the broker queues nothing for a disconnected client, so each consumer loses messages in every failover; {}",
                replica::KEEP_SESSIONS
            ));
        }
        Some(())
    }
}

pub(crate) async fn trial(endpoint: &Endpoint, topic: String) -> Option<SessionTrial> {
    Some(SessionTrial {
        options: endpoint.options().await.ok()?,
        client_ids: [endpoint.client_id().ok()?, endpoint.client_id().ok()?],
        topic,
        payload: Bytes::new(),
    })
}
