//! A read of one partition, which may wait for records and take several passes over the log. Each
//! pass is [planned](super::plan), so a read that waits for a minimum size reads nothing meanwhile.

use super::isolation::{self, PartitionRead, ReadView, StoredBatches};
use super::plan::{LoadedRead, PlannedRead};
use super::{
    FetchFrom, Partition, PartitionFetchParams, PartitionFetchResult, PartitionReadError,
    end_offset, out_of_range, shutting_down,
};
use crate::client_limits::MemoryReservation;
use crate::memory::{attach, decompression, memory_of};
use crate::stages::{self, Stage};
use crate::tasks::blocking;
use crate::transaction::AbortedTransaction;
use protocol::api::Isolation;
use protocol::batch::{BatchError, RecordBatch};
use raft::Offset;
use std::ops::Range;
use tokio::time::{Instant, sleep_until};

/// The maximum size of the batches that one fetch skips before it returns how far it got.
const SKIPPED_BYTES_MAX: usize = 64 << 20;

/// The state of a read that may take several passes over the log.
struct ReadProgress {
    /// The first requested offset.
    from: Offset,
    /// The offset after the last batch.
    next: Offset,
    batches: Vec<RecordBatch>,
    /// The aborted transactions that overlap the batches.
    aborted: Vec<AbortedTransaction>,
    /// The size of the batches that have requested records.
    bytes: usize,
    /// The stored size of all other batches.
    skipped_bytes: usize,
    /// Whether the last batch contains any of the requested records.
    has_records: bool,
    reservations: Vec<MemoryReservation>,
    /// Whether the read ends with the records that it has, because memory is short.
    is_cut_short: bool,
}

impl Partition {
    /// Reads committed batches, waiting until `wait_until` for at least `bytes_min` bytes. Stops at
    /// the last stable offset, and returns markers and aborted batches as holes.
    pub async fn fetch(
        &self,
        params: PartitionFetchParams,
    ) -> Result<PartitionFetchResult, PartitionReadError> {
        Ok(self.read(params, ReadView::COMMITTED).await?.fetched)
    }

    /// Reads batches in the given view, waiting until `wait_until` for at least `bytes_min` bytes.
    pub async fn read(
        &self,
        params: PartitionFetchParams,
        view: ReadView,
    ) -> Result<PartitionRead, PartitionReadError> {
        let params = PartitionFetchParams { bytes_max: params.bytes_max.max(1), ..params };
        let (mut read, reservations) = self.read_reserved(params, view, None).await?;
        attach(&mut read.fetched.batches, reservations);
        Ok(read)
    }

