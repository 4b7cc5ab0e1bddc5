//! Repacking: the leader copies the remaining batches of a compacted prefix into
//! [packs](storage::pack), so that every replica can purge the prefix with its emptied batches,
//! markers and commands. A log that is not compacted is repacked in the same way if a queue reads
//! it or idempotency keys are claimed in it, because both write commands.
//!
//! A prefix is repacked when that frees at least twice what it writes. The size of a log therefore
//! stays within about twice its live records, and the copies never add more traffic than the
//! producers caused.

use super::pass::AbortLookup;
use protocol::batch::{Decision, RecordBatch};
use raft::Offset;
use std::io;
use std::ops::Range;
use storage::engine::segment::HEADER_BYTES as SEGMENT_HEADER_BYTES;
use storage::pack::PackIndex;
use storage::{Log, SealedEnd};

/// The size at which a pack takes no more batches. Live records wait behind at most one pack.
const PACK_BYTES: usize = 512 << 10;
/// The maximum number of packs, which keeps their index within one entry. It allows about 50 GiB of
/// live records.
pub const PACKS_MAX: usize = 200_000;
/// The number of parts into which `retention.ms` is divided. A pack expires as a whole, so it has
/// the records of one part.
const AGE_CLASSES: u64 = 16;

/// Returns the offsets to repack in a log whose compacted part ends at `compacted.end` and has
/// `live_bytes` of batches.
pub fn repack_range(
    sealed: &[SealedEnd],
    packs: Option<&PackIndex>,
    compacted: Range<Offset>,
    live_bytes: u64,
) -> Option<Range<Offset>> {
    let is_released = |end: &SealedEnd| {
        let is_packed = packs.is_some_and(|packs| {
            end.marker.next_offset <= packs.end() && end.marker.position.index < packs.first_index()
        });
        is_packed || end.marker.next_offset <= compacted.start
    };
    let freed =
        sealed.iter().filter(|end| end.marker.next_offset <= compacted.end && !is_released(end));
    let end = freed.clone().next_back()?.marker.next_offset;
    let freed_bytes: u64 = freed.map(|end| end.bytes + SEGMENT_HEADER_BYTES).sum();
    // Estimate the number of packs from half of `PACK_BYTES`. A pack is at least half full on
    // average, unless a change of age class ends it.
    let fits =
        live_bytes / (u64::try_from(PACK_BYTES).ok()? / 2) < u64::try_from(PACKS_MAX).ok()?;
    let pays = freed_bytes >= live_bytes.saturating_mul(2);
    (fits && pays && packs.is_none_or(|packs| packs.end() <= end)).then_some(compacted.start..end)
}

/// The batches of one pack.
pub struct Pack {
    pub batches: Vec<RecordBatch>,
    /// When the newest of them was first appended.
    pub appended_ms: Option<i64>,
}

/// Divides the batches of a compacted range into packs. It blocks on the disk.
pub struct Packer {
    log: Log,
    unread: Range<Offset>,
    /// The packs and segments that hold the range now.
    sources: Vec<SealedEnd>,
    retention_ms: Option<u64>,
    aborts: AbortLookup,
    /// Whether committed transactions keep their producers and markers, by which copies find their
    /// ends.
    keeps_transactions: bool,
}

impl Packer {
    pub fn new(
        log: Log,
        range: Range<Offset>,
        retention_ms: Option<u64>,
        aborts: AbortLookup,
        keeps_transactions: bool,
    ) -> io::Result<Self> {
        let (sources, _) = log.record_ends()?;
        Ok(Self { log, unread: range, sources, retention_ms, aborts, keeps_transactions })
    }

