//! Names the entries of a partition of which no copy is left, and discards them on request.
//!
//! ```text
//!   request  ── finds the replica that performs the discard, or passes it to the tier
//!   rules    ── validates the discard, and determines its loss
//!   replace  ── writes the stand-ins on that replica; the others heal from it
//!   receipts ── the durable record by which a discard is repeated and finished
//!   settle   ── has the leader replicate its state afterwards
//! ```

mod calls;
mod receipts;
mod replace;
mod request;
mod rules;
mod settle;

pub use calls::AcceptedLoss;
pub(crate) use calls::{DiscardEntries, HealAt, SettleLoss};

use super::Repairs;
use super::plan::Awaited;
use raft::{GroupId, Membership};
use server_core::partition::stand_ins::DamagedReplica;
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::io;
use storage::damage::Damage;
use tokio::sync::Mutex;

/// The damage that client errors report as lost for each replica, and whether the replica was
/// running when the damage was examined.
type Named = BTreeMap<GroupId, (Damage, bool)>;
/// The losses that client errors report. A discard holds this lock, so that errors keep reporting
/// its offsets until the partition has recorded them.
pub(super) type NamedLosses = Mutex<Named>;

impl Repairs {
    /// Updates the losses that client errors report. Does nothing while a discard holds the lock.
    pub(super) async fn try_name_losses(&self) {
        if let Ok(mut named) = self.named.try_lock() {
            Box::pin(self.name_losses(&mut named)).await;
        }
    }

    async fn name_losses(&self, named: &mut Named) {
        let mut earlier = std::mem::take(named);
        let waits = self.healing.waits.lock().clone();
        for (group, (damage, awaited)) in waits {
            if awaited != Awaited::Consent || self.router.image().group(group).is_none() {
                continue;
            }
            let current = (damage.clone(), self.is_running(group));
            if earlier.remove(&group).as_ref() != Some(&current)
                && let Err(error) = self.name_loss(group, damage).await
            {
                tracing::warn!(%error, "cannot examine the loss in {}", self.router.name_of(group));
            }
            named.insert(group, current);
        }
        for group in earlier.into_keys() {
            self.router.set_lost(group, Vec::new());
        }
    }

    async fn name_loss(&self, group: GroupId, damage: Damage) -> io::Result<()> {
        let replica = self.damaged_replica(group, damage).await;
        let parts = blocking(move || replica.runs()).await??.into_iter().flat_map(|run| run.parts);
        // Uploaded records are not lost: they are read from the tier, and eviction removes their
        // hole from the log.
        let uploaded = self.uploaded_end(group);
        let parts = parts.filter(|it| it.offsets.is_empty() || it.offsets.end > uploaded);
        self.router.set_lost(group, parts.collect());
        // Log the loss, because a Kafka response has no field for this message.
        if let Some((_, loss)) = self.router.find_loss(group, None) {
            tracing::error!("{}: {loss}", self.router.name_of(group));
        }
        Ok(())
    }

    async fn damaged_replica(&self, group: GroupId, damage: Damage) -> DamagedReplica {
        let image = self.router.image();
        let nodes = image.placement(group).map_or_default(|placement| placement.replicas.clone());
        let voters = Membership::of_voters(nodes.into_iter().map(|node| image.member(group, node)));
        let (running, packs) = match self.router.node().group(group) {
            Some(open) => (open.capture().await, open.log().packs()),
            None => (None, None),
        };
        let topic = image.group(group).map(|(_, _, topic, _)| topic.id);
        DamagedReplica {
            store: self.replicas.store().clone(),
            group,
            damage,
            running,
            packs,
            membership: voters.voters_payload(),
            is_moving: image.move_of(group).is_some(),
            has_queues: topic.is_none_or(|id| image.queues().any(|it| it.topics.contains_key(&id))),
        }
    }
}
