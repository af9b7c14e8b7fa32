//! Publishes this node's retained status in each session, and restores it if another client replaces it.

use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Publish};
use protocol::channel::link::{Link, LinkSession, Live};
use raft::Time;

use crate::announcer::Announcer;
use crate::context::{Context, Phase};
use crate::interface::Effect;
use crate::presence::window::{MAX_WINDOW, draw_in};
use crate::presence::{Condition, Status};

/// The shortest time between two statuses.
const STATUS_GAP: Duration = Duration::from_millis(100);

/// The longest pause before a status is restored, while another client keeps replacing it.
const MAX_STATUS_GAP: Duration = Duration::from_secs(30);

/// The broker's time for each delivery of a status that can wait.
const DELIVERY_TIME: Duration = Duration::from_millis(1);

/// This node's retained status, and when it may be published again.
#[derive(Default)]
pub(super) struct RetainedStatus {
    /// The sessions in which a status was published.
    sessions: Live,
    /// How many different statuses were published.
    count: u64,
    pub(super) published: Option<Condition>,
    /// No status is published before this time.
    next_at: Time,
    /// Until this time, having joined without a vote is no reason for a new status.
    role_at: Option<Time>,
    /// The pause after a status was restored.
    gap: Duration,
    /// Another MQTT client has replaced the status.
    is_replaced: bool,
}

impl RetainedStatus {
    pub(super) fn new() -> RetainedStatus {
        RetainedStatus {
            gap: STATUS_GAP,
            ..RetainedStatus::default()
        }
    }
}

impl Announcer {
    /// Spreads out the statuses of many nodes that join at once. Each goes to all nodes, and would delay the leader's
    /// heartbeats.
    pub(crate) fn delay_new_role(&mut self, cx: &mut Context) {
        if let Some(nodes) = cx.lobby.crowd_size() {
            let window = MAX_WINDOW.min(DELIVERY_TIME * nodes as u32 * nodes as u32);
            let delay = draw_in(&mut cx.endpoint.nonces, window.as_millis() as u32);
            self.status.role_at = Some(cx.now + window / 2 + delay);
        }
    }

    /// Encodes and signs the status for one session.
    pub(crate) fn signed_status(
        &self,
        cx: &Context,
        condition: &Condition,
        session: LinkSession,
    ) -> Bytes {
        let Endpoint { ring, .. } = &cx.endpoint;
        let speaker = cx.endpoint.speaker(session);
        Status::online(ring, speaker, self.status.count, condition)
    }

    fn is_status_due(&self, cx: &Context, condition: &Condition) -> bool {
        let running = cx.phase == Phase::Running && !cx.live.is_empty();
        running
            && (self.status.is_replaced
                || self.lacks_status_in_a_session(cx)
                || self.is_status_outdated(cx, condition))
    }

    fn lacks_status_in_a_session(&self, cx: &Context) -> bool {
        cx.live
            .iter()
            .any(|session| !self.status.sessions.contains(session))
    }

    fn is_status_outdated(&self, cx: &Context, condition: &Condition) -> bool {
        let Some(published) = &self.status.published else {
            return true;
        };
        let Condition {
            role,
            term,
            metric,
            tags,
            interest,
            work,
            is_ephemeral,
            program: _,
            has_several_brokers,
        } = condition;
        // Every node receives every status, so an election must not make a thousand observers publish at once.
        let is_term_new = *term != published.term && cx.is_voter(cx.endpoint.key);
        let is_role_delayed = self.status.role_at > Some(cx.now) && !cx.is_member(cx.endpoint.key);
        is_term_new
            || *role != published.role && !is_role_delayed
            || *metric != published.metric
            || *tags != published.tags
            || *interest != published.interest
            || *work != published.work
            || *is_ephemeral != published.is_ephemeral
            || *has_several_brokers != published.has_several_brokers
    }

    /// Another MQTT client has replaced the status. It is published again, with a longer pause each time.
    pub(crate) fn restore_status(&mut self, cx: &Context) {
        let quiet = cx.now.since(self.status.next_at) > 2 * MAX_STATUS_GAP;
        self.status.gap = if quiet {
            STATUS_GAP
        } else {
            (2 * self.status.gap).min(MAX_STATUS_GAP)
        };
        self.status.is_replaced = true;
    }

    pub(crate) fn publish_status(&mut self, cx: &mut Context, condition: &Condition) {
        if !self.is_status_due(cx, condition) || cx.now < self.status.next_at {
            return;
        }
        let gap = if self.status.is_replaced {
            self.status.gap
        } else {
            STATUS_GAP
        };
        self.status.next_at = cx.now + gap;
        let everywhere =
            std::mem::take(&mut self.status.is_replaced) || self.is_status_outdated(cx, condition);
        if everywhere {
            self.status.count += 1;
            self.status.published = Some(condition.clone());
        }
        let due = |session: &LinkSession| everywhere || !self.status.sessions.contains(*session);
        let due: Vec<LinkSession> = cx.live.iter().filter(due).collect();
        for session in due {
            self.status.sessions.open(session);
            let payload = self.signed_status(cx, condition, session);
            let Endpoint { name, topics, .. } = &cx.endpoint;
            let publish = Publish::retained(topics.status(name), payload);
            cx.effects.push(Effect::PublishOver(session.link, publish));
        }
    }

    pub(crate) fn on_disconnected(&mut self, link: Link) {
        self.status.sessions.close(link);
    }

    /// Lets the next change of the status be published at once.
    pub(crate) fn skip_status_gap(&mut self, now: Time) {
        self.status.next_at = now;
    }

    pub(crate) fn status_deadline(&self, cx: &Context, condition: &Condition) -> Option<Time> {
        let due = self
            .is_status_due(cx, condition)
            .then_some(self.status.next_at);
        let role_at = self
            .status
            .role_at
            .filter(|at| cx.phase == Phase::Running && *at > cx.now);
        due.into_iter().chain(role_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Interest;
    use crate::tests::context::{config, leader};

    #[test]
    fn a_replaced_status_is_restored_less_often_each_time() {
        let (mut cx, mut announcer) = (leader(&config()), Announcer::new(&config()));
        let condition = Condition {
            metric: cx.metric,
            tags: cx.tags.clone(),
            interest: Interest::Idle,
            ..Condition::plain("leader", 2)
        };
        announcer.publish_status(&mut cx, &condition);
        assert_eq!(announcer.status_deadline(&cx, &condition), None);

        let pauses = [(); 3].map(|()| {
            announcer.restore_status(&cx);
            let before = cx.now;
            cx.now = announcer.status_deadline(&cx, &condition).unwrap();
            announcer.publish_status(&mut cx, &condition);
            cx.now.since(before).as_millis()
        });
        assert_eq!((pauses, cx.effects.len()), ([100, 200, 400], 4));
    }
}
