//! This node's retained status: published in each session, kept up to date, and put back when it is replaced.

use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::{Endpoint, Publish};
use protocol::channel::link::{Live, Session};
use raft::Time;

use crate::context::Phase;
use crate::interface::Effect;
use crate::presence::window::{MAX_WINDOW, draw_in};
use crate::presence::{Condition, Status};
use crate::replica::Replica;
use crate::replica::status::consumers::MissingConsumers;
use crate::replica::status::hint::LeaderHint;

/// How often a status is published at most.
const STATUS_GAP: Duration = Duration::from_millis(100);

/// How often a status is put back at most, where another MQTT client keeps replacing it.
const MAX_STATUS_GAP: Duration = Duration::from_secs(30);

/// The broker's time for each delivery of a status that can wait.
const DELIVERY_TIME: Duration = Duration::from_millis(1);

/// The contents of this node's status, and when it is published.
#[derive(Default)]
pub(crate) struct StatusBoard {
    /// The program's version.
    pub(super) version: String,
    /// The node's brokers, in the order of their links.
    pub(super) brokers: Vec<String>,
    /// The sessions in which a birth of this node was published.
    pub(crate) born: Live,
    /// How many different births were published.
    statuses: u64,
    pub(crate) published: Option<Condition>,
    /// No status is published before this.
    pub(crate) next_at: Time,
    /// Until then, having joined without a vote is no reason for a new status.
    pub(crate) role_at: Option<Time>,
    /// The pause after a status that was put back.
    gap: Duration,
    /// Another MQTT client has replaced the status.
    is_replaced: bool,
    pub(crate) hint: LeaderHint,
    pub(super) missing: MissingConsumers,
    pub(crate) config_problem: Option<protocol::wire::Problem>,
}

impl StatusBoard {
    pub(crate) fn new(version: String, brokers: Vec<String>) -> StatusBoard {
        StatusBoard {
            version,
            brokers,
            gap: STATUS_GAP,
            ..StatusBoard::default()
        }
    }
}

impl Replica {
    /// Spreads out the statuses of a crowd that joins at once. All go to all, and would hold up the leader's heartbeats.
    pub(crate) fn delay_new_role(&mut self) {
        if let Some(nodes) = self.cx.lobby.crowd_size() {
            let window = MAX_WINDOW.min(DELIVERY_TIME * nodes as u32 * nodes as u32);
            let delay = draw_in(&mut self.cx.endpoint.nonces, window.as_millis() as u32);
            self.board.role_at = Some(self.cx.now + window / 2 + delay);
        }
    }

    pub(super) fn condition(&self) -> Condition {
        // The founder of a new cluster has to start above the terms that any of its nodes has seen.
        let term = match self.cx.raft.is_none() && self.cx.mode.is_elect() {
            true => self.split_brain.told_term(),
            false => self.cx.term(),
        };
        Condition {
            role: self.cx.role_name(),
            term: term.0,
            metric: self.cx.metric,
            tags: self.cx.tags.clone(),
            interest: self.interest(),
            is_ephemeral: self.cx.storage.is_ephemeral(),
            work: self.preference.published_offers.clone(),
        }
    }

    /// The birth of this process's session, as it is now.
    pub(crate) fn birth(&self) -> Bytes {
        self.birth_in(self.cx.live.any())
    }

    fn birth_in(&self, session: Session) -> Bytes {
        let Endpoint { ring, .. } = &self.cx.endpoint;
        let speaker = self.cx.endpoint.speaker(session);
        Status::online(ring, speaker, self.board.statuses, &self.condition())
    }

    pub(crate) fn status_is_due(&self) -> bool {
        let running = self.cx.phase == Phase::Running && !self.cx.live.is_empty();
        running && (self.board.is_replaced || self.unborn() || self.status_is_old())
    }

    /// A session is up whose birth has yet to be published.
    fn unborn(&self) -> bool {
        self.cx
            .live
            .iter()
            .any(|session| !self.board.born.contains(session))
    }

    fn status_is_old(&self) -> bool {
        let Some(published) = &self.board.published else {
            return true;
        };
        let mut condition = self.condition();
        // Every node hears every status: an election must not make a thousand observers speak at once.
        if !self.cx.is_voter(self.cx.endpoint.key) {
            condition.term = published.term;
        }
        if self.board.role_at > Some(self.cx.now) && !self.cx.is_member(self.cx.endpoint.key) {
            condition.role = published.role;
        }
        *published != condition
    }

    /// Another MQTT client replaced our status: put it back, less often each time it happens again.
    pub(crate) fn put_status_back(&mut self) {
        let quiet = self.cx.now.since(self.board.next_at) > 2 * MAX_STATUS_GAP;
        self.board.gap = if quiet {
            STATUS_GAP
        } else {
            (2 * self.board.gap).min(MAX_STATUS_GAP)
        };
        self.board.is_replaced = true;
    }

    pub(crate) fn publish_status(&mut self) {
        if !self.status_is_due() || self.cx.now < self.board.next_at {
            return;
        }
        let gap = if self.board.is_replaced {
            self.board.gap
        } else {
            STATUS_GAP
        };
        self.board.next_at = self.cx.now + gap;
        let everywhere = std::mem::take(&mut self.board.is_replaced) || self.status_is_old();
        if everywhere {
            self.board.statuses += 1;
            self.board.published = Some(self.condition());
        }
        let due = |session: &Session| everywhere || !self.board.born.contains(*session);
        let due: Vec<Session> = self.cx.live.iter().filter(due).collect();
        for session in due {
            self.board.born.open(session);
            let payload = self.birth_in(session);
            let Endpoint { name, topics, .. } = &self.cx.endpoint;
            let publish = Publish::retained(topics.status(name), payload);
            self.cx
                .effects
                .push(Effect::PublishOver(session.link, publish));
        }
    }
}
