//! The steps of a read before its batches are presented: plan, reserve, load.
//!
//! The steps are separate so that a fetch from many partitions reserves once, and reads the disk on
//! one visit to a blocking thread.

use super::isolation::StoredBatches;
use super::{Partition, PartitionReadError};
use crate::client_limits::MemoryReservation;
use crate::stages::{self, Stage};

use protocol::api::Isolation;
use raft::Offset;
use std::io;
use std::ops::Range;
use storage::ReadPlan;

/// A read whose size is known.
pub struct PlannedRead {
    partition: Partition,
    offsets: Range<Offset>,
    isolation: Isolation,
    pub size: ReadPlan,
}

/// A read whose memory is reserved.
pub struct LoadedRead {
    pub(super) offsets: Range<Offset>,
    pub bytes_max: usize,
    /// The batches, if they had to be read from the disk.
    pub(super) stored: Option<io::Result<StoredBatches>>,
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
        Ok(PlannedRead { partition: self.clone(), offsets: from..below, isolation, size })
    }
}

impl PlannedRead {
    /// Loads as much of each read, in order, as `reservation` covers. The result is `None` for a
    /// read that is left out, which the first one never is.
    pub async fn load_all(
        reads: Vec<Self>,
        reservation: MemoryReservation,
    ) -> io::Result<(Vec<Option<LoadedRead>>, MemoryReservation)> {
        let limits = divide(reservation.bytes(), reads.iter().map(|read| read.size));
        let on_disk =
            reads.iter().zip(&limits).find(|(read, limit)| limit.is_some() && read.is_on_disk());
        let on_disk = on_disk.map(|(read, _)| read.partition.clone());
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

    fn load(self, bytes_max: usize, may_block: bool) -> LoadedRead {
        let stored = if may_block && self.is_on_disk() {
            self.partition
                .read_blocking(self.offsets.clone(), bytes_max, self.isolation)
                .transpose()
        } else {
            None
        };
        LoadedRead { offsets: self.offsets, bytes_max, stored }
    }

    fn is_on_disk(&self) -> bool {
        let from = self.offsets.start;
        !self.partition.group.log().is_offset_cached(from)
            && from.get() >= self.partition.local_start()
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
