//! No two nodes work at once.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::Court;
use crate::history::Fact;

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
                    let mode = if self.plan.options.replicas {
                        "replicas"
                    } else {
                        "elect"
                    };
                    let time = at - since.max(*begun);
                    let detail = format!("{second} worked beside {first} for {time} ms until {at}");
                    self.find_by(time, &["never-two", mode, options], detail);
                }
                _ => {}
            }
        }
    }
}
