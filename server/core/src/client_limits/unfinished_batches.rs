//! Keeps the decompressed batches in which a page has ended, for the page that continues there.
//!
//! A batch is found by its stored bytes, so an entry can never be stale, and a reader gets only the
//! records of a batch that it has been allowed to read.

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::batch::{RecordBatch, Records};
use std::collections::VecDeque;

/// The maximum number of batches, which bounds the time of a lookup.
const BATCHES_MAX: usize = 256;

/// A cache of decompressed batches that evicts the oldest.
#[derive(Debug)]
pub struct UnfinishedBatches {
    bytes_max: usize,
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    batches: VecDeque<(Bytes, Records)>,
    bytes: usize,
}

impl UnfinishedBatches {
    /// Creates a cache that takes at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, entries: Mutex::default() }
    }

    /// Returns the records of a batch, if they were kept.
    pub fn get(&self, batch: &RecordBatch) -> Option<Records> {
        let entries = self.entries.lock();
        let found = entries.batches.iter().rfind(|(stored, _)| stored == batch.bytes());
        found.map(|(_, records)| records.clone())
    }

    /// Keeps the records of a batch, unless they would take most of the cache.
    pub fn keep(&self, batch: &RecordBatch, records: &Records) {
        let size = memory_of(batch.bytes(), records);
        if size > self.bytes_max / 2 || self.get(batch).is_some() {
            return;
        }
        // Copy the batch, because a slice would keep the whole read buffer and its memory
        // reservation alive.
        let stored = Bytes::copy_from_slice(batch.bytes());
        let mut entries = self.entries.lock();
        while (entries.bytes + size > self.bytes_max || entries.batches.len() >= BATCHES_MAX)
            && let Some((stored, records)) = entries.batches.pop_front()
        {
            entries.bytes -= memory_of(&stored, &records);
        }
        entries.bytes += size;
        entries.batches.push_back((stored, records.clone()));
    }
}

/// A decompression buffer grows by doubling, so it may have twice the size of its records.
fn memory_of(stored: &Bytes, records: &Records) -> usize {
    stored.len() + 2 * records.len_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    #[test]
    fn the_newest_batches_are_kept_within_the_limit() {
        let batch = |byte: u8, bytes: usize| {
            let record = Record { value: Some(vec![byte; bytes].into()), ..Record::default() };
            RecordBatch::build(&[record], Compression::Zstd)
        };
        let cache = UnfinishedBatches::new(5000);
        let batches = [batch(1, 1000), batch(2, 1000), batch(3, 1000), batch(4, 2000)];
        for batch in &batches {
            cache.keep(batch, &batch.decode(5000).unwrap());
        }
        assert_eq!(batches.map(|it| cache.get(&it).is_some()), [false, true, true, false]);
    }
}
