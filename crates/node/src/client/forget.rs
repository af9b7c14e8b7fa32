//! Clears the retained messages of a node or a cluster that is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use replica::{Name, Survey};
use tokio::time::{sleep, timeout, timeout_at};

use super::{Client, survey};
use crate::brokers::connection::Mqtt;
use crate::error::{Error, Result};
use crate::messaging::PublishOptions;
use crate::timeout::deadline_in;

/// How long a running node gets to publish its status again.
const REPUBLISH_TIME: Duration = Duration::from_secs(2);

/// How long a broker gets to send its retained messages.
const LISTING_TIME: Duration = Duration::from_secs(1);

impl Client {
    /// Clears the retained messages of one node, or of the whole cluster. This needs no cluster key, and also works
    /// after [`Client::close`].
    ///
    /// # Errors
    /// Fails with [`Error::Refused`] if such a node is running, or if a broker keeps the messages.
    #[doc(hidden)]
    pub async fn forget(&self, node: Option<&str>) -> Result<()> {
        let mqtt = self.surveyor.mqtt.clone().needing_broker()?.beside()?;
        for broker in mqtt.clone().split() {
            self.forget_on(&broker, node).await?;
        }
        Ok(())
    }

    async fn forget_on(&self, broker: &Mqtt, only: Option<&str>) -> Result<()> {
        let (limit, slack) = (self.timeout.limit(), 2 * self.commit_time.get());
        let read = async || {
            let mut survey = self.surveyor.empty().clone();
            let read = survey::read(broker, &mut survey, deadline_in(limit)).await;
            // The broker may hang up on the filters for other clusters, which come last.
            if survey.members().is_empty() {
                read.map(|()| survey)
            } else {
                Ok(survey)
            }
        };
        let nodes = |survey: &Survey, must_be_online: bool| -> Vec<Name> {
            let all = survey.members().into_iter();
            all.filter(|(node, is_online)| {
                (*is_online || !must_be_online) && only.is_none_or(|it| it == node.as_str())
            })
            .map(|(node, _)| node)
            .collect()
        };
        let survey = read().await?;
        let statuses = |must_be_online| -> BTreeSet<String> {
            let nodes = nodes(&survey, must_be_online);
            nodes
                .iter()
                .filter_map(|node| survey.topics_of(node))
                .map(|[status, _]| status)
                .collect()
        };
        // A status stays online if its node died with the broker. Only a running node puts it back.
        if !statuses(true).is_empty() {
            clear(broker, statuses(true), limit).await?;
            sleep(REPUBLISH_TIME + slack).await;
            if let Some(node) = nodes(&read().await?, true).first() {
                return Err(Error::Refused(format!(
                    "{node} is still running: first run `mqraft leave` there"
                )));
            }
        }
        let mut topics = retained(broker, &survey.root(), LISTING_TIME + slack).await;
        match only {
            Some(node) => {
                let own = Name::new(node)
                    .ok()
                    .and_then(|node| survey.topics_of(&node));
                topics.retain(|topic| own.as_ref().is_some_and(|own| own.contains(topic)));
            }
            None => drop(topics.insert(survey.leader_topic())),
        }
        topics.extend(statuses(false));
        clear(broker, topics, limit).await
    }
}

/// The topics below `root` that have a retained message. An access list may hide them.
async fn retained(broker: &Mqtt, root: &str, time: Duration) -> BTreeSet<String> {
    let (mqtt, mut topics) = (broker.clone().messaging(), BTreeSet::new());
    if let Ok(Ok(mut messages)) = timeout(2 * time, mqtt.subscribe(format!("{root}/#"))).await {
        let deadline = deadline_in(time);
        while let Ok(Some(message)) = timeout_at(deadline, messages.next()).await {
            topics.extend(message.retained.then_some(message.topic));
        }
    }
    mqtt.close().await;
    topics
}

async fn clear(broker: &Mqtt, topics: BTreeSet<String>, limit: Duration) -> Result<()> {
    let (mqtt, mut result) = (broker.clone().messaging(), Ok(()));
    for topic in topics {
        let cleared = timeout(
            limit,
            mqtt.publish_with(&topic, [], PublishOptions::default().retain(true)),
        )
        .await;
        if let Err(error) = cleared.unwrap_or(Err(Error::TimedOut(limit))) {
            result = Err(Error::Refused(format!(
                "cannot clear {topic} ({error}): run `mqraft forget` with a --username that may write to it"
            )));
            break;
        }
    }
    mqtt.close().await;
    result
}
