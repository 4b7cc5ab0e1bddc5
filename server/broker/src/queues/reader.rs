//! Reads the committed records of a partition for a queue, and keeps the latest reads decoded for
//! the next receivers.

use super::Queues;
use crate::replicas::ReadPurpose;
use crate::routing::{NotServed, Target};
use protocol::batch::{BatchError, Compression, EncodedRecord, RecordBatch};
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use server_core::error::{Error, ErrorKind};
use server_core::queue::{Arrival, Slot, delivery_time};
use server_core::tasks::blocking;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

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
/// The size of a decompressed batch above which a chunk copies about this much of it, instead of
/// keeping all of it.
const SHARED_BATCH_BYTES_MAX: usize = 4 << 20;
/// The maximum number of chunks that a node decompresses concurrently.
pub(super) const DECOMPRESSIONS_MAX: usize = 4;

/// A record with its place in the log.
#[derive(Clone)]
pub(super) struct LogRecord {
    pub(super) offset: u64,
    pub(super) record: EncodedRecord,
    pub(super) batch: Arc<RecordBatch>,
}

impl LogRecord {
    pub(super) fn arrival(&self) -> Arrival<'_> {
        let record = self.record.decode();
        // A header that was stored without being validated is no schedule.
        let due_ms = delivery_time(&record).unwrap_or(None);
        Arrival { key: record.key, timestamp: self.record.timestamp, due_ms }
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
        queues: &Queues,
        target: &Target,
        offset: u64,
        purpose: ReadPurpose,
        deadline: Instant,
    ) -> Result<Self, NotServed> {
        let batches =
            Box::pin(queues.replicas.read_committed(target, offset, READ_BYTES, purpose, deadline))
                .await?;
        let failed = |reason: &dyn std::fmt::Display| {
            Error::new(
                ErrorKind::PartitionBroken,
                format!("{}: cannot decode offset {offset}: {reason}", target.name),
            )
        };
        let chunk = if batches.iter().all(|batch| batch.compression() == Compression::None) {
            Self::decode(offset, batches)
        } else {
            let permit = timeout_at(deadline, Arc::clone(&queues.decompressions).acquire_owned());
            let permit = permit.await.map_err(|_elapsed| {
                let message = format!("{}: timed out waiting to decompress a batch", target.name);
                Error::new(ErrorKind::ReadTimedOut, message)
            })?;
            let decode = move || {
                // The thread continues even if the request is cancelled.
                let _permit = permit;
                Self::decode(offset, batches)
            };
            blocking(decode).await.map_err(|error| failed(&error))?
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
            let is_compressed = batch.compression() != Compression::None;
            let copies = is_compressed && decoded.len_bytes() > SHARED_BATCH_BYTES_MAX;
            chunk.bytes += batch.bytes().len();
            if is_compressed && !copies {
                chunk.bytes += decoded.len_bytes();
            }
            let mut copied_bytes = 0;
            for record in decoded.iter_from(from.cast_signed()) {
                let record = record?;
                let offset = record.offset.cast_unsigned();
                if chunk.records.len() == CHUNK_RECORDS_MAX
                    || copied_bytes >= SHARED_BATCH_BYTES_MAX
                {
                    return Ok(Self { offsets: from..offset, ..chunk });
                }
                let record = if copies {
                    EncodedRecord::copied(&record)
                } else {
                    EncodedRecord::shared(&record)
                };
                let own_bytes = if copies { record.len_bytes() } else { 0 };
                copied_bytes += own_bytes;
                chunk.bytes += size_of::<LogRecord>() + own_bytes;
                chunk.records.push(LogRecord { offset, record, batch: Arc::clone(&batch) });
            }
            chunk.offsets.end = batch.next_offset().cast_unsigned();
            if chunk.bytes >= CHUNK_BYTES_MAX {
                break;
            }
        }
        Ok(chunk)
    }

    /// Returns the slots of the records that have a delivery time.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.records
            .iter()
            .filter_map(|it| Some(Slot { due_ms: it.arrival().due_ms?, offset: it.offset }))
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

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::BatchBuilder;

    #[test]
    fn headers_take_only_their_encoded_size() {
        let mut builder = BatchBuilder::new();
        builder.push(7, Some(b"k"), None, std::iter::repeat_n(("", None), 100_000));
        let chunk = Chunk::decode(0, vec![builder.finish(Compression::Zstd)]).unwrap();
        assert!((200_000..210_000).contains(&chunk.bytes), "{}", chunk.bytes);
        let record = &chunk.get(0).unwrap().record;
        assert_eq!((record.key(), record.decode().headers().count()), (Some(&b"k"[..]), 100_000));
    }

    #[test]
    fn a_large_compressed_batch_is_read_in_chunks_that_fit_the_cache() {
        let value = |offset: u64| vec![u8::try_from(offset).unwrap(); 1 << 20];
        let mut builder = BatchBuilder::new();
        (0..18).for_each(|offset| builder.push(0, None, Some(&value(offset)), []));
        let batch = builder.finish(Compression::Zstd);
        for offsets in [0..4, 5..9, 16..18] {
            let chunk = Chunk::decode(offsets.start, vec![batch.clone()]).unwrap();
            assert_eq!(chunk.offsets, offsets);
            assert!(chunk.bytes < READ_AHEAD_BYTES_MAX / CHUNKS_MAX);
            for offset in offsets {
                assert_eq!(
                    chunk.get(offset).unwrap().record.decode().value.unwrap(),
                    value(offset)
                );
            }
        }
    }
}
