//! Exports and imports the committed offsets of many groups at once, for backups and mirrors.

use super::ConsumerGroups;
use super::calls::Commit;
use super::coordinator::CoordinatorContext;
use super::describe::is_current_offset;
use crate::replicas::READ_TIMEOUT;
use crate::routing::{
    Call, Lateness, NotServed, RetrySafety, Serve, Target, declare_call, plain_messages,
};
use protocol::api::{GroupOffset, ImportMode, OffsetsPage};
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::Offset;
use serde::{Deserialize, Serialize};
use server_core::coordinator::{Committer, GroupName, OffsetCommit, offsets};
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use tokio::time::Instant;
use uuid::Uuid;

/// Requests all offsets of a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportOffsets;

/// Commits only the offsets that are not smaller than the stored ones.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommitForward {
    pub group: GroupName,
    pub offsets: Vec<OffsetCommit>,
    pub(super) metadata_revision: u64,
}

/// The offsets of a coordinator, by group. Their size is bounded by that of the coordinator's
/// state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportedOffsets(Vec<(GroupName, Vec<OffsetCommit>)>);

plain_messages!(ExportOffsets, CommitForward, ExportedOffsets);

declare_call!(ExportOffsets => ExportedOffsets, 67, Safe);

impl Call for CommitForward {
    type Reply = ();
    const KIND: u8 = 68;

    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Once(())
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }
}

impl ConsumerGroups {
    /// Returns the offsets that the coordinator with the number `page` stores.
    #[boxed]
    pub async fn export_offsets(&self, page: u32) -> Result<OffsetsPage, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let pages = u32::try_from(image.coordinators().count()).unwrap_or(u32::MAX);
        let mut exported = OffsetsPage { pages, ..OffsetsPage::default() };
        let coordinator = image.coordinators().nth(usize::try_from(page).unwrap_or(usize::MAX));
        let Some((name, placement)) = coordinator else { return Ok(exported) };
        let target = Target::from_placement(name, placement);
        let deadline = Instant::now() + READ_TIMEOUT;
        for (group, rows) in self.router.route(self, &target, ExportOffsets, deadline).await?.0 {
            exported.offsets.extend(rows.into_iter().map(|row| GroupOffset {
                group: group.to_string(),
                topic_id: row.topic_id,
                partition: row.partition.partition.0,
                offset: row.offset.get(),
                metadata: row.metadata,
            }));
        }
        Ok(exported)
    }

    /// Returns the next offset of each group, or of `only` one, in some partitions with the ids of
    /// their topics. Fails unless every coordinator responds.
    #[boxed]
    pub async fn next_offsets(
        &self,
        partitions: BTreeMap<TopicPartition, Uuid>,
        only: Option<&str>,
    ) -> Result<BTreeMap<TopicPartition, BTreeMap<String, u64>>, Error> {
        let mut positions: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        if let Some(group) = only {
            let mut committed: BTreeMap<TopicName, BTreeMap<u32, u64>> = BTreeMap::new();
            for row in self.committed_offsets(&GroupName::new(group)?, None).await? {
                let offsets = committed.entry(TopicName::new(&row.topic)?).or_default();
                offsets.extend(row.offset.map(|offset| (row.partition, offset)));
            }
            // As for its lag, a stopped group has yet to read the other partitions of its topics.
            for at in partitions.into_keys() {
                let Some(offsets) = committed.get(&at.topic) else { continue };
                let next = offsets.get(&at.partition.0).copied().unwrap_or(0);
                positions.entry(at).or_default().insert(group.to_owned(), next);
            }
            return Ok(positions);
        }
        for reply in self.call_coordinators(ExportOffsets, Instant::now() + READ_TIMEOUT).await {
            for (group, rows) in reply?.0 {
                for row in rows {
                    if partitions.get(&row.partition) == Some(&row.topic_id) {
                        let groups = positions.entry(row.partition).or_default();
                        groups.insert(group.to_string(), row.offset.get());
                    }
                }
            }
        }
        // Add the holds, because a member needs its partitions' records before its first commit.
        let in_use = partitions.into_iter().map(|(at, id)| (at, (id, i64::MAX))).collect_map();
        for (at, hold) in self.holds(in_use).await? {
            positions.entry(at).or_default().entry(hold.group.to_string()).or_insert(hold.offset);
        }
        Ok(positions)
    }

    /// Commits offsets for a group from outside of it. Partitions that a member owns make the
    /// commit fail.
    #[boxed]
    pub async fn import_offsets(
        &self,
        group: GroupName,
        (imported, mode): (Vec<GroupOffset>, ImportMode),
        deadline: Instant,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let mut rows = Vec::with_capacity(imported.len());
        for GroupOffset { topic_id, partition, offset, metadata, .. } in imported {
            let unknown = || Error::new(ErrorKind::UnknownTopic, format!("no topic {topic_id}"));
            let topic = image.topic_of(topic_id).ok_or_else(unknown)?.0.clone();
            image.partition(&topic, PartitionId(partition))?;
            if i64::try_from(offset).is_err() {
                let message = format!("offset {offset} of {topic}-{partition} is too large");
                return Err(Error::new(ErrorKind::InvalidRequest, message));
            }
            let partition = TopicPartition { topic, partition: PartitionId(partition) };
            let offset = Offset::new(offset);
            rows.push(OffsetCommit { partition, topic_id, offset, leader_epoch: None, metadata });
        }
        offsets::check(&rows)?;
        self.check_not_queue(&group)?;
        let name = group.clone();
        let metadata_revision = image.revision();
        match mode {
            ImportMode::Validate => Ok(()),
            ImportMode::Forward => {
                let commit = CommitForward { group, offsets: rows, metadata_revision };
                self.call_coordinator(&name, commit, deadline).await
            }
            ImportMode::Replace => {
                let committer = Committer::Nobody;
                self.call_coordinator(
                    &name,
                    Commit { group, by: committer, offsets: rows, metadata_revision },
                    deadline,
                )
                .await
            }
        }
    }
}

impl Serve<ExportOffsets> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        _: ExportOffsets,
        deadline: Instant,
    ) -> Result<ExportedOffsets, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline }
            .confirm_leadership()
            .await?;
        let image = self.router.image();
        Ok(ExportedOffsets(coordinator.groups.with_groups(|groups| {
            let exported = groups.iter().map(|(name, _, offsets)| {
                let current =
                    offsets.iter().filter(|(tp, stored)| is_current_offset(&image, tp, stored));
                let rows = current.map(|(tp, stored)| OffsetCommit {
                    partition: tp.clone(),
                    topic_id: stored.topic_id,
                    offset: stored.offset,
                    leader_epoch: None,
                    metadata: stored.metadata.clone(),
                });
                (name.clone(), rows.collect())
            });
            exported.collect()
        })))
    }
}
