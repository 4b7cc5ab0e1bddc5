//! Fills holes with the batches that a partition has uploaded.
//!
//! The tier has no commands and no indexes, so it fills a hole only if it has a batch for each
//! entry. A running replica reads any other uploaded hole from the tier, until its eviction.

use crate::replicas::Replicas;
use protocol::batch::RecordBatch;
use raft::{EntryKind, GroupId, Header, Index, Offset};
use server_core::tasks::blocking;
use server_core::tier::{ObjectError, Tier};
use std::io;
use std::time::Duration;
use storage::damage::Hole;
use storage::{Store, StoredEntry};
use tokio::time::{Instant, timeout_at};

/// The maximum size of the batches that are held in memory to fill one hole.
const HOLE_BYTES_MAX: usize = 16 << 20;
/// The time for all downloads, during which no other log heals. Filled holes outlast a timeout.
const DOWNLOAD_WAIT_MAX: Duration = Duration::from_secs(15);

/// The result of a search for entries in the tier.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Search {
    pub(crate) has_filled: bool,
    /// Whether the location has failed, so that it may have further entries.
    pub(crate) is_interrupted: bool,
}

/// Fills `holes` from the objects of `tier` as far as possible. The caller holds the healer's lock.
pub(crate) async fn fill(
    replicas: &Replicas,
    group: GroupId,
    holes: &[Hole],
    tier: &Tier,
) -> io::Result<Search> {
    let deadline = Instant::now() + DOWNLOAD_WAIT_MAX;
    let mut search = Search::default();
    for hole in holes {
        let offsets = hole.offsets.start.get()..hole.offsets.end.get();
        let download = replicas.remote_tier().batches(tier, offsets, HOLE_BYTES_MAX);
        let batches = match timeout_at(deadline, download).await {
            Ok(Ok(batches)) => batches,
            Ok(Err(ObjectError::Missing | ObjectError::Damaged(_))) => None,
            Ok(Err(ObjectError::Unavailable(_))) | Err(_) => {
                return Ok(Search { is_interrupted: true, ..search });
            }
        };
        if let Some(entries) = batches.and_then(|batches| to_entries(hole, batches)) {
            patch(replicas.store(), group, hole, entries).await?;
            search.has_filled = true;
        }
    }
    Ok(search)
}

/// Durably writes the entries of a hole.
async fn patch(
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

/// Returns the entries of a hole, if `batches` are exactly those. A term and an offset identify a
/// batch, so this rejects the records of another history, such as one from before a recovery.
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
        if batch.base_offset() != base_offset.get().cast_signed()
            || batch.leader_epoch() != header.leader_epoch()
        {
            return None;
        }
        next = (index.next(), header.next_offset());
        entries.push(StoredEntry { header, payload: batch.into_bytes() });
    }
    (next == (hole.entries.end, hole.offsets.end)).then_some(entries)
}
