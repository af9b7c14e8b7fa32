//! Publishes the [`LeaderRecord`], which names the leader to MQTT clients. It is only a hint, and decides no election.

use std::time::Duration;

use protocol::channel::endpoint::Publish;
use protocol::leader_record::{Commit, LeaderRecord};
use protocol::name::Metric;
use raft::{LeadershipToken, Lease, Raft, Term, Time};

use crate::announcer::Announcer;
use crate::context::Context;
use crate::interface::Effect;
use crate::survivors::Survivors;

/// How long the hint still shows keys after the last one is deleted, so that it does not change with every write.
const KEYS_LINGER: Duration = Duration::from_secs(1);

/// How often the hint follows a log that grows. A restored disk that has missed less than this can go unnoticed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(10);

/// How long the broker may take to deliver a retained hint, on a fast link and in commits.
const RETAINED_TIME: Duration = Duration::from_secs(1);
const RETAINED_COMMITS: u32 = 3;

/// This node's message on the topic `leader`.
#[derive(Default)]
pub(super) struct LeaderHint {
    /// The retained hint, while it is ours.
    pub(super) published: Option<Hint>,
    /// This node led when it was cut off, and another may lead by now. No hint is published until the lease reaches
    /// beyond this time, which takes a quorum that has confirmed the node since.
    pub(super) doubtful_until: Option<Time>,
    /// The last term that this node led, and when that began in unix seconds.
    led_since: (Term, Option<u64>),
    /// When the cluster last had a key, or one was proposed.
    keys_seen_at: Option<Time>,
    /// When the hint last got another committed entry.
    committed_at: Time,
    /// The start of this session, until a message on the topic has come or gone.
    pub(super) missing_since: Option<Time>,
}

impl LeaderHint {
    /// Returns the committed entry to publish. A new term, configuration or process is published at once, because a
    /// peer that returns takes their absence as proof that it has missed no write.
    fn commit_to_publish(&mut self, cx: &Context, newest: Option<&Commit>) -> Option<Commit> {
        let configured = cx.raft.as_ref()?.configuration_index();
        let published = self.published.as_ref().and_then(|it| it.committed.as_ref());
        let is_recent = published.zip(newest).is_some_and(|(old, new)| {
            (old.entry.term, &old.pair) == (new.entry.term, &new.pair)
                && !(old.entry.index < configured && configured <= new.entry.index)
                && cx.now < self.committed_at + COMMIT_INTERVAL
        });
        if is_recent || published == newest {
            return published.cloned();
        }
        self.committed_at = cx.now;
        newest.cloned()
    }
}

/// What the other parts know of this node's leadership.
pub(crate) struct Leadership<'a> {
    pub(crate) token: Option<LeadershipToken>,
    /// The highest revision that this node knows of. Tokens that were issued since exceed it by less than the margin.
    pub(crate) revision: u64,
    pub(crate) has_keys: bool,
    /// The newest committed entry, if the cluster stores user keys.
    pub(crate) committed: Option<Commit>,
    pub(crate) key_proposed_at: Option<Time>,
    /// No heartbeat is known to have passed the broker. The node may then have missed another cluster's hint, and with
    /// it the highest term.
    pub(crate) is_unheard: bool,
    /// How long a node of `elect` has to listen before it leads a new cluster.
    pub(crate) longest_lease: Duration,
    /// This node is the only voter of a pair.
    pub(crate) is_alone: bool,
    /// The services' copies that have not changed since it began to vote alone.
    pub(crate) unchanged_copies: &'a [String],
}

/// The contents of the retained hint.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Hint {
    term: Term,
    metric: Metric,
    token: Option<LeadershipToken>,
    revision: u64,
    longest_lease: Duration,
    committed: Option<Commit>,
    alone: Option<u64>,
    unchanged: Vec<String>,
    /// If the cluster stores keys: the index of the configuration whose members are listed.
    keys_on: Option<raft::Index>,
    /// The number of those members, where it changes within one configuration.
    holders: Option<usize>,
}

impl Announcer {
    /// Corrects the published start of this node's leadership after the wall clock was stepped.
    pub(crate) fn on_clock_set(&mut self, cx: &Context) {
        if self.hint.led_since.0 == cx.term() {
            self.hint.led_since.1 = cx.unix_seconds(cx.consensus.leads_since);
            self.hint.published = None;
        }
    }

