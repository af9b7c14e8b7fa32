//! Writes the list of online nodes, on the leader.
//!
//! - A node is listed only once it has proved that it is alive: by a handshake, a fresh frame or an answered challenge. A
//!   retained status proves nothing.
//! - A leader that is new, or was cut off, keeps each node listed until it fails a challenge. An election or a restart of
//!   the broker therefore removes no live node.
//! - A Last Will removes its node at once. If the node is alive, it reads the will and publishes its status again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::Endpoint;
use protocol::name::{Metric, Name};
use protocol::state::{Action, KeyRange};
use protocol::tags::Tags;
use protocol::wire::{Body, RollCall as Call, Write};
use raft::{NodeKey, Raft, RequestNumber, Role, Term, Time};

use crate::context::{Context, Phase};
use crate::presence::Standing;
use crate::presence::agreed::{AgreedNode, AgreedRole};
use crate::roll_call::RollCall;
use crate::roll_call::metric_updates::MetricUpdates;

/// The most records in one entry, and the limit on their total size.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 48 << 10;

/// The shortest time between two entries.
const GAP: Duration = Duration::from_millis(100);

/// The same while a site starts: each entry costs every node a sync.
const RUSH_GAP: Duration = Duration::from_secs(1);

/// The shortest time between two writes of one node's metric.
const METRIC_INTERVAL: Duration = Duration::from_secs(10);

/// The most records in one entry of which only the metric has changed.
const METRICS: usize = 16;

/// How long nodes that a new leader has not heard of may take to answer it.
const OPEN_WINDOW: Duration = Duration::from_secs(5);

/// The records that a leader is about to write.
#[derive(Default)]
pub(super) struct ListWriter {
    term: Term,
    configuration: raft::Index,
    metric: Metric,
    tags: Tags,
    /// The nodes whose record may have to change.
    dirty: BTreeSet<Name>,
    /// The proposed records, and the number of their command.
    pending: Vec<(Name, Option<Bytes>)>,
    proposed: RequestNumber,
    /// The earliest time of the next batch.
    next_at: Time,
    /// When each node's metric was last written.
    metric_at: BTreeMap<Name, Time>,
    /// The nodes whose metric is to be written, and from when on.
    metric_updates: MetricUpdates,
}

impl RollCall {
    /// On the leader, proposes the records that have changed.
    pub(crate) fn write_list(&mut self, cx: &mut Context, can_work: bool) {
        let term = cx.term();
        let leads = cx.role() == Some(Role::Leader) && cx.is_current();
        if !leads || cx.phase != Phase::Running {
            self.writer = None;
            cx.presence.take_touched();
            return;
        }
        if self.writer.as_ref().map(|writer| writer.term) != Some(term) {
            self.begin_writing(cx, term);
        }
        self.note_changes(cx);
        if !can_work {
            return;
        }
        let batch = self.next_batch(cx);
        if !batch.is_empty() {
            let actions = batch.into_iter().map(|(name, record)| {
                let key = AgreedNode::state_key(&name);
                match record {
                    Some(value) => Action::put(key, value),
                    None => Action::Delete(KeyRange::Key(key)),
                }
            });
            let number = cx.propose_own(Write::Own(actions.collect()));
            if let Some(writer) = &mut self.writer {
                writer.proposed = number;
            }
        }
    }

    /// A new leader keeps the list as it is, and challenges the nodes for which it has no proof.
    fn begin_writing(&mut self, cx: &mut Context, term: Term) {
        self.follow_agreed(cx);
        self.adopt_agreed(cx);
        cx.outdated.rank = true;
        if !self.has_retained_statuses {
            challenge_all(cx);
        }
        self.writer = Some(ListWriter {
            term,
            ..ListWriter::default()
        });
    }

    /// Notes the nodes whose record may have to change.
    fn note_changes(&mut self, cx: &mut Context) {
        let configuration = cx.raft.as_ref().map(Raft::configuration_index);
        let configuration = configuration.unwrap_or_default();
        let RollCall { agreed, writer, .. } = self;
        let Some(writer) = writer else { return };
        writer.dirty.append(&mut cx.presence.take_touched());
        // This also holds for a new writer, because no entry has index 0.
        if std::mem::replace(&mut writer.configuration, configuration) != configuration {
            let agreed = agreed.nodes().map(|node| &node.name);
            let names = agreed.chain(cx.presence.names());
            writer.dirty.extend(names.cloned());
            writer.dirty.insert(cx.endpoint.name.clone());
        }
        if std::mem::replace(&mut writer.metric, cx.metric) != cx.metric {
            writer.dirty.insert(cx.endpoint.name.clone());
        }
        if writer.tags != cx.tags {
            writer.tags = cx.tags.clone();
            writer.dirty.insert(cx.endpoint.name.clone());
        }
        let written = |(name, record): &(Name, Option<Bytes>)| {
            agreed.get(name).map(AgreedNode::to_json) == *record
        };
        // All of an entry is written, or nothing.
        if writer.pending.first().is_some_and(written) {
            writer.pending.clear();
        }
    }

    /// Returns the records to propose now, and marks them as pending.
    fn next_batch(&mut self, cx: &Context) -> Vec<(Name, Option<Bytes>)> {
        let Some(mut writer) = self.writer.take() else {
            return Vec::new();
        };
        let mut batch = Vec::new();
        if writer.pending.is_empty() && cx.now >= writer.next_at {
            batch = self.batch(cx, &mut writer);
        }
        if !batch.is_empty() {
            writer.pending.clone_from(&batch);
            let is_busy = cx.presence.rush.causes_load(cx.now);
            writer.next_at = cx.now + if is_busy { RUSH_GAP } else { GAP };
        }
        self.writer = Some(writer);
        batch
    }

