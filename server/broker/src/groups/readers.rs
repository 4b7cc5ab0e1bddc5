//! Calls to all coordinators about the groups that read a topic.

use super::ConsumerGroups;
use super::coordinator::{CoordinatorContext, now_ms};
use super::describe::is_current_offset;
use super::request::starts_at_earliest;
use crate::replicas::READ_TIMEOUT;
use crate::routing::{Call, NotServed, Serve, Target, declare_call, plain_messages};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::levels::HOLDS_LEVEL;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::Offset;
use serde::{Deserialize, Serialize};
use server_core::coordinator::readers::{self, GroupHold, HoldQuery, Holds};
use server_core::coordinator::{Command, GroupName, OffsetCommit, Topics};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::{FanOut, join_all};
use server_core::maps::CollectMap;
use server_core::removal::LOW_DISK_IDLE_MS_MAX;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::time::Instant;
use uuid::Uuid;

/// The maximum number of groups whose start offsets are proposed concurrently.
const GROUPS_IN_FLIGHT_MAX: usize = 16;

/// Requests the offsets that a coordinator's groups hold in some partitions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetGroupHolds(HoldQuery);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupHolds(Holds);

/// The same request below [`HOLDS_LEVEL`], where every broker applies a period of seven days.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetHolds(BTreeMap<TopicPartition, Uuid>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CoordinatorHolds(BTreeMap<TopicPartition, (u64, GroupName)>);

/// Stores offset 0 in the partitions that are about to be added to a topic, for each group of a
/// coordinator that reads it. It replaces no offset, so it can be repeated and reordered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StartAddedPartitions {
    topic: TopicName,
    topic_id: Uuid,
    added: Range<u32>,
    metadata_revision: u64,
}

/// Requests the offsets of a coordinator that nobody has used after a time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetExpiringOffsets {
    used_by_ms: i64,
}

/// The reply to `GetExpiringOffsets`. Its size is bounded by that of the coordinator's state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExpiringOffsets(Vec<(GroupName, TopicPartition, u64)>);

plain_messages!(GetHolds, CoordinatorHolds, StartAddedPartitions);
plain_messages!(GetGroupHolds, GroupHolds, GetExpiringOffsets, ExpiringOffsets);

declare_call!(GetHolds => CoordinatorHolds, 60, Safe);
declare_call!(StartAddedPartitions => (), 61, Safe);
declare_call!(GetExpiringOffsets => ExpiringOffsets, 117, Safe);
declare_call!(GetGroupHolds => GroupHolds, 146, Safe);

impl ConsumerGroups {
    /// Returns the holds of all groups on `partitions`. Fails unless every coordinator responds.
    #[boxed]
    pub async fn holds(&self, partitions: HoldQuery) -> Result<Holds, Error> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let mut found = Vec::new();
        if self.router.image().has_level(HOLDS_LEVEL) {
            for reply in self.call_coordinators(GetGroupHolds(partitions), deadline).await {
                found.extend(reply?.0);
            }
        } else {
            let call = GetHolds(partitions.into_iter().map(|(at, (id, _))| (at, id)).collect_map());
            for reply in self.call_coordinators(call, deadline).await {
                found.extend(reply?.0.into_iter().map(|(at, (offset, group))| {
                    (at, GroupHold { offset, group, idle_since_ms: None })
                }));
            }
        }
        let mut lowest = Holds::new();
        for (at, hold) in found {
            if lowest.get(&at).is_none_or(|other| hold.precedes(other)) {
                lowest.insert(at, hold);
            }
        }
        Ok(lowest)
    }

    /// Returns the offsets that nobody has used after `used_by_ms`, by partition and group. Fails
    /// unless every coordinator responds.
    #[boxed]
    pub async fn expiring_offsets(
        &self,
        used_by_ms: i64,
        deadline: Instant,
    ) -> Result<BTreeMap<TopicPartition, BTreeMap<String, u64>>, Error> {
        let mut all: BTreeMap<TopicPartition, BTreeMap<String, u64>> = BTreeMap::new();
        for reply in self.call_coordinators(GetExpiringOffsets { used_by_ms }, deadline).await {
            for (group, at, offset) in reply?.0 {
                all.entry(at).or_default().insert(group.to_string(), offset);
            }
        }
        Ok(all)
    }

    /// Makes the groups that read a topic start at the first record of the partitions that it gets
    /// when it grows to `count`. This precedes the growth, because a Kafka client that finds no
    /// offset starts at the end.
    #[boxed]
    pub async fn start_added_partitions(
        &self,
        name: &TopicName,
        count: u32,
        deadline: Instant,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let topic = image.topic(name)?;
        let added = topic.partition_count()..count;
        // Skip an invalid count, because the change that adds the partitions reports it.
        if added.is_empty() || image.check_partition_count(count).is_err() {
            return Ok(());
        }
        let (topic, topic_id, metadata_revision) = (name.clone(), topic.id, image.revision());
        let call = StartAddedPartitions { topic, topic_id, added, metadata_revision };
        let replies = self.call_coordinators(call, deadline).await;
        let failure = replies.into_iter().find_map(Result::err);
        failure.map_or(Ok(()), |error| {
            let message = format!(
                "no partitions were added, because the consumer groups of topic {name} could not \
                 be prepared for them: {error}"
            );
            let is_full = error.kind == ErrorKind::GroupFull;
            Err(Error::new(if is_full { error.kind } else { ErrorKind::NotReady }, message))
        })
    }

    /// Sends a call to every coordinator.
    pub(super) async fn call_coordinators<C: Call>(
        &self,
        call: C,
        deadline: Instant,
    ) -> Vec<Result<C::Reply, Error>>
    where
        Self: Serve<C>,
    {
        let image = self.router.image();
        let targets: Vec<_> =
            image.coordinators().map(|(name, it)| Target::from_placement(name, it)).collect();
        let calls =
            targets.iter().map(|it| Box::pin(self.router.route(self, it, call.clone(), deadline)));
        join_all(calls.collect::<Vec<_>>()).await
    }
}

