//! Reads the committed records of a partition for a queue, and keeps the latest reads decoded for the next receivers.

use crate::broker::replicas::Replicas;
use crate::broker::routing::{NotServed, Target};
use crate::config::DECOMPRESSED_BATCH_BYTES_MAX;
use crate::error::{Error, ErrorKind};
use crate::tasks::blocking;
use protocol::batch::{BatchError, Compression, Record, RecordBatch};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The maximum memory of the chunks that all queues on a node keep between requests.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 16 << 20;
/// The stored size of one read. A larger batch is read whole.
const READ_BYTES: u64 = 64 << 10;
/// The maximum number of records in a chunk.
const CHUNK_RECORDS_MAX: usize = 2048;
/// The decoded size at which no further batch is added to a chunk.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// The number of chunks that a reader keeps: one for unread records and one for redeliveries.
const CHUNKS_MAX: usize = 2;

/// A decoded record with its place in the log.
#[derive(Clone)]
pub(super) struct LogRecord {
    pub(super) offset: u64,
    pub(super) record: Record,
    pub(super) batch: Arc<RecordBatch>,
}

impl LogRecord {
    /// Returns the approximate encoded size.
    pub(super) fn bytes(&self) -> usize {
        let len = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len) + 4;
        let Record { key, value, headers, .. } = &self.record;
        len(key)
            + len(value)
            + headers.iter().map(|it| it.name.len() + len(&it.value)).sum::<usize>()
    }
}

/// All committed records in a range of offsets.
pub(super) struct Chunk {
    pub(super) offsets: Range<u64>,
    records: Vec<LogRecord>,
    /// The estimated memory use.
    pub(super) bytes: usize,
}

impl Chunk {
    /// Reads a chunk that starts at `offset`, which must be below the last stable offset.
    pub(super) async fn read(
        replicas: &Replicas,
        target: &Target,
        offset: u64,
        deadline: Instant,
    ) -> Result<Self, NotServed> {
        let batches =
            Box::pin(replicas.read_committed(target, offset, READ_BYTES, deadline)).await?;
        let failed = |reason: &dyn std::fmt::Display| {
            Error::new(
                ErrorKind::PartitionBroken,
                format!("{}: cannot decode offset {offset}: {reason}", target.name),
            )
        };
        let chunk = if batches.iter().all(|batch| batch.compression() == Compression::None) {
            Self::decode(offset, batches)
        } else {
            blocking(move || Self::decode(offset, batches)).await.map_err(|error| failed(&error))?
        };
        let chunk = chunk.map_err(|error| failed(&error))?;
        if chunk.offsets.is_empty() {
            let message = format!("{}: offset {offset} was removed during the read", target.name);
            return Err(Error::new(ErrorKind::OffsetOutOfRange, message).into());
        }
        Ok(chunk)
    }

    fn decode(from: u64, batches: Vec<RecordBatch>) -> Result<Self, BatchError> {
        let mut chunk = Self { offsets: from..from, records: Vec::new(), bytes: 0 };
        for batch in batches.into_iter().map(Arc::new) {
            let decoded = batch.decode(DECOMPRESSED_BATCH_BYTES_MAX)?;
            chunk.bytes += decoded.len_bytes();
            for record in decoded.iter_from(from.cast_signed()) {
                let record = record?;
                let offset = record.offset.cast_unsigned();
                if chunk.records.len() == CHUNK_RECORDS_MAX {
                    return Ok(Self { offsets: from..offset, ..chunk });
                }
                let record = record.to_record();
                chunk.bytes += size_of::<LogRecord>() + size_of_val(record.headers.as_slice());
                chunk.records.push(LogRecord { offset, record, batch: Arc::clone(&batch) });
            }
            chunk.offsets.end = batch.next_offset().cast_unsigned();
            if chunk.bytes >= CHUNK_BYTES_MAX {
                break;
            }
        }
        Ok(chunk)
    }

    /// Returns the record at an offset of the chunk, or else the gap that starts there.
    pub(super) fn get(&self, offset: u64) -> Result<&LogRecord, Range<u64>> {
        match self.records.get(self.records.partition_point(|it| it.offset < offset)) {
            Some(record) if record.offset == offset => Ok(record),
            next => Err(offset..next.map_or(self.offsets.end, |it| it.offset)),
        }
    }
}

/// The chunks of one queue in one partition, most recently used first.
#[derive(Default)]
pub(super) struct Reader {
    chunks: VecDeque<(Arc<Chunk>, OwnedSemaphorePermit)>,
    is_used: bool,
}

impl Reader {
    pub(super) fn cached(&mut self, offset: u64) -> Option<Arc<Chunk>> {
        self.is_used = true;
        let index = self.chunks.iter().position(|(chunk, _)| chunk.offsets.contains(&offset))?;
        self.chunks.swap(0, index);
        self.chunks.front().map(|(chunk, _)| Arc::clone(chunk))
    }

    /// Keeps a chunk if the node's budget allows it.
    pub(super) fn keep(&mut self, chunk: &Arc<Chunk>, budget: &Arc<Semaphore>) {
        self.chunks.truncate(CHUNKS_MAX - 1);
        let bytes = u32::try_from(chunk.bytes).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(budget).try_acquire_many_owned(bytes) {
            self.chunks.push_front((Arc::clone(chunk), permit));
        }
    }

    /// Drops the chunks unless they were used since the last call.
    pub(super) fn evict_if_idle(&mut self) {
        if !std::mem::take(&mut self.is_used) {
            self.chunks.clear();
        }
    }
}
