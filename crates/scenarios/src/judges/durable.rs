//! A read or write that succeeds reflects every write that was acknowledged before it began.

use super::Court;
use super::losses::Loss;
use crate::history::Fact;

/// An increment of the counter that was acknowledged.
struct Write {
    began: u64,
    acknowledged: u64,
    value: i64,
}

impl Court<'_> {
    pub(super) fn durable(&mut self) {
        let mut writes: Vec<Write> = Vec::new();
        for &(at, ref fact) in &self.history.0 {
            let (node, began, found) = match *fact {
                Fact::Read {
                    ref node,
                    began,
                    value,
                } => (node, began, value),
                Fact::Wrote {
                    ref node,
                    began,
                    value,
                } => (node, began, value - 1),
                _ => continue,
            };
            let is_missing = |it: &&Write| it.acknowledged < began && it.value > found;
            // An excuse for the latest write also covers all earlier ones.
            if let Some(write) = writes.iter().filter(is_missing).max_by_key(|it| it.began) {
                let covers = |it: &&Loss| it.from <= at && write.began <= it.until;
                match self.losses.iter().find(covers) {
                    Some(loss) => self.exempt(loss.exemption),
                    None => {
                        let detail = format!(
                            "{node} found {found} at {at}, but {} was acknowledged at {}",
                            write.value, write.acknowledged
                        );
                        self.find(&["durable", self.damage(write.began..at)], detail);
                        // Later requests would repeat this finding under the names of later events.
                        writes.clear();
                    }
                }
            }
            if let Fact::Wrote { value, .. } = *fact {
                writes.push(Write {
                    began,
                    acknowledged: at,
                    value,
                });
            }
        }
    }
}
