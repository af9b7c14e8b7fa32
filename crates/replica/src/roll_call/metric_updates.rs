//! Changed metrics of nodes that are yet to be written into the state, and when each may be.

use std::collections::BTreeSet;

use protocol::name::Name;
use raft::Time;

/// Holds each node at most once.
#[derive(Default)]
pub(super) struct MetricUpdates {
    order: BTreeSet<(Time, Name)>,
    /// The nodes of `order` by name: thousands may change at once, and each is looked up.
    names: BTreeSet<Name>,
}

impl MetricUpdates {
    /// Adds a node; one that already waits keeps its time.
    pub(crate) fn add(&mut self, at: Time, name: Name) {
        if self.names.insert(name.clone()) {
            self.order.insert((at, name));
        }
    }

    /// Removes the update that has waited longest, if it is due.
    pub(super) fn take_due(&mut self, now: Time) -> Option<Name> {
        self.next_at().filter(|at| *at <= now)?;
        let (_, name) = self.order.pop_first()?;
        self.names.remove(&name);
        Some(name)
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.order.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_waits_once_for_its_first_moment() {
        let [a, b] = ["a", "b"].map(|name| Name::new(name).unwrap());
        let mut updates = MetricUpdates::default();
        updates.add(Time(20), a.clone());
        updates.add(Time(10), b.clone());
        updates.add(Time(5), a.clone());
        assert_eq!(updates.take_due(Time(9)), None);
        assert_eq!(updates.take_due(Time(20)), Some(b));
        assert_eq!(updates.take_due(Time(20)), Some(a.clone()));
        assert_eq!(updates.next_at(), None);
        updates.add(Time(30), a);
        assert_eq!(updates.next_at(), Some(Time(30)), "it may change again");
    }
}
