//! Accumulates records into batches. The module does no I/O, and the caller supplies the time.
//!
//! A batch is closed when it has enough records or bytes, when its first record has lingered long
//! enough, or when all open batches together grow too large.

use super::header::Header;
use crate::cli::record::ParsedRecord;
use protocol::PartitionId;
use protocol::batch::BatchBuilder;
use protocol::partitioner::{Murmur2, Partitioner as _};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum total size of all open batches. When it is exceeded, all of them are closed. Only topics with many
/// partitions reach it.
const OPEN_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The limits at which a batch is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// The maximum number of records in a batch.
    pub(super) records_max: u32,
    /// The maximum size of a batch in bytes. A single record may exceed it.
    pub(super) bytes_max: usize,
    /// The maximum time that a batch stays open after its first record.
    pub(super) linger: Duration,
}

/// An input line that was parsed into a record.
#[derive(Debug)]
pub(super) struct ParsedInputLine<'a> {
    /// The line number, starting at 1.
    pub(super) number: u64,
    /// The default timestamp for a record without one, in milliseconds since the Unix epoch.
    pub(super) now: i64,
    /// The time at which the line was read.
    pub(super) opened: Instant,
    /// The record parsed from the line.
    pub(super) record: ParsedRecord<'a>,
}

/// A closed batch that is ready to send.
#[derive(Debug)]
pub(super) struct ReadyBatch {
    /// The destination partition.
    pub(super) partition: PartitionId,
    /// The records gathered into this batch.
    pub(super) records: BatchBuilder,
    /// The numbers of the first and the last line in it.
    pub(super) lines: (u64, u64),
    /// The total size of the keys and values, in bytes.
    pub(super) bytes: u64,
}

struct OpenBatch {
    closed: ReadyBatch,
    since: Instant,
}

/// The accumulator, which holds at most one open batch per partition.
pub(super) struct BatchAccumulator {
    partitions: u32,
    /// The partition for all records, if `--partition` was given.
    fixed: Option<u32>,
    /// The partition for records without a key. It advances when its batch is closed.
    sticky: u32,
    limits: Limits,
    headers: Vec<Header>,
    open: BTreeMap<u32, OpenBatch>,
    open_bytes: usize,
}

impl BatchAccumulator {
    /// Creates an accumulator for a topic with `partitions` partitions. `start` is the first partition for records
    /// without a key.
    pub(super) fn new(
        partitions: u32,
        fixed: Option<u32>,
        start: u32,
        limits: Limits,
        headers: Vec<Header>,
    ) -> Self {
        let (open, open_bytes) = (BTreeMap::new(), 0);
        Self { partitions, fixed, sticky: start, limits, headers, open, open_bytes }
    }

    /// Adds a record, and returns the batches that were closed as a result.
    pub(super) fn push(&mut self, line: &ParsedInputLine<'_>) -> Vec<ReadyBatch> {
        let mut partition = self.partition(line);
        let (key, value) = (line.record.key.as_deref(), line.record.value.as_deref());
        let bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let mut closed = Vec::new();
        if self.would_overflow(partition, bytes) {
            closed.extend(self.close(partition));
            partition = self.partition(line);
        }
        let before = self.open.get(&partition).map_or(0, |open| open.closed.records.len_bytes());
        let open = self.open.entry(partition).or_insert_with(|| OpenBatch {
            closed: ReadyBatch {
                partition: PartitionId(partition),
                records: BatchBuilder::new(),
                lines: (line.number, line.number),
                bytes: 0,
            },
            since: line.opened,
        });
        let own = line.record.headers.iter();
        let own = own.map(|(name, value)| (name.as_ref(), value.as_deref()));
        let headers = self.headers.iter();
        let headers = headers.map(|header| (header.name.as_str(), Some(header.value.as_bytes())));
        let timestamp = line.record.timestamp.unwrap_or(line.now);
        open.closed.records.push(timestamp, key, value, own.chain(headers));
        open.closed.lines.1 = line.number;
        open.closed.bytes += u64::try_from(bytes).expect("a usize fits in a u64");
        let (len_bytes, count) =
            (open.closed.records.len_bytes(), open.closed.records.record_count());
        self.open_bytes += len_bytes - before;
        if count >= self.limits.records_max || len_bytes >= self.limits.bytes_max {
            closed.extend(self.close(partition));
        }
        if self.open_bytes > OPEN_BYTES_MAX {
            closed.extend(self.close_all());
        }
        closed
    }

    /// Returns the time at which the oldest open batch must be closed.
    pub(super) fn due(&self) -> Option<Instant> {
        self.open.values().map(|open| open.since + self.limits.linger).min()
    }

    /// Returns the number of records in open batches.
    pub(super) fn open_records(&self) -> u64 {
        self.open.values().map(|open| u64::from(open.closed.records.record_count())).sum()
    }

