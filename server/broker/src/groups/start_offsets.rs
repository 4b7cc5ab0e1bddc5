//! Stores the start offsets of groups that begin at `latest`. This happens on a join, a
//! subscription or an assignment, and at the latest on the first poll.

use super::ConsumerGroups;
use super::coordinator::{CoordinatorContext, now_ms};
use super::request::starts_at_latest;
use crate::routing::NotServed;
use futures::StreamExt;
use futures::stream;
use protocol::TopicPartition;
use raft::Offset;
use server_core::coordinator::{
    Catalog, Command, GroupName, MemberId, OffsetCommit, Starts, Topics, starts,
};
use server_core::fan_out::FanOut;
use server_core::partition::Freshness;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The timeout for looking up the end of a log. A partition without a leader is retried later.
const LOG_END_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of log ends that are looked up concurrently.
const LOOKUPS_IN_FLIGHT_MAX: usize = 64;
/// The maximum number of start offsets in one command.
const STARTS_MAX: usize = 1000;
/// How long a join waits for the local metadata to catch up with that of the node that received the
/// request.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);

impl ConsumerGroups {
    /// Returns the topics at metadata `revision` or later. If that revision does not arrive soon,
    /// returns the locally known topics.
    pub(super) async fn topics_since(&self, revision: u64) -> Topics {
        let mut images = self.router.images();
        let caught_up = images.wait_for(|image| image.revision() >= revision);
        // Without this wait, a topic created just before the join would count as created after it,
        // and be read from the start.
        drop(timeout(METADATA_TIMEOUT, caught_up).await);
        Topics::of(&self.router.image())
    }

    /// Returns a partition's last stable offset, or `None` if its leader does not respond in time.
    async fn stable_end(&self, tp: &TopicPartition) -> Option<u64> {
        let deadline = Instant::now() + LOG_END_TIMEOUT;
        let tail =
            self.replicas.stable_ends_by(&tp.topic, tp.partition, Freshness::Leader, deadline);
        Box::pin(tail)
            .await
            .inspect_err(
                |error| tracing::debug!(partition = %tp, %error, "cannot get the end of the log"),
            )
            .ok()
            .map(|tail| tail.last_stable_offset)
    }
}

impl CoordinatorContext<'_> {
    /// Stores a group's start offset in every partition that needs one. `newcomer` is the member
    /// that is joining, if any.
    pub(super) async fn store_starts(
        &self,
        group: &GroupName,
        newcomer: Option<&MemberId>,
        topics: &Topics,
    ) -> Result<(), NotServed> {
        let due = self.coordinator.groups.with_groups(|groups| {
            let members = groups.group(group)?;
            let offsets = groups.offsets(group)?;
            let catalog = Catalog { topics, visibility: &self.groups.acls };
            Ok::<_, NotServed>(starts::due_within(
                members,
                offsets,
                catalog,
                newcomer,
                starts_at_latest,
            ))
        })?;
        let Starts { first, end } = due;
        let mut start_offsets: Vec<(TopicPartition, u64)> =
            first.into_iter().map(|tp| (tp, 0)).collect();
        let mut ends = stream::iter(end)
            .map(|tp| async move {
                let end = self.groups.stable_end(&tp).await?;
                Some((tp, end))
            })
            .in_any_order(LOOKUPS_IN_FLIGHT_MAX);
        while let Some(end) = ends.next().await {
            start_offsets.extend(end);
        }
        let row = |(partition, offset): &(TopicPartition, u64)| {
            let topic_id = topics.shapes.get(&partition.topic)?.id;
            let partition = partition.clone();
            let offset = Offset::new(*offset);
            let metadata = String::new();
            Some(OffsetCommit { partition, topic_id, offset, leader_epoch: None, metadata })
        };
        for chunk in start_offsets.chunks(STARTS_MAX) {
            let command = Command::Begin {
                group: group.clone(),
                starts: chunk.iter().filter_map(row).collect(),
                metadata_revision: topics.revision,
                at_ms: now_ms(),
            };
            self.execute(&command).await?;
        }
        Ok(())
    }
}
