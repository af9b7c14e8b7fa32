//! Publishes and reads the [`LeaderRecord`]. It is only a hint, and decides no election.

use std::time::Duration;

use protocol::channel::endpoint::Publish;
use protocol::leader_record::{LeaderRecord, Signed};
use protocol::name::Metric;
use raft::{LeadershipToken, Raft, Role, Term, Time};

use crate::context::Phase;
use crate::interface::Effect;
use crate::pair::Pair;
use crate::replica::Replica;

/// How long the hint still shows keys after the last one is deleted, so that it does not change with every write.
const KEYS_LINGER: Duration = Duration::from_secs(1);

/// This node's message on the topic `leader`.
#[derive(Default)]
pub(crate) struct LeaderHint {
    /// The retained hint, while it is ours.
    pub(crate) published: Option<Hint>,
    /// This node led when it was cut off, and another may lead by now. No hint is published until the lease reaches
    /// beyond this time, which takes a quorum that has confirmed the node since.
    pub(crate) doubtful_until: Option<Time>,
    /// The last term that this node led, and when that began in unix seconds.
    led_since: (Term, Option<u64>),
    /// The hint shows keys at least until then.
    shows_keys_until: Time,
}

/// The contents of the retained hint.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Hint {
    term: Term,
    metric: Metric,
    token: Option<LeadershipToken>,
    revision: u64,
    alone: Option<u64>,
    unchanged: Vec<String>,
    /// If the cluster stores keys: the index of the configuration whose members are listed.
    keys_on: Option<raft::Index>,
    /// The number of those members, where it changes within one configuration.
    holders: Option<usize>,
}

impl Replica {
    /// Corrects the published start of this node's leadership after the wall clock was stepped.
    pub(crate) fn redate_leadership(&mut self) {
        if self.board.hint.led_since.0 == self.cx.term() {
            self.board.hint.led_since.1 = self.cx.unix_seconds(self.cx.consensus.leads_since);
            self.board.hint.published = None;
        }
    }

    /// Passes a message on the topic `leader` to the parts that use it.
    pub(crate) fn on_leader_record(&mut self, topic: &str, payload: &[u8], retained: bool) {
        let record = LeaderRecord::parse(payload);
        let signed = record
            .as_ref()
            .and_then(|it| it.verify(&self.cx.endpoint.ring, topic));
        let is_own =
            record.as_ref().and_then(|it| it.leader.as_ref()) == Some(&self.cx.endpoint.name);
        if let Some(pair) = &mut self.pair {
            pair.on_leader_hint(record.as_ref(), signed.is_some());
        }
        if record.is_none() {
            // The operator has given up the nodes that are offline.
            self.cx
                .lobby
                .evidence
                .retain_peers(|peer| self.cx.presence.get(peer).is_some());
        }
        self.cx.lobby.evidence.on_hint(topic, record);
        if let Some(Signed { term, revision }) = signed {
            // Once a node has known a leader, the term is usually that of its own cluster. But where clusters replace
            // each other, another node's hint may be of a cluster that came and went while this node was cut off.
            let may_be_foreign = self.cx.mode.is_elect() && (term > self.cx.term() || !is_own);
            let is_from_before =
                retained && (!self.duplicates.has_known_leader() || may_be_foreign);
            let term = if is_from_before { term } else { Term(0) };
            self.split_brain.on_told(revision, term);
        }
    }

    fn hint_shows_keys(&mut self) -> bool {
        if !self.situation().is_free_of_keys() {
            self.board.hint.shows_keys_until = self.cx.now + KEYS_LINGER;
        }
        let proposed = self.server.key_proposed_at().map(|at| at + KEYS_LINGER);
        Some(self.cx.now) < proposed.max(Some(self.board.hint.shows_keys_until))
    }

    pub(crate) fn begin_leadership(&mut self) {
        let term = self.cx.term();
        if self.board.hint.led_since.0 == term {
            return;
        }
        self.cx.consensus.leads_since = self.cx.now;
        self.board.hint.led_since = (term, self.cx.unix_seconds(self.cx.now));
    }

    /// Names the leader to MQTT clients: a hint, which decides no election.
    /// A changed metric goes with the status, and so no more often.
    pub(crate) fn publish_leader(&mut self) {
        let leads = self.cx.role() == Some(Role::Leader);
        if !leads || self.cx.phase != Phase::Running || self.cx.live.is_empty() || self.yields() {
            return;
        }
        // The peer's hint may be the only evidence that it has gone on.
        if self.awaits_permit() {
            return;
        }
        // This leader is about to skip terms. Until then, the hint may be the only record of the highest one.
        if self.cx.mode.is_elect() && self.split_brain.told_term() >= self.cx.term() {
            return;
        }
        if let Some(until) = self.board.hint.doubtful_until {
            if self.lease().is_none_or(|lease| lease.until <= until) {
                return;
            }
            self.board.hint.doubtful_until = None;
        }
        self.split_brain
            .on_told(self.cx.store.token_floor(), Term(0));
        if let Some(revision) = self.server.revision_to_announce(&self.cx) {
            self.split_brain.on_told(revision, Term(0));
        }
        let shows_keys = self.hint_shows_keys();
        // A leader that has had no answer yet may have missed another cluster's hint, and with it the highest term.
        let is_unheard = self.cx.mode.is_elect() && self.split_brain.passed_heartbeat().is_none();
        if is_unheard && !shows_keys {
            return;
        }
        let told = self
            .board
            .published
            .as_ref()
            .map(|condition| condition.metric);
        let has_peer = |raft: &&Raft| raft.configuration().member_count() > 1;
        let alone = self.cx.raft.as_ref().filter(has_peer);
        let alone = alone.filter(|_| self.tiebreaker().is_some() && self.situation().votes_alone());
        let hint = Hint {
            keys_on: self
                .cx
                .raft
                .as_ref()
                .filter(|_| shows_keys)
                .map(Raft::configuration_index),
            holders: (shows_keys && self.cx.storage.is_ephemeral())
                .then(|| self.survivors.key_holders(&self.cx).len()),
            alone: alone.map(|raft| raft.configuration_index().0),
            unchanged: self
                .pair
                .iter()
                .flat_map(Pair::unchanged_copies)
                .cloned()
                .collect(),
            term: self.cx.term(),
            metric: told.unwrap_or(self.cx.metric),
            token: self.lease().map(|lease| lease.epoch.token()),
            revision: self.split_brain.told_revision(),
        };
        if self.board.hint.published.as_ref() == Some(&hint) {
            return;
        }
        let topic = self.cx.endpoint.topics.leader();
        let record = LeaderRecord {
            leader: Some(self.cx.endpoint.name.clone()),
            term: Some(hint.term),
            metric: Some(hint.metric.value()),
            since: self.board.hint.led_since.1,
            token: hint.token.map(|token| token.0),
            revision: Some(hint.revision),
            cluster_id: self.cluster_id().map(|id| id.to_string()),
            keys_on: if shows_keys {
                self.survivors.key_holders(&self.cx)
            } else {
                Vec::new()
            },
            alone: hint.alone,
            unchanged: hint.unchanged.clone(),
            tag: None,
        };
        self.board.hint.published = Some(hint);
        let payload = record.encode(&self.cx.endpoint.ring, &topic).into();
        self.cx
            .effects
            .push(Effect::Publish(Publish::retained(topic, payload)));
    }
}
