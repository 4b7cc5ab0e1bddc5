//! Cuts the records of a key, or of all keys with a prefix, out of batches.

use crate::memory::decompression;
use crate::tasks::blocking;
use bytes::Bytes;
use protocol::batch::{BatchError, Compression, EncodedRecord, RecordBatch};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

/// The header that marks a tombstone whose key belongs to another partition.
const STRAY_HEADER: &str = "ottla-stray";

/// The keys whose records are wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySelector {
    Key(Bytes),
    Prefix(Bytes),
}

/// The end of a range of offsets at which a read starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    Oldest,
    Newest,
}

/// A selected record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyRecord {
    pub offset: u64,
    pub is_tombstone: bool,
    /// Whether it is a tombstone that gives up its key in this partition.
    pub is_stray: bool,
    /// A batch of only this record. It travels after the control part of a reply.
    #[serde(skip)]
    pub bytes: Bytes,
}

/// The records that were selected so far, and the offsets that remain to be examined.
#[derive(Debug, Clone)]
pub struct Selection {
    selector: KeySelector,
    order: Order,
    records_max: usize,
    bytes_left: usize,
    pub records: Vec<KeyRecord>,
    pub remaining: Range<u64>,
}

impl KeySelector {
    fn matches(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(wanted) => key == wanted,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

impl KeyRecord {
    pub fn batch(&self) -> Result<RecordBatch, BatchError> {
        RecordBatch::stored(self.bytes.clone())
    }
}

impl Selection {
    /// The size at which no more records are added.
    pub const BYTES_MAX: usize = 1 << 20;

    pub fn new(
        selector: KeySelector,
        offsets: Range<u64>,
        order: Order,
        records_max: usize,
    ) -> Self {
        let (records, bytes_left) = (Vec::new(), Self::BYTES_MAX);
        Self { selector, order, records_max, bytes_left, records, remaining: offsets }
    }

    /// Returns how many more records may be added.
    pub fn room(&self) -> usize {
        if self.bytes_left == 0 { 0 } else { self.records_max - self.records.len() }
    }

    /// Examines the batches, which must be in the selection's order, until it is full.
    pub async fn add(mut self, batches: Vec<RecordBatch>) -> io::Result<Self> {
        let may_block = batches.iter().any(|batch| batch.compression() != Compression::None);
        let add = move || {
            for batch in &batches {
                self.add_batch(batch).map_err(io::Error::other)?;
            }
            Ok(self)
        };
        if may_block { blocking(add).await.map_err(io::Error::other)? } else { add() }
    }

    /// Marks `offsets`, and all before them in the selection's order, as examined.
    pub(crate) fn pass(&mut self, offsets: Range<u64>) {
        let Range { start, end } = &mut self.remaining;
        match self.order {
            Order::Oldest => *start = offsets.end.clamp(*start, *end),
            Order::Newest => *end = offsets.start.clamp(*start, *end),
        }
    }

    fn add_batch(&mut self, batch: &RecordBatch) -> Result<(), BatchError> {
        let room = self.room();
        if room == 0 {
            return Ok(());
        }
        let decoded = decompression::decode(batch)?;
        let mut found = VecDeque::new();
        for record in decoded.iter_from(self.remaining.start.cast_signed()) {
            let record = record?;
            let is_full = found.len() == room;
            if record.offset.cast_unsigned() >= self.remaining.end
                || (is_full && self.order == Order::Oldest)
            {
                break;
            }
            if record.key.is_some_and(|key| self.selector.matches(key)) {
                if is_full {
                    found.pop_front();
                }
                found.push_back(record);
            }
        }
        while let Some(record) =
            if self.order == Order::Oldest { found.pop_front() } else { found.pop_back() }
        {
            let only = batch.excerpt(record.offset, [EncodedRecord::shared(&record)].iter());
            let (offset, is_tombstone) = (record.offset.cast_unsigned(), record.value.is_none());
            self.bytes_left = self.bytes_left.saturating_sub(only.bytes().len());
            let is_stray = is_tombstone && record.headers().any(|(name, _)| name == STRAY_HEADER);
            self.records.push(KeyRecord {
                offset,
                is_tombstone,
                is_stray,
                bytes: only.into_bytes(),
            });
            if self.room() == 0 {
                self.pass(offset..offset + 1);
                return Ok(());
            }
        }
        self.pass(batch.base_offset().cast_unsigned()..batch.next_offset().cast_unsigned());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::BatchBuilder;

    #[tokio::test]
    async fn a_selection_stops_at_its_limit_and_keeps_the_rest() {
        let mut builder = BatchBuilder::new();
        for key in ["a", "ab", "a", "b", "a", "b"] {
            builder.push(0, Some(key.as_bytes()), Some(b"value"), []);
        }
        let batch = builder.finish(Compression::Zstd).with_base_offset(10);
        let (key, prefix) = (KeySelector::Key("a".into()), KeySelector::Prefix("a".into()));
        for (selector, offsets, order, limit, expected, remaining) in [
            (&key, 0..99, Order::Oldest, 9, vec![10, 12, 14], 16..99),
            (&key, 0..99, Order::Oldest, 2, vec![10, 12], 13..99),
            (&key, 0..99, Order::Newest, 9, vec![14, 12, 10], 0..10),
            (&key, 0..99, Order::Newest, 2, vec![14, 12], 0..12),
            (&key, 11..14, Order::Newest, 9, vec![12], 11..11),
            (&prefix, 11..14, Order::Oldest, 9, vec![11, 12], 14..14),
        ] {
            let selection = Selection::new(selector.clone(), offsets, order, limit);
            let selection = selection.add(vec![batch.clone()]).await.unwrap();
            let stored_offset = |it: &KeyRecord| it.batch().unwrap().base_offset();
            assert_eq!(selection.records.iter().map(stored_offset).collect::<Vec<_>>(), expected);
            assert_eq!(selection.remaining, remaining, "{expected:?}");
        }
    }
}
