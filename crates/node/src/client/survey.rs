//! Reads the statuses that the brokers retain, to say why no node answers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mqtt::{Event, Qos};
use replica::{KeyRing, Survey};
use tokio::time::{Instant, timeout_at};

use super::Client;
use crate::brokers::connection::Mqtt;
use crate::brokers::setup::{plain_session, random};
use crate::error::{Error, Result};
use crate::timeout::deadline_in;

/// How long a survey takes at most on a fast link, and how many commit times on a slow one.
const LIMIT: Duration = Duration::from_millis(400);
const LIMIT_COMMITS: u32 = 6;

/// A broker that has sent no retained message for so long has sent all.
const QUIET: Duration = Duration::from_millis(80);

/// The brokers of a client, and an empty survey with its settings.
#[derive(Clone, Debug)]
pub(super) struct Surveyor {
    pub(super) mqtt: Mqtt,
    empty: Arc<Mutex<Survey>>,
}

impl Surveyor {
    pub(super) fn new(mqtt: Mqtt, empty: Survey) -> Surveyor {
        let empty = Arc::new(Mutex::new(empty));
        Surveyor { mqtt, empty }
    }

    pub(super) fn set_keys(&self, ring: KeyRing) {
        self.empty().set_keys(ring);
    }

    pub(super) fn empty(&self) -> MutexGuard<'_, Survey> {
        self.empty.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Whether a data directory holds a cluster other than the one that has answered this client, if any has. This blocks.
    #[doc(hidden)]
    pub fn is_foreign_data_dir(&self, data_dir: &std::path::Path) -> bool {
        let root = self.surveyor.empty().root();
        let stored = crate::files::archive::peek(data_dir).map(|state| state.cluster_id(&root));
        stored.is_some() && stored != self.contact.borrow().cluster_id
    }

    /// Reads the statuses that the brokers retain: those of this cluster, and if none of its nodes is online, those of
    /// all clusters. [`Survey::cause`] then names a wrong cluster name, prefix or cluster key. What a broker does not
    /// hand out within a moment is missing.
    ///
    /// It uses a short session of its own, so it also works after [`Client::close`]. A broker that allows a user one
    /// session ends this client's for it, which then reconnects.
    #[doc(hidden)]
    pub async fn survey(&self) -> Survey {
        let mut survey = self.surveyor.empty().clone();
        let Ok(mqtt) = self
            .surveyor
            .mqtt
            .clone()
            .needing_broker()
            .and_then(Mqtt::beside)
        else {
            return survey;
        };
        let limit = LIMIT.max(LIMIT_COMMITS * self.commit_time.get());
        let share = limit / u32::try_from(mqtt.brokers.len()).unwrap_or(1);
        for broker in mqtt.clone().split() {
            if survey.has_online_node() {
                break;
            }
            if let Err(error) = read(&broker, &mut survey, deadline_in(share)).await {
                tracing::debug!("the retained statuses were not read: {error}");
            }
        }
        survey
    }
}

pub(super) async fn read(broker: &Mqtt, survey: &mut Survey, deadline: Instant) -> Result<()> {
    let id = match &broker.client_id {
        Some(id) => id.0.clone(),
        None => format!("client-{:016x}", u64::from_be_bytes(random()?)),
    };
    let left = deadline.saturating_duration_since(Instant::now());
    let (id, late) = (move |_| id.clone(), Error::TimedOut(left));
    let (publisher, mut events) = plain_session(broker.first(), id, &[], left, late).await?;
    // One after the other: a broker may hang up on a filter that its access list forbids.
    for filters in [
        vec![survey.own_filter(), survey.leader_topic()],
        Survey::wide_filters().to_vec(),
    ] {
        if survey.has_online_node() {
            break;
        }
        let filters = filters.into_iter().map(|filter| (filter, Qos::AtMostOnce));
        if publisher.subscribe(filters).is_err() {
            break;
        }
        let mut until = deadline;
        while let Ok(Some(event)) = timeout_at(until, events.next()).await {
            match event {
                Event::Message(message) => survey.take(&message.topic, &message.payload),
                Event::Subscribed { .. } | Event::SubscribeRefused { .. } => {}
                Event::Disconnected { reason, .. } => return Err(reason.into()),
                _ => continue,
            }
            until = deadline.min(deadline_in(QUIET));
        }
    }
    let _ = timeout_at(deadline, publisher.disconnect()).await;
    Ok(())
}
