//! The range assignor, equivalent to Kafka's `RangeAssignor`.
//!
//! It splits each topic into contiguous ranges and assigns them to the subscribers in id order. If
//! the partitions do not divide evenly, the first members get one extra. Topics with the same
//! partition count and subscribers are split identically, so equal partition numbers go to the same
//! member.

use super::{AssignorInput, PartitionOwnership};

pub(super) fn assign(input: AssignorInput<'_>) -> Vec<PartitionOwnership<'_>> {
    let mut owners = Vec::new();
    for (topic, members) in input.subscribers() {
        let partitions = input.partitions(topic);
        let base = partitions.len() / members.len();
        let remainder = partitions.len() % members.len();
        let mut rest = partitions.iter();
        for (index, member) in members.into_iter().enumerate() {
            let count = base + usize::from(index < remainder);
            owners.extend(rest.by_ref().take(count).map(|number| (member, topic, *number)));
        }
    }
    owners
}
