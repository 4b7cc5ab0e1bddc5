//! The round-robin assignor, equivalent to Kafka's `RoundRobinAssignor`.
//!
//! It sorts all partitions by topic and number and assigns them in rotation to the members in id order, skipping
//! members that do not subscribe to the topic.

use super::{Demand, PartitionOwnership};
use std::collections::BTreeMap;

pub(super) fn share(demand: Demand<'_>) -> Vec<PartitionOwnership<'_>> {
    let places: BTreeMap<_, usize> = demand.members.keys().zip(0..).collect();
    let mut shares = Vec::new();
    // The index, among all members, of the next member in the rotation.
    let mut turn = 0;
    for (topic, members) in demand.subscribers() {
        let members: Vec<_> =
            members.into_iter().map(|id| (places.get(id).copied().unwrap_or(0), id)).collect();
        for partition in demand.partitions(topic) {
            let at = members.partition_point(|(place, _)| *place < turn);
            let Some((place, member)) = members.get(at).or(members.first()) else { continue };
            shares.push((*member, topic, *partition));
            turn = place + 1;
        }
    }
    shares
}
