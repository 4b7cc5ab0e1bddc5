//! The decoded records of a partition, of which a queue keeps the latest for the next receivers.

use super::upcoming::{Upcoming, copy_wanted};
use protocol::batch::{BatchError, Compression, EncodedRecord, RecordBatch, RecordRef, Records};
use server_core::memory::decompression;
use server_core::queue::{Arrival, Slot, delivery_time};
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum memory of the chunks that all queues on a node keep between requests.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 16 << 20;
/// The maximum number of records in a chunk.
const CHUNK_RECORDS_MAX: usize = 2048;
/// The decoded size at which no further batch is added to a chunk.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// The number of chunks that a reader keeps: one for unread records and one for redeliveries.
const CHUNKS_MAX: usize = 2;
/// The size of a decompressed batch above which a chunk copies about this much of it, instead of
/// keeping all of it.
const SHARED_BATCH_BYTES_MAX: usize = 4 << 20;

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

/// All committed records in a range of offsets.
pub struct Chunk {
    pub offsets: Range<u64>,
    records: Vec<LogRecord>,
    /// The estimated memory use.
    pub bytes: usize,
}

impl Chunk {
    /// Decodes each batch at most once, for the chunk and for the copies of the `wanted` records.
    pub(super) fn decode(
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

    /// Makes the chunk end at another offset. It must have all records below that one.
    pub(super) fn end_at(&mut self, end: u64) {
        self.offsets.end = end;
        self.records.retain(|record| record.offset < end);
    }

    pub(super) fn records(&self) -> &[LogRecord] {
        &self.records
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
