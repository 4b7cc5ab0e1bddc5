//! The benchmark's consumers. A [`TailConsumer`] follows the ends of its partitions and reads
//! records as they arrive. A [`ScanConsumer`] repeatedly reads preloaded records from start to end.

use super::recorder::Recorder;
use super::schedule::Schedule;
use crate::options::WritePath;
use crate::verify::readback::{
    BatchChecksum, DECOMPRESSED_BYTES_MAX, PAGE_BYTES_MAX, PartitionDigest,
};
use crate::wire::fetcher::Fetcher;
use crate::wire::record::{self, Tally};
use crate::wire::target::Target;
use cli::failure::Failure;
use futures::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a broker may wait for a record. The consumer then checks the final end offsets again.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// The memory budget for pages across all partitions. Each partition's page gets an equal share.
const TAIL_PAGES_BYTES_MAX: u64 = 512 << 20;
/// A scan verifies the checksums of one page in this many. For the other pages it compares only the
/// batch headers and their stored checksums. The final read-back verifies every byte.
const CHECKSUM_SAMPLE_PAGES: usize = 16;

/// The final end offset of each partition, available once all producers have stopped.
pub(crate) type FinalEndOffsets = watch::Receiver<Option<Arc<[u64]>>>;

/// A consumer that reads records as they arrive, with one long poll per partition.
#[derive(Debug)]
pub(crate) struct TailConsumer {
    pub(crate) target: Arc<Target>,
    pub(crate) partitions: Vec<u32>,
    pub(crate) path: WritePath,
    pub(crate) schedule: Schedule,
    pub(crate) ends: FinalEndOffsets,
    pub(crate) recorder: Arc<Recorder>,
}

/// A consumer that repeatedly reads the preloaded records, one page at a time.
#[derive(Debug)]
pub(crate) struct ScanConsumer {
    pub(crate) target: Arc<Target>,
    pub(crate) partitions: Vec<u32>,
    pub(crate) path: WritePath,
    pub(crate) schedule: Schedule,
    /// The expected contents of each partition.
    pub(crate) digests: Arc<[PartitionDigest]>,
    pub(crate) recorder: Arc<Recorder>,
}

/// The totals of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ScanTotals {
    pub(crate) records: u64,
    /// The number of complete passes over a partition, and how many of them found unexpected
    /// contents.
    pub(crate) passes: u64,
    pub(crate) mismatches: u64,
    pages: usize,
}

impl ScanTotals {
    /// Adds the totals of another consumer's scan.
    pub(crate) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.passes += other.passes;
        self.mismatches += other.mismatches;
        self.pages += other.pages;
    }
}

impl TailConsumer {
    /// Reads until the final end offsets are known and reached. Returns the tally of the records
    /// read.
    pub(crate) async fn run(self) -> Result<Tally, Failure> {
        let partitions = self.partitions.iter().map(|&partition| self.tail_partition(partition));
        let mut partitions: FuturesUnordered<_> = partitions.collect();
        let mut sum = Tally::default();
        while let Some(tally) = partitions.next().await {
            sum += tally?;
        }
        Ok(sum)
    }

    async fn tail_partition(&self, partition: u32) -> Result<Tally, Failure> {
        let mut next = 0;
        let mut sum = Tally::default();
        let partition_count =
            u64::try_from(self.target.http.leaders.len()).unwrap_or(u64::MAX).max(1);
        let bytes_max = PAGE_BYTES_MAX.min(TAIL_PAGES_BYTES_MAX / partition_count);
        let mut fetcher = Fetcher::new(&self.target, bytes_max).with_write_path(self.path);
        while self.final_end_offset(partition).is_none_or(|end| next < end) {
            let page = fetcher.fetch_page(partition, next, FETCH_WAIT).await?;
            let received_at = Instant::now();
            let end = page.next;
            let damaged = |error| fetcher.corruption_failure(partition, next, &error);
            let mut tally = Tally::default();
            let mut latencies = Vec::new();
            for batch in page.checked_batches().map_err(damaged)? {
                let records = batch.decode(DECOMPRESSED_BYTES_MAX).map_err(damaged)?;
                for record in &records {
                    let value = record.map_err(damaged)?.value.unwrap_or_default();
                    tally += Tally::of(value);
                    let due =
                        Duration::from_micros(record::parse_due_us(value).unwrap_or_default());
                    latencies
                        .push(received_at.saturating_duration_since(self.schedule.start + due));
                }
            }
            if tally.records > 0 {
                self.recorder.record_page(tally.bytes, latencies);
                sum += tally;
            }
            next = end;
        }
        Ok(sum)
    }

    fn final_end_offset(&self, partition: u32) -> Option<u64> {
        let ends = self.ends.borrow();
        ends.as_ref()?.get(usize::try_from(partition).ok()?).copied()
    }
}

impl ScanConsumer {
    /// Reads until the schedule ends. Returns immediately if its partitions have no preloaded
    /// records.
    pub(crate) async fn run(self) -> Result<ScanTotals, Failure> {
        let mut scanned = ScanTotals::default();
        let digest = |&partition: &u32| {
            let digest = self.digests.get(usize::try_from(partition).ok()?)?;
            (digest.end > 0).then_some((partition, *digest))
        };
        let preloaded: Vec<(u32, PartitionDigest)> =
            self.partitions.iter().filter_map(digest).collect();
        let mut fetcher = Fetcher::new(&self.target, PAGE_BYTES_MAX).with_write_path(self.path);
        for &(partition, digest) in preloaded.iter().cycle() {
            if Instant::now() >= self.schedule.end {
                break;
            }
            self.scan_partition(partition, digest, &mut fetcher, &mut scanned).await?;
        }
        Ok(scanned)
    }

    async fn scan_partition(
        &self,
        partition: u32,
        digest: PartitionDigest,
        fetcher: &mut Fetcher<'_>,
        scanned: &mut ScanTotals,
    ) -> Result<(), Failure> {
        let mut next = 0;
        let mut sum = BatchChecksum::default();
        while next < digest.end {
            let sent_at = Instant::now();
            if sent_at >= self.schedule.end {
                return Ok(());
            }
            let page = fetcher.fetch_page(partition, next, Duration::ZERO).await?;
            let latency = sent_at.elapsed();
            let damaged = |error| fetcher.corruption_failure(partition, next, &error);
            let end = page.next;
            let bytes = u64::try_from(page.batches.len()).unwrap_or(u64::MAX);
            if scanned.pages.is_multiple_of(CHECKSUM_SAMPLE_PAGES) {
                page.clone().checked_batches().map_err(damaged)?;
            }
            let mut records = 0;
            for batch in page.unchecked_batches() {
                let batch = batch.map_err(damaged)?;
                // Records written after the preload are not part of the digest.
                if batch.base_offset() < digest.end.cast_signed() {
                    sum.add(&batch);
                }
                records += u64::from(batch.record_count());
            }
            self.recorder.record_request(latency, records, bytes);
            scanned.records += records;
            scanned.pages += 1;
            if end <= next {
                break;
            }
            next = end;
        }
        scanned.passes += 1;
        scanned.mismatches += u64::from(sum != digest.checksum);
        Ok(())
    }
}
