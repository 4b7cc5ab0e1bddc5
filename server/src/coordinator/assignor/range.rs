//! The range assignor, equivalent to Kafka's `RangeAssignor`.
//!
//! It splits each topic into contiguous ranges and assigns them to the subscribers in id order. If the partitions do
//! not divide evenly, the first members get one extra. Topics with the same partition count and subscribers are split
//! identically, so equal partition numbers go to the same member.

use super::{Demand, PartitionOwnership};

pub(super) fn share(demand: Demand<'_>) -> Vec<PartitionOwnership<'_>> {
    let mut shares = Vec::new();
    for (topic, members) in demand.subscribers() {
        let partitions = demand.partitions(topic);
        let (each, more) = (partitions.len() / members.len(), partitions.len() % members.len());
        let mut rest = partitions.iter();
        for (place, member) in members.into_iter().enumerate() {
            let count = each + usize::from(place < more);
            shares.extend(rest.by_ref().take(count).map(|number| (member, topic, *number)));
        }
    }
    shares
}
