//! Storing the start offsets of groups that begin at `latest`: with a join, a subscription, an assignment, or at
//! the latest with a poll.

use super::ConsumerGroups;
use super::coordinator::{Session, now_ms};
use super::request::begins_late;
use crate::broker::routing::NotServed;
use crate::coordinator::{
    Catalog, Command, GroupName, MemberId, OffsetCommit, Starts, Topics, starts,
};
use crate::partition::Freshness;
use futures::StreamExt;
use futures::stream;
use protocol::TopicPartition;
use raft::Offset;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long the ends of logs are looked for; one without a leader is left for later.
const ENDS_PATIENCE: Duration = Duration::from_millis(500);
/// Ends that are looked for at the same time.
const ENDS_AT_ONCE: usize = 64;
/// Starts in one command.
const STARTS_MAX: usize = 1000;
/// How long a join waits for metadata that the node knew which was asked.
const METADATA_PATIENCE: Duration = Duration::from_secs(1);

impl ConsumerGroups {
    /// The topics as of a revision of the metadata that another node knows, or as they are known here if
    /// that does not come soon.
    pub(super) async fn topics_since(&self, revision: u64) -> Topics {
        let mut images = self.router.images();
        let known = images.wait_for(|image| image.revision() >= revision);
        // Without it a topic made a moment ago is taken for one that comes later: it is read as a whole.
        drop(timeout(METADATA_PATIENCE, known).await);
        Topics::of(&self.router.image())
    }

    /// The end of a partition's log, if its leader tells it soon.
    async fn end_of(&self, at: &TopicPartition) -> Option<u64> {
        let deadline = Instant::now() + ENDS_PATIENCE;
        let tail = self.replicas.tail_by(&at.topic, at.partition, Freshness::Leader, deadline);
        Box::pin(tail)
            .await
            .inspect_err(|error| tracing::debug!(partition = %at, %error, "its end is unknown"))
            .ok()
            .map(|tail| tail.high_watermark)
    }
}

impl Session<'_> {
    /// Stores where a group begins, wherever that is due; `newcomer` is a member that joins.
    pub(super) async fn store_starts(
        &self,
        group: &GroupName,
        newcomer: Option<&MemberId>,
        topics: &Topics,
    ) -> Result<(), NotServed> {
        let due = self.coordinator.groups.look(|groups| {
            let members = groups.group(group)?;
            let offsets = groups.offsets(group)?;
            let catalog = Catalog { topics, visibility: &self.groups.acls };
            Ok::<_, NotServed>(starts::due_within(members, offsets, catalog, newcomer, begins_late))
        })?;
        let Starts { first, end } = due;
        let mut found: Vec<(TopicPartition, u64)> = first.into_iter().map(|at| (at, 0)).collect();
        let mut ends = stream::iter(end)
            .map(|at| async move {
                let end = self.groups.end_of(&at).await?;
                Some((at, end))
            })
            .buffer_unordered(ENDS_AT_ONCE);
        while let Some(end) = ends.next().await {
            found.extend(end);
        }
        let row = |(partition, offset): &(TopicPartition, u64)| {
            let topic_id = topics.shapes.get(&partition.topic)?.id;
            let (partition, offset) = (partition.clone(), Offset::new(*offset));
            let metadata = String::new();
            Some(OffsetCommit { partition, topic_id, offset, leader_epoch: None, metadata })
        };
        for some in found.chunks(STARTS_MAX) {
            let command = Command::Begin {
                group: group.clone(),
                starts: some.iter().filter_map(row).collect(),
                metadata_revision: topics.revision,
                at_ms: now_ms(),
            };
            self.decide(&command).await?;
        }
        Ok(())
    }
}