    /// Records when this node began to lead in its term.
    pub(crate) fn on_leading(&mut self, cx: &mut Context) {
        let term = cx.term();
        if self.hint.led_since.0 == term {
            return;
        }
        cx.consensus.leads_since = cx.now;
        self.hint.led_since = (term, cx.unix_seconds(cx.now));
    }

    /// Forgets the published hint, so that it is published again when this node next leads.
    pub(crate) fn on_lead_lost(&mut self) {
        self.hint.published = None;
        self.hint.doubtful_until = None;
    }

    /// A message on the topic `leader` has arrived.
    pub(crate) fn on_leader_record(&mut self) {
        self.hint.missing_since = None;
    }

    /// Tells a broker that has lost the hint which members store keys, for a cluster that cannot elect a leader. New nodes
    /// would otherwise start an empty cluster once this node is off.
    pub(crate) fn restore_key_holders(&mut self, cx: &mut Context, survivors: &Survivors) {
        let is_due = |at: &mut Time| cx.now >= *at + cx.time_limit(RETAINED_TIME, RETAINED_COMMITS);
        if self.hint.missing_since.take_if(is_due).is_none() {
            return;
        }
        let topic = cx.endpoint.topics.leader();
        let record = LeaderRecord {
            cluster_id: cx.endpoint.cluster_id().map(|id| id.to_string()),
            keys_on: survivors.key_holders(cx),
            ..LeaderRecord::default()
        };
        let payload = record.encode(&cx.endpoint.ring, &topic).into();
        cx.effects
            .push(Effect::Publish(Publish::retained(topic, payload)));
    }

    /// Returns `false` if this leader was cut off and no quorum has confirmed it since.
    pub(crate) fn is_lead_confirmed(&mut self, lease: Option<Lease>) -> bool {
        let confirms = |until: &mut Time| lease.is_some_and(|lease| lease.until > *until);
        self.hint.doubtful_until.take_if(confirms);
        self.hint.doubtful_until.is_none()
    }

    /// Publishes the hint if it has changed. A new metric waits for the status, and so is published no more often.
    pub(crate) fn publish_leader(
        &mut self,
        cx: &mut Context,
        leadership: &Leadership<'_>,
        survivors: &Survivors,
    ) {
        let keys_seen_at = match leadership.has_keys {
            true => Some(cx.now),
            false => leadership.key_proposed_at,
        };
        self.hint.keys_seen_at = self.hint.keys_seen_at.max(keys_seen_at);
        let shows_keys = self
            .hint
            .keys_seen_at
            .is_some_and(|at| cx.now < at + KEYS_LINGER);
        if leadership.is_unheard && !shows_keys {
            return;
        }
        let index = cx.raft.as_ref().map(Raft::configuration_index);
        let status = self.status.published.as_ref();
        let hint = Hint {
            keys_on: index.filter(|_| shows_keys),
            holders: (shows_keys && cx.storage.is_ephemeral())
                .then(|| survivors.key_holders(cx).len()),
            committed: self
                .hint
                .commit_to_publish(cx, leadership.committed.as_ref()),
            alone: index.filter(|_| leadership.is_alone).map(|index| index.0),
            unchanged: leadership.unchanged_copies.to_vec(),
            term: cx.term(),
            metric: status.map_or(cx.metric, |it| it.metric),
            token: leadership.token,
            revision: leadership.revision,
            longest_lease: leadership.longest_lease,
        };
        if self.hint.published.as_ref() == Some(&hint) {
            return;
        }
        let topic = cx.endpoint.topics.leader();
        let record = LeaderRecord {
            leader: Some(cx.endpoint.name.clone()),
            term: Some(hint.term),
            metric: Some(hint.metric.value()),
            since: self.hint.led_since.1,
            token: hint.token.map(|token| token.0),
            revision: Some(hint.revision),
            cluster_id: cx.endpoint.cluster_id().map(|id| id.to_string()),
            keys_on: match shows_keys {
                true => survivors.key_holders(cx),
                false => Vec::new(),
            },
            committed: hint.committed.clone(),
            committed_tag: None,
            alone: hint.alone,
            unchanged: hint.unchanged.clone(),
            longest_lease_ms: cx
                .mode
                .is_elect()
                .then_some(hint.longest_lease.as_millis() as u64),
            lease_tag: None,
            tag: None,
        };
        self.hint.published = Some(hint);
        let payload = record.encode(&cx.endpoint.ring, &topic).into();
        cx.effects
            .push(Effect::Publish(Publish::retained(topic, payload)));
    }
}
