//! Fills holes with the batches that a partition has uploaded.
//!
//! The tier has no commands and no indexes, so it fills a hole only if it has a batch for each
//! entry. Any other uploaded hole is read from the tier, and leaves the log with its eviction.

use crate::replicas::Replicas;
use protocol::batch::RecordBatch;
use raft::{EntryKind, GroupId, Header, Index, Offset};
use server_core::partition::Partition;
use server_core::tasks::blocking;
use server_core::tier::{RemoteTier, Tier};
use std::io;
use std::sync::Arc;
use storage::damage::Hole;
use storage::{Store, StoredEntry};

/// The maximum size of the batches that are held in memory to fill one hole.
const HOLE_BYTES_MAX: usize = 16 << 20;

/// Fills the known holes of a replica as far as possible, and returns whether it filled any.
pub(super) async fn fill(replicas: &Replicas, partition: &Partition) -> io::Result<bool> {
    let group = partition.raft_group().id();
    let mut has_filled = false;
    for hole in partition.raft_group().log().known_damage().holes {
        // Only a committed entry is certain to be the one that was uploaded.
        let is_applied = partition.raft_group().watermark().applied >= hole.entries.end.previous();
        let tier = partition.tier().snapshot();
        if is_applied
            && let Some(entries) = uploaded_entries(replicas.remote_tier(), &tier, &hole).await
        {
            patch(replicas.store(), group, &hole, entries).await?;
            has_filled = true;
        }
    }
    Ok(has_filled)
}

/// Returns the entries of a hole, if the objects of `tier` have a batch for each.
pub(crate) async fn uploaded_entries(
    remote: &Arc<RemoteTier>,
    tier: &Tier,
    hole: &Hole,
) -> Option<Vec<StoredEntry>> {
    let offsets = hole.offsets.start.get()..hole.offsets.end.get();
    to_entries(hole, remote.batches(tier, offsets, HOLE_BYTES_MAX).await?)
}

/// Durably writes the entries of a hole.
pub(crate) async fn patch(
    store: &Store,
    group: GroupId,
    hole: &Hole,
    entries: Vec<StoredEntry>,
) -> io::Result<()> {
    let (store, segment) = (store.clone(), hole.segment);
    blocking(move || {
        let mut patch = store.patch(group, segment)?;
        patch.add(entries)?;
        patch.finish()
    })
    .await?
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
