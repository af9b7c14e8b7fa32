//! Decides whether the consumer had to keep a message that the broker did not.

use crate::floor::{allowance, keep_alive};
use crate::history::{Fact, Phase};
use crate::judges::Court;
use crate::plan::Event;

/// How many nodes listen: the leader and two standbys.
const LISTENERS: usize = 3;

impl Court<'_> {
    /// Returns whether the node that went on after this message had been listening without a break since before it.
    pub(super) fn successor_has_heard(&self, number: u64, published: u64) -> bool {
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
        let Some((node, until)) = successor else {
            return false;
        };
        let since = published.saturating_sub(2 * allowance(self.plan));
        let has_few_nodes = self.plan.round_trips.len() + self.extra_machines() <= LISTENERS;
        let mut facts = self.history.0.iter().take_while(|(at, _)| *at <= until);
        let is_break = |(at, fact): &(u64, Fact)| match fact {
            Fact::Started { node: it, .. } | Fact::Down(it) => it == node && since <= *at,
            Fact::CutOff { node: it, time } => {
                it == node && since <= at + time + keep_alive(self.plan)
            }
            Fact::BrokerDown(_) | Fact::BrokerUp => since <= *at,
            Fact::Phase {
                phase: Phase::Event(Event::Reset { .. }),
                ..
            } => since <= *at,
            _ => false,
        };
        (has_few_nodes || leader == Some(node)) && !facts.any(is_break)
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
