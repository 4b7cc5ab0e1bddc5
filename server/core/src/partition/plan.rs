//! The steps of a read before its batches are presented: plan, reserve, load.
//!
//! The steps are separate so that a fetch from many partitions reserves once, and reads the disk on
//! at most one visit to a blocking thread. Batches in the page cache are read on the requesting
//! thread, which saves two hand-offs and keeps them in the cache of the core that sends them.

use super::isolation::StoredBatches;
use super::{Partition, PartitionReadError, StreamedRead};
use crate::client_limits::MemoryReservation;
use crate::stages::{self, Stage};

use protocol::api::Isolation;
use raft::Offset;
use std::io;
use std::ops::Range;
use storage::{CACHED_READ_BYTES_MAX, ReadPlan};
use tokio::task::coop::consume_budget;

/// The bytes of a cached read that cost one unit of the task's cooperative budget. Tokio grants 128
/// units per poll, so a task yields about once per MiB, however it divides its reads.
const BYTES_PER_BUDGET_UNIT: usize = 8 << 10;

/// A read whose size is known.
pub struct PlannedRead {
    pub(super) partition: Partition,
    pub(super) offsets: Range<Offset>,
    pub(super) isolation: Isolation,
    pub size: ReadPlan,
    /// The batches, once they have been read from the page cache.
    cached: Option<StoredBatches>,
}

/// A read whose memory is reserved.
pub struct LoadedRead {
    pub(super) offsets: Range<Offset>,
    pub bytes_max: usize,
    /// The batches, if they had to be read from a file.
    pub(super) stored: Option<io::Result<StoredBatches>>,
}

/// How a read of a fetch uses its part of the memory.
pub enum Load {
    /// No memory is left for it.
    Omitted,
    Whole(LoadedRead),
    Streamed(StreamedRead),
}