    /// Reads as [`Partition::read`] does, and returns the memory of the batches separately. The
    /// first pass is `loaded`, if the caller has reserved for it. With a size limit of 0, only the
    /// offsets are returned.
    pub async fn read_reserved(
        &self,
        params: PartitionFetchParams,
        view: ReadView,
        mut loaded: Option<LoadedRead>,
    ) -> Result<(PartitionRead, Vec<MemoryReservation>), PartitionReadError> {
        let bytes_min = params.bytes_min.min(params.bytes_max);
        let mut watermarks = self.group.watch_watermark();
        let mut roles = self.group.watch_role();
        let from = self.resolve(&params, view).await?;
        let mut read = ReadProgress {
            from,
            next: from,
            batches: Vec::new(),
            aborted: Vec::new(),
            bytes: 0,
            skipped_bytes: 0,
            has_records: true,
            reservations: Vec::new(),
            is_cut_short: false,
        };
        let ends = loop {
            let term = self.read_term()?;
            watermarks.borrow_and_update();
            roles.borrow_and_update();
            let previous = read.next;
            let below = self.ends_from(term, &self.group.watermark()).end(view.isolation);
            let is_due = Instant::now() >= params.wait_until;
            if let Some(loaded) = loaded.take().filter(|it| it.offsets.start == read.next) {
                read.add(self.read_stored(loaded, view.isolation).await?, view).await;
            } else if params.bytes_max > 0 && read.next.get() < below {
                let awaited = if is_due { 0 } else { bytes_min };
                Box::pin(self.read_more(&mut read, awaited, params.bytes_max, view)).await?;
            }
            let ends = self.ends_from(term, &self.group.watermark());
            if read.batches.is_empty() && read.next.get() < ends.ends.log_start {
                // The log was trimmed after the start offset was resolved.
                if !params.skips_removed {
                    return Err(out_of_range(read.next.get(), &ends.ends));
                }
                read.next = Offset::new(ends.ends.log_start);
                continue;
            }
            let has_enough = read.bytes >= bytes_min
                || read.is_cut_short
                || read.skipped_bytes >= SKIPPED_BYTES_MAX;
            if !has_enough && read.next > previous && read.next.get() < ends.end(view.isolation) {
                // A purge cut the read short, or it found only holes. More records follow.
                continue;
            }
            if has_enough || is_due {
                // During the wait, a new leader may have accepted records that this one does not
                // know about.
                let _confirm_stage = stages::begin(Stage::Confirm, Some(self.group.id()));
                self.confirm_lease(params.deadline).await?;
                break ends;
            }
            let memory = &self.state.read_memory;
            let _wait_stage = stages::begin(Stage::Wait, Some(self.group.id()));
            tokio::select! {
                changed = watermarks.changed() => if changed.is_err() { return Err(shutting_down()) },
                changed = roles.changed() => if changed.is_err() { return Err(shutting_down()) },
                () = self.lease_revoked() => {}
                () = memory.contended(), if read.bytes > 0 => read.is_cut_short = true,
                () = sleep_until(params.wait_until) => {}
            }
            if self.follower_lease.is_none() && !self.is_leader() && !read.batches.is_empty() {
                // Leadership was lost during the wait, but the batches already read are committed.
                break ends;
            }
        };
        let has_skipped =
            matches!(params.from, FetchFrom::Offset(asked) if asked < read.next.get());
        if view.is_raw && has_skipped && read.batches.is_empty() {
            // Return an empty batch, because a Kafka consumer advances only on batches. It would
            // otherwise never reach the end of a log that compaction has emptied.
            read.batches.push(RecordBatch::hole(read.next.get().cast_signed() - 1, 1));
        }
        let mut result = PartitionRead::empty(from.get(), ends);
        if view == ReadView::raw(Isolation::Committed) {
            result.aborted = isolation::list_aborts(&mut read.batches, read.aborted);
        }
        result.fetched.batches = read.batches;
        Ok((result, read.reservations))
    }

    /// Adds the next batches to a read, unless it would still have fewer than `awaited` bytes.
    async fn read_more(
        &self,
        read: &mut ReadProgress,
        awaited: usize,
        bytes_max: usize,
        view: ReadView,
    ) -> Result<(), PartitionReadError> {
        let bytes_before = read.bytes;
        let planned =
            self.plan(read.next, bytes_max.saturating_sub(read.bytes), view.isolation).await?;
        if read.bytes + planned.size.bytes().max(1) < awaited && !planned.size.is_full() {
            return Ok(());
        }
        let wanted = planned.size.memory();
        let (loaded, mut reservation) = match self.reserve_and_load(planned, read.bytes == 0).await
        {
            Err(PartitionReadError::NoMemory) if !read.batches.is_empty() => {
                read.is_cut_short = true;
                return Ok(());
            }
            loaded => loaded?,
        };
        let stored = match self.read_stored(loaded, view.isolation).await {
            // The next read starts at the damage, and reports it.
            Err(PartitionReadError::Damaged(_)) if !read.batches.is_empty() => {
                read.is_cut_short = true;
                return Ok(());
            }
            stored => stored?,
        };
        let is_shortened = reservation.bytes() < wanted;
        reservation.settle(memory_of(&stored.batches));
        read.add(stored, view).await;
        if read.bytes > bytes_before {
            read.reservations.push(reservation);
            // End the read if it got less memory than it requested, because further passes would
            // use the shares of other readers.
            read.is_cut_short |= is_shortened;
        }
        Ok(())
    }

