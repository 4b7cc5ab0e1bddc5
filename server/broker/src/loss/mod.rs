//! Entries of a partition of which no copy is left.
//!
//! ```text
//!   watch    ── names each loss
//!   request  ── a discard: finds the replica that performs it, or passes it to the tier
//!   salvage  ── first saves the records that only the manifest of the tier lists
//!   replace  ── writes the stand-ins on that replica; the others heal from it
//!   receipts ── the durable record by which a discard is repeated and finished
//!   settle   ── has the leader replicate its state afterwards
//! ```

mod calls;
mod receipts;
mod refusal;
mod replace;
mod request;
mod salvage;
mod settle;
mod watch;

pub use calls::AcceptedLoss;
pub(crate) use calls::{DiscardEntries, HealAt, SettleLoss};

use crate::healing::Healer;
use crate::replicas::Replicas;
use crate::routing::Router;
use crate::tiering::Tiering;
use raft::{GroupId, Membership};
use server_core::partition::stand_ins::DamagedReplica;
use server_core::tasks::Tasks;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::damage::Damage;
use tokio::sync::Mutex;

/// Names and discards the lost entries of partitions.
pub struct Losses {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    healer: Arc<Healer>,
    tiering: Arc<Tiering>,
    tasks: Tasks,
    /// The last loss that was reviewed for each replica, and whether the replica was running. A
    /// discard holds this lock, so its offsets stay named until the partition has recorded them.
    reviewed: Mutex<BTreeMap<GroupId, (Damage, bool)>>,
}

impl Losses {
    pub(crate) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        healer: Arc<Healer>,
        tiering: Arc<Tiering>,
        tasks: Tasks,
    ) -> Self {
        Self { router, replicas, healer, tiering, tasks, reviewed: Mutex::default() }
    }

    async fn damaged_replica(&self, group: GroupId, damage: Damage) -> DamagedReplica {
        let image = self.router.image();
        let nodes = image.placement(group).map(|it| it.replicas.clone()).unwrap_or_default();
        let voters = Membership::of_voters(nodes.into_iter().map(|node| image.member(group, node)));
        let (running, packs) = match self.router.node().group(group) {
            Some(open) => (open.capture().await, open.log().packs()),
            None => (None, None),
        };
        let topic = image.group(group).map(|(_, _, topic, _)| topic);
        DamagedReplica {
            store: self.replicas.store().clone(),
            group,
            damage,
            running,
            packs,
            membership: voters.voters_payload(),
            is_moving: image.move_of(group).is_some(),
            has_queues: topic.is_none_or(|topic| {
                image.queues().any(|queue| queue.topics.contains_key(&topic.id))
            }),
        }
    }
}
