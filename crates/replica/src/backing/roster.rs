//! The nodes of which a leader needs a majority, if they use several broker processes and `replicas` is not set.
//!
//! These are the nodes whose statuses are online and say that they are counted. No will crosses a partition, so each side
//! keeps counting the nodes of the other. A new process counts only once it has heard most of them, so at most one side of
//! a partition can grow.

use std::collections::BTreeSet;

use protocol::name::Name;

use super::Census;

#[derive(Default)]
pub(crate) struct Roster {
    others: BTreeSet<Name>,
    has_self: bool,
}

impl Roster {
    /// Takes the status of another node. Returns whether that changes the roster.
    pub(super) fn on_status(&mut self, node: &Name, is_counted: bool) -> bool {
        match is_counted {
            true => self.others.len() < usize::from(u8::MAX) && self.others.insert(node.clone()),
            false => self.others.remove(node),
        }
    }

    /// Returns the number of nodes, with this one.
    pub(super) fn size(&self) -> u8 {
        u8::try_from(self.others.len() + 1).unwrap_or(u8::MAX)
    }

    pub(crate) fn has_other(&self, node: &str) -> bool {
        self.others.contains(node)
    }

    pub(crate) fn has_self(&self) -> bool {
        self.has_self
    }

    /// Adds this node if it hears most of the others. The first name breaks a tie.
    pub(super) fn try_to_join(&mut self, census: &Census) {
        let hears_first = self
            .others
            .first()
            .map_or(census.is_settled, |it| census.hears(it));
        self.has_self |= 2 * self.heard(census) + usize::from(hears_first) > self.others.len();
    }

    /// Drops the nodes that do not answer, unless there is a majority without that.
    pub(super) fn give_up_silent_nodes(&mut self, census: &Census) {
        if census.is_settled && !(self.has_self && 2 * self.heard(census) >= self.others.len()) {
            self.others.retain(|node| census.hears(node));
        }
    }

    fn heard(&self, census: &Census) -> usize {
        self.others.iter().filter(|it| census.hears(it)).count()
    }
}
