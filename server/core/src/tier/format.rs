//! The contents of an object: the record batches as the log has them, followed by an index.
//!
//! The index divides the batches into blocks, each with a checksum, because that of a batch does
//! not cover its offset. It also lists the aborted transactions, so a reader needs no other object.
//! The replicated list has the index's checksum.

use super::state::{Object, ObjectName};
use super::summary::Summary;
use crate::records::records_within;
use crate::transaction::{AbortedSet, AbortedTransaction};
use bytes::Bytes;
use protocol::api::EpochStart;
use protocol::batch::{Decision, RecordBatch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The size at which an object takes no further block.
pub const OBJECT_BYTES_MAX: u64 = 64 << 20;
/// The maximum size of a block, which is the unit of downloads, unless a single batch is larger.
pub(crate) const BLOCK_BYTES: usize = 1 << 20;
/// The number of aborted transactions at which an object takes no further block.
const ABORTS_MAX: usize = 20_000;

/// The index of an object. Its encoding starts with the format byte of [`storage::codec`].
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObjectIndex {
    /// The blocks, whose offsets follow each other without gaps.
    pub(crate) blocks: Vec<Block>,
    /// The aborted transactions that have records in the object, by their first offset.
    aborted: Vec<AbortedTransaction>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) offsets: Range<u64>,
    /// Where the block is in the object.
    pub(super) bytes: Range<u64>,
    pub(super) batches: usize,
    pub(super) crc: u32,
    pub(crate) summary: Summary,
}

/// An object that is ready to be uploaded and listed.
#[derive(Debug)]
pub struct Upload {
    pub object: Object,
    pub chunks: Vec<Bytes>,
    /// The leader epochs of its records.
    pub epochs: Vec<EpochStart>,
}

/// What a restore takes from an object.
#[derive(Debug, Default)]
pub struct CommittedBatches {
    /// The batches and commit markers, without aborted transactions.
    pub batches: Vec<RecordBatch>,
    /// The offsets of the blocks that are damaged.
    pub damaged: Vec<Range<u64>>,
}

/// Assembles an object from consecutive reads of a log.
#[derive(Debug)]
pub(crate) struct ObjectBuilder {
    object: Object,
    chunks: Vec<Bytes>,
    blocks: Vec<Block>,
    aborted: BTreeMap<u64, AbortedTransaction>,
}

impl Object {
    /// Verifies and splits the whole contents of an object.
    pub fn committed_batches(&self, contents: &Bytes) -> CommittedBatches {
        let verified = |range: Range<u64>, crc: u32| {
            let range = usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?;
            (crc32c::crc32c(contents.get(range.clone())?) == crc).then(|| contents.slice(range))
        };
        let index = verified(self.batch_bytes..self.bytes(), self.name.crc);
        let Some(index) = index.and_then(|it| storage::codec::decode::<ObjectIndex>(&it).ok())
        else {
            return CommittedBatches { batches: Vec::new(), damaged: vec![self.offsets()] };
        };
        let aborted = AbortedSet::new(&index.aborted);
        let is_committed = |batch: &RecordBatch| {
            if batch.is_control() {
                matches!(batch.decision(), Ok(Some(Decision::Commit)))
            } else {
                batch.record_count() > 0 && !aborted.has_batch(batch)
            }
        };
        let mut found = CommittedBatches::default();
        for block in index.blocks {
            let bytes = verified(block.bytes, block.crc);
            match bytes.and_then(|bytes| RecordBatch::split_stored(bytes).ok()) {
                Some(batches) => found.batches.extend(batches.into_iter().filter(is_committed)),
                None => found.damaged.push(block.offsets),
            }
        }
        found
    }
}

impl ObjectIndex {
    /// Returns the blocks that end after an offset.
    pub(crate) fn blocks_from(&self, offset: u64) -> &[Block] {
        self.blocks.split_at(self.blocks.partition_point(|it| it.offsets.end <= offset)).1
    }

    /// Returns the aborted transactions that overlap `offsets`, sorted by their first offset.
    pub(crate) fn aborted_in(&self, offsets: &Range<u64>) -> Vec<AbortedTransaction> {
        let begun = self.aborted.iter().take_while(|it| it.first_offset < offsets.end);
        begun.filter(|it| it.marker_offset >= offsets.start).copied().collect()
    }
}

impl ObjectBuilder {
    pub(crate) fn new(first: u64, revision: u64, term: u64, appended_ms: Option<i64>) -> Self {
        let name = ObjectName { first, next: first, revision, term, crc: 0 };
        let object = Object { name, appended_ms, ..Object::default() };
        Self { object, chunks: Vec::new(), blocks: Vec::new(), aborted: BTreeMap::new() }
    }

    /// Returns the offset at which the next block begins.
    pub(crate) fn next_offset(&self) -> u64 {
        self.object.name.next
    }

    pub(crate) fn is_full(&self, bytes_max: u64) -> bool {
        self.object.batch_bytes >= bytes_max || self.aborted.len() >= ABORTS_MAX
    }

    /// Adds the batches from [`ObjectBuilder::next_offset`] on as a block. `aborted` has the
    /// transactions that overlap them.
    pub(crate) fn add_block(&mut self, batches: &[RecordBatch], aborted: Vec<AbortedTransaction>) {
        let Some(last) = batches.last() else { return };
        let offsets = self.next_offset()..last.next_offset().cast_unsigned();
        let aborted_set = AbortedSet::new(&aborted);
        let mut summary = Summary::default();
        for batch in batches {
            // After a trim, the first batch may begin before the object.
            let records = records_within(batch, &offsets);
            summary.add(batch, records, aborted_set.has_batch(batch));
            self.object.summary.add(batch, records, aborted_set.has_batch(batch));
        }
        let chunk = batches.iter().map(|batch| batch.bytes().as_ref()).collect::<Vec<_>>().concat();
        let bytes = self.object.batch_bytes..self.object.batch_bytes + length(&chunk);
        self.object.batch_bytes = bytes.end;
        self.object.name.next = offsets.end;
        let crc = crc32c::crc32c(&chunk);
        self.blocks.push(Block { offsets, bytes, batches: batches.len(), crc, summary });
        self.chunks.push(chunk.into());
        self.aborted.extend(aborted.into_iter().map(|it| (it.marker_offset, it)));
    }

    pub(crate) fn finish(self, epochs: Vec<EpochStart>) -> Upload {
        let Self { mut object, mut chunks, blocks, aborted } = self;
        let mut aborted: Vec<_> = aborted.into_values().collect();
        aborted.sort_by_key(|it| it.first_offset);
        let index = storage::codec::encode(&ObjectIndex { blocks, aborted });
        object.index_bytes = length(&index);
        object.name.crc = crc32c::crc32c(&index);
        chunks.push(index.into());
        Upload { object, chunks, epochs }
    }
}

pub(super) fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
