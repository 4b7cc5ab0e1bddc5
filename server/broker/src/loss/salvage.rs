//! Saves uploaded records before a discard on a partition that has no leader.
//!
//! The lost entries may include the commands that listed the last objects. Only the manifest then
//! lists those, and the next leader would set it aside as an abandoned history.

use crate::healing::tier;
use crate::replicas::Replicas;
use server_core::partition::stand_ins::DamagedReplica;
use server_core::tasks::blocking;
use server_core::tier::Tier;
use std::io;

/// The stand-ins of a tail need one entry for the skipped offsets, and one for the list of objects.
const TAIL_ENTRIES_MIN: u64 = 2;

/// Fills holes from the objects in `manifest`, and makes room for that list in a tail that is being
/// discarded. Returns the replica with its remaining damage. The caller holds the healer's lock.
pub(super) async fn salvage(
    mut replica: DamagedReplica,
    replicas: &Replicas,
    manifest: &Tier,
    discards_tail: bool,
) -> io::Result<DamagedReplica> {
    // An interrupted search hides nothing: the discard then protects the offsets in the manifest.
    tier::fill(replicas, replica.group, &replica.damage.holes, manifest).await?;
    blocking(move || {
        if let Some(tail) = replica.damage.tail.filter(|_| discards_tail) {
            replica.store.extend_lost_tail(replica.group, tail.from.plus(TAIL_ENTRIES_MIN))?;
        }
        replica.damage = replica.store.damage(replica.group)?;
        Ok(replica)
    })
    .await?
}
