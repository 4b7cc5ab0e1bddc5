//! Verifies records while the producers are writing, and trims the verified records. The length of a run is therefore
//! not limited by the size of the disk.
//!
//! ```text
//!   log start        verified up to here            end
//!      │◄── retained: about ─►│◄── producers wait when ──►│
//!      │    `--keep` bytes    │    this exceeds `--keep`  │
//! ```
//!
//! A record may be read before its producer knows the outcome of the request. Such a record is held until the request
//! completes. Few records are held, because each producer has only one request in flight.

use super::consumer::FinalEndOffsets;
use crate::bench::verify::readback::{INFLATED_BYTES_MAX, PAGE_BYTES_MAX};
use crate::bench::verify::write_outcomes::{
    ConsumedTallies, WriteOutcomeSnapshot, WriteOutcomeTracker,
};
use crate::bench::wire::fetcher::Fetcher;
use crate::bench::wire::record::{self, Tally};
use crate::bench::wire::target::Target;
use crate::cli::failure::Failure;
use protocol::PartitionId;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The interval between the starts of two passes over the partitions. Reading records as they arrive would take one
/// request per batch, whereas the records accumulated during this interval take only a few.
const ROUND_EVERY: Duration = Duration::from_millis(500);
/// The minimum number of bytes to trim at once. Only whole segments are removed, and each trim adds an entry to the
/// log.
const TRIM_BYTES: u64 = 16 << 20;
/// The minimum size of a tracked part of a partition. Smaller pages are merged.
const PART_BYTES: u64 = 64 << 10;

/// A task that verifies and trims a subset of the partitions.
#[derive(Debug)]
pub(in crate::bench) struct Auditor {
    pub(in crate::bench) target: Arc<Target>,
    pub(in crate::bench) partitions: Vec<u32>,
    /// The number of stored bytes to retain in each partition.
    pub(in crate::bench) keep_bytes: u64,
    pub(in crate::bench) ends: FinalEndOffsets,
    pub(in crate::bench) ledger: Arc<WriteOutcomeTracker>,
}

/// The read position of one partition and its retained parts.
#[derive(Debug, Default)]
struct AuditCursor {
    next: u64,
    kept: RetainedRanges,
}

/// The retained parts of a partition, each as its end offset and size in bytes.
#[derive(Debug, Default)]
struct RetainedRanges {
    parts: VecDeque<(u64, u64)>,
    bytes: u64,
}

/// The tallies of the records read so far.
#[derive(Debug, Default)]
struct AuditTallies {
    consumed: ConsumedTallies,
    /// The records that were read while their request was still in flight.
    held: Vec<(u64, Tally)>,
}

impl Auditor {
    /// Reads until the final end offsets are known and reached. Returns the tallies of the records read.
    pub(in crate::bench) async fn run(self) -> Result<ConsumedTallies, Failure> {
        let mut fetcher = Fetcher::new(&self.target, PAGE_BYTES_MAX);
        let mut places: Vec<AuditCursor> =
            self.partitions.iter().map(|_| AuditCursor::default()).collect();
        let mut sums = AuditTallies::default();
        loop {
            let round = Instant::now();
            // Take the end offsets before the pass starts, so that the pass reads up to them.
            let ends = self.ends.borrow().clone();
            for (&partition, place) in self.partitions.iter().zip(&mut places) {
                self.read(partition, place, &mut fetcher, &mut sums).await?;
                if let Some(before) = place.kept.trim_to(self.keep_bytes) {
                    let Target { client, topic, .. } = &*self.target;
                    client.trim(topic, PartitionId(partition), before).await?;
                }
            }
            if let Some(ends) = ends {
                let reached = |(partition, place): (&u32, &AuditCursor)| {
                    let end = usize::try_from(*partition).ok().and_then(|at| ends.get(at));
                    end.is_none_or(|&end| place.next >= end)
                };
                if self.partitions.iter().zip(&places).all(reached) {
                    break;
                }
            }
            sleep_until(round + ROUND_EVERY).await;
        }
        Ok(sums.closed(&self.ledger.so_far()))
    }

    /// Reads a partition until a page is less than half full. The end keeps moving, and such a page is close to it.
    async fn read(
        &self,
        partition: u32,
        place: &mut AuditCursor,
        fetcher: &mut Fetcher<'_>,
        sums: &mut AuditTallies,
    ) -> Result<(), Failure> {
        loop {
            let page = fetcher.page(partition, place.next, Duration::ZERO).await?;
            let (end, bytes) = (page.next, u64::try_from(page.batches.len()).unwrap_or(u64::MAX));
            let damaged = |error| fetcher.damaged(partition, place.next, &error);
            let so_far = self.ledger.so_far();
            sums.settle(&so_far);
            let mut values_bytes = 0;
            for batch in page.checked().map_err(damaged)? {
                for record in &batch.decode(INFLATED_BYTES_MAX).map_err(damaged)? {
                    let value = record.map_err(damaged)?.value.unwrap_or_default();
                    values_bytes += sums.take(value, &so_far);
                }
            }
            self.ledger.compared(values_bytes);
            if end > place.next {
                place.kept.push(end, bytes);
                place.next = end;
            }
            if bytes < PAGE_BYTES_MAX / 2 {
                return Ok(());
            }
        }
    }
}

