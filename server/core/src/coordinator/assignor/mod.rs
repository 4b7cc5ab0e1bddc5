//! Partition assignors: pure functions of the members' subscriptions.
//!
//! | assignor | method | purpose |
//! |---|---|---|
//! | `range` | splits each topic into contiguous ranges, members ordered by id | joins of co-partitioned topics |
//! | `round_robin` | assigns all partitions in rotation, members ordered by id | an even spread across all topics |
//! | `sticky` | keeps the current assignment as far as balance allows | few moves; the default |
//!
//! The property tests check these invariants:
//!
//! - Complete: every partition of a subscribed topic is assigned.
//! - Exclusive: each partition is assigned to exactly one member, which subscribes to its topic.
//! - Balanced: with identical subscriptions, the partition counts of any two members differ by at
//!   most 1 under round-robin and sticky, and by at most 1 per topic under range. With different
//!   subscriptions, sticky never leaves a partition with a member that has at least two more
//!   partitions than another subscriber of that topic.
//! - Sticky: with identical subscriptions, sticky moves only as many partitions as balance
//!   requires. With any subscriptions, running an assignor on its own result changes nothing.

mod range;
mod round_robin;
mod sticky;

use super::name::MemberId;
use super::partitions::Partitions;
use crate::maps::CollectMap;
use protocol::{Assignor, PartitionId, TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The partitions assigned to each member.
pub type Assignment = BTreeMap<MemberId, Partitions>;

/// The input of an assignor.
#[derive(Debug, Clone, Copy)]
pub struct AssignorInput<'a> {
    /// The subscribed topics of each member.
    pub members: &'a BTreeMap<MemberId, BTreeSet<TopicName>>,
    /// The partitions to assign for each topic, in ascending order. A subscribed topic that is
    /// missing here does not exist.
    pub topics: &'a BTreeMap<TopicName, Vec<PartitionId>>,
    /// The current or previously planned owner of each partition.
    pub prior: &'a BTreeMap<TopicPartition, MemberId>,
}

/// Returns the assignor with the most votes, or the default assignor if there are no votes.
pub fn elect_assignor(votes: impl Iterator<Item = Assignor>) -> Assignor {
    let mut counts: BTreeMap<Assignor, usize> = BTreeMap::new();
    for vote in votes {
        *counts.entry(vote).or_default() += 1;
    }
    // `max_by_key` returns the last maximum, so iterate in reverse to let the first assignor win a
    // tie.
    counts.iter().rev().max_by_key(|(_, votes)| **votes).map_or_default(|(assignor, _)| *assignor)
}

/// Assigns the partitions of all subscribed topics. The result has an entry for every member, which
/// may be empty.
pub fn assign(assignor: Assignor, input: AssignorInput<'_>) -> Assignment {
    let mut assignment: Assignment =
        input.members.keys().map(|member| (member.clone(), Partitions::new())).collect_map();
    let owners = match assignor {
        Assignor::Sticky => sticky::assign(input),
        Assignor::RoundRobin => round_robin::assign(input),
        Assignor::Range => range::assign(input),
    };
    for (member, topic, partition) in owners {
        if let Some(set) = assignment.get_mut(member) {
            set.insert(TopicPartition::new(topic.clone(), partition));
        }
    }
    assignment
}

/// The assignment of one partition to one member.
type PartitionOwnership<'a> = (&'a MemberId, &'a TopicName, PartitionId);

impl<'a> AssignorInput<'a> {
    /// Returns the subscribers of each existing topic, ordered by id. Topics without subscribers
    /// are omitted.
    fn subscribers(self) -> BTreeMap<&'a TopicName, Vec<&'a MemberId>> {
        let mut subscribers: BTreeMap<&TopicName, Vec<&MemberId>> = BTreeMap::new();
        for (member, topics) in self.members {
            for topic in topics {
                if let Some((topic, _)) = self.topics.get_key_value(topic) {
                    subscribers.entry(topic).or_default().push(member);
                }
            }
        }
        subscribers
    }

    fn partitions(self, topic: &TopicName) -> &'a [PartitionId] {
        self.topics.get(topic).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests;
