//! Keeps a replica's [index of keys](crate::record_keys) up to date with its log.
//!
//! A lookup adds the batches that it needs, so it never depends on the background task. That task
//! keeps followers and idle leaders close to the end of the log, and merges runs.

use super::isolation::{ReadView, hide_batches};
use super::{Partition, PartitionReadError, end_offset};
use crate::client_limits::MemoryReservation;
use crate::memory::IndexBudget;
use crate::record_keys::{KeyIndex, KeyIndexes, StoredRun};
use crate::tasks::blocking;
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use raft::Offset;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use storage::DiskState;

/// The size of the batches that are added at once.
const STEP_BYTES: usize = 1 << 20;
/// The number of steps after which the background task turns to other replicas.
const TURN_STEPS: usize = 16;

/// The replica of a partition, for requests by key.
#[derive(Clone)]
pub struct PartitionKeys {
    pub(super) partition: Partition,
    pub(super) indexes: Arc<KeyIndexes>,
}

/// The reason why a request by key failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyError {
    Read(PartitionReadError),
    /// The index cannot be read or written. The replica itself is intact.
    Index(String),
    /// The index covers only this percentage of the log so far.
    Building(u64),
}

impl From<PartitionReadError> for KeyError {
    fn from(error: PartitionReadError) -> Self {
        Self::Read(error)
    }
}

impl From<io::Error> for KeyError {
    fn from(error: io::Error) -> Self {
        Self::Index(error.to_string())
    }
}

impl PartitionKeys {
    pub fn new(partition: Partition, indexes: Arc<KeyIndexes>) -> Self {
        Self { partition, indexes }
    }

    /// Returns whether the replica has an index, or is about to get one.
    pub fn has_index(&self) -> bool {
        self.indexes.has(self.partition.group.id())
    }

    /// Does a bounded amount of work on the index, and returns whether more is left.
    pub async fn maintain(&self) -> Result<bool, KeyError> {
        let group = &self.partition.group;
        // Without a leader, the high watermark may be too low to validate the stored runs.
        if group.leader().is_none() {
            return Ok(false);
        }
        let keys = &self.partition.state.keys;
        let index = self.index().await?;
        if !self.advance(&index).await? {
            return Ok(true);
        }
        let is_compacted = self.partition.state.compactions.reached().upto.get() > 0;
        if !(index.has_outgrown_log() && is_compacted && self.disk_state() == DiskState::Ample) {
            return Ok(false);
        }
        let empty = || Arc::new(KeyIndex::new(self.place(), Vec::new(), 0, self.log_start()));
        let replacement = Arc::clone(keys.replacement.lock().get_or_insert_with(empty));
        if !self.advance(&replacement).await? {
            return Ok(true);
        }
        let _opening = keys.opening.lock().await;
        // The replacement is absent if a discard has removed it in the meantime.
        let finished = keys.replacement.lock().take();
        if let Some(finished) = finished {
            *keys.index.lock() = Some(finished);
            on_thread(move || {
                index.remove_files();
                Ok(())
            })
            .await?;
        }
        Ok(false)
    }

    /// Deletes the index. The next use builds it again.
    pub async fn discard(&self) -> io::Result<()> {
        let keys = &self.partition.state.keys;
        let _opening = keys.opening.lock().await;
        (*keys.index.lock(), *keys.replacement.lock()) = (None, None);
        let (indexes, group) = (Arc::clone(&self.indexes), self.partition.group.id());
        on_thread(move || indexes.remove_files(group)).await
    }

    /// Returns the index once it covers all offsets from the log start offset to `end`.
    pub(super) async fn index_below(&self, end: u64) -> Result<Arc<KeyIndex>, KeyError> {
        let index = self.index().await?;
        while index.offsets().end < end {
            Box::pin(self.step(&index, end)).await?;
        }
        Ok(index)
    }

    /// Returns the error for a request that has run out of time.
    pub(super) fn timed_out(&self) -> KeyError {
        let start = self.log_start();
        let end = self.partition.group.watermark().high_watermark.get();
        let indexed = self.partition.state.keys.index.lock().as_ref().map(|it| it.offsets().end);
        let indexed = indexed.unwrap_or(start).saturating_sub(start);
        match indexed.saturating_mul(100).checked_div(end.saturating_sub(start)) {
            Some(percent) if percent < 99 => KeyError::Building(percent),
            Some(_) | None => PartitionReadError::TimedOut.into(),
        }
    }

