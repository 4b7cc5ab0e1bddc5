//! Decides which checkpoints of a log are kept, so that their number and size stay bounded however
//! many segments the log has.
//!
//! | checkpoint | reason |
//! |---|---|
//! | at or below the purge point | it replaces the purged entries |
//! | the first one after those | retention reaches it in time, even if the entries before it are unreadable |
//! | the two newest | a restart replays the log from the newest that matches it |
//! | evenly spaced ones in between, within both limits | a purge up to one of them needs no replay |

use crate::Index;
use std::collections::BTreeMap;

/// The maximum number of checkpoints that are kept in between.
const SPACED_MAX: u64 = 256;
/// Their maximum total size.
const SPACED_BYTES_MAX: u64 = 512 << 10;

/// Returns the checkpoints to remove, given the size of each. `purge_point` is the index up to
/// which the log is purged, or about to be.
pub fn surplus_checkpoints(sizes: &BTreeMap<Index, u64>, purge_point: Option<Index>) -> Vec<Index> {
    let later = sizes.iter().filter(|(index, _)| Some(**index) > purge_point);
    let later: Vec<(Index, u64)> = later.map(|(index, bytes)| (*index, *bytes)).collect();
    let [(first, _), between @ .., (last, _), _] = &later[..] else { return Vec::new() };
    let largest = between.iter().map(|(_, bytes)| *bytes).fold(1, u64::max);
    let allowed = SPACED_MAX.min(SPACED_BYTES_MAX / largest);
    if u64::try_from(between.len()).is_ok_and(|count| count <= allowed) {
        return Vec::new();
    }

    // At this spacing, at most `allowed` checkpoints fit strictly between the two ends.
    let distance = (last.get() - first.get()).div_ceil(allowed + 1);
    let mut previous = *first;
    let mut surplus = Vec::new();
    for (index, _) in between {
        if index.get() - previous.get() >= distance {
            previous = *index;
        } else {
            surplus.push(*index);
        }
    }
    surplus
}

#[cfg(test)]
mod tests {
    use super::*;

    fn thin(sizes: &mut BTreeMap<Index, u64>, purge_point: Option<u64>) -> Vec<u64> {
        for index in surplus_checkpoints(sizes, purge_point.map(Index::new)) {
            sizes.remove(&index);
        }
        sizes.keys().map(|index| index.get()).collect()
    }

    #[test]
    fn large_checkpoints_are_kept_only_at_both_ends() {
        let mut sizes = (1..=9).map(|index| (Index::new(index), 1 << 20)).collect();
        assert_eq!(thin(&mut sizes, Some(2)), [1, 2, 3, 8, 9]);
    }

    #[test]
    fn a_short_log_keeps_a_small_checkpoint_for_every_segment() {
        let mut sizes = (1..=259).map(|index| (Index::new(index), 200)).collect();
        assert_eq!(thin(&mut sizes, None).len(), 259);
    }

    #[test]
    fn a_growing_log_keeps_a_bounded_number_of_evenly_spaced_checkpoints() {
        for (bytes, allowed) in [(200, 256), (64 << 10, 8)] {
            let mut sizes = BTreeMap::new();
            for index in 1..=5000 {
                sizes.insert(Index::new(index), bytes);
                assert!(u64::try_from(thin(&mut sizes, None).len()).unwrap() <= allowed + 3);
            }
            let kept = thin(&mut sizes, None);
            let widest = kept.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
            assert!(kept[0] == 1 && widest <= 4 * 5000 / allowed, "{kept:?}");
        }
    }
}
