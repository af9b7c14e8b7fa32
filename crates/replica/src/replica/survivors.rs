//! Chooses which of the online nodes takes over, so that only the missing nodes' writes are lost.
//!
//! A program may order a take-over on any node, or on all. That node asks the others where their logs end, and passes
//! the order to the one with the newest log. The program repeats its order until there is a leader, so this needs no timer.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::channel::endpoint::Publish;
use protocol::channel::keys::Incarnation;
use protocol::name::Name;
use protocol::wire::{Body, Hello, TakeOver};
use raft::{LogPosition, NodeKey, Time};

use crate::formation::evidence::Evidence;
use crate::interface::Effect;
use crate::pair::PairEvent;
use crate::presence::OBSERVER;
use crate::replica::Replica;
use crate::trouble::Trouble;

/// How long an online node may take to answer, and the same in commit times. Answers count for twice as long.
const ANSWER_TIME: Duration = Duration::from_secs(3);
const ANSWER_COMMITS: u32 = 6;

/// One round of questions.
pub(super) struct Survivors {
    asked_at: Time,
    /// `None` for a node that cannot take over.
    answers: BTreeMap<NodeKey, Option<Survivor>>,
    has_leader: bool,
}

struct Survivor {
    name: Name,
    log_end: LogPosition,
    order: TakeOver,
}

impl Replica {
    /// Carries out [`Input::TakeOver`](crate::Input::TakeOver). It does nothing unless the node waits for others.
    pub(super) fn order_take_over(&mut self) {
        if self.cx.mode.is_elect() && self.cx.reaches_broker() {
            self.split_brain.forget_superior();
            if self.awaits_keys() {
                // Other nodes wait for the same hint.
                let cleared = Publish::retained(self.cx.endpoint.topics.leader(), Bytes::new());
                self.cx.effects.push(Effect::Publish(cleared));
                self.cx.lobby.evidence = Evidence::default();
                return;
            }
        }
        let (incarnation, term) = (self.cx.endpoint.incarnation.0, self.cx.term());
        self.on_take_over(TakeOver { incarnation, term });
    }

    /// Whether this node has no keys, and waits for the nodes that have them.
    pub(super) fn awaits_keys(&self) -> bool {
        let node = self.situation();
        matches!(
            self.cx.lobby.standing_trouble(),
            Some(
                Trouble::KeysOffline { .. }
                    | Trouble::KeysOnDisk { .. }
                    | Trouble::Leaderless { .. }
            )
        ) || self.cx.lobby.awaits_founder(self.cx.now)
            || self.no_quorum().is_some()
                && node.is_free_of_keys()
                && node.cluster_has_keys()
                && !node
                    .evidence
                    .peers_with_keys()
                    .any(|peer| self.cx.presence.get(peer).is_some())
    }

    pub(super) fn on_take_over(&mut self, order: TakeOver) {
        let outage = self.no_quorum();
        let is_meant =
            order.incarnation == self.cx.endpoint.incarnation.0 && order.term == self.cx.term();
        if is_meant && outage.is_some() && self.cx.mode.is_elect() && self.cx.reaches_broker() {
            if !self.is_best_survivor(true) {
                return;
            }
            if let Some(Trouble::NoQuorum { missing, .. }) = &outage
                && !self.situation().is_free_of_keys()
            {
                return self.take_over(PairEvent::GoesAlone {
                    peer: missing.join(", "),
                    by: None,
                });
            }
        }
        self.with_pair(|pair, node, _| pair.on_order(node, order, outage.as_ref()));
    }

    /// The end of this node's log, if it has keys and could take over.
    pub(super) fn log_end_as_survivor(&self) -> Option<LogPosition> {
        let raft = self.cx.raft.as_ref()?;
        let could = self.cx.mode.is_elect()
            && !self.cx.is_led()
            && !self.cx.witness
            && !self.situation().is_free_of_keys();
        could.then(|| raft.last())
    }

    pub(super) fn note_survivor(
        &mut self,
        name: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        hello: &Hello,
    ) {
        let Some(round) = &mut self.survivors else {
            return;
        };
        let report = hello
            .report
            .as_ref()
            .filter(|_| !hello.is_foreign_to(self.cx.lobby.formation()));
        round.has_leader |= report.is_some_and(|it| it.leads);
        let survivor = report.and_then(|report| {
            let order = TakeOver {
                incarnation: incarnation.0,
                term: report.term,
            };
            Some(Survivor {
                name: name.clone(),
                log_end: report.log_end?,
                order,
            })
        });
        let is_counted = self.backing.census().is_some_and(|it| it.hears(name));
        if self
            .cx
            .presence
            .get(name)
            .is_some_and(|node| node.key == key)
            || is_counted
        {
            round.answers.insert(key, survivor);
        }
    }

    /// Returns whether this node is the one to take over. If not, it asks the others, or `forwards` the order.
    pub(super) fn is_best_survivor(&mut self, forwards: bool) -> bool {
        let (now, limit) = (self.cx.now, self.cx.time_limit(ANSWER_TIME, ANSWER_COMMITS));
        let round = self
            .survivors
            .take()
            .filter(|it| now.since(it.asked_at) < 2 * limit);
        let round = round.unwrap_or(Survivors {
            asked_at: now,
            answers: BTreeMap::new(),
            has_leader: false,
        });
        let online = self
            .cx
            .presence
            .active()
            .filter(|node| node.role != OBSERVER);
        // After a partition of the broker, presence may have missed some.
        let counted = self
            .backing
            .census()
            .into_iter()
            .flat_map(|it| it.processes());
        let silent: BTreeMap<Name, NodeKey> = online
            .map(|it| (it.name.clone(), it.key))
            .chain(counted.map(|it| (it.name.clone(), it.key)))
            .filter(|(_, key)| {
                *key != self.cx.endpoint.key
                    && !round.answers.contains_key(key)
                    && now.since(round.asked_at) < limit
            })
            .collect();
        silent
            .iter()
            .for_each(|(name, key)| self.send_hello(name, *key, true));

        let rank = |end: LogPosition, key: NodeKey| (end.term, end.index, key);
        let own = self
            .log_end_as_survivor()
            .map(|end| rank(end, self.cx.endpoint.key));
        let others = round
            .answers
            .iter()
            .filter_map(|(key, it)| Some((rank(it.as_ref()?.log_end, *key), it.as_ref()?)));
        let better = others
            .filter(|(rank, _)| Some(*rank) > own)
            .max_by_key(|(rank, _)| *rank);
        let is_due = silent.is_empty() && !round.has_leader;
        if let Some((_, best)) = better.filter(|_| is_due && forwards) {
            self.cx
                .endpoint
                .send_in_lobby(&best.name, &Body::TakeOver(best.order));
        }
        let is_best = is_due && better.is_none();
        self.survivors = Some(round);
        is_best
    }
}
