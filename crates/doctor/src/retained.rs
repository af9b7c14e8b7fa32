//! Checks of retained messages.
//!
//! Some brokers (RabbitMQ 3.10, AWS IoT Core) give them only to subscriptions without wildcards. So a
//! status is looked for by both kinds of subscription, and what stands there is read by its exact topic.

use std::time::Duration;

use bytes::Bytes;
use mqtt::{DisconnectReason, Incoming, Qos, Will};
use replica::Name;
use tokio::time::Instant;

use super::{End, Examination, Finding, News, Step, TestSession};

/// AWS IoT Core takes no more in one SUBSCRIBE.
const MAX_FILTERS: usize = 8;

/// How long a retained message may take that is sent again: some brokers take one a second on each topic.
const REPEATED: Duration = Duration::from_secs(3);

/// How long after delivering a message a broker may store it, and the first pause before it is looked for again.
const STORED_LATE: Duration = Duration::from_secs(1);
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(20);

impl Examination {
    /// Reads this node's status by its exact topic, since a wildcard may not have shown it: what stands
    /// there has to stand there again at the end.
    pub(super) async fn read_status(&mut self) -> Step<()> {
        let topic = self.messages.status_topic();
        let kept = self.retained(&topic, &topic).await?;
        self.status_by_exact_topic = kept.is_some() && self.heard.status.is_none();
        self.heard.status = kept.or(self.heard.status.take());
        self.find_voters().await
    }

    /// Learns which voters run, of those that no wildcard has shown: what running nodes would remark on is not
    /// said to them.
    async fn find_voters(&mut self) -> Step<()> {
        let voters = self.doctor.voters.iter().flat_map(|voter| Name::new(voter));
        let unseen = voters.filter(|voter| *voter != self.me && !self.heard.online.contains(voter));
        let topics: Vec<_> = unseen
            .map(|voter| self.messages.topics.status(&voter))
            .collect();
        for topics in topics.chunks(MAX_FILTERS - 1) {
            // Who may read statuses by their wildcard only learns nothing here.
            for message in self.kept(topics).await?.unwrap_or_default() {
                self.note(message);
            }
        }
        Ok(())
    }

    /// Judges by the retained status of a running node, which is left alone.
    pub(super) fn retained_by_another(&mut self) {
        self.found(Finding::Retain {
            kept: self.heard.status.is_some(),
            cleared: None,
        });
        if self.status_by_exact_topic {
            self.found(Finding::RetainedWithoutWildcards);
        }
    }

    pub(super) async fn retain(&mut self, main: &mut TestSession) -> Step<()> {
        let (_, session) = self.messages.session();
        let Will { topic, payload, .. } = self.messages.will(session);
        // Both must have reached the broker before another session looks.
        self.leave(main, &topic, payload.clone()).await?;
        self.step_aside(main).await;
        let [_, _, statuses, ..] = self.messages.plan.subscriptions();
        let mut by_wildcard = self.retained(&topic, &statuses).await?.as_ref() == Some(&payload);
        let kept = by_wildcard || self.comes_to_retain(&topic, Some(&payload)).await?;
        if kept && !by_wildcard {
            // It may have been stored meanwhile.
            by_wildcard = self.retained(&topic, &statuses).await?.as_ref() == Some(&payload);
        }
        self.resume(main).await?;
        self.leave(main, &topic, Bytes::new()).await?;
        self.step_aside(main).await;
        let cleared = self.comes_to_retain(&topic, None).await?;
        self.resume(main).await?;
        self.found(Finding::Retain {
            kept,
            cleared: Some(cleared),
        });
        if kept && !by_wildcard {
            self.found(Finding::RetainedWithoutWildcards);
        }
        if let Some(before) = self.heard.status.clone() {
            self.leave(main, &topic, before).await?;
        }
        self.dirty = false;
        Ok(())
    }

