//! Reads the committed records of a partition for a queue, and keeps the latest reads decoded for
//! the next receivers.

use super::Queues;
use super::upcoming::{Upcoming, copy_wanted};
use crate::routing::{NotServed, Target};
use protocol::batch::{BatchError, Compression, EncodedRecord, RecordBatch, RecordRef, Records};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::memory::decompression;
use server_core::queue::{Arrival, Slot, delivery_time};
use server_core::tasks::blocking;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The maximum memory of the chunks that all queues on a node keep between requests.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 16 << 20;
/// The stored size of one read. A larger batch is read whole.
pub(super) const READ_BYTES: u64 = 64 << 10;
/// The stored size of a read that looks for scattered records. A read from the tier downloads about
/// this much in any case.
pub(super) const SEARCH_BYTES: u64 = 1 << 20;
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
pub struct LogRecord {
    pub offset: u64,
    pub record: EncodedRecord,
    pub batch: Arc<RecordBatch>,
}

impl LogRecord {
    pub(super) fn arrival(&self) -> Arrival<'_> {
        arrival_of(&self.record.decode())
    }
}

pub(super) fn arrival_of<'a>(record: &RecordRef<'a>) -> Arrival<'a> {
    // Treat an invalid delivery time as absent. Its header was stored without validation.
    let due_ms = delivery_time(record).unwrap_or(None);
    Arrival { key: record.key, timestamp: record.timestamp, due_ms }
}

/// The result of one read, before it is decoded.
pub(super) struct LogRead<'a> {
    queues: &'a Queues,
    target: &'a Target,
    from: u64,
    deadline: Instant,
    batches: Vec<RecordBatch>,
    memory: Vec<MemoryReservation>,
    /// The offsets of the batches. The first one may begin before `from`.
    pub offsets: Range<u64>,
}