    /// Returns the next pack, or `None` after the last one.
    pub fn next_pack(&mut self) -> io::Result<Option<Pack>> {
        let mut pack = Pack { batches: Vec::new(), appended_ms: None };
        let mut bytes = 0;
        while !self.unread.is_empty() && bytes < PACK_BYTES {
            let Some(source) = self.source() else { return Err(self.missing()) };
            let appended_ms = source
                .appended_ms
                .or(Some(source.max_timestamp).filter(|timestamp| *timestamp >= 0));
            // A pack holds records of one age class. An empty pack has no class yet.
            if bytes > 0 && self.age_class(appended_ms) != self.age_class(pack.appended_ms) {
                break;
            }
            pack.appended_ms = pack.appended_ms.max(appended_ms);
            let below = source.marker.next_offset.min(self.unread.end);
            let stored = self.log.read(self.unread.start, below, PACK_BYTES - bytes)?;
            if stored.is_empty() {
                return Err(self.missing());
            }
            for payload in stored {
                let batch =
                    self.committed(RecordBatch::stored(payload).map_err(io::Error::other)?)?;
                self.unread.start = Offset::new(batch.next_offset().cast_unsigned());
                if batch.record_count() > 0 {
                    bytes += batch.bytes().len();
                }
                pack.batches.pop_if(|previous| previous.record_count() == 0);
                pack.batches.push(batch);
            }
        }
        Ok(Some(pack).filter(|pack| !pack.batches.is_empty()))
    }

    /// Returns the pack or segment that has the next offset.
    fn source(&self) -> Option<SealedEnd> {
        let index = self.sources.partition_point(|end| end.marker.next_offset <= self.unread.start);
        self.sources.get(index).copied()
    }

    /// Returns what a committed read sees of a batch. A replica that starts from the packs does not
    /// know their aborts.
    fn committed(&mut self, batch: RecordBatch) -> io::Result<RecordBatch> {
        if !batch.is_transactional() {
            return Ok(batch);
        }
        let offset = batch.base_offset().cast_unsigned();
        let is_aborted = (self.aborts)(batch.producer_id(), offset)?;
        let is_void = match batch.decision().map_err(io::Error::other)? {
            Some(decision) => decision == Decision::Abort || !self.keeps_transactions,
            None => is_aborted || batch.is_control(),
        };
        Ok(if is_void {
            batch.to_hole()
        } else if self.keeps_transactions {
            batch
        } else {
            batch.without_producer()
        })
    }

    /// Returns the part of the retention time that a moment falls into. The parts are fixed, so
    /// that repeated repacking cannot make old records young step by step.
    fn age_class(&self, appended_ms: Option<i64>) -> Option<u64> {
        let width_ms = (self.retention_ms? / AGE_CLASSES).max(1);
        Some(u64::try_from(appended_ms?).ok()? / width_ms)
    }

    fn missing(&self) -> io::Error {
        io::Error::other(format!("offset {} was removed during repacking", self.unread.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Index, Position, Term};
    use storage::Marker;
    use storage::pack::PackSummary;

    /// Builds segments of 100,000 bytes that end at the indexes 9, 19 and so on, and at the given
    /// offsets.
    fn segments(ends: &[u64]) -> Vec<SealedEnd> {
        let segment = |(end, number): (&u64, u64)| SealedEnd {
            marker: Marker {
                position: Position::new(Term::new(1), Index::new(number * 10 + 9)),
                next_offset: Offset::new(*end),
            },
            max_timestamp: 0,
            appended_ms: None,
            bytes: 100_000 - SEGMENT_HEADER_BYTES,
        };
        ends.iter().zip(0..).map(segment).collect()
    }

    fn range(start: u64, end: u64) -> Range<Offset> {
        Offset::new(start)..Offset::new(end)
    }

    #[test]
    fn a_prefix_is_repacked_once_half_of_it_is_dead() {
        let sealed = segments(&[10, 20, 30]);
        assert_eq!(repack_range(&sealed, None, range(0, 25), 100_000), Some(range(0, 20)));
        assert_eq!(repack_range(&sealed, None, range(0, 25), 100_001), None);
        assert_eq!(repack_range(&sealed, None, range(0, 9), 0), None, "nothing is compacted");
        assert_eq!(repack_range(&sealed, None, range(20, 25), 0), None, "a trim frees them");
    }

    #[test]
    fn segments_of_commands_after_the_packs_cause_another_repack() {
        let pack = PackSummary::new(Index::new(25), &[RecordBatch::hole(19, 1)], None);
        let packs = PackIndex::new(Offset::ZERO, vec![pack], Vec::new()).unwrap();
        let due = |ends: &[u64]| repack_range(&segments(ends), Some(&packs), range(0, 20), 100);
        assert_eq!(due(&[10, 20]), None, "these are about to be purged");
        assert_eq!(due(&[10, 20, 20]), Some(range(0, 20)));
    }
}
