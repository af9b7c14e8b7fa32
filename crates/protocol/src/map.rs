//! Builds maps in the way that compiles to the least code.

use std::collections::BTreeMap;

/// Collects pairs into a map. Of two pairs with the same key, the later one counts.
///
/// `collect` sorts first, and compiles that sort again for each type of iterator. This shares the code of `insert`, but
/// is slower for a large map.
pub fn map_of<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(pairs);
    map
}