    /// Deletes an index whose files are damaged or gone, and returns the error.
    pub(super) async fn on_failure(&self, error: io::Error) -> KeyError {
        if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound) {
            let partition = self.partition.group.name();
            tracing::warn!(partition, %error, "rebuilding the index of keys");
            if let Err(error) = self.discard().await {
                return error.into();
            }
        }
        error.into()
    }

    /// Reads committed batches from this replica, which may be a follower. With `Committed`, those
    /// of aborted transactions are holes.
    pub(super) async fn read(
        &self,
        (from, bytes_max): (u64, usize),
        isolation: Isolation,
        may_wait: bool,
    ) -> Result<(Vec<RecordBatch>, MemoryReservation), PartitionReadError> {
        let partition = &self.partition;
        let below = partition.group.watermark().high_watermark;
        let planned = partition.plan_below(Offset::new(from), below, bytes_max, isolation).await?;
        let (loaded, reservation) = partition.reserve_and_load(planned, may_wait).await?;
        let mut stored = partition.read_stored(loaded, isolation).await?;
        let view = ReadView::filtered(isolation);
        hide_batches(&mut stored.batches, &stored.aborted, view);
        if stored.batches.is_empty() && from >= self.log_start() {
            return Err(PartitionReadError::Broken(format!("offset {from} cannot be read")));
        }
        Ok((stored.batches, reservation))
    }

    pub(super) fn log_start(&self) -> u64 {
        self.partition.group.watermark().log_start.get()
    }

    /// Adds batches to the index, and tidies its runs. Returns whether the index has reached the
    /// high watermark as of the start of the call.
    async fn advance(&self, index: &Arc<KeyIndex>) -> Result<bool, KeyError> {
        let end = self.partition.group.watermark().high_watermark.get();
        for _ in 0..TURN_STEPS {
            if index.offsets().end < end {
                Box::pin(self.step(index, end)).await?;
            }
        }
        let (log_start, may_write) = (self.log_start(), self.disk_state() == DiskState::Ample);
        if index.is_untidy(log_start) {
            let index = Arc::clone(index);
            if let Err(error) = on_thread(move || index.tidy(log_start, may_write)).await {
                return Err(self.on_failure(error).await);
            }
        }
        Ok(index.offsets().end >= end)
    }

    /// Adds the next batches, unless another task has reached `end` meanwhile.
    async fn step(&self, index: &Arc<KeyIndex>, end: u64) -> Result<(), KeyError> {
        let turn = Arc::clone(&index.turn).lock_owned().await;
        index.skip_to(self.log_start());
        let from = index.offsets().end;
        if from >= end {
            return Ok(());
        }
        let (batches, memory) = self.read((from, STEP_BYTES), Isolation::Uncommitted, true).await?;
        let may_block = index.may_block(&batches);
        let (index, may_write) = (Arc::clone(index), self.disk_state() != DiskState::Full);
        // The closure owns the lock and the memory reservation, because its thread continues if the
        // request is cancelled.
        let add = move || {
            let _held = (turn, memory);
            index.add(&batches, may_write)
        };
        match if may_block { on_thread(add).await } else { add() } {
            Ok(()) => Ok(()),
            Err(error) => Err(self.on_failure(error).await),
        }
    }

    async fn index(&self) -> Result<Arc<KeyIndex>, KeyError> {
        let keys = &self.partition.state.keys;
        let open = || keys.index.lock().clone().filter(|it| it.offsets().start <= self.log_start());
        if let Some(index) = open() {
            return Ok(index);
        }
        let _opening = keys.opening.lock().await;
        if let Some(index) = open() {
            return Ok(index);
        }
        let index = Arc::new(Box::pin(self.open_index()).await?);
        (*keys.index.lock(), *keys.replacement.lock()) = (Some(Arc::clone(&index)), None);
        Ok(index)
    }

    /// Opens the stored runs as far as they describe this log. A recovery or a power cut may have
    /// given their offsets to other records.
    async fn open_index(&self) -> Result<KeyIndex, KeyError> {
        let (place, log_start) = (self.place(), self.log_start());
        let dir = place.0.clone();
        let stored = on_thread(move || StoredRun::load(&dir, log_start)).await?;
        let witnesses: Vec<_> = stored.iter().map(StoredRun::witness).collect();
        let mut valid = 0;
        for (offset, epoch) in witnesses {
            if offset >= self.partition.group.watermark().high_watermark.get() {
                break;
            }
            let (batches, _memory) = self.read((offset, 1), Isolation::Uncommitted, true).await?;
            let found = batches.first().map(|it| (end_offset(it).get(), it.leader_epoch()));
            if found != Some((offset + 1, epoch)) {
                break;
            }
            valid += 1;
        }
        Ok(on_thread(move || Ok(KeyIndex::new(place, stored, valid, log_start))).await?)
    }

    fn place(&self) -> (PathBuf, Arc<IndexBudget>) {
        (self.indexes.dir(self.partition.group.id()), Arc::clone(&self.indexes.budget))
    }

    fn disk_state(&self) -> DiskState {
        self.partition.group.log().disk_space().state
    }
}

pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.map_err(io::Error::other)?
}
