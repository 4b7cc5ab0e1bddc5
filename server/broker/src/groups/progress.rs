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

/// How long after its last commit a group without members still counts as active.
const ACTIVE_MS: i64 = 60_000;

/// A member, with the address from which it joined if that was recorded.
pub(super) type HostedMember = (MemberView, Option<String>);

/// The progress of a consumer group.
pub struct GroupProgress {
    pub name: GroupName,
    pub members: usize,
    last_commit_ms: Option<i64>,
    /// The partitions that are assigned, have a committed offset or are unattended, in order.
    pub partitions: Vec<PartitionProgress>,
}

/// The progress of a consumer group in one partition.
pub struct PartitionProgress {
    pub at: TopicPartition,
    /// The partition's Raft group, which differs from that of an earlier topic of the same name.
    pub log: GroupId,
    pub position: Position,
    /// The partition's owner, if the lag depends on where it has started.
    pub reader: Option<MemberKeys>,
}

impl GroupProgress {
    /// `stored` must not have offsets of deleted topics.
    pub fn new(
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
            let Some((owner, host)) = owners.get(at) else {
                let position = Position::Unattended;
                return Some(PartitionProgress { at: at.clone(), log, position, reader: None });
            };
            let position = Position::Uncommitted(policy_of(owner), commits);
            let reader = position.uses(ReadStart::Fetched(0)).then(|| {
                let host = host.as_deref().unwrap_or_default();
                MemberKeys::new(log, name.as_str(), &owner.member_id, &owner.client_id, host)
            });
            Some(PartitionProgress { at: at.clone(), log, position, reader })
        };
        // Members that have only some partitions of a topic have chosen not to read the others.
        let attended: BTreeSet<&TopicName> = owners.keys().map(|at| &at.topic).collect();
        let unattended = committed_topics.difference(&attended).flat_map(|&topic| {
            let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
            (0..).take(count).map(|number| TopicPartition::new(topic.clone(), PartitionId(number)))
        });
        let unattended: Vec<_> = unattended.collect();
        let partitions: BTreeSet<_> =
            stored.keys().copied().chain(owners.keys()).chain(&unattended).collect();
        let partitions = partitions.into_iter().filter_map(progress).collect();
        let last_commit_ms = stored.values().map(|stored| stored.committed_at_ms).max();
        Self { name: name.clone(), members: members.len(), last_commit_ms, partitions }
    }

    /// Returns whether anything may be consuming for the group. Most groups of an old cluster are
    /// not active.
    pub fn is_active(&self, now_ms: i64) -> bool {
        self.members > 0 || self.last_commit_ms.is_some_and(|ms| now_ms - ms < ACTIVE_MS)
    }

    pub fn readers(&self) -> Vec<MemberKeys> {
        self.partitions.iter().filter_map(|partition| partition.reader).collect()
    }
}

impl PartitionProgress {
    pub fn lag_start(&self, starts: &ReadStarts) -> LagStart {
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
