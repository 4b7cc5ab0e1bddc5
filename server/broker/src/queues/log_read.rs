//! Reads the committed records of a partition for a queue, from the log or from its parked jobs.

use super::Queues;
use super::leader::QueueLeader;
use super::reader::Chunk;
use crate::routing::{NotServed, Target};
use protocol::batch::{BatchError, Compression, RecordBatch, RecordRef};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::memory::{decompression, memory_of};
use server_core::queue::Source;
use server_core::tasks::blocking;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The stored size of one read. A larger batch is read whole.
pub(super) const READ_BYTES: u64 = 64 << 10;
/// The stored size of a read that looks for scattered records. A read from the tier downloads about
/// this much in any case.
pub(super) const SEARCH_BYTES: u64 = 1 << 20;
/// The maximum number of chunks that a node decompresses concurrently.
pub(super) const DECOMPRESSIONS_MAX: usize = 4;

/// The result of one read, before it is decoded.
pub(super) struct LogRead<'a> {
    queues: &'a Queues,
    target: &'a Target,
    from: u64,
    deadline: Instant,
    batches: Vec<RecordBatch>,
    memory: Vec<MemoryReservation>,
    /// The offsets that the read covers. The first batch may begin before `from`, and the last one
    /// may go on after them.
    pub offsets: Range<u64>,
}

impl<'a> LogRead<'a> {
    /// Reads about `bytes` from an offset, which must be below the last stable offset. Parked jobs
    /// come from their copies.
    pub(super) async fn read(
        queues: &'a Queues,
        leader: &'a QueueLeader,
        from: u64,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Self, NotServed> {
        let target = &leader.target;
        let mut logged = Ok((Vec::new(), Vec::new()));
        let mut source = leader.source(from);
        if matches!(source, Source::Log { .. }) {
            logged = Box::pin(queues.replicas.read_committed(target, from, bytes, deadline)).await;
            // A job may have been parked during the read, and its record removed.
            source = leader.source(from);
        }
        let end_of = |batches: &[RecordBatch]| {
            batches.last().map_or(from, |last| last.next_offset().cast_unsigned())
        };
        let (end, batches, memory) = match source {
            Source::Log { end } => {
                let (batches, memory) = logged?;
                (end_of(&batches).min(end), batches, memory)
            }
            Source::Nowhere { end } => (end, Vec::new(), Vec::new()),
            Source::Parked(jobs) => {
                let batches: Result<Vec<_>, _> = jobs.iter().map(|job| job.batch()).collect();
                let batches = batches.map_err(|error| cannot_decode(target, from, &error))?;
                let memory = queues.replicas.node_memory().reads.charge(memory_of(&batches));
                (end_of(&batches), batches, vec![memory])
            }
        };
        if end <= from {
            let message = format!("{}: offset {from} was removed during the read", target.name);
            return Err(Error::new(ErrorKind::OffsetOutOfRange, message).into());
        }
        let start = batches.first().map_or(from, |it| it.base_offset().cast_unsigned());
        Ok(Self { queues, target, from, deadline, batches, memory, offsets: start..end })
    }

    /// Returns the chunk that starts where the read does, and a batch for each `wanted` record.
    pub(super) async fn into_chunk(
        self,
        wanted: BTreeSet<u64>,
    ) -> Result<(Chunk, Vec<RecordBatch>), NotServed> {
        let (from, end, is_gap) = (self.from, self.offsets.end, self.batches.is_empty());
        let decoded = self.decode(move |batches| Chunk::decode(from, batches, &wanted));
        let (mut chunk, copies) = decoded.await?;
        if is_gap || chunk.offsets.end > end {
            chunk.end_at(end);
        }
        Ok((chunk, copies))
    }

    /// Returns what `select` makes of the records from the start of the read on.
    pub(super) async fn select<T: Send + 'static>(
        self,
        select: impl Fn(u64, &RecordRef<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Vec<T>, NotServed> {
        let (from, end) = (self.from.cast_signed(), self.offsets.end);
        let decode = move |batches: Vec<RecordBatch>| {
            let mut selected = Vec::new();
            for batch in batches {
                for record in decompression::decode(&batch)?.iter_from(from) {
                    let record = record?;
                    let offset = record.offset.cast_unsigned();
                    if offset < end {
                        selected.extend(select(offset, &record));
                    }
                }
            }
            Ok(selected)
        };
        self.decode(decode).await
    }

    /// Runs `decode`, on another thread if it has to decompress.
    async fn decode<T: Send + 'static>(
        self,
        decode: impl FnOnce(Vec<RecordBatch>) -> Result<T, BatchError> + Send + 'static,
    ) -> Result<T, NotServed> {
        let Self { queues, target, from, deadline, batches, memory: _memory, .. } = self;
        let failed = |reason: &dyn std::fmt::Display| cannot_decode(target, from, reason);
        let decoded = if batches.iter().all(|batch| batch.compression() == Compression::None) {
            decode(batches)
        } else {
            let permit = timeout_at(deadline, Arc::clone(&queues.decompressions).acquire_owned());
            let permit = permit.await.map_err(|_elapsed| {
                let message = format!("{}: timed out waiting to decompress a batch", target.name);
                Error::new(ErrorKind::ReadTimedOut, message)
            })?;
            let decode = move || {
                // Hold the permit on the thread, which continues even if the request is cancelled.
                let _permit = permit;
                decode(batches)
            };
            blocking(decode).await.map_err(|error| failed(&error))?
        };
        Ok(decoded.map_err(|error| failed(&error))?)
    }
}

fn cannot_decode(target: &Target, offset: u64, reason: &dyn std::fmt::Display) -> Error {
    let message = format!("{}: cannot decode offset {offset}: {reason}", target.name);
    Error::new(ErrorKind::PartitionBroken, message)
}

impl Chunk {
    /// Reads a chunk that starts at `offset`, which must be below the last stable offset.
    pub async fn read(
        queues: &Queues,
        leader: &QueueLeader,
        offset: u64,
        deadline: Instant,
    ) -> Result<Self, NotServed> {
        let batches = LogRead::read(queues, leader, offset, READ_BYTES, deadline).await?;
        Ok(batches.into_chunk(BTreeSet::new()).await?.0)
    }
}
