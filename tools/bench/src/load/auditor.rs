//! Verifies records while the producers are writing, and trims the verified records. The length of
//! a run is therefore not limited by the size of the disk.
//!
//! ```text
//!   log start        verified up to here            end
//!      │◄── retained: about ─►│◄── producers wait when ──►│
//!      │    `--keep` bytes    │    this exceeds `--keep`  │
//! ```
//!
//! A record may be read before its producer knows the outcome of the request. Such a record is held
//! until the request completes. Few records are held, because each producer has only one request in
//! flight.

use super::consumer::FinalEndOffsets;
use crate::verify::readback::{DECOMPRESSED_BYTES_MAX, PAGE_BYTES_MAX};
use crate::verify::write_outcomes::{ConsumedTallies, WriteOutcomeSnapshot, WriteOutcomeTracker};
use crate::wire::fetcher::Fetcher;
use crate::wire::record::{self, Tally};
use crate::wire::target::Target;
use cli::failure::Failure;
use protocol::PartitionId;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The interval between the starts of two passes over the partitions. Reading records as they
/// arrive would take one request per batch, whereas the records accumulated during this interval
/// take only a few.
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum number of bytes to trim at once. Only whole segments are removed, and each trim adds
/// an entry to the log.
const TRIM_BYTES_MIN: u64 = 16 << 20;
/// The minimum size of a tracked part of a partition. Smaller pages are merged.
const PART_BYTES_MIN: u64 = 64 << 10;

/// A task that verifies and trims a subset of the partitions.
#[derive(Debug)]
pub(crate) struct Auditor {
    pub(crate) target: Arc<Target>,
    pub(crate) partitions: Vec<u32>,
    /// The number of stored bytes to retain in each partition.
    pub(crate) keep_bytes: u64,
    pub(crate) ends: FinalEndOffsets,
    pub(crate) outcomes: Arc<WriteOutcomeTracker>,
}

/// The read position of one partition and its retained parts.
#[derive(Debug, Default)]
struct AuditCursor {
    next: u64,
    retained: RetainedRanges,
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
    /// Reads until the final end offsets are known and reached. Returns the tallies of the records
    /// read.
    pub(crate) async fn run(self) -> Result<ConsumedTallies, Failure> {
        let mut fetcher = Fetcher::new(&self.target, PAGE_BYTES_MAX);
        let mut cursors: Vec<AuditCursor> =
            self.partitions.iter().map(|_| AuditCursor::default()).collect();
        let mut tallies = AuditTallies::default();
        loop {
            let pass_start = Instant::now();
            // Take the end offsets before the pass starts, so that the pass reads up to them.
            let ends = self.ends.borrow().clone();
            for (&partition, cursor) in self.partitions.iter().zip(&mut cursors) {
                self.read(partition, cursor, &mut fetcher, &mut tallies).await?;
                if let Some(log_start) = cursor.retained.trim_to(self.keep_bytes) {
                    let Target { client, topic, .. } = &*self.target;
                    client.accepting_loss().trim(topic, PartitionId(partition), log_start).await?;
                }
            }
            if let Some(ends) = ends {
                let reached = |(partition, cursor): (&u32, &AuditCursor)| {
                    let end = usize::try_from(*partition).ok().and_then(|index| ends.get(index));
                    end.is_none_or(|&end| cursor.next >= end)
                };
                if self.partitions.iter().zip(&cursors).all(reached) {
                    break;
                }
            }
            sleep_until(pass_start + PASS_INTERVAL).await;
        }
        Ok(tallies.finish(&self.outcomes.snapshot()))
    }

