//! The entries of an index that are not in a run yet.
//!
//! They are kept as runs are: in sorted chunks of consecutive offsets, which are merged once they
//! have a similar size. Sorting a batch's entries together costs a fraction of inserting each into
//! a tree.

use super::run::Entry;
use super::select::Order;
use std::ops::Range;

/// A chunk or a run is merged with all later ones once they together have this many times as many
/// entries.
const MERGE_RATIO: usize = 3;

#[derive(Default)]
pub(super) struct Recent {
    chunks: Vec<Vec<Entry>>,
    len: usize,
}

impl Recent {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds sorted entries, whose offsets follow those of all existing entries.
    pub(super) fn push(&mut self, sorted: Vec<Entry>) {
        if sorted.is_empty() {
            return;
        }
        self.len += sorted.len();
        self.chunks.push(sorted);
        if let Some(start) = merge_start(&self.chunks.iter().map(Vec::len).collect::<Vec<_>>()) {
            let mut merged = self.chunks.split_off(start).concat();
            #[expect(
                clippy::stable_sort_primitive,
                reason = "it merges sorted stretches in linear time"
            )]
            merged.sort();
            self.chunks.push(merged);
        }
    }

    /// Returns all entries, in sorted stretches.
    pub(super) fn to_vec(&self) -> Vec<Entry> {
        self.chunks.concat()
    }

    /// Returns up to `limit` offsets of a hash, from one end of `offsets`.
    pub(super) fn find(
        &self,
        (hash, offsets): (u64, &Range<u64>),
        order: Order,
        limit: usize,
    ) -> Vec<u64> {
        let all = self.chunks.iter().flat_map(|chunk| {
            let below_end = chunk.split_at(chunk.partition_point(|it| *it < (hash, offsets.end))).0;
            below_end.split_at(below_end.partition_point(|it| *it < (hash, offsets.start))).1
        });
        let all = all.map(|(_, offset)| *offset);
        match order {
            Order::Oldest => all.take(limit).collect(),
            Order::Newest => all.rev().take(limit).collect(),
        }
    }
}

/// Returns the first of the chunks or runs that are due to be merged with all later ones.
pub(super) fn merge_start(sizes: &[usize]) -> Option<usize> {
    let mut later: usize = sizes.iter().sum();
    sizes.iter().position(|size| {
        later -= size;
        later > 0 && later >= size * MERGE_RATIO
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_entries_stay_in_few_chunks_and_in_order() {
        let mut recent = Recent::default();
        for offset in 0..10_000 {
            recent.push(vec![(offset % 7, offset)]);
            assert!(recent.chunks.len() <= 21, "{} chunks", recent.chunks.len());
        }
        assert_eq!(recent.len(), 10_000);
        assert_eq!(recent.find((3, &(10..9000)), Order::Oldest, 3), [10, 17, 24]);
        assert_eq!(recent.find((3, &(10..9999)), Order::Newest, 3), [9992, 9985, 9978]);
        assert!(recent.find((7, &(0..10_000)), Order::Newest, 3).is_empty());
    }

    #[test]
    fn parts_of_similar_size_are_merged() {
        for (sizes, expected) in [
            (&[][..], None),
            (&[0], None),
            (&[1, 1, 1], None),
            (&[1, 1, 1, 1], Some(0)),
            (&[16, 1, 1, 1, 1], Some(1)),
            (&[4, 4, 4, 1, 1, 1, 1], Some(0)),
            (&[100, 1, 9], Some(1)),
        ] {
            assert_eq!(merge_start(sizes), expected, "{sizes:?}");
        }
    }
}
