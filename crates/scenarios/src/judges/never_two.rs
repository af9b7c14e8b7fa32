//! No two nodes work at once.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::Court;
use crate::exemption::Exemption;
use crate::history::Fact;
use crate::plan::{Event, Habit};

/// The default stall timeout, and the interval of the watchdog, in milliseconds.
const LONGEST_OVERRUN: u64 = 9_000;

impl Court<'_> {
    pub(super) fn never_two(&mut self) {
        let (mut working, mut failovers) = (BTreeMap::new(), BTreeMap::new());
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Started { node, failover } => drop(failovers.insert(node, *failover)),
                Fact::Begun(node) => drop(working.insert(node, *at)),
                Fact::Ended(node) => {
                    let since = working.remove(node).unwrap_or(*at);
                    // Things that happen in one millisecond have no order.
                    let Some((other, begun)) =
                        working.iter().find(|(_, begun)| since.max(**begun) < *at)
                    else {
                        continue;
                    };
                    let (first, second) = if since <= *begun {
                        (node, *other)
                    } else {
                        (*other, node)
                    };
                    // The default is shorter than any failover time that a plan sets.
                    let options = match failovers.get(second).cmp(&failovers.get(first)) {
                        Ordering::Less => "shorter-failover",
                        Ordering::Equal => "equal-failover",
                        Ordering::Greater => "longer-failover",
                    };
                    if options == "shorter-failover" && self.is_unknown_to(first, second, *at) {
                        self.exempt(Exemption::UnknownLease);
                        continue;
                    }
                    let time = at - since.max(*begun);
                    if self.plan.habit == Some(Habit::LongSteps)
                        && time <= LONGEST_OVERRUN
                        && self.has_had_fault(*at)
                    {
                        self.exempt(Exemption::StepOutlastsLease);
                        continue;
                    }
                    let mode = match self.plan.habit {
                        Some(Habit::LongSteps) => "long-steps",
                        Some(Habit::Returns) => "returns",
                        _ if self.plan.beyond_bridge > 0 => "bridge",
                        _ if self.plan.options.replicas => "replicas",
                        _ => "elect",
                    };
                    let detail = format!("{second} worked beside {first} for {time} ms until {at}");
                    self.find_by(time, &["never-two", mode, options], detail);
                }
                Fact::Overwritten {
                    is_message: true, ..
                } if self
                    .events_until(*at)
                    .any(|it| matches!(it, Event::Stall { .. })) =>
                {
                    self.exempt(Exemption::SentInTime);
                }
                Fact::Overwritten { node, is_message } => {
                    let call = if *is_message { "publish" } else { "write" };
                    let detail =
                        format!("{node} found a former leader's {call} after its own at {at}");
                    self.find(&["never-two", "plain-calls", call], detail);
                }
                _ => {}
            }
        }
    }

    fn has_had_fault(&self, at: u64) -> bool {
        self.events_until(at)
            .any(|it| !matches!(it, Event::Rollout { .. }))
    }

    /// Whether a node has started while the leader was cut off, on a broker without a record of the leader's lease.
    fn is_unknown_to(&self, leader: &str, newcomer: &str, until: u64) -> bool {
        let mut facts = self.history.0.iter().filter(|(at, _)| *at <= until);
        let is_start = |fact: &Fact| matches!(fact, Fact::Started { node, .. } if node == newcomer);
        let Some((started, _)) = facts.clone().find(|(_, fact)| is_start(fact)) else {
            return false;
        };
        let is_cut_off = facts.any(|(at, fact)| {
            matches!(fact, Fact::CutOff { node, time } if node == leader && (*at..at + time).contains(started))
        });
        is_cut_off && self.plan.may_lack_retained_messages()
    }
}
