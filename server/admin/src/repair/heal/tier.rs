//! Fills holes with the batches that a partition has uploaded.
//!
//! The tier has no commands and no indexes, so it fills a hole only if it has a batch for each
//! entry. A running replica reads any other uploaded hole from the tier, until its eviction.

use crate::repair::{Repairs, on_disk};
use protocol::batch::RecordBatch;
use raft::{EntryKind, GroupId, Header, Index, Offset};
use server_core::tier::{ObjectError, Tier};
use std::io;
use std::time::Duration;
use storage::damage::Hole;
use storage::{Store, StoredEntry};
use tokio::time::{Instant, timeout_at};

/// The maximum size of the batches that are held in memory to fill one hole.
const HOLE_BYTES_MAX: usize = 16 << 20;
/// The timeout for all downloads, during which no other log heals. Holes that were filled before
/// the timeout stay filled.
const DOWNLOAD_WAIT_MAX: Duration = Duration::from_secs(15);

/// The result of a search for entries in the tier.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::repair) struct Search {
    pub(super) has_filled: bool,
    /// Whether a request to the tier has failed, so the tier may have entries that were not found.
    pub(super) is_interrupted: bool,
}

impl Repairs {
    /// Fills holes from the tier. A stopped replica has not applied the commands after its hole,
    /// which list the objects, so it uses the manifest.
    pub(super) async fn search_tier(&self, group: GroupId, holes: &[Hole]) -> io::Result<Search> {
        let objects = match self.replicas.local_replica(group).filter(|_| self.is_running(group)) {
            Some(partition) => partition.tier().snapshot(),
            None => match self.tiering.stored_list(group).await {
                Ok(Some(objects)) if objects.is_active => objects,
                listed => return Ok(Search { has_filled: false, is_interrupted: listed.is_err() }),
            },
        };
        self.fill_from_tier(group, holes, &objects).await
    }

    /// Fills `holes` from the objects of `tier` as far as possible. The caller is patching.
    pub(in crate::repair) async fn fill_from_tier(
        &self,
        group: GroupId,
        holes: &[Hole],
        tier: &Tier,
    ) -> io::Result<Search> {
        let deadline = Instant::now() + DOWNLOAD_WAIT_MAX;
        let mut search = Search::default();
        for hole in holes {
            let (segment, offsets) =
                (hole.segment, hole.offsets.start.get()..hole.offsets.end.get());
            let download = self.replicas.remote_tier().batches(tier, offsets, HOLE_BYTES_MAX);
            let batches = match timeout_at(deadline, download).await {
                Ok(Ok(batches)) => batches,
                Ok(Err(ObjectError::Missing | ObjectError::Damaged(_))) => None,
                Ok(Err(ObjectError::Unavailable(_))) | Err(_) => {
                    return Ok(Search { is_interrupted: true, ..search });
                }
            };
            let Some(entries) = batches.and_then(|batches| to_entries(hole, batches)) else {
                continue;
            };
            let fill = move |store: &Store| {
                let mut patch = store.patch(group, segment)?;
                patch.add(entries).and_then(|()| patch.finish())
            };
            on_disk(self.replicas.store(), fill).await?;
            search.has_filled = true;
        }
        Ok(search)
    }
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