impl Partition {
    /// Finds the size of a read without reading the log.
    pub async fn plan(
        &self,
        from: Offset,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<PlannedRead, PartitionReadError> {
        let ends = self.ends_from(self.read_term()?, &self.group.watermark());
        self.plan_below(from, Offset::new(ends.end(isolation)), bytes_max, isolation).await
    }

    pub(super) async fn plan_below(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<PlannedRead, PartitionReadError> {
        self.check_present(&(from.get()..below.get()))?;
        let mut size = ReadPlan::new(from, below, bytes_max);
        if from.get() < self.local_start().min(below.get()) {
            let _stage = stages::begin(Stage::Read, Some(self.group.id()));
            Box::pin(self.plan_remote(from.get(), &mut size)).await?;
        } else if !self.group.log().plan_from_memory(&mut size) {
            let _stage = stages::begin(Stage::Read, Some(self.group.id()));
            let log = self.group.log().clone();
            let planned = self.state.read_memory.on_thread(move || {
                log.plan(&mut size);
                size
            });
            size = planned.await?;
        }
        Ok(PlannedRead {
            partition: self.clone(),
            offsets: from..below,
            isolation,
            size,
            cached: None,
        })
    }
}

impl PlannedRead {
    /// Divides `reservation` among the reads of a Kafka fetch, in order, and loads those that are
    /// not streamed. The first one is never omitted.
    pub async fn load_or_stream(
        reads: Vec<Self>,
        reservation: MemoryReservation,
    ) -> io::Result<(Vec<Load>, MemoryReservation)> {
        let mut limits = divide(reservation.bytes(), reads.iter().map(|read| read.size));
        let mut streams = Vec::with_capacity(reads.len());
        for (read, limit) in reads.iter().zip(&mut limits) {
            let streamed = limit.and_then(|bytes_max| read.to_streamed(bytes_max));
            limit.take_if(|_| streamed.is_some());
            streams.push(streamed);
        }
        let (loaded, reservation) = Self::load_all(reads, limits, reservation).await?;
        let loads = loaded.into_iter().zip(streams).map(|(loaded, streamed)| {
            loaded.map(Load::Whole).or(streamed.map(Load::Streamed)).unwrap_or(Load::Omitted)
        });
        Ok((loads.collect(), reservation))
    }

    /// Loads as much of the read as `reservation` covers.
    pub(super) async fn load_within(
        self,
        reservation: MemoryReservation,
    ) -> io::Result<(LoadedRead, MemoryReservation)> {
        let limit = self.size.bytes_within(reservation.bytes());
        let (mut loaded, reservation) =
            Self::load_all(vec![self], vec![Some(limit)], reservation).await?;
        Ok((loaded.pop().flatten().expect("a read with a limit is loaded"), reservation))
    }

    /// Loads each read that has a size limit.
    async fn load_all(
        mut reads: Vec<Self>,
        limits: Vec<Option<usize>>,
        reservation: MemoryReservation,
    ) -> io::Result<(Vec<Option<LoadedRead>>, MemoryReservation)> {
        let mut on_disk = None;
        for (read, limit) in reads.iter_mut().zip(&limits) {
            if let Some(bytes_max) = *limit
                && read.is_on_disk()
            {
                read.cached = read.read_cached(bytes_max).await;
                if read.cached.is_none() {
                    // This read needs a blocking thread, so run the remaining reads there too.
                    on_disk = Some(read.partition.clone());
                    break;
                }
            }
        }
        let may_block = on_disk.is_some();
        // The thread owns the reservation, because it continues if the request is cancelled.
        let load = move || {
            let load = |(read, limit): (Self, Option<usize>)| Some(read.load(limit?, may_block));
            (reads.into_iter().zip(limits).map(load).collect(), reservation)
        };
        let Some(partition) = on_disk else { return Ok(load()) };
        let _stage = stages::begin(Stage::Read, Some(partition.group.id()));
        partition.state.read_memory.on_thread(load).await
    }

    /// Reads the batches on this thread, if they are few enough and in the page cache.
    async fn read_cached(&self, bytes_max: usize) -> Option<StoredBatches> {
        // Compare the memory instead of the size, because it also reflects the cost of many small
        // batches.
        if self.size.memory() > CACHED_READ_BYTES_MAX {
            return None;
        }
        spend_budget(bytes_max).await;
        let _stage = stages::begin(Stage::Read, Some(self.partition.group.id()));
        self.partition.read_cached(self.offsets.clone(), bytes_max, self.isolation)
    }

    fn load(self, bytes_max: usize, may_block: bool) -> LoadedRead {
        let stored = if self.cached.is_some() {
            self.cached.map(Ok)
        } else if may_block && self.is_on_disk() {
            self.partition
                .read_blocking(self.offsets.clone(), bytes_max, self.isolation)
                .transpose()
        } else {
            None
        };
        LoadedRead { offsets: self.offsets, bytes_max, stored }
    }

    pub(super) fn is_on_disk(&self) -> bool {
        let from = self.offsets.start;
        !self.partition.group.log().is_offset_cached(from)
            && from.get() >= self.partition.local_start()
    }
}

/// Spends the task's cooperative budget for a cached read. Call it before the read, so that the
/// concurrent reads of one task do not all run in one poll.
pub(super) async fn spend_budget(bytes: usize) {
    for _ in 0..=bytes / BYTES_PER_BUDGET_UNIT {
        consume_budget().await;
    }
}

/// Returns the size limit of each read that gets a part of `memory`.
fn divide(mut memory: usize, sizes: impl Iterator<Item = ReadPlan>) -> Vec<Option<usize>> {
    let mut limits = Vec::new();
    for size in sizes {
        if size.memory_min() > memory && !limits.is_empty() {
            limits.push(None);
        } else {
            limits.push(Some(size.bytes_within(memory)));
            memory = memory.saturating_sub(size.memory());
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::BATCH_OVERHEAD_BYTES;

    #[test]
    fn a_read_is_left_out_unless_its_first_batch_fits() {
        let plan = |batches: &[usize]| {
            let mut plan = ReadPlan::new(Offset::ZERO, Offset::new(99), usize::MAX);
            for (end, bytes) in (1..).zip(batches) {
                plan.add_block(Offset::new(end), *bytes, 1);
            }
            plan
        };
        let reads = [plan(&[1000, 1000]), plan(&[9000]), plan(&[1000, 1000])];
        for (batches, expected) in [
            (99, [Some(2000), Some(9000), Some(2000)]),
            (4, [Some(2000), None, Some(2000)]),
            (3, [Some(2000), None, Some(1000)]),
            (1, [Some(1000), None, None]),
        ] {
            assert_eq!(
                divide(batches * (1000 + BATCH_OVERHEAD_BYTES), reads.into_iter()),
                expected
            );
        }
    }
}
