//! Decides from leader epochs whether a log still has the records that were copied from it.
//!
//! Within one topic id, an offset and its leader epoch identify a record and everything before it.
//! Compaction and retention do not change the epoch of an offset, and a recovery starts a new
//! epoch. It is therefore enough to compare the last offset.

use protocol::api::{EpochStart, ORIGIN_EPOCHS_MAX, PartitionHistory, RECOVERY_EPOCH_STEP};
use std::ops::Range;

/// The relation of a source log to an earlier copy of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lineage {
    /// The copy is a prefix of the source.
    Same,
    /// The source ends before the copy does.
    Shorter,
    /// The source has a different leader epoch at the last offset of the copy.
    Diverged,
    /// The source was recovered, and has removed the records that would show whether the copy is
    /// affected.
    Recovered,
    /// One side has no epochs for the last offset of the copy.
    Unknown,
}

/// Returns the leader epoch of an offset, or `None` if the offset precedes the first listed epoch.
pub(crate) fn epoch_at(epochs: &[EpochStart], offset: u64) -> Option<u64> {
    let count = epochs.partition_point(|start| start.start_offset <= offset);
    epochs.get(count.checked_sub(1)?).map(|start| start.epoch)
}

/// Compares a source with a copy that ends at `end`. `recorded` holds the source's leader epochs at
/// the time of copying.
pub(crate) fn compare(recorded: &[EpochStart], source: &PartitionHistory, end: u64) -> Lineage {
    let Some(last) = end.checked_sub(1) else { return Lineage::Same };
    if source.ends.high_watermark < end {
        return Lineage::Shorter;
    }
    let Some(copied) = epoch_at(recorded, last) else { return Lineage::Unknown };
    if let Some(current) = epoch_at(&source.epochs, last) {
        return if current == copied { Lineage::Same } else { Lineage::Diverged };
    }
    let oldest = source.epochs.first().map_or(source.ends.leader_epoch, |start| start.epoch);
    if oldest.saturating_sub(copied) >= RECOVERY_EPOCH_STEP {
        Lineage::Recovered
    } else if last < source.ends.log_start_offset {
        Lineage::Same
    } else {
        Lineage::Unknown
    }
}

/// Returns the epochs to record for a copy that ends at `end`, and the offset up to which they are
/// valid.
pub(crate) fn epoch_window(source: &[EpochStart], end: u64) -> (Vec<EpochStart>, u64) {
    let first = source.partition_point(|start| start.start_offset < end).saturating_sub(1);
    let mut rest = source.iter().skip(first).copied();
    let window = rest.by_ref().take(ORIGIN_EPOCHS_MAX).collect();
    (window, rest.next().map_or(u64::MAX, |start| start.start_offset))
}

/// Returns whether `recorded` agrees with `source` on the leader epoch of every offset in `range`
/// that `source` covers.
pub(crate) fn epochs_agree(
    recorded: &[EpochStart],
    source: &[EpochStart],
    range: &Range<u64>,
) -> bool {
    let starts = recorded.iter().chain(source).map(|start| start.start_offset);
    let mut boundaries = starts.chain([range.start]).filter(|offset| range.contains(offset));
    boundaries.all(|boundary| {
        epoch_at(source, boundary).is_none_or(|epoch| epoch_at(recorded, boundary) == Some(epoch))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::api::{CompactionMark, PartitionEnds};

    const RECOVERED: u64 = 2 * RECOVERY_EPOCH_STEP;

    fn epochs(starts: &[(u64, u64)]) -> Vec<EpochStart> {
        starts.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }).collect()
    }

    fn source(starts: &[(u64, u64)], offsets: Range<u64>) -> PartitionHistory {
        PartitionHistory {
            topic_id: uuid::Uuid::nil(),
            ends: PartitionEnds {
                log_start_offset: offsets.start,
                high_watermark: offsets.end,
                leader_epoch: starts.last().map_or(3, |last| last.0),
            },
            last_stable_offset: offsets.end,
            epochs: epochs(starts),
            compaction_decided: CompactionMark::default(),
            compaction_applied: CompactionMark::default(),
        }
    }

    #[test]
    fn only_a_recovery_overlapping_the_copied_offsets_causes_divergence() {
        let recorded = epochs(&[(1, 0), (3, 50)]);
        for (source, expected) in [
            (source(&[(1, 0), (3, 50), (4, 100)], 0..200), Lineage::Same),
            (source(&[(1, 0), (3, 50), (RECOVERED, 100)], 0..200), Lineage::Same),
            (source(&[(1, 0), (3, 50), (RECOVERED, 99)], 0..200), Lineage::Diverged),
            (source(&[(1, 0), (3, 50)], 0..99), Lineage::Shorter),
            (source(&[(9, 150)], 150..200), Lineage::Same),
            (source(&[], 200..200), Lineage::Same),
            (source(&[(RECOVERED + 3, 150)], 150..200), Lineage::Recovered),
            (source(&[], 0..200), Lineage::Unknown),
        ] {
            assert_eq!(compare(&recorded, &source, 100), expected, "{source:?}");
        }
    }

    #[test]
    fn a_window_covers_the_last_offset_of_the_copy_and_is_bounded() {
        let starts: Vec<(u64, u64)> = (0..20).map(|epoch| (epoch + 1, epoch * 10)).collect();
        let (recorded, limit) = epoch_window(&epochs(&starts), 30);
        assert_eq!((recorded[0].start_offset, recorded.len(), limit), (20, 8, 100));
        assert!(epochs_agree(&recorded, &epochs(&starts), &(30..100)));
        assert!(!epochs_agree(&recorded, &epochs(&starts), &(30..101)));
        // The source lost epoch 5 in a recovery, so the recorded list is wrong from offset 40 on.
        assert!(!epochs_agree(&recorded, &epochs(&starts[..4]), &(30..50)));
    }
}
