//! Finds the groups that read a partition, and their committed offsets.

use super::ConsumerGroups;
use super::coordinator::CoordinatorContext;
use super::describe::classic_members;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use protocol::api::PlaceView;
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::tasks::boxed;
use tokio::time::Instant;
use uuid::Uuid;

/// The names of groups, each with its committed offset if it has one.
type Commits = Vec<(String, Option<u64>)>;

/// Requests the commits in a partition from a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetPartitionCommits {
    at: TopicPartition,
    topic_id: Uuid,
}

/// The commits of a coordinator. Their size is bounded by that of its state.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionCommits(Commits);

plain_messages!(GetPartitionCommits, PartitionCommits);

declare_call!(GetPartitionCommits => PartitionCommits, 249, Safe);

impl ConsumerGroups {
    /// Returns the groups that have committed in a partition or are assigned to it, with one entry
    /// per coordinator. That of an unavailable coordinator is `None`.
    #[boxed]
    pub async fn partition_commits(
        &self,
        at: &TopicPartition,
        topic_id: Uuid,
        deadline: Instant,
    ) -> Result<Vec<Option<Commits>>, Error> {
        self.cluster.check_caught_up()?;
        let call = GetPartitionCommits { at: at.clone(), topic_id };
        let replies = self.call_coordinators(call, deadline).await;
        Ok(replies.into_iter().map(|reply| Some(reply.ok()?.0)).collect())
    }
}

impl Serve<GetPartitionCommits> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        call: GetPartitionCommits,
        deadline: Instant,
    ) -> Result<PartitionCommits, NotServed> {
        let GetPartitionCommits { at, topic_id } = call;
        let coordinator = self.coordinator(target.group)?;
        CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline }
            .confirm_leadership()
            .await?;
        let place = PlaceView::from(&at);
        let image = self.router.image();
        Ok(PartitionCommits(coordinator.groups.with_groups(|groups| {
            // The members of a share group belong to a queue, which commits no offsets.
            let consumers = groups.iter().filter(|(name, ..)| image.queue(name.as_str()).is_err());
            let rows = consumers.filter_map(|(name, group, offsets)| {
                let stored = offsets.get(&at).filter(|stored| stored.topic_id == topic_id);
                let is_reader = stored.is_some()
                    || group.members().any(|(_, member)| member.owned().contains(&at))
                    || group.members().any(|(_, member)| member.target().contains(&at))
                    || groups.classic(name).is_ok_and(|classic| {
                        classic_members(classic)
                            .iter()
                            .any(|(member, _)| member.assigned.contains(&place))
                    });
                is_reader.then(|| (name.to_string(), stored.map(|stored| stored.offset.get())))
            });
            rows.collect()
        })))
    }
}
