//! The work that a node offers to run, as a field of its status.

use std::collections::BTreeSet;

/// Stands for all work without a name. No consumer can have this name.
pub(crate) const UNNAMED: &str = "*";

/// A set of words, so that one node can do more than another if its set includes the other's.
///
/// `NAME` says that the node has this work, `NAME/ok` that the work has not failed lately, and `NAME/CHECKSUM` that the
/// consumer has this topic filter. The set is empty if the node can do nothing or does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Offers(BTreeSet<String>);

impl Offers {
    pub(crate) fn add(&mut self, name: &str, is_fit: bool, filters: &[u32]) {
        self.0.insert(name.to_owned());
        self.0.extend(is_fit.then(|| format!("{name}/ok")));
        self.0
            .extend(filters.iter().map(|it| format!("{name}/{it:x}")));
    }

    /// Whether this includes all of `other`, and more. Nothing exceeds an empty set.
    pub(crate) fn exceeds(&self, other: &Offers) -> bool {
        !other.0.is_empty() && self.0.len() > other.0.len() && self.0.is_superset(&other.0)
    }

    pub(crate) fn consumers(&self) -> impl Iterator<Item = &str> {
        let words = self.0.iter().map(String::as_str);
        words.filter(|it| *it != UNNAMED && !it.contains('/'))
    }

    /// The field in a status. Without a consumer it is empty, since such a set exceeds no other.
    pub(crate) fn to_field(&self) -> String {
        match self.consumers().next() {
            Some(_) => Vec::from_iter(self.0.iter().map(String::as_str)).join(" "),
            None => String::new(),
        }
    }

    pub(super) fn parse(field: &str) -> Offers {
        Offers(field.split_whitespace().map(str::to_owned).collect())
    }
}
