//! Partition assignors: pure functions of the members' subscriptions.
//!
//! | assignor | how | for what |
//! |---|---|---|
//! | `range` | each topic in contiguous ranges, members by id | joining topics partition by partition |
//! | `round_robin` | all partitions in turn, members by id | an even spread over all topics |
//! | `sticky` | what a member has it keeps, as far as that is even | few moves; the default |
//!
//! Invariants, which the property tests hold all three to:
//!
//! - complete: a partition of a topic that some member wants is assigned;
//! - exclusive: to one member, and that one wants the topic;
//! - balanced: where all want the same topics, round-robin and sticky give any two members counts that
//!   differ by at most 1; range does so topic by topic. Where they do not, sticky leaves no partition
//!   that another member could have and that is with one that has two or more than that other;
//! - sticky: where all want the same topics, sticky moves no partition more than the balance needs; in any
//!   case, an assignment made from its own result is the same.

mod range;
mod round_robin;
mod sticky;

use super::name::MemberId;
use super::partitions::Partitions;
use protocol::{Assignor, PartitionId, TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Who is to have what.
pub type Assignment = BTreeMap<MemberId, Partitions>;

/// What an assignor works from.
#[derive(Debug, Clone, Copy)]
pub struct Demand<'a> {
    /// Each member with the topics it wants.
    pub members: &'a BTreeMap<MemberId, BTreeSet<TopicName>>,
    /// Each topic with the partitions that are to be shared out, ascending. A wanted topic that is not
    /// here does not exist.
    pub topics: &'a BTreeMap<TopicName, Vec<PartitionId>>,
    /// Who has a partition now, or was to have it.
    pub prior: &'a BTreeMap<TopicPartition, MemberId>,
}

/// The assignor with the most votes; the default without one.
pub fn elected(votes: impl Iterator<Item = Assignor>) -> Assignor {
    let mut counts: BTreeMap<Assignor, usize> = BTreeMap::new();
    for vote in votes {
        *counts.entry(vote).or_default() += 1;
    }
    // `max_by_key` gives the last of equals, so the first in their order comes last.
    counts.iter().rev().max_by_key(|(_, votes)| **votes).map(|(it, _)| *it).unwrap_or_default()
}

/// Shares out what is wanted. Every member has its set, an empty one if need be.
pub fn assign(assignor: Assignor, demand: Demand<'_>) -> Assignment {
    let mut assignment: Assignment =
        demand.members.keys().map(|member| (member.clone(), Partitions::new())).collect();
    let shares = match assignor {
        Assignor::Sticky => sticky::share(demand),
        Assignor::RoundRobin => round_robin::share(demand),
        Assignor::Range => range::share(demand),
    };
    for (member, topic, partition) in shares {
        if let Some(set) = assignment.get_mut(member) {
            set.insert(TopicPartition::new(topic.clone(), partition));
        }
    }
    assignment
}

/// That a partition goes to a member.
type Share<'a> = (&'a MemberId, &'a TopicName, PartitionId);

impl<'a> Demand<'a> {
    /// Each topic that exists with the members that want it, by id; never an empty list.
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

    /// The partitions of a topic.
    fn partitions(self, topic: &TopicName) -> &'a [PartitionId] {
        self.topics.get(topic).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests;
