//! No two nodes work at once.

use std::collections::BTreeMap;

use super::Court;
use crate::history::Fact;

impl Court<'_> {
    pub(super) fn never_two(&mut self) {
        let mut working = BTreeMap::new();
        for (at, fact) in &self.history.0 {
            match fact {
                Fact::Begun(node) => drop(working.insert(node, *at)),
                Fact::Ended(node) => {
                    let since = working.remove(node).unwrap_or(*at);
                    // Things that happen in one millisecond have no order.
                    if let Some((other, begun)) =
                        working.iter().find(|(_, begun)| since.max(**begun) < *at)
                    {
                        let time = at - since.max(*begun);
                        let cause = if self.has_unequal_options() {
                            "unequal-options"
                        } else {
                            "equal-options"
                        };
                        self.find(
                            &["never-two", cause],
                            format!("{node} and {other} both worked for {time} ms until {at}"),
                        );
                    }
                }
                _ => {}
            }
        }
    }
}
