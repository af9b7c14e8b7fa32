//! Chooses which of the online nodes takes over, so that only the missing nodes' writes are lost.
//!
//! A program may order a take-over on any node, or on all. That node asks the others where their logs end, and passes
//! the order to the one with the newest log. The program repeats its order until there is a leader, so this needs no timer.
//!
//! `holders.rs` decides when the nodes that store keys need no longer be waited for.

mod holders;

pub(crate) use holders::awaited_by_newcomer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::channel::keys::Incarnation;
use protocol::map_of;
use protocol::name::Name;
use protocol::wire::{Hello, TakeOver};
use raft::{LogPosition, NodeKey, Time};

use crate::backing::Census;
use crate::context::Context;
use crate::presence::OBSERVER;
use holders::Holders;

/// How long an online node may take to answer, and the same in commits. An answer is valid for twice as long.
const ANSWER_TIME: Duration = Duration::from_secs(3);
const ANSWER_COMMITS: u32 = 6;

/// What a node knows of the copies of the keys.
#[derive(Default)]
pub(crate) struct Survivors {
    round: Option<Round>,
    holders: Holders,
}

/// One round of questions about the ends of the logs.
struct Round {
    asked_at: Time,
    /// `None` for a node that cannot take over.
    answers: BTreeMap<NodeKey, Option<Survivor>>,
    /// The nodes that have answered as leaders.
    leaders: BTreeSet<NodeKey>,
}

struct Survivor {
    name: Name,
    log_end: LogPosition,
    order: TakeOver,
}

/// The node that should take over.
#[derive(Debug, PartialEq)]
pub(crate) enum Choice {
    /// An answer is missing, or there is a leader.
    Nobody,
    ThisNode,
    /// The node, and the order that it would accept.
    Other(Name, TakeOver),
}

impl Survivors {
    /// Whether a node that counts has answered that it leads, or that its log ends after `own_end`.
    pub(crate) fn hears_newer(
        &self,
        own_end: LogPosition,
        counts: impl Fn(NodeKey) -> bool,
    ) -> bool {
        self.round.as_ref().is_some_and(|round| {
            let is_newer = |it: &Survivor| !own_end.is_up_to_date_with(it.log_end);
            let answers = round.answers.iter();
            let newer = answers.filter(|(_, it)| it.as_ref().is_some_and(is_newer));
            newer
                .map(|(key, _)| key)
                .chain(&round.leaders)
                .any(|key| counts(*key))
        })
    }

    /// Records where the sender's log ends, if a round is under way.
    pub(crate) fn on_hello(
        &mut self,
        cx: &Context,
        census: Option<&Census>,
        name: &Name,
        (key, incarnation): (NodeKey, Incarnation),
        hello: &Hello,
    ) {
        let Some(round) = &mut self.round else {
            return;
        };
        let report = hello
            .report
            .as_ref()
            .filter(|_| !hello.is_foreign_to(cx.lobby.formation()));
        if report.is_some_and(|it| it.leads) {
            round.leaders.insert(key);
        }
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
        let is_counted = census.is_some_and(|it| it.hears(name));
        if cx.presence.get(name).is_some_and(|node| node.key == key) || is_counted {
            round.answers.insert(key, survivor);
        }
    }

    /// Starts a round if there is no recent one. Returns the online nodes whose answers it still waits for.
    pub(crate) fn unanswered(
        &mut self,
        cx: &Context,
        census: Option<&Census>,
    ) -> BTreeMap<Name, NodeKey> {
        let (now, limit) = (cx.now, cx.time_limit(ANSWER_TIME, ANSWER_COMMITS));
        self.round.take_if(|it| now.since(it.asked_at) >= 2 * limit);
        let round = self.round.get_or_insert(Round {
            asked_at: now,
            answers: BTreeMap::new(),
            leaders: BTreeSet::new(),
        });
        let online = cx.presence.active().filter(|node| node.role != OBSERVER);
        // After a partition of the broker, presence may have missed some.
        let counted = census.into_iter().flat_map(|it| it.processes());
        let unanswered = online
            .map(|it| (it.name.clone(), it.key))
            .chain(counted.map(|it| (it.name.clone(), it.key)))
            .filter(|(_, key)| {
                *key != cx.endpoint.key
                    && !round.answers.contains_key(key)
                    && now.since(round.asked_at) < limit
            });
        map_of(unanswered)
    }

    /// Chooses the node with the newest log from the answers that count. `own_end` is `None` if this node cannot take
    /// over.
    pub(crate) fn choose(
        &self,
        cx: &Context,
        own_end: Option<LogPosition>,
        counts: impl Fn(NodeKey) -> bool,
    ) -> Choice {
        let has_no_leader = |round: &&Round| !round.leaders.iter().any(|key| counts(*key));
        let Some(round) = self.round.as_ref().filter(has_no_leader) else {
            return Choice::Nobody;
        };
        let rank = |end: LogPosition, key: NodeKey| (end.term, end.index, key);
        let own = own_end.map(|end| rank(end, cx.endpoint.key));
        let others = round
            .answers
            .iter()
            .filter(|(key, _)| counts(**key))
            .filter_map(|(key, it)| Some((rank(it.as_ref()?.log_end, *key), it.as_ref()?)));
        let better = others
            .filter(|(rank, _)| Some(*rank) > own)
            .max_by_key(|(rank, _)| *rank);
        better.map_or(Choice::ThisNode, |(_, it)| {
            Choice::Other(it.name.clone(), it.order)
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::Report;
    use raft::{Index, Term};

    use super::*;

    use crate::tests::context::{config, listed, voter};

    #[test]
    fn the_newest_log_takes_over() {
        let (mut cx, mut survivors) = (voter(&config(), &["a", "b", "c"]), Survivors::default());
        let b = listed("b", 2);
        cx.presence.adopt(&b, cx.now);
        assert_eq!(
            survivors.unanswered(&cx, None),
            [(b.name.clone(), b.key)].into()
        );

        let end = |index| {
            Some(LogPosition {
                index: Index(index),
                term: Term(1),
            })
        };
        let report = Report {
            log_end: end(5),
            ..Report::default()
        };
        let hello = Hello {
            report: Some(Box::new(report)),
            ..cx.lobby.hello(false)
        };
        survivors.on_hello(&cx, None, &b.name, (b.key, b.incarnation), &hello);
        assert!(survivors.unanswered(&cx, None).is_empty());
        assert!(
            matches!(survivors.choose(&cx, end(4), |_| true), Choice::Other(name, _) if name == b.name)
        );
        assert_eq!(survivors.choose(&cx, end(6), |_| true), Choice::ThisNode);
    }
}
