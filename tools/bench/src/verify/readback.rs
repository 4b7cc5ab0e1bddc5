//! Reads an entire topic back, record by record, for comparison with the acknowledged records.

use super::write_outcomes::{ConsumedTallies, IndeterminateRecords};
use crate::wire::fetcher::Fetcher;
use crate::wire::record::Tally;
use crate::wire::target::Target;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Count;
use futures::stream::TryStreamExt;
use protocol::PartitionId;
use protocol::batch::RecordBatch;
use server_core::fan_out::FanOut;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, interval_at};

/// The interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The number of partitions that are read concurrently, each with one page in memory.
const CONCURRENCY: usize = 4;
/// The maximum size of a fetched page.
pub(crate) const PAGE_BYTES_MAX: u64 = 4 << 20;
/// The maximum decompressed size of a batch. A batch holds at most 4 MiB of values.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// The position of the checksum in a batch.
const CRC_RANGE: std::ops::Range<usize> = 17..21;

/// A digest of a partition's contents at the time it was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct PartitionDigest {
    /// The offset after the partition's last record.
    pub(crate) end: u64,
    /// The combined checksum of all batches before `end`.
    pub(crate) checksum: BatchChecksum,
}

/// A checksum over batches, derived from their CRCs, so that a later read can be verified without
/// decoding records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct BatchChecksum(u64);

/// An item that `walk` passes to its visitor.
pub(crate) enum ReadbackItem<'a> {
    /// A batch, which is followed by its records.
    Batch(&'a RecordBatch),
    /// A record's value.
    Record(&'a [u8]),
}

/// The result of reading an entire topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct Readback {
    pub(crate) consumed: ConsumedTallies,
    /// The digest of each partition.
    pub(crate) digests: Vec<PartitionDigest>,
}

impl BatchChecksum {
    /// Adds a batch's CRC and base offset to the checksum.
    pub(crate) fn add(&mut self, batch: &RecordBatch) {
        let crc = batch
            .bytes()
            .get(CRC_RANGE)
            .and_then(|crc| crc.try_into().ok())
            .map(u32::from_be_bytes);
        let offset_hash = batch.base_offset().cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = self.0.wrapping_add(offset_hash ^ (u64::from(crc.unwrap_or_default()) << 16));
    }
}

/// Reads every partition from its start to its current end, and periodically prints the progress.
pub(crate) async fn read(
    target: &Target,
    unknown: &IndeterminateRecords,
    output: &Output,
) -> Result<Readback, Failure> {
    let partitions =
        u32::try_from(target.http.leaders.len()).expect("at most PARTITIONS_MAX partitions");
    let records = AtomicU64::new(0);
    let start = Instant::now();
    let reads =
        (0..partitions).map(|partition| read_partition(target, partition, unknown, &records));
    let mut reads = pin!(futures::stream::iter(reads).in_order(CONCURRENCY).try_collect());
    let mut ticker = interval_at(start + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    let results: Vec<(ConsumedTallies, PartitionDigest)> = loop {
        tokio::select! {
            results = &mut reads => break results?,
            now = ticker.tick() => {
                let seconds = (now - start).as_secs();
                let records = records.load(Ordering::Relaxed);
                output.note(format!("{seconds:>6} s read back {} records", Count(records)));
            }
        }
    };
    let mut readback = Readback::default();
    for (consumed, digest) in results {
        readback.consumed.merge(consumed);
        readback.digests.push(digest);
    }
    Ok(readback)
}

async fn read_partition(
    target: &Target,
    partition: u32,
    unknown: &IndeterminateRecords,
    records: &AtomicU64,
) -> Result<(ConsumedTallies, PartitionDigest), Failure> {
    let mut consumed = ConsumedTallies::default();
    let mut checksum = BatchChecksum::default();
    let end = walk(target, partition, |item| match item {
        ReadbackItem::Batch(batch) => {
            checksum.add(batch);
            records.fetch_add(u64::from(batch.record_count()), Ordering::Relaxed);
        }
        ReadbackItem::Record(value) => consumed.add_value(value, unknown),
    })
    .await?;
    Ok((consumed, PartitionDigest { end, checksum }))
}

/// Checks that the committed records of the topic have the `expected` tally.
pub(crate) async fn verify_tally(
    target: &Target,
    partitions: u32,
    expected: Tally,
) -> Result<(), Failure> {
    let mut read = Tally::default();
    for partition in 0..partitions {
        let add = |item: ReadbackItem<'_>| {
            if let ReadbackItem::Record(value) = item {
                read += Tally::of(value);
            }
        };
        walk(target, partition, add).await?;
    }
    if read != expected {
        let message = format!(
            "{}: read {} records with hash {:016x}, but wrote {} with hash {:016x}",
            target.topic, read.records, read.hash, expected.records, expected.hash
        );
        return Err(Failure::new(Exit::Failed, message));
    }
    Ok(())
}

/// Visits every batch and record of a partition up to its current high watermark, which it returns.
pub(crate) async fn walk(
    target: &Target,
    partition: u32,
    mut visit: impl FnMut(ReadbackItem<'_>),
) -> Result<u64, Failure> {
    let end =
        target.client.offset_range(&target.topic, PartitionId(partition)).await?.high_watermark;
    let mut fetcher = Fetcher::new(target, PAGE_BYTES_MAX);
    let mut next = 0;
    while next < end {
        let page = fetcher.fetch_page(partition, next, Duration::ZERO).await?;
        let log_start = page.log_start;
        let page_end = page.next;
        let to_failure = |error| fetcher.corruption_failure(partition, next, &error);
        for batch in page.checked_batches().map_err(to_failure)? {
            if batch.base_offset() >= end.cast_signed() {
                break;
            }
            visit(ReadbackItem::Batch(&batch));
            let records = batch.decode(DECOMPRESSED_BYTES_MAX).map_err(to_failure)?;
            for record in &records {
                visit(ReadbackItem::Record(record.map_err(to_failure)?.value.unwrap_or_default()));
            }
        }
        if log_start > 0 || page_end <= next {
            let location = format!("{} partition {partition}", target.topic);
            let reason = format!(
                "{location}: offset {next}: log start {log_start}, next offset {page_end}, end {end}"
            );
            return Err(Failure::new(Exit::Failed, reason));
        }
        next = page_end;
    }
    Ok(end)
}
