//! The round-robin assignor, equivalent to Kafka's `RoundRobinAssignor`.
//!
//! It sorts all partitions by topic and number and assigns them in rotation to the members in id
//! order, skipping members that do not subscribe to the topic.

use super::{AssignorInput, PartitionOwnership};
use std::collections::BTreeMap;

pub(super) fn assign(input: AssignorInput<'_>) -> Vec<PartitionOwnership<'_>> {
    let indexes: BTreeMap<_, usize> = input.members.keys().zip(0..).collect();
    let mut owners = Vec::new();
    // The index, among all members, of the next member in the rotation.
    let mut cursor = 0;
    for (topic, members) in input.subscribers() {
        let members: Vec<_> =
            members.into_iter().map(|id| (indexes.get(id).copied().unwrap_or(0), id)).collect();
        for partition in input.partitions(topic) {
            let next = members.partition_point(|(position, _)| *position < cursor);
            let Some((position, member)) = members.get(next).or(members.first()) else { continue };
            owners.push((*member, topic, *partition));
            cursor = position + 1;
        }
    }
    owners
}
