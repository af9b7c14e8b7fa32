//! Finds the times in which so many disks were lost that the nodes cannot know whether they have every write.
//!
//! A shortfall begins when the disks of half the voters are gone, by the list of any one node. It ends when the keys
//! work again, or when enough of those disks are back.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Span;
use crate::history::{Data, Fact, History};
use crate::plan::Plan;

#[derive(Default)]
struct Disks<'a> {
    /// The voters, as each node has last listed them.
    views: BTreeMap<&'a str, &'a [String]>,
    /// The machines whose disks were emptied or restored since the site was last well.
    damaged: BTreeSet<&'a str>,
    /// The machines that were taken away with their disks.
    removed: BTreeSet<&'a str>,
    down: BTreeSet<&'a str>,
}

/// A shortfall that never ends lasts until `u64::MAX`.
pub(super) fn shortfalls(plan: &Plan, history: &History, spans: &[Span]) -> Vec<Range<u64>> {
    let (mut disks, mut ended) = (Disks::default(), Vec::new());
    // The start of the current shortfall, and the lists of voters that have lost their majority in it.
    let (mut since, mut short) = (None, Vec::new());
    // The lists of the last shortfall, while the machines that have returned have not reported theirs.
    let mut returned: Vec<&[String]> = Vec::new();
    let mut last_loss = 0;
    // The time and the first message of the last call that has counted.
    let mut last_call = None;
    for &(at, ref fact) in history.0.iter().filter(|_| plan.has_keys()) {
        disks.apply(fact);
        if let Fact::Down(_) | Fact::Disk { .. } | Fact::Removed(_) | Fact::Voters { .. } = fact {
            let span = spans.iter().rfind(|it| it.start <= at);
            let is_alone = span.is_some_and(|it| it.is_alone);
            let views = disks.views.values().chain(&returned).copied();
            for voters in views.filter(|it| disks.lacks_majority(it, is_alone)) {
                short.push(voters);
                last_loss = at;
                since.get_or_insert(at);
            }
        }
        let is_over = match fact {
            // A node that a copy has run beside keeps its list, and reports it again only when it changes.
            Fact::Disk { node, .. } | Fact::Removed(node) if disks.down.contains(node.as_str()) => {
                disks.views.remove(node.as_str());
                false
            }
            // The broker may drop the messages of a call that was never committed.
            Fact::BrokerDown(Data::Empty | Data::Restored) => {
                last_call = None;
                false
            }
            Fact::Started { .. } => !short.iter().any(|it| disks.lacks_majority(it, false)),
            Fact::Wrote { began, .. } => last_loss < *began,
            // A count is committed after its call, and only then does a call with other messages follow.
            Fact::Handled(numbers) if fact.proves_keys(plan) => last_call
                .replace((at, numbers[0]))
                .is_some_and(|(time, first)| last_loss < time && first != numbers[0]),
            _ => false,
        };
        if is_over && let Some(start) = since.take() {
            ended.push(start..at);
            returned = std::mem::take(&mut short);
        }
        if matches!(fact, Fact::Voters { .. }) || fact.proves_keys(plan) {
            returned.clear();
        }
    }
    ended.extend(since.map(|start| start..u64::MAX));
    ended
}

impl<'a> Disks<'a> {
    fn apply(&mut self, fact: &'a Fact) {
        match fact {
            Fact::Phase { is_well: true, .. } => self.damaged.clear(),
            Fact::Voters { node, voters } => drop(self.views.insert(node, voters)),
            Fact::Disk { node, data } if *data != Data::Kept => drop(self.damaged.insert(node)),
            Fact::Removed(node) => drop(self.removed.insert(node)),
            Fact::Down(node) => drop(self.down.insert(node)),
            Fact::Started { node, .. } => {
                self.down.remove(node.as_str());
                self.removed.remove(node.as_str());
            }
            _ => {}
        }
    }

    /// `is_alone` says whether a single event has hit a healthy site. One of two nodes must then go on if it runs.
    fn lacks_majority(&self, voters: &[String], is_alone: bool) -> bool {
        let is_lost = |it: &&str| self.damaged.contains(it) || self.removed.contains(it);
        let (lost, left): (Vec<_>, Vec<_>) = voters.iter().map(String::as_str).partition(is_lost);
        let is_undisturbed = is_alone && !left.iter().any(|it| self.down.contains(it));
        !lost.is_empty() && lost.len() >= left.len() + usize::from(is_undisturbed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_loses_its_disk_as_it_returns_begins_a_new_shortfall() {
        let plan =
            r#"{"seed":0,"round_trips":[2],"work":{"consume":{"count":"total"}},"steps":[]}"#;
        let plan = serde_json::from_str(plan).unwrap();
        for (data, count) in [(Data::Empty, 2), (Data::Kept, 1)] {
            let (node, failover) = (String::from("a"), None);
            let facts = [
                Fact::Voters {
                    node: node.clone(),
                    voters: vec![node.clone()],
                },
                Fact::Down(node.clone()),
                Fact::Removed(node.clone()),
                Fact::Started {
                    node: node.clone(),
                    failover,
                },
                Fact::Down(node.clone()),
                Fact::Disk { node, data },
            ];
            let history = History((1..).zip(facts).collect());
            assert_eq!(shortfalls(&plan, &history, &[]).len(), count);
        }
    }

    #[test]
    fn a_count_ends_a_shortfall_once_it_is_committed() {
        let plan =
            r#"{"seed":0,"round_trips":[2],"work":{"consume":{"count":"total"}},"steps":[]}"#;
        let plan = serde_json::from_str(plan).unwrap();
        let end = |broker, next_message| {
            let (node, voters) = ("a".into(), vec!["a".into(), "b".into()]);
            let history = History(vec![
                (1, Fact::Voters { node, voters }),
                (2, Fact::Removed("b".into())),
                (3, Fact::Handled(vec![7])),
                (3, Fact::BrokerDown(broker)),
                (4, Fact::Handled(vec![next_message])),
            ]);
            shortfalls(&plan, &history, &[])[0].end
        };
        assert_eq!(end(Data::Kept, 8), 4);
        assert_eq!(end(Data::Kept, 7), u64::MAX);
        assert_eq!(end(Data::Empty, 8), u64::MAX);
    }
}
