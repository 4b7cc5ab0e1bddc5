//! Keeps copies of the records that a queue will deliver soon, but not in the order of the log.
//!
//! Due, retried and redriven records are scattered over many batches. Without the copies, nearly
//! each of them would cost the decoding of a whole batch. With them, a batch is decoded about once
//! for as many deliveries as the cache holds.

use bytes::Bytes;
use protocol::batch::{BatchError, Compression, EncodedRecord, RecordBatch, Records};
use server_core::queue::{Dispatcher, Horizon};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The maximum memory of the copies of all queues on a node.
pub(super) const NODE_BYTES_MAX: usize = 64 << 20;
/// The maximum memory of the copies of one queue in one partition.
const LEADER_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of a copy besides its batch.
const COPY_BYTES: usize = 2 * size_of::<(u64, RecordCopy)>();
/// The age at which a copy is dropped. It is longer than a dispatcher looks ahead.
const COPY_AGE_MAX: Duration = Duration::from_mins(2);
/// How long a horizon is used. Finding one takes longer than a small read.
const HORIZON_AGE_MAX: Duration = Duration::from_millis(100);

/// The copies of one queue in one partition, by offset.
#[derive(Default)]
pub(super) struct Upcoming {
    copies: BTreeMap<u64, RecordCopy>,
    bytes: usize,
    /// The mean size of the latest copies.
    copy_bytes: usize,
    horizon: Option<(Horizon, Instant)>,
}

struct RecordCopy {
    /// An uncompressed batch that has only this record.
    batch: RecordBatch,
    made_at: Instant,
    memory: OwnedSemaphorePermit,
}

impl Upcoming {
    pub(super) fn get(&self, offset: u64) -> Option<&RecordBatch> {
        self.copies.get(&offset).map(|copy| &copy.batch)
    }

    pub(super) fn remove(&mut self, offset: u64) {
        self.bytes -= self.copies.remove(&offset).map_or(0, |copy| copy.memory.num_permits());
    }

    /// Keeps as many copies as the budgets allow.
    pub(super) fn keep(&mut self, batches: Vec<RecordBatch>, budget: &Arc<Semaphore>) {
        let size = |batch: &RecordBatch| batch.bytes().len() + COPY_BYTES;
        if let Some(mean) = batches.iter().map(size).sum::<usize>().checked_div(batches.len()) {
            if mean > 2 * self.copy_bytes {
                self.horizon = None;
            }
            self.copy_bytes = mean;
        }
        let made_at = Instant::now();
        for batch in batches {
            let offset = batch.base_offset().cast_unsigned();
            self.remove(offset);
            let bytes = size(&batch);
            let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
            if self.bytes + bytes <= LEADER_BYTES_MAX
                && let Ok(memory) = Arc::clone(budget).try_acquire_many_owned(permits)
            {
                self.bytes += bytes;
                self.copies.insert(offset, RecordCopy { batch, made_at, memory });
            }
        }
    }

    /// Drops the copies of records that were cancelled, trimmed or not asked for.
    pub(super) fn drop_old(&mut self) {
        let now = Instant::now();
        self.copies.retain(|_, copy| now - copy.made_at < COPY_AGE_MAX);
        self.bytes = self.copies.values().map(|copy| copy.memory.num_permits()).sum();
    }

    /// Returns the horizon within which the wanted records fit into the cache.
    pub(super) fn horizon(&mut self, dispatcher: &Dispatcher, budget: &Semaphore) -> Horizon {
        if let Some((horizon, _)) = self.horizon.filter(|(_, at)| at.elapsed() < HORIZON_AGE_MAX) {
            return horizon;
        }
        let bytes = LEADER_BYTES_MAX.min(self.bytes + budget.available_permits());
        let horizon = dispatcher.horizon(bytes / self.copy_bytes.max(2 * COPY_BYTES));
        self.horizon = Some((horizon, Instant::now()));
        horizon
    }
}

/// Adds a batch of its own for each `wanted` record of a batch, until the copies would fill a
/// cache.
pub(super) fn copy_wanted(
    batch: &RecordBatch,
    decoded: &Records,
    wanted: &BTreeSet<u64>,
    copies: &mut Vec<RecordBatch>,
) -> Result<(), BatchError> {
    let mut bytes: usize = copies.iter().map(|copy| copy.bytes().len()).sum();
    for record in decoded {
        let record = record?;
        if bytes < LEADER_BYTES_MAX && wanted.contains(&record.offset.cast_unsigned()) {
            let alone = batch.excerpt(record.offset, [&EncodedRecord::shared(&record)].into_iter());
            // The excerpt of a one-record batch is that batch itself. Skip it if it is compressed,
            // and copy it because it shares the memory of its read.
            if alone.compression() == Compression::None {
                bytes += alone.bytes().len();
                copies.push(RecordBatch::stored(Bytes::copy_from_slice(alone.bytes()))?);
            }
        }
    }
    Ok(())
}