impl RetainedRanges {
    fn push(&mut self, end: u64, bytes: u64) {
        self.bytes += bytes;
        match self.parts.back_mut() {
            Some(part) if part.1 < PART_BYTES => *part = (end, part.1 + bytes),
            Some(_) | None => self.parts.push_back((end, bytes)),
        }
    }

    /// Returns a new log start offset if enough bytes can be trimmed, and forgets the parts before it.
    fn trim_to(&mut self, keep_bytes: u64) -> Option<u64> {
        if self.bytes < keep_bytes.saturating_add(TRIM_BYTES) {
            return None;
        }
        let mut start = None;
        while let Some(&(end, bytes)) = self.parts.front() {
            let left = self.bytes - bytes;
            if left < keep_bytes {
                break;
            }
            (self.bytes, start) = (left, Some(end));
            self.parts.pop_front();
        }
        start
    }
}

impl AuditTallies {
    /// Counts or holds one record, and returns the size of its value.
    fn take(&mut self, value: &[u8], so_far: &WriteOutcomeSnapshot) -> u64 {
        let (number, tally) = (record::number(value), Tally::of(value));
        match number {
            Some(number) if !so_far.is_settled(number) => self.held.push((number, tally)),
            Some(_) | None => self.consumed.count(number, tally, so_far.unknown()),
        }
        tally.bytes
    }

    fn settle(&mut self, so_far: &WriteOutcomeSnapshot) {
        let consumed = &mut self.consumed;
        self.held.retain(|&(number, tally)| {
            let is_settled = so_far.is_settled(number);
            if is_settled {
                consumed.count(Some(number), tally, so_far.unknown());
            }
            !is_settled
        });
    }

    /// Returns the final tallies after all producers have stopped. Held records are counted even if no producer sent
    /// them.
    fn closed(mut self, so_far: &WriteOutcomeSnapshot) -> ConsumedTallies {
        for (number, tally) in self.held {
            self.consumed.count(Some(number), tally, so_far.unknown());
        }
        self.consumed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::verify::write_outcomes::Comparison;
    use crate::bench::wire::record::RecordWriter;

    #[test]
    fn a_record_read_before_its_produce_outcome_is_held_until_it_is_known() {
        let mut pen = RecordWriter::new(1, 64, RecordWriter::filler(64));
        let first = pen.next();
        let values: Vec<Vec<u8>> = (0..3)
            .map(|_| {
                let mut value = Vec::new();
                pen.write(7, &mut value);
                value
            })
            .collect();
        let (ledger, mut sums) = (WriteOutcomeTracker::default(), AuditTallies::default());
        for value in &values {
            assert_eq!(sums.take(value, &ledger.so_far()), 64);
        }
        assert_eq!((sums.held.len(), sums.consumed), (3, ConsumedTallies::default()));
        ledger.acknowledged(Tally::of(&values[0]), &(first..first + 1));
        ledger.unknown(&(first + 1..first + 3)).unwrap();
        sums.settle(&ledger.so_far());
        assert!(sums.held.is_empty());
        let consumed = sums.closed(&ledger.so_far());
        assert_eq!((consumed.expected.records, consumed.unknown.records), (1, 2));
        let (acknowledged, unknown) = ledger.close();
        assert!(Comparison::new(acknowledged, &unknown, &consumed).equal);
    }

    #[test]
    fn a_record_that_was_never_produced_fails_the_audit() {
        let (ledger, mut sums) = (WriteOutcomeTracker::default(), AuditTallies::default());
        let mut value = Vec::new();
        RecordWriter::new(9, 64, RecordWriter::filler(64)).write(0, &mut value);
        sums.take(&value, &ledger.so_far());
        let consumed = sums.closed(&ledger.so_far());
        let (acknowledged, unknown) = ledger.close();
        assert!(!Comparison::new(acknowledged, &unknown, &consumed).equal);
    }

    #[test]
    fn whole_parts_are_trimmed_while_enough_bytes_remain() {
        let mut kept = RetainedRanges::default();
        let part = 8 << 20;
        for number in 1..=3 {
            kept.push(number * 10, part);
        }
        assert_eq!(kept.trim_to(2 * part), None, "too few bytes to trim");
        kept.push(40, part);
        assert_eq!(kept.trim_to(2 * part), Some(20));
        assert_eq!((kept.bytes, kept.parts.len()), (2 * part, 2));
        kept.push(41, 10);
        kept.push(42, 10);
        assert_eq!(kept.parts.back(), Some(&(42, 20)), "small parts are merged");
    }
}
