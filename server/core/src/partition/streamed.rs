//! A read whose batches are loaded piece by piece while its response is sent. Each piece is still
//! in the processor's cache when it is verified and copied to the socket.
//!
//! The response announces its size first, so only the exact part of a plan is streamed. If the log
//! then yields anything else, the read fails, and the response must stay incomplete. A client uses
//! no part of such a response. Its retry is loaded whole, which reports or heals the cause.

use super::plan::{PlannedRead, spend_budget};
use super::{Partition, end_offset};
use protocol::batch::RecordBatch;
use raft::{Offset, Term};
use std::io;
use std::sync::atomic::Ordering;
use storage::{BATCH_OVERHEAD_BYTES, ExactPart, Index, ReadPlan};

/// The size from which a read is streamed. Smaller ones share their writes to the socket.
const STREAMED_BYTES_MIN: usize = 128 << 10;
/// The size limit of a piece, unless its first batch is larger.
const PIECE_BYTES: usize = 512 << 10;

/// The batches with records that a Kafka client is about to get from a leader's log.
pub struct StreamedRead {
    partition: Partition,
    /// The term of the plan. A repair can replace the planned records only in a later one.
    term: Term,
    rest: ExactPart,
}

/// The reason why a stream cannot return what it has announced.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("{name}: retention, a trim or compaction has removed records from offset {from} on")]
    Removed { name: String, from: Offset },
    #[error("{name}: this replica no longer serves reads")]
    NotLeader { name: String },
    #[error(transparent)]
    Unreadable(#[from] io::Error),
}

impl PlannedRead {
    /// Returns the read as a stream, if it is large enough to benefit and is within `bytes_max`.
    pub(super) fn to_streamed(&self, bytes_max: usize) -> Option<StreamedRead> {
        let Self { partition, offsets, isolation, size, .. } = self;
        let rest = size.exact().filter(|exact| exact.from == offsets.start)?;
        // Stream only if the exact part of the plan is the whole read, or the response is full
        // anyway.
        let is_complete = size.is_full() || rest.bytes == size.bytes();
        let is_streamed = is_complete
            && rest.bytes >= STREAMED_BYTES_MIN
            && (rest.bytes <= bytes_max || rest.bytes + BATCH_OVERHEAD_BYTES <= size.memory_min())
            && self.is_on_disk()
            && !partition.may_list_aborts(rest.from, *isolation)
            && partition.group.log().hole_from(Index::new(0)).is_none()
            && !partition.state.has_failed_stream.swap(false, Ordering::Relaxed);
        let term = partition.leader_term().ok().filter(|_| is_streamed)?;
        Some(StreamedRead { partition: partition.clone(), term, rest })
    }
}

impl StreamedRead {
    /// Returns the size of the batches that are still to be read.
    pub fn bytes(&self) -> usize {
        self.rest.bytes
    }

    /// Returns the next batches, or `None` after the last one.
    pub async fn next_piece(&mut self) -> Result<Option<Vec<RecordBatch>>, StreamError> {
        if self.rest.bytes == 0 {
            return Ok(None);
        }
        let piece = self.read_piece().await;
        if piece.is_err() {
            self.partition.state.has_failed_stream.store(true, Ordering::Relaxed);
        }
        piece.map(Some)
    }

    async fn read_piece(&mut self) -> Result<Vec<RecordBatch>, StreamError> {
        let ExactPart { from, end, bytes } = self.rest;
        let partition = &self.partition;
        let piece_bytes = bytes.min(PIECE_BYTES);
        // A piece that ends at a boundary of the index reads no byte that it does not return.
        let mut plan = ReadPlan::new(from, end, piece_bytes);
        partition.group.log().plan_from_memory(&mut plan);
        let below = plan.exact().filter(|piece| piece.bytes > 0).map_or(end, |piece| piece.end);
        spend_budget(plan.bytes()).await;
        let mut batches = if let Ok(cached) = partition.group.read_cached(from, below, piece_bytes)
        {
            cached
        } else {
            // Read all the rest at once, because its memory is already reserved and an uncached
            // read then needs only one blocking call.
            let group = partition.group.clone();
            let read = move || group.read_blocking(from, end, bytes);
            partition.state.read_memory.on_thread(read).await??
        };
        let name = || partition.group.name().to_owned();
        if partition.leader_term() != Ok(self.term)
            || partition.check_present(&(from.get()..end.get())).is_err()
        {
            return Err(StreamError::NotLeader { name: name() });
        }
        batches.retain(|batch| batch.record_count() > 0);
        let rest = rest_after(self.rest, &batches);
        self.rest = rest.ok_or_else(|| StreamError::Removed { name: name(), from })?;
        Ok(batches)
    }
}

/// Returns what remains of `rest` after `batches`, unless they contradict its size.
fn rest_after(rest: ExactPart, batches: &[RecordBatch]) -> Option<ExactPart> {
    let from = end_offset(batches.last()?);
    let bytes = rest.bytes.checked_sub(batches.iter().map(|batch| batch.bytes().len()).sum())?;
    Some(ExactPart { from, bytes, ..rest })
}
