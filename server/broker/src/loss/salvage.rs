//! Saves uploaded records before a discard on a partition that has no leader.
//!
//! The lost entries may include the commands that listed the last objects. Only the manifest then
//! lists those, and the next leader would set it aside as an abandoned history.

use crate::healing::tier::{patch, uploaded_entries};
use protocol::batch::RecordBatch;
use server_core::partition::stand_ins::DamagedReplica;
use server_core::tasks::blocking;
use server_core::tier::{RemoteTier, Tier};
use std::io;
use std::sync::Arc;
use storage::StoredEntry;

/// The stand-ins of a tail need one entry for the skipped offsets, and one for the list of objects.
const TAIL_ENTRIES_MIN: u64 = 2;

/// Fills holes from the objects in `manifest`, and makes room for that list in a lost tail. Returns
/// the replica with its remaining damage. The caller holds the healer's lock.
pub(super) async fn salvage(
    replica: DamagedReplica,
    remote: &Arc<RemoteTier>,
    manifest: &Tier,
) -> io::Result<DamagedReplica> {
    let (applied_end, mut replica) = blocking(move || (replica.applied_end(), replica)).await?;
    let applied_end = applied_end?;
    // Only a committed entry is certain to be the one that was uploaded.
    for hole in replica.damage.holes.iter().filter(|it| it.entries.end <= applied_end) {
        let entries = uploaded_entries(remote, manifest, hole).await;
        if let Some(entries) = entries.filter(|it| it.iter().all(is_same_term)) {
            patch(&replica.store, replica.group, hole, entries).await?;
        }
    }
    blocking(move || {
        if let Some(tail) = replica.damage.tail {
            replica.store.extend_lost_tail(replica.group, tail.from.plus(TAIL_ENTRIES_MIN))?;
        }
        replica.damage = replica.store.damage(replica.group)?;
        Ok(replica)
    })
    .await?
}

/// A manifest from before a recovery may have other records at these offsets, from an earlier term.
fn is_same_term(entry: &StoredEntry) -> bool {
    RecordBatch::stored(entry.payload.clone())
        .is_ok_and(|batch| batch.leader_epoch() == entry.header.leader_epoch())
}