    /// Closes and returns the batches whose linger time has expired.
    pub(super) fn close_due(&mut self, now: Instant) -> Vec<ReadyBatch> {
        let due = |open: &OpenBatch| open.since + self.limits.linger <= now;
        let due: Vec<u32> = self
            .open
            .iter()
            .filter(|(_, open)| due(open))
            .map(|(&partition, _)| partition)
            .collect();
        due.into_iter().filter_map(|partition| self.close(partition)).collect()
    }

    /// Closes the batches of all partitions.
    pub(super) fn close_all(&mut self) -> Vec<ReadyBatch> {
        let open: Vec<u32> = self.open.keys().copied().collect();
        open.into_iter().filter_map(|partition| self.close(partition)).collect()
    }

    /// Chooses the partition of a record. Keys are hashed as Kafka clients hash them. Records without a key that came
    /// from the same source partition go to the same partition, so that they keep their order.
    fn partition(&self, line: &ParsedInputLine<'_>) -> u32 {
        match (self.fixed, &line.record.key, line.record.partition) {
            (Some(fixed), ..) => fixed,
            (None, Some(key), _) => Murmur2.partition(key, self.partitions).0,
            (None, None, Some(partition)) => partition % self.partitions,
            (None, None, None) => self.sticky,
        }
    }

    /// Returns whether adding `bytes` would push the partition's open batch over the size limit. Returns `false` if no
    /// batch is open.
    fn would_overflow(&self, partition: u32, bytes: usize) -> bool {
        let records = self.open.get(&partition).map(|open| &open.closed.records);
        records.is_some_and(|records| records.len_bytes() + bytes > self.limits.bytes_max)
    }

    fn close(&mut self, partition: u32) -> Option<ReadyBatch> {
        let open = self.open.remove(&partition)?;
        self.open_bytes -= open.closed.records.len_bytes();
        if partition == self.sticky {
            self.sticky = (self.sticky + 1) % self.partitions;
        }
        Some(open.closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits =
        Limits { records_max: 2, bytes_max: 1000, linger: Duration::from_millis(10) };

    fn gather(fixed: Option<u32>) -> BatchAccumulator {
        BatchAccumulator::new(3, fixed, 1, LIMITS, Vec::new())
    }

    fn push(
        gather: &mut BatchAccumulator,
        number: u64,
        key: Option<&'static str>,
        value: &str,
    ) -> Vec<u32> {
        let key = key.map(|key| key.as_bytes().into());
        let record =
            ParsedRecord { key, value: Some(value.as_bytes().into()), ..ParsedRecord::default() };
        let line = ParsedInputLine { number, now: 0, opened: Instant::now(), record };
        gather.push(&line).into_iter().map(|closed| closed.partition.0).collect()
    }

    #[test]
    fn keyless_records_are_distributed_round_robin_per_batch() {
        let mut gather = gather(None);
        let closed: Vec<_> = (1..=8).flat_map(|n| push(&mut gather, n, None, "v")).collect();
        assert_eq!(closed, [1, 2, 0, 1]);
    }

    #[test]
    fn a_key_always_goes_to_its_partition() {
        let mut gather = gather(None);
        let mut closed: Vec<_> =
            (1..=9).flat_map(|n| push(&mut gather, n, Some("key"), "v")).collect();
        closed.dedup();
        assert_eq!(closed, [Murmur2.partition(b"key", 3).0]);
    }

    #[test]
    fn keyless_records_from_one_source_partition_stay_together() {
        let mut gather = gather(None);
        let mut push = |partition| {
            let record = ParsedRecord { partition: Some(partition), ..ParsedRecord::default() };
            gather.push(&ParsedInputLine { number: 1, now: 0, opened: Instant::now(), record })
        };
        let closed: Vec<_> = [5, 1, 5, 1].into_iter().flat_map(&mut push).collect();
        let partitions: Vec<_> = closed.iter().map(|closed| closed.partition.0).collect();
        assert_eq!(partitions, [2, 1]);
    }

    #[test]
    fn a_batch_is_closed_before_it_is_too_large() {
        let mut gather = gather(Some(2));
        let large = "x".repeat(600);
        assert!(push(&mut gather, 1, None, &large).is_empty());
        assert_eq!(push(&mut gather, 2, None, &large), [2]);
        let huge = "x".repeat(2000);
        assert_eq!(
            push(&mut gather, 3, None, &huge),
            [2, 2],
            "a single record may exceed the limit"
        );
    }

    #[test]
    fn a_batch_is_closed_after_lingering() {
        let mut gather = gather(None);
        assert_eq!(gather.due(), None);
        let before = Instant::now();
        push(&mut gather, 1, None, "v");
        let due = gather.due().unwrap();
        assert!(due >= before + LIMITS.linger);
        assert!(gather.close_due(due - Duration::from_millis(1)).is_empty());
        let closed = gather.close_due(due);
        assert_eq!(closed.iter().map(|closed| closed.lines).collect::<Vec<_>>(), [(1, 1)]);
        assert_eq!(gather.due(), None);
    }
}