    pub(super) async fn reserve_and_load(
        &self,
        planned: PlannedRead,
        may_wait: bool,
    ) -> Result<(LoadedRead, MemoryReservation), PartitionReadError> {
        let memory = &self.state.read_memory;
        let size = planned.size;
        let reservation = if may_wait {
            memory.reserve(size.memory_min(), size.memory()).await
        } else {
            memory.try_reserve(size.memory_min(), size.memory())
        };
        let reservation = reservation.ok_or(PartitionReadError::NoMemory)?;
        Ok(planned.load_within(reservation).await?)
    }

    /// Returns batches as [`raft::Group::read_below`] does, from the log or from the tier.
    pub(super) async fn read_stored(
        &self,
        loaded: LoadedRead,
        isolation: Isolation,
    ) -> Result<StoredBatches, PartitionReadError> {
        let _read_stage = stages::begin(Stage::Read, Some(self.group.id()));
        let LoadedRead { offsets: Range { start: from, end: below }, bytes_max, stored } = loaded;
        self.check_present(&(from.get()..below.get()))?;
        let is_local = || from.get() >= self.local_start();
        if is_local() {
            let stored = match (stored, isolation) {
                (Some(stored), _) => stored.map_err(Into::into),
                (None, Isolation::Committed) => self.read_with_aborts(from, below, bytes_max).await,
                (None, Isolation::Uncommitted) => {
                    let batches = self.group.read_below(from, below, bytes_max).await;
                    batches
                        .map(|batches| StoredBatches { batches, aborted: Vec::new() })
                        .map_err(Into::into)
                }
            };
            if matches!(stored, Err(PartitionReadError::Damaged(_)))
                && from.get() < self.tier().snapshot().end
            {
                let uploaded = self.read_remote(from.get()..below.get(), bytes_max);
                return Box::pin(uploaded).await;
            }
            if is_local() {
                return stored;
            }
        }
        Box::pin(self.read_remote(from.get()..below.get(), bytes_max)).await
    }
}

impl ReadProgress {
    async fn add(&mut self, stored: StoredBatches, view: ReadView) {
        let StoredBatches { mut batches, aborted } = stored;
        self.skipped_bytes += batches.iter().map(|batch| batch.bytes().len()).sum::<usize>();
        isolation::hide_batches(&mut batches, &aborted, view);
        self.aborted.extend(aborted);
        self.batches.reserve(batches.len());
        for batch in batches {
            self.next = end_offset(&batch);
            // A batch without requested records only marks how far the log was read. It does not
            // count towards `bytes_min`, and the next batch replaces it.
            if !self.has_records {
                self.batches.pop();
            }
            self.has_records = has_record_from(&batch, self.from).await;
            if self.has_records {
                self.bytes += batch.bytes().len();
                self.skipped_bytes -= batch.bytes().len();
            }
            self.batches.push(batch);
        }
    }
}

/// Returns whether a batch has a record at or after offset `from`.
async fn has_record_from(batch: &RecordBatch, from: Offset) -> bool {
    let from = i64::try_from(from.get()).unwrap_or(i64::MAX);
    let records = batch.record_count();
    let is_whole = batch.record_count() == batch.span();
    if records == 0 || is_whole || batch.base_offset() >= from {
        return records > 0;
    }
    // In a compacted batch, all remaining records may be below `from`.
    let batch = batch.clone();
    let decoded = blocking(move || {
        let records = decompression::decode(&batch)?;
        let found = records.iter_from(from).next().is_some();
        Ok::<_, BatchError>(found)
    });
    // An undecodable batch is returned anyway, so that the client sees the error.
    !matches!(decoded.await, Ok(Ok(false)))
}
