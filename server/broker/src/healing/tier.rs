//! Fills holes with the batches that a partition has uploaded.
//!
//! The tier has no commands and no indexes, so it fills a hole only if it has a batch for each
//! entry. Any other uploaded hole is read from the tier, and leaves the log with its eviction.

use protocol::batch::RecordBatch;
use raft::{EntryKind, Header, Index, Offset};
use server_core::partition::Partition;
use server_core::tasks::blocking;
use std::io;
use storage::damage::Hole;
use storage::{Store, StoredEntry};

/// The maximum size of the batches that are held in memory to fill one hole.
const HOLE_BYTES_MAX: usize = 16 << 20;

/// Fills the known holes of a replica as far as possible, and returns whether it filled any.
pub(super) async fn fill(store: &Store, partition: &Partition) -> io::Result<bool> {
    let group = partition.raft_group().id();
    let mut has_filled = false;
    for hole in partition.raft_group().log().known_damage().holes {
        // Only a committed entry is certain to be the one that was uploaded.
        let is_applied = partition.raft_group().watermark().applied >= hole.entries.end.previous();
        let offsets = hole.offsets.start.get()..hole.offsets.end.get();
        let batches = partition.uploaded_batches(offsets, HOLE_BYTES_MAX).await;
        let Some(entries) = batches.filter(|_| is_applied).and_then(|it| to_entries(&hole, it))
        else {
            continue;
        };
        let store = store.clone();
        blocking(move || {
            let mut patch = store.patch(group, hole.segment)?;
            patch.add(entries)?;
            patch.finish()
        })
        .await??;
        has_filled = true;
    }
    Ok(has_filled)
}

/// Returns the entries of a hole, if `batches` are exactly those.
fn to_entries(hole: &Hole, batches: Vec<RecordBatch>) -> Option<Vec<StoredEntry>> {
    let mut next: (Index, Offset) = (hole.entries.start, hole.offsets.start);
    let mut entries = Vec::new();
    for batch in batches {
        let (index, base_offset) = next;
        let header = Header {
            position: hole.stand_in(index).header.position,
            kind: EntryKind::Data,
            base_offset,
            record_count: batch.span(),
            max_timestamp: batch.max_timestamp(),
            payload_len: u32::try_from(batch.bytes().len()).ok()?,
        };
        if batch.base_offset() != base_offset.get().cast_signed() {
            return None;
        }
        next = (index.next(), header.next_offset());
        entries.push(StoredEntry { header, payload: batch.into_bytes() });
    }
    (next == (hole.entries.end, hole.offsets.end)).then_some(entries)
}
