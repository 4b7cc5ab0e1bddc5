//! Recreates coordinators that have no usable replica.
//!
//! Their transactions need no further step. An empty coordinator knows no transactional id, so it
//! rejects the old producers, and the sweep for orphans aborts what they have left open.

use super::Controller;
use crate::census::default_replication_factor;
use crate::planner::creation::place_coordinators;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_broker::cluster::{ChangeResult, count};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::metadata::image::Recreation;
use server_core::metadata::{NewPlacement, Refusal};
use tokio::time::Instant;

/// Requests empty coordinators in place of these groups.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RecreateCoordinators(pub(crate) Vec<GroupId>);

declare_call!(RecreateCoordinators => ChangeResult, 241, NonIdempotent);

plain_messages!(RecreateCoordinators);

impl Serve<RecreateCoordinators> for Controller {
    async fn serve(
        &self,
        _: &Target,
        RecreateCoordinators(old): RecreateCoordinators,
        deadline: Instant,
    ) -> Result<ChangeResult, NotServed> {
        let _permit = self.lock_changes(deadline).await?;
        loop {
            self.confirm_leadership(deadline).await?;
            let image = self.router.image();
            let all = image.coordinators().map(|(_, placement)| placement.group);
            // A recreated coordinator has a new group, so a repeated call does not empty it again.
            let groups: Vec<GroupId> = all.filter(|group| old.contains(group)).collect();
            if groups.is_empty() {
                return Ok(ChangeResult { revision: image.revision(), groups, created: None });
            }
            let snapshot = self.census.snapshot(&image);
            let factor = count(default_replication_factor(snapshot.broker_count(&image)));
            let placed = place_coordinators(&image, &snapshot, groups.len(), factor)?;
            let coordinators = groups.into_iter().zip(placed);
            let coordinators =
                coordinators.map(|(group, replicas)| NewPlacement { group, replicas }).collect();
            let entry = Recreation { placed_at: image.revision(), coordinators }.encode();
            match self.propose_entry(entry, deadline).await? {
                Ok(revision) => {
                    tracing::warn!(groups = ?old, revision, "coordinators were recreated empty");
                    let mut groups: Vec<_> =
                        self.router.image().coordinators().map(|(_, it)| it.group).collect();
                    groups.retain(|group| !image.is_coordinator(*group));
                    return Ok(ChangeResult { revision, groups, created: None });
                }
                Err(Refusal::Stale) => {}
                Err(Refusal::Rejected(error)) => return Err(error.into()),
            }
        }
    }
}
