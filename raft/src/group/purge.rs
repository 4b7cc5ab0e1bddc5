//! Computes how far a replica may purge its log, without side effects.

use crate::Watermark;
use std::collections::BTreeSet;
use storage::pack::PackIndex;
use storage::{Index, Marker, Offset, SealedEnd};

/// Returns the last sealed segment boundary up to which the log may be purged.
///
/// | group contents | purged up to |
/// |---|---|
/// | records | the last checkpointed boundary with all its records trimmed or offloaded, which `watermark.log_start` stands for |
/// | records with packs | also the last checkpointed boundary before the first pack with all its records in the packs |
/// | commands only | the last checkpointed boundary before the last sealed segment |
///
/// The effect of purged commands is preserved in the state machine's checkpoint. The last sealed
/// segment is kept so that a follower that was briefly offline can catch up from the log.
pub(crate) fn purge_point(
    ends: &[SealedEnd],
    checkpoints: &BTreeSet<Index>,
    watermark: Watermark,
    packs: Option<&PackIndex>,
) -> Option<Marker> {
    let is_packed = |marker: &Marker| {
        packs.is_some_and(|packs| {
            marker.next_offset <= packs.end() && marker.position.index < packs.first_index()
        })
    };
    let commands_only = watermark.high_watermark == Offset::ZERO;
    let candidates = match ends.split_last() {
        Some((_, earlier)) if commands_only => earlier,
        _ => ends,
    };
    candidates
        .iter()
        .map(|end| end.marker)
        .filter(|marker| checkpoints.contains(&marker.position.index))
        .filter(|marker| Some(marker.position.index) <= watermark.applied)
        .rfind(|marker| {
            commands_only || marker.next_offset <= watermark.log_start || is_packed(marker)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::RecordBatch;
    use storage::pack::PackSummary;
    use storage::{Position, Term};

    /// Builds sealed segment boundaries from (index, next offset) pairs.
    fn ends(pairs: &[(u64, u64)]) -> Vec<SealedEnd> {
        pairs
            .iter()
            .map(|(index, next)| SealedEnd {
                appended_ms: None,
                marker: Marker {
                    position: Position::new(Term::new(1), Index::new(*index)),
                    next_offset: Offset::new(*next),
                },
                max_timestamp: -1,
                bytes: 100,
            })
            .collect()
    }

    fn checkpoints(indices: &[u64]) -> BTreeSet<Index> {
        indices.iter().copied().map(Index::new).collect()
    }

    fn watermark(log_start: u64, high: u64) -> Watermark {
        let applied = Position::new(Term::new(1), Index::new(100));
        Watermark::new(Offset::new(log_start), Offset::new(high), Some(applied))
    }

    fn index(marker: Option<Marker>) -> Option<u64> {
        marker.map(|marker| marker.position.index.get())
    }

    #[test]
    fn purge_point_is_the_last_segment_end_below_the_log_start() {
        let ends = ends(&[(9, 10), (19, 20), (29, 30)]);
        let all = checkpoints(&[9, 19, 29]);
        assert_eq!(index(purge_point(&ends, &all, watermark(9, 40), None)), None);
        assert_eq!(index(purge_point(&ends, &all, watermark(20, 40), None)), Some(19));
        assert_eq!(index(purge_point(&ends, &all, watermark(29, 40), None)), Some(19));
        assert_eq!(index(purge_point(&ends, &all, watermark(40, 40), None)), Some(29));
    }

    #[test]
    fn purge_skips_a_segment_end_without_a_checkpoint() {
        let ends = ends(&[(9, 10), (19, 20)]);
        assert_eq!(index(purge_point(&ends, &checkpoints(&[9]), watermark(40, 40), None)), Some(9));
    }

    #[test]
    fn commands_are_purged_without_a_trim_and_the_last_segment_is_kept() {
        let ends = ends(&[(9, 0), (19, 0), (29, 0)]);
        let all = checkpoints(&[9, 19, 29]);
        assert_eq!(index(purge_point(&ends, &all, watermark(0, 0), None)), Some(19));
        assert_eq!(index(purge_point(&ends[..1], &all, watermark(0, 0), None)), None);
    }

    #[test]
    fn packed_records_are_purged_but_not_their_packs() {
        let ends = ends(&[(9, 10), (19, 20), (29, 20), (39, 20), (49, 30)]);
        let all = checkpoints(&[9, 19, 29, 39, 49]);
        let pack = PackSummary::new(Index::new(35), &[RecordBatch::hole(19, 1)], None);
        let packs = PackIndex::new(Offset::ZERO, vec![pack], Vec::new()).unwrap();
        assert_eq!(index(purge_point(&ends, &all, watermark(0, 40), Some(&packs))), Some(29));
        assert_eq!(index(purge_point(&ends, &all, watermark(20, 40), Some(&packs))), Some(39));
    }

    #[test]
    fn unapplied_entries_are_not_purged() {
        let ends = ends(&[(99, 0), (101, 0), (102, 0)]);
        let all = checkpoints(&[99, 101, 102]);
        assert_eq!(index(purge_point(&ends, &all, watermark(0, 0), None)), Some(99));
    }
}
