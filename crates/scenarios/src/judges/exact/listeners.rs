//! Decides whether the consumer had to keep a message that the broker did not.

use std::collections::BTreeSet;

use crate::floor::{allowance, keep_alive};
use crate::history::{Fact, Phase};
use crate::judges::Court;
use crate::plan::Event;

/// How many nodes listen: the leader and two standbys.
const LISTENERS: usize = 3;

impl Court<'_> {
    /// Returns whether a node listened without a break from before this message until a later one was handled.
    pub(super) fn was_heard(&self, number: u64, published: u64) -> bool {
        let (mut worker, mut leader, mut successor) = (None, None, None);
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Begun(node) => worker = Some(node),
                Fact::Handled(numbers) if numbers.first() > Some(&number) => {
                    successor = worker.zip(Some(*at));
                    break;
                }
                _ => {}
            }
            leader = if *at <= published { worker } else { leader };
        }
        let Some((successor, until)) = successor else {
            return false;
        };
        let since = published.saturating_sub(2 * allowance(self.plan));
        // Among more nodes, only the leader is certain to listen.
        if self.plan.round_trips.len() + self.extra_machines() > LISTENERS {
            return leader == Some(successor) && !self.has_break(successor, since, until);
        }
        let earlier = self.history.0.iter().take_while(|(at, _)| *at < since);
        let mut running = BTreeSet::from([successor]);
        for (_, fact) in earlier {
            match fact {
                Fact::Started { node, .. } => running.insert(node),
                Fact::Down(node) | Fact::Exited { node, .. } if node != successor => {
                    running.remove(node)
                }
                _ => false,
            };
        }
        running.iter().any(|it| !self.has_break(it, since, until))
    }

    /// Whether the node may have been without a connection at any time in this span.
    fn has_break(&self, node: &str, since: u64, until: u64) -> bool {
        let mut facts = self.history.0.iter().take_while(|(at, _)| *at <= until);
        facts.any(|(at, fact)| match fact {
            Fact::Started { node: it, .. } | Fact::Down(it) | Fact::Exited { node: it, .. } => {
                it == node && since <= *at
            }
            Fact::CutOff { node: it, time } => {
                it == node && since <= at + time + keep_alive(self.plan)
            }
            Fact::BrokerDown(_) | Fact::BrokerUp => since <= *at,
            Fact::Phase {
                phase: Phase::Event(Event::Reset { .. }),
                ..
            } => since <= *at,
            _ => false,
        })
    }

    /// How many machines may run beside the usual ones.
    fn extra_machines(&self) -> usize {
        let extra = |event| match event {
            Event::Rollout { surges, .. } => 2 * usize::from(surges),
            Event::Return | Event::Copy { .. } => LISTENERS,
            _ => 0,
        };
        self.plan.events().map(extra).sum()
    }
}