    fn batch(&self, cx: &Context, writer: &mut ListWriter) -> Vec<(Name, Option<Bytes>)> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let mut take = |name: Name, record: Option<Bytes>| {
            bytes += name.as_str().len() + record.as_ref().map_or(0, Bytes::len);
            batch.push((name, record));
            batch.len() < BATCH && bytes < BATCH_BYTES
        };
        let mut more = true;
        while more && let Some(name) = writer.dirty.pop_first() {
            let before = self.agreed.get(&name);
            match (current_record(cx, &name), before) {
                (None, _) => {}
                (Some(after), before) if after.as_ref() == before => {}
                (Some(Some(after)), Some(before)) if after.differs_by_metric(before) => {
                    let last = writer.metric_at.get(&name);
                    let at = last.map_or(cx.now, |at| *at + METRIC_INTERVAL);
                    writer.metric_updates.add(at.max(cx.now), name);
                }
                (Some(after), _) => {
                    if after.is_none() {
                        writer.metric_at.remove(&name);
                    }
                    more = take(name, after.as_ref().map(AgreedNode::to_json));
                }
            }
        }
        let mut metrics = 0;
        while more
            && metrics < METRICS
            && let Some(name) = writer.metric_updates.take_due(cx.now)
        {
            if let Some(Some(after)) = current_record(cx, &name)
                && self.agreed.get(&name) != Some(&after)
            {
                metrics += 1;
                writer.metric_at.insert(name.clone(), cx.now);
                more = take(name, Some(after.to_json()));
            }
        }
        batch
    }

    /// Raft has refused a batch, so its records are computed again.
    pub(crate) fn on_write_refused(&mut self, cx: &Context, number: RequestNumber) {
        if let Some(writer) = &mut self.writer
            && writer.proposed == number
        {
            let names = writer.pending.drain(..).map(|(name, _)| name);
            writer.dirty.extend(names);
            writer.next_at = cx.now + GAP;
        }
    }

    pub(crate) fn write_deadline(&self, can_work: bool) -> Option<Time> {
        let writer = self.writer.as_ref()?;
        if !writer.pending.is_empty() || !can_work {
            return None;
        }
        let now = (!writer.dirty.is_empty()).then_some(writer.next_at);
        let metrics = writer.metric_updates.next_at();
        let metrics = metrics.map(|at| at.max(writer.next_at));
        [now, metrics].into_iter().flatten().min()
    }
}

/// Challenges all nodes, since this one may have missed those that arrived while there was no leader.
fn challenge_all(cx: &mut Context) {
    let challenge = cx.endpoint.nonces.draw();
    cx.presence.open_call(challenge, cx.now + 2 * OPEN_WINDOW);
    let window_ms = OPEN_WINDOW.as_millis() as u32;
    let call = Body::RollCall(Call {
        challenge,
        window_ms,
    });
    cx.endpoint.call(None, &call);
}

/// What the record of a node should be: `Some(None)` if it is offline, and `None` while that is uncertain.
fn current_record(cx: &Context, name: &Name) -> Option<Option<AgreedNode>> {
    if *name == cx.endpoint.name {
        let Endpoint {
            key, incarnation, ..
        } = cx.endpoint;
        return Some(Some(AgreedNode {
            name: name.clone(),
            key,
            incarnation,
            role: agreed_role(cx, key),
            metric: cx.metric,
            tags: cx.tags.clone(),
        }));
    }
    match cx.presence.standing(name) {
        Standing::There(node, incarnation) => Some(Some(AgreedNode {
            name: name.clone(),
            key: node.key,
            incarnation,
            role: agreed_role(cx, node.key),
            metric: node.metric,
            tags: node.tags.clone(),
        })),
        Standing::Doubtful => None,
        Standing::Gone => Some(None),
    }
}

fn agreed_role(cx: &Context, key: NodeKey) -> AgreedRole {
    let Some(raft) = &cx.raft else {
        return AgreedRole::Observer;
    };
    let configuration = raft.configuration();
    match key {
        key if configuration.is_witness(key) => AgreedRole::Witness,
        key if configuration.is_voter(key) => AgreedRole::Voter,
        key if configuration.is_member(key) => AgreedRole::Learner,
        _ => AgreedRole::Observer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::context::{config, leader, step_raft};

    #[test]
    fn a_leader_lists_itself_once() {
        let (mut cx, mut roll_call) = (leader(&config()), RollCall::default());
        roll_call.write_list(&mut cx, false);
        assert!(cx.consensus.proposals.is_empty(), "it has no session");

        roll_call.write_list(&mut cx, true);
        let proposals = std::mem::take(&mut cx.consensus.proposals);
        step_raft(&mut cx, raft::Input::Propose(proposals));
        roll_call.follow_agreed(&mut cx);
        let listed = roll_call
            .agreed()
            .nodes()
            .map(|it| (it.name.as_str(), it.role));
        assert_eq!(Vec::from_iter(listed), [("a", AgreedRole::Voter)]);

        cx.now = cx.now + GAP;
        roll_call.write_list(&mut cx, true);
        assert!(cx.consensus.proposals.is_empty());
    }
}