    /// Whether this comes to be retained before then.
    pub(super) async fn is_retained(
        &mut self,
        topic: &str,
        payload: &Bytes,
        until: Instant,
    ) -> Step<bool> {
        while self.retained(topic, topic).await?.as_ref() != Some(payload) {
            if Instant::now() >= until {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// How long a message that was delivered may take until a subscription gets it.
    pub(super) fn storing_patience(&self) -> Duration {
        self.patience + STORED_LATE
    }

    /// Whether this is retained, at once or on a broker that stores late.
    pub(super) async fn comes_to_retain(
        &mut self,
        topic: &str,
        payload: Option<&Bytes>,
    ) -> Step<bool> {
        let (until, mut pause) = (Instant::now() + self.storing_patience(), FIRST_PAUSE);
        while self.retained(topic, topic).await?.as_ref() != payload {
            if Instant::now() + pause > until {
                return Ok(false);
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
        Ok(true)
    }

    async fn leave(&mut self, main: &mut TestSession, topic: &str, payload: Bytes) -> Step<()> {
        let until = self.until(self.patience, "retained messages")?;
        let until = (until + REPEATED).min(self.deadline);
        let _ = main.say(topic, payload.clone(), Qos::AtLeastOnce, true);
        self.comes(main, topic, &payload, until).await?;
        Ok(())
    }

    /// The retained message on `topic`, as a session gets it that subscribes to `filter` now.
    pub(super) async fn retained(&mut self, topic: &str, filter: &str) -> Step<Option<Bytes>> {
        let kept = match self.kept(&[filter.to_owned()]).await? {
            Ok(kept) => kept,
            Err(reason) => {
                return match reason.kind() {
                    DisconnectReason::SubscribeRefused { .. } => Ok(None),
                    _ => Err(End::Ended(reason)),
                };
            }
        };
        let kept = kept.into_iter().filter(|message| message.topic == topic);
        Ok(kept.last().map(|message| message.payload))
    }

    /// The retained messages for a session that subscribes to `filters` now; the inner error is the broker's.
    pub(super) async fn kept(
        &mut self,
        filters: &[String],
    ) -> Step<std::result::Result<Vec<Incoming>, DisconnectReason>> {
        let [_, own, ..] = self.messages.plan.subscriptions();
        let filters = [filters, &[own]].concat();
        let mut test = match self.try_open(&filters).await? {
            Ok(test) => test,
            Err(reason) => return Ok(Err(reason)),
        };
        // What is kept comes before what is said afterwards.
        let (marker, own) = (self.messages.quiet(0), self.messages.own_topic());
        let _ = test.say(&own, marker.clone(), Qos::AtLeastOnce, false);
        let until = self.until(self.patience, "retained messages")?;
        let mut kept = Vec::new();
        loop {
            match test.hear(until).await {
                News::Message(message) if message.retained => kept.push(message),
                News::Message(message) if message.payload == marker => break,
                News::Message(_) | News::Refused { .. } => {}
                News::Ended(reason) => return Err(End::Ended(reason)),
                News::Silence => break,
            }
        }
        test.close().await;
        Ok(Ok(kept))
    }

    pub(super) async fn clear_test_values(&mut self) {
        if !self.to_clear.is_empty()
            && let Ok(Ok(test)) = self.try_open(&[]).await
        {
            for topic in &self.to_clear {
                let _ = test.say(topic, Bytes::new(), Qos::AtLeastOnce, true);
            }
            test.close().await;
        }
        self.to_clear.clear();
    }

    /// Leaves what is retained as it was, whatever the examination came to.
    pub(super) async fn tidy_up(&mut self) {
        self.clear_test_values().await;
        if !std::mem::take(&mut self.dirty) {
            return;
        }
        let before = self.heard.status.clone().unwrap_or_default();
        let topic = self.messages.status_topic();
        if let Ok(Ok(test)) = self.try_open(&[]).await {
            let _ = test.say(&topic, before, Qos::AtLeastOnce, true);
            test.close().await;
        }
    }
}