impl<'a> LogRead<'a> {
    /// Reads about `bytes` from an offset, which must be below the last stable offset.
    pub(super) async fn read(
        queues: &'a Queues,
        target: &'a Target,
        from: u64,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Self, NotServed> {
        let read = queues.replicas.read_committed(target, from, bytes, deadline);
        let (batches, memory) = Box::pin(read).await?;
        let start = batches.first().map_or(from, |it| it.base_offset().cast_unsigned());
        let end = batches.last().map_or(from, |it| it.next_offset().cast_unsigned());
        if end <= from {
            let message = format!("{}: offset {from} was removed during the read", target.name);
            return Err(Error::new(ErrorKind::OffsetOutOfRange, message).into());
        }
        Ok(Self { queues, target, from, deadline, batches, memory, offsets: start..end })
    }

    /// Returns the chunk that starts where the read does, and a batch for each `wanted` record.
    pub(super) async fn into_chunk(
        self,
        wanted: BTreeSet<u64>,
    ) -> Result<(Chunk, Vec<RecordBatch>), NotServed> {
        let from = self.from;
        self.decode(move |batches| Chunk::decode(from, batches, &wanted)).await
    }

    /// Returns what `select` makes of the records from the start of the read on.
    pub(super) async fn select<T: Send + 'static>(
        self,
        select: impl Fn(u64, &RecordRef<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Vec<T>, NotServed> {
        let from = self.from.cast_signed();
        let decode = move |batches: Vec<RecordBatch>| {
            let mut selected = Vec::new();
            for batch in batches {
                for record in decompression::decode(&batch)?.iter_from(from) {
                    let record = record?;
                    selected.extend(select(record.offset.cast_unsigned(), &record));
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
        let failed = |reason: &dyn std::fmt::Display| {
            Error::new(
                ErrorKind::PartitionBroken,
                format!("{}: cannot decode offset {from}: {reason}", target.name),
            )
        };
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

/// All committed records in a range of offsets.
pub struct Chunk {
    pub offsets: Range<u64>,
    records: Vec<LogRecord>,
    /// The estimated memory use.
    pub bytes: usize,
}

impl Chunk {
    /// Reads a chunk that starts at `offset`, which must be below the last stable offset.
    pub async fn read(
        queues: &Queues,
        target: &Target,
        offset: u64,
        deadline: Instant,
    ) -> Result<Self, NotServed> {
        let batches = LogRead::read(queues, target, offset, READ_BYTES, deadline).await?;
        Ok(batches.into_chunk(BTreeSet::new()).await?.0)
    }

    /// Decodes each batch at most once, for the chunk and for the copies of the `wanted` records.
    fn decode(
        from: u64,
        batches: Vec<RecordBatch>,
        wanted: &BTreeSet<u64>,
    ) -> Result<(Self, Vec<RecordBatch>), BatchError> {
        let mut chunk = Self { offsets: from..from, records: Vec::new(), bytes: 0 };
        let mut copies = Vec::new();
        let mut has_room = true;
        for batch in batches.into_iter().map(Arc::new) {
            let offsets = batch.base_offset().cast_unsigned()..batch.next_offset().cast_unsigned();
            let has_wanted = wanted.range(offsets).next().is_some();
            if !has_room && !has_wanted {
                continue;
            }
            let decoded = decompression::decode(&batch)?;
            if has_wanted {
                copy_wanted(&batch, &decoded, wanted, &mut copies)?;
            }
            has_room = has_room && chunk.extend(&batch, &decoded)?;
        }
        Ok((chunk, copies))
    }

    /// Adds the records of the next batch. Returns whether there is room for another.
    fn extend(&mut self, batch: &Arc<RecordBatch>, decoded: &Records) -> Result<bool, BatchError> {
        let is_compressed = batch.compression() != Compression::None;
        let copies = is_compressed && decoded.len_bytes() > SHARED_BATCH_BYTES_MAX;
        self.bytes += batch.bytes().len();
        if is_compressed && !copies {
            self.bytes += decoded.len_bytes();
        }
        let mut copied_bytes = 0;
        for record in decoded.iter_from(self.offsets.start.cast_signed()) {
            let record = record?;
            let offset = record.offset.cast_unsigned();
            if self.records.len() == CHUNK_RECORDS_MAX || copied_bytes >= SHARED_BATCH_BYTES_MAX {
                self.offsets.end = offset;
                return Ok(false);
            }
            let record = if copies {
                EncodedRecord::copied(&record)
            } else {
                EncodedRecord::shared(&record)
            };
            let own_bytes = if copies { record.len_bytes() } else { 0 };
            copied_bytes += own_bytes;
            self.bytes += size_of::<LogRecord>() + own_bytes;
            self.records.push(LogRecord { offset, record, batch: Arc::clone(batch) });
        }
        self.offsets.end = batch.next_offset().cast_unsigned();
        Ok(self.bytes < CHUNK_BYTES_MAX)
    }

    /// Returns the slots of the records that have a delivery time.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.records
            .iter()
            .filter_map(|it| Some(Slot { due_ms: it.arrival().due_ms?, offset: it.offset }))
    }

    /// Returns the record at an offset of the chunk, or else the gap that starts there.
    pub fn get(&self, offset: u64) -> Result<&LogRecord, Range<u64>> {
        match self.records.get(self.records.partition_point(|it| it.offset < offset)) {
            Some(record) if record.offset == offset => Ok(record),
            next => Err(offset..next.map_or(self.offsets.end, |it| it.offset)),
        }
    }
}

/// The chunks of one queue in one partition, most recently used first.
#[derive(Default)]
pub struct Reader {
    chunks: VecDeque<(Arc<Chunk>, OwnedSemaphorePermit)>,
    is_used: bool,
    pub(super) upcoming: Upcoming,
}

impl Reader {
    pub(super) fn cached(&mut self, offset: u64) -> Option<Arc<Chunk>> {
        self.is_used = true;
        let Some(index) = self.chunks.iter().position(|(chunk, _)| chunk.offsets.contains(&offset))
        else {
            // Skip the copy when reading in log order, where it is cheaper to deliver records from
            // their own batches.
            let copy = self.upcoming.get(offset).filter(|_| !self.continues_at(offset))?;
            let (chunk, _) = Chunk::decode(offset, vec![copy.clone()], &BTreeSet::new()).ok()?;
            return Some(Arc::new(chunk));
        };
        self.chunks.swap(0, index);
        self.chunks.front().map(|(chunk, _)| Arc::clone(chunk))
    }

    /// Returns whether a read at an offset continues an earlier one.
    pub(super) fn continues_at(&self, offset: u64) -> bool {
        self.chunks.iter().any(|(chunk, _)| chunk.offsets.end == offset)
    }

    /// Keeps a chunk if the node's budget allows it.
    pub fn keep(&mut self, chunk: &Arc<Chunk>, budget: &Arc<Semaphore>) {
        self.chunks.truncate(CHUNKS_MAX - 1);
        let bytes = u32::try_from(chunk.bytes).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(budget).try_acquire_many_owned(bytes) {
            self.chunks.push_front((Arc::clone(chunk), permit));
        }
    }

    /// Drops the chunks unless they were used since the last call, and the copies that are old.
    pub(super) fn evict_if_idle(&mut self) {
        self.upcoming.drop_old();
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
        let chunk =
            Chunk::decode(0, vec![builder.finish(Compression::Zstd)], &BTreeSet::new()).unwrap().0;
        assert!((200_000..210_000).contains(&chunk.bytes), "{}", chunk.bytes);
        let record = &chunk.get(0).unwrap().record;
        assert_eq!((record.key(), record.decode().headers().count()), (Some(&b"k"[..]), 100_000));
    }

    #[test]
    fn one_decoding_serves_all_wanted_records_of_a_batch() {
        let mut builder = BatchBuilder::new();
        (0..5000_i64)
            .for_each(|number| builder.push(number, None, Some(&number.to_be_bytes()), []));
        let wanted = [3, 4999].into();
        let batches = vec![builder.finish(Compression::Zstd)];
        let (chunk, copies) = Chunk::decode(100, batches, &wanted).unwrap();
        assert_eq!(chunk.offsets, 100..2148);
        let mut reader = Reader::default();
        reader.upcoming.keep(copies, &Arc::new(Semaphore::new(1000)));
        for offset in wanted {
            let chunk = reader.cached(offset).unwrap();
            let record = chunk.get(offset).unwrap().record.decode();
            assert_eq!(record.timestamp, offset.cast_signed());
            assert_eq!(record.value.unwrap(), offset.to_be_bytes());
        }
        assert!(reader.cached(4).is_none());
    }

    #[test]
    fn a_large_compressed_batch_is_read_in_chunks_that_fit_the_cache() {
        let value = |offset: u64| vec![u8::try_from(offset).unwrap(); 1 << 20];
        let mut builder = BatchBuilder::new();
        (0..18).for_each(|offset| builder.push(0, None, Some(&value(offset)), []));
        let batch = builder.finish(Compression::Zstd);
        for offsets in [0..4, 5..9, 16..18] {
            let chunk =
                Chunk::decode(offsets.start, vec![batch.clone()], &BTreeSet::new()).unwrap().0;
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
