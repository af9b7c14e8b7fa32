//! An index that finds the watchers of a changed key without scanning all watchers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use litemap::LiteMap;
use protocol::state::KeyRange;

/// Watchers by what they watch.
pub(super) struct Interest<W> {
    keys: BTreeMap<Bytes, BTreeSet<W>>,
    prefixes: BTreeMap<Bytes, BTreeSet<W>>,
    /// The number of distinct prefixes of each length.
    lengths: LiteMap<usize, usize>,
    intervals: BTreeMap<KeyRange, BTreeSet<W>>,
}

impl<W> Default for Interest<W> {
    fn default() -> Interest<W> {
        Interest {
            keys: BTreeMap::new(),
            prefixes: BTreeMap::new(),
            lengths: LiteMap::new(),
            intervals: BTreeMap::new(),
        }
    }
}

impl<W: Clone + Ord> Interest<W> {
    pub(super) fn add(&mut self, watcher: W, range: &KeyRange) {
        match range {
            KeyRange::Key(key) => {
                self.keys.entry(key.clone()).or_default().insert(watcher);
            }
            KeyRange::Prefix(prefix) => {
                let of_it = self.prefixes.entry(prefix.clone()).or_default();
                if of_it.is_empty() {
                    *self.lengths.entry(prefix.len()).or_default() += 1;
                }
                of_it.insert(watcher);
            }
            KeyRange::Interval { .. } => {
                let of_it = self.intervals.entry(range.clone()).or_default();
                of_it.insert(watcher);
            }
        }
    }

    pub(super) fn remove(&mut self, watcher: &W, range: &KeyRange) {
        match range {
            KeyRange::Key(key) => {
                take_out(&mut self.keys, key, watcher);
            }
            KeyRange::Prefix(prefix) => {
                if take_out(&mut self.prefixes, prefix, watcher)
                    && let Some(count) = self.lengths.get_mut(&prefix.len())
                {
                    *count -= 1;
                    if *count == 0 {
                        self.lengths.remove(&prefix.len());
                    }
                }
            }
            KeyRange::Interval { .. } => {
                take_out(&mut self.intervals, range, watcher);
            }
        }
    }

    /// The watchers of any of `keys`: each once, however many of them it watches.
    pub(super) fn in_keys<'a>(&'a self, keys: &'a BTreeSet<Bytes>) -> impl Iterator<Item = &'a W> {
        let exact = keys.iter().filter_map(|key| self.keys.get(key));
        let prefixes: BTreeMap<_, _> = keys.iter().flat_map(|key| self.prefixes_of(key)).collect();
        // Intervals are in the order of their starts.
        let begun = |(range, _): &(&KeyRange, _)| Some(range.start()) <= keys.last();
        let intervals = self.intervals.iter().take_while(begun);
        let intervals = intervals
            .filter(|(range, _)| keys.range(range.bounds()).any(|key| range.contains(key)));
        let sets = exact.chain(prefixes.into_values());
        sets.chain(intervals.map(|(_, watchers)| watchers))
            .flatten()
    }

    /// The watched prefixes that hold `key`.
    fn prefixes_of(&self, key: &Bytes) -> impl Iterator<Item = (&Bytes, &BTreeSet<W>)> {
        let lengths = self.lengths.keys().take_while(|it| **it <= key.len());
        let prefixes = lengths.filter_map(|length| self.prefixes.get_key_value(&key[..*length]));
        prefixes.filter(|(prefix, _)| KeyRange::Prefix((*prefix).clone()).contains(key))
    }
}

/// Removes a watcher, and returns whether it was the last one of `watched`.
fn take_out<K: Ord, W: Ord>(all: &mut BTreeMap<K, BTreeSet<W>>, watched: &K, watcher: &W) -> bool {
    let Some(of_it) = all.get_mut(watched) else {
        return false;
    };
    let is_last = of_it.remove(watcher) && of_it.is_empty();
    if is_last {
        all.remove(watched);
    }
    is_last
}

#[cfg(test)]
mod tests {
    use protocol::wire::Value;

    use super::*;

    /// For any ranges, the index finds exactly the watchers that a scan of all finds, each once.
    #[test]
    fn finds_whom_a_look_at_everyone_finds() {
        let interval = |from: &'static str, to: Option<&'static str>| KeyRange::Interval {
            from: from.into(),
            to: to.map(|to| Value(to.into())),
        };
        let ranges = [
            KeyRange::Key("a/1".into()),
            KeyRange::Key("a/1".into()),
            KeyRange::Prefix("".into()),
            KeyRange::Prefix("a/".into()),
            KeyRange::Prefix("a/1".into()),
            KeyRange::Prefix("b/1".into()),
            KeyRange::Prefix("_/lock/".into()),
            interval("a/1", Some("a/2")),
            interval("a/1", Some("a/2")),
            interval("b", None),
            interval("", None),
            interval("c", Some("a")),
        ];
        let keys = [
            "", "a", "a/1", "a/10", "a/2", "b/1", "c", "_/lock/x", "_/node/y",
        ];
        let mut interest = Interest::default();
        let mut left: BTreeMap<usize, KeyRange> = BTreeMap::new();
        for (watcher, range) in ranges.iter().enumerate() {
            interest.add(watcher, range);
            left.insert(watcher, range.clone());
        }
        let intervals = interest.intervals.len();
        assert_eq!(intervals, 4, "equal intervals are compared with a key once");
        while !left.is_empty() {
            for chosen in 0..1 << keys.len() {
                let changed = (0..keys.len()).filter(|place| chosen >> place & 1 == 1);
                let changed: BTreeSet<Bytes> = changed.map(|place| keys[place].into()).collect();
                let mut found: Vec<usize> = interest.in_keys(&changed).copied().collect();
                found.sort_unstable();
                let is_hit = |range: &KeyRange| changed.iter().any(|key| range.contains(key));
                let right = left.iter().filter(|(_, range)| is_hit(range));
                let right: Vec<usize> = right.map(|(watcher, _)| *watcher).collect();
                assert_eq!(found, right, "{changed:?}");
            }
            let (watcher, range) = left.pop_first().expect("one is left");
            interest.remove(&watcher, &range);
        }
        assert!(interest.keys.is_empty() && interest.prefixes.is_empty());
        assert!(interest.lengths.is_empty() && interest.intervals.is_empty());
    }
}