    /// Reads a partition until a page is less than half full. The end keeps moving, and such a page
    /// is close to it.
    async fn read(
        &self,
        partition: u32,
        cursor: &mut AuditCursor,
        fetcher: &mut Fetcher<'_>,
        tallies: &mut AuditTallies,
    ) -> Result<(), Failure> {
        loop {
            let page = fetcher.fetch_page(partition, cursor.next, Duration::ZERO).await?;
            let end = page.next;
            let bytes = u64::try_from(page.batches.len()).unwrap_or(u64::MAX);
            let damaged = |error| fetcher.corruption_failure(partition, cursor.next, &error);
            let snapshot = self.outcomes.snapshot();
            tallies.settle(&snapshot);
            let mut values_bytes = 0;
            for batch in page.checked_batches().map_err(damaged)? {
                for record in &batch.decode(DECOMPRESSED_BYTES_MAX).map_err(damaged)? {
                    let value = record.map_err(damaged)?.value.unwrap_or_default();
                    values_bytes += tallies.observe(value, &snapshot);
                }
            }
            self.outcomes.record_verified(values_bytes);
            if end > cursor.next {
                cursor.retained.push(end, bytes);
                cursor.next = end;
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
            Some(part) if part.1 < PART_BYTES_MIN => *part = (end, part.1 + bytes),
            Some(_) | None => self.parts.push_back((end, bytes)),
        }
    }

    /// Returns a new log start offset if enough bytes can be trimmed, and forgets the parts before
    /// it.
    fn trim_to(&mut self, keep_bytes: u64) -> Option<u64> {
        if self.bytes < keep_bytes.saturating_add(TRIM_BYTES_MIN) {
            return None;
        }
        let mut start = None;
        while let Some(&(end, bytes)) = self.parts.front() {
            let remaining = self.bytes - bytes;
            if remaining < keep_bytes {
                break;
            }
            self.bytes = remaining;
            start = Some(end);
            self.parts.pop_front();
        }
        start
    }
}

impl AuditTallies {
    /// Counts or holds one record, and returns the size of its value.
    fn observe(&mut self, value: &[u8], snapshot: &WriteOutcomeSnapshot) -> u64 {
        let number = record::parse_number(value);
        let tally = Tally::of(value);
        match number {
            Some(number) if !snapshot.is_settled(number) => self.held.push((number, tally)),
            Some(_) | None => self.consumed.add_tally(number, tally, snapshot.unknown()),
        }
        tally.bytes
    }

    fn settle(&mut self, snapshot: &WriteOutcomeSnapshot) {
        let consumed = &mut self.consumed;
        self.held.retain(|&(number, tally)| {
            let is_settled = snapshot.is_settled(number);
            if is_settled {
                consumed.add_tally(Some(number), tally, snapshot.unknown());
            }
            !is_settled
        });
    }

    /// Returns the final tallies after all producers have stopped. Held records are counted even if
    /// no producer sent them.
    fn finish(mut self, snapshot: &WriteOutcomeSnapshot) -> ConsumedTallies {
        for (number, tally) in self.held {
            self.consumed.add_tally(Some(number), tally, snapshot.unknown());
        }
        self.consumed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::write_outcomes::Comparison;
    use crate::wire::record::RecordWriter;

    #[test]
    fn a_record_read_before_its_produce_outcome_is_held_until_it_is_known() {
        let mut writer = RecordWriter::new(1, 64, RecordWriter::filler(64));
        let first = writer.next_number();
        let values: Vec<Vec<u8>> = (0..3)
            .map(|_| {
                let mut value = Vec::new();
                writer.write(7, &mut value);
                value
            })
            .collect();
        let outcomes = WriteOutcomeTracker::default();
        let mut tallies = AuditTallies::default();
        for value in &values {
            assert_eq!(tallies.observe(value, &outcomes.snapshot()), 64);
        }
        assert_eq!((tallies.held.len(), tallies.consumed), (3, ConsumedTallies::default()));
        outcomes.record_acknowledged(Tally::of(&values[0]), &(first..first + 1));
        outcomes.record_unknown(&(first + 1..first + 3)).unwrap();
        tallies.settle(&outcomes.snapshot());
        assert!(tallies.held.is_empty());
        let consumed = tallies.finish(&outcomes.snapshot());
        assert_eq!((consumed.expected.records, consumed.unknown.records), (1, 2));
        let (acknowledged, unknown) = outcomes.totals();
        assert!(Comparison::new(acknowledged, &unknown, &consumed).equal);
    }

    #[test]
    fn a_record_that_was_never_produced_fails_the_audit() {
        let outcomes = WriteOutcomeTracker::default();
        let mut tallies = AuditTallies::default();
        let mut value = Vec::new();
        RecordWriter::new(9, 64, RecordWriter::filler(64)).write(0, &mut value);
        tallies.observe(&value, &outcomes.snapshot());
        let consumed = tallies.finish(&outcomes.snapshot());
        let (acknowledged, unknown) = outcomes.totals();
        assert!(!Comparison::new(acknowledged, &unknown, &consumed).equal);
    }

    #[test]
    fn whole_parts_are_trimmed_while_enough_bytes_remain() {
        let mut retained = RetainedRanges::default();
        let part = 8 << 20;
        for number in 1..=3 {
            retained.push(number * 10, part);
        }
        assert_eq!(retained.trim_to(2 * part), None, "too few bytes to trim");
        retained.push(40, part);
        assert_eq!(retained.trim_to(2 * part), Some(20));
        assert_eq!((retained.bytes, retained.parts.len()), (2 * part, 2));
        retained.push(41, 10);
        retained.push(42, 10);
        assert_eq!(retained.parts.back(), Some(&(42, 20)), "small parts are merged");
    }
}