impl Serve<GetGroupHolds> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        GetGroupHolds(partitions): GetGroupHolds,
        deadline: Instant,
    ) -> Result<GroupHolds, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        context.confirm_leadership().await?;
        // With old metadata, a member's pattern could miss a partition that it reads.
        let topics = Topics::of(&*self.router.confirm_image(deadline).await?);
        Ok(GroupHolds(coordinator.groups.with_groups(|groups| {
            readers::holds(groups, &topics, &partitions, starts_at_earliest)
        })))
    }
}

impl Serve<GetHolds> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        GetHolds(partitions): GetHolds,
        deadline: Instant,
    ) -> Result<CoordinatorHolds, NotServed> {
        let since_ms = self.cluster.liveness().now_ms().saturating_sub(LOW_DISK_IDLE_MS_MAX);
        let query = partitions.into_iter().map(|(at, id)| (at, (id, since_ms))).collect_map();
        let GroupHolds(holds) = self.serve(target, GetGroupHolds(query), deadline).await?;
        let rows = holds.into_iter().map(|(at, hold)| (at, (hold.offset, hold.group)));
        Ok(CoordinatorHolds(rows.collect_map()))
    }
}

impl Serve<GetExpiringOffsets> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        GetExpiringOffsets { used_by_ms }: GetExpiringOffsets,
        deadline: Instant,
    ) -> Result<ExpiringOffsets, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        context.confirm_leadership().await?;
        let image = self.router.image();
        let topics = Topics::of(&image);
        Ok(ExpiringOffsets(coordinator.groups.with_groups(|groups| {
            let rows = readers::expiring(groups, &topics, used_by_ms).into_iter();
            rows.filter(|(_, at, stored)| is_current_offset(&image, at, stored))
                .map(|(name, at, stored)| (name.clone(), at.clone(), stored.offset.get()))
                .collect()
        })))
    }
}

impl Serve<StartAddedPartitions> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        StartAddedPartitions { topic, topic_id, added, metadata_revision }: StartAddedPartitions,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        coordinator.expected_growth.lock().expect(context.leader_term()?, Instant::now());
        context.confirm_leadership().await?;
        let topics = self.topics_since(metadata_revision).await;
        let mut names =
            coordinator.groups.with_groups(|it| readers::readers_of(it, &topics, &topic, topic_id));
        names.retain(|name| self.check_not_queue(name).is_ok());
        let start = |number| OffsetCommit {
            partition: TopicPartition::new(topic.clone(), PartitionId(number)),
            topic_id,
            offset: Offset::ZERO,
            leader_epoch: None,
            metadata: String::new(),
        };
        let starts: Vec<_> = added.map(start).collect();
        let stored = stream::iter(names).map(|group| {
            let starts = starts.clone();
            let command = Command::Begin { group, starts, metadata_revision, at_ms: now_ms() };
            async move {
                match context.execute(&command).await {
                    Err(NotServed::Failed(error)) if error.kind == ErrorKind::UnknownGroup => {
                        Ok(())
                    }
                    result => result.map(drop),
                }
            }
        });
        stored.in_any_order(GROUPS_IN_FLIGHT_MAX).try_collect().await
    }
}
