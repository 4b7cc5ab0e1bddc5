//! A group's position in each partition that it reads, from which every view computes its lag.

use super::request::{AUTO_OFFSET_RESET, OffsetReset};
use crate::lag::{
    Commits, LagStart, MemberKeys, Policy, Position, ReadStart, ReadStarts, lag_start,
};
use protocol::api::{MemberView, PlaceView};
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::GroupId;
use server_core::coordinator::{Committed, GroupName};
use server_core::metadata::Image;
use std::collections::{BTreeMap, BTreeSet};

/// A member, with the address from which it joined if that was recorded.
pub(super) type HostedMember = (MemberView, Option<String>);

/// The progress of a consumer group.
pub(crate) struct GroupProgress {
    pub(crate) name: GroupName,
    pub(crate) members: usize,
    /// The partitions that are assigned or have a committed offset, in order.
    pub(crate) partitions: Vec<PartitionProgress>,
}

/// The progress of a consumer group in one partition.
pub(crate) struct PartitionProgress {
    pub(crate) at: TopicPartition,
    /// The partition's Raft group, which differs from that of an earlier topic of the same name.
    pub(crate) log: GroupId,
    pub(crate) position: Position,
    /// The partition's owner, if the lag depends on where it has started.
    pub(crate) reader: Option<MemberKeys>,
}

impl GroupProgress {
    /// `stored` must not have offsets of deleted topics.
    pub(super) fn new(
        image: &Image,
        name: &GroupName,
        members: &[HostedMember],
        stored: &BTreeMap<&TopicPartition, &Committed>,
    ) -> Self {
        let owners = partition_owners(members);
        let committed_topics: BTreeSet<&TopicName> = stored.keys().map(|at| &at.topic).collect();
        let progress = |at: &TopicPartition| {
            let log = image.partition(&at.topic, at.partition).ok()?.1.group;
            if let Some(stored) = stored.get(at) {
                let position = Position::Committed(stored.offset.get());
                return Some(PartitionProgress { at: at.clone(), log, position, reader: None });
            }
            let commits = if committed_topics.is_empty() {
                Commits::Nowhere
            } else if committed_topics.contains(&at.topic) {
                Commits::InThisTopic
            } else {
                Commits::InOtherTopicsOnly
            };
            let (owner, host) = owners.get(at)?;
            let position = Position::Uncommitted(policy_of(owner), commits);
            let reader = position.uses(ReadStart::Fetched(0)).then(|| {
                let host = host.as_deref().unwrap_or_default();
                MemberKeys::new(log, name.as_str(), &owner.member_id, &owner.client_id, host)
            });
            Some(PartitionProgress { at: at.clone(), log, position, reader })
        };
        let partitions: BTreeSet<_> = stored.keys().copied().chain(owners.keys()).collect();
        let partitions = partitions.into_iter().filter_map(progress).collect();
        Self { name: name.clone(), members: members.len(), partitions }
    }

    pub(crate) fn readers(&self) -> Vec<MemberKeys> {
        self.partitions.iter().filter_map(|partition| partition.reader).collect()
    }
}

impl PartitionProgress {
    pub(crate) fn lag_start(&self, starts: &ReadStarts) -> LagStart {
        lag_start(self.position, self.reader.and_then(|reader| starts.get(reader)))
    }
}

fn policy_of(member: &MemberView) -> Policy {
    match member.settings.get(AUTO_OFFSET_RESET).and_then(|name| OffsetReset::from_name(name).ok())
    {
        Some(OffsetReset::Earliest | OffsetReset::None) => Policy::First,
        Some(OffsetReset::Latest) => Policy::Latest,
        None => Policy::Undeclared,
    }
}

/// Maps each partition to its owner, or to the member that it is being assigned to if it has no
/// owner.
pub(super) fn partition_owners(
    members: &[HostedMember],
) -> BTreeMap<TopicPartition, &HostedMember> {
    let mut owners = BTreeMap::new();
    let targets = members.iter().map(|member| (member, &member.0.target));
    let owned = members.iter().map(|member| (member, &member.0.assigned));
    for (member, partitions) in targets.chain(owned) {
        owners
            .extend(partitions.iter().filter_map(|view| Some((to_topic_partition(view)?, member))));
    }
    owners
}

fn to_topic_partition(view: &PlaceView) -> Option<TopicPartition> {
    let topic = TopicName::new(&view.topic).ok()?;
    Some(TopicPartition { topic, partition: PartitionId(view.partition) })
}
