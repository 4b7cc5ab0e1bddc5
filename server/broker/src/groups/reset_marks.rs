//! Finds the [resets](server_core::coordinator::resets) of a group that a reader has not seen.

use super::ConsumerGroups;
use super::coordinator::CoordinatorContext;
use crate::replicas::READ_TIMEOUT;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use serde::{Deserialize, Serialize};
use server_core::coordinator::GroupName;
use server_core::coordinator::resets::{LaterResets, ResetMark};
use server_core::error::Error;
use server_core::tasks::boxed;
use tokio::time::Instant;

/// Requests the resets after a mark.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetResets {
    group: GroupName,
    seen: ResetMark,
    partitions: Vec<TopicPartition>,
}

plain_messages!(GetResets, LaterResets);

declare_call!(GetResets => LaterResets, 243, Safe);

impl Serve<GetResets> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        call: GetResets,
        deadline: Instant,
    ) -> Result<LaterResets, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        context.confirm_leadership().await?;
        let GetResets { group, seen, partitions } = call;
        Ok(coordinator.groups.with_groups(|groups| groups.resets_since(&group, seen, &partitions)))
    }
}

impl ConsumerGroups {
    /// Returns the resets of `partitions` that were acknowledged after the one marked `seen`.
    #[boxed]
    pub async fn resets_since(
        &self,
        group: &GroupName,
        seen: ResetMark,
        partitions: Vec<TopicPartition>,
    ) -> Result<LaterResets, Error> {
        let request = GetResets { group: group.clone(), seen, partitions };
        self.call_coordinator(group, request, Instant::now() + READ_TIMEOUT).await
    }
}
