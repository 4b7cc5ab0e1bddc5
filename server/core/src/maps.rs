//! Collects iterators into maps without compiling a sort for each.

use std::collections::BTreeMap;

/// An iterator over the entries of a map.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Returns the same map as `collect`. That sorts the entries first, with a sort that is
    /// compiled again for each type of iterator.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_key_wins() {
        let entries = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(entries.into_iter().collect_map(), BTreeMap::from([(1, 'b'), (2, 'c')]));
    }
}
