//! Sums over an image that each command keeps up to date, so that checking its size and placing a
//! topic need not visit every partition.

use super::{Image, Placement};
use crate::metadata::apply_limits::{NUMBER_BYTES_MAX, UUID_BYTES_MAX};
use crate::metadata::settings::Settings;
use protocol::TopicName;
use raft::NodeId;
use std::collections::BTreeMap;

/// The maximum encoded size of a topic's number of key homes.
pub(super) const KEY_HOMES_BYTES: usize = UUID_BYTES_MAX + NUMBER_BYTES_MAX;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::metadata) struct Totals {
    /// An upper bound on the encoded size of the topics and the coordinators.
    pub(in crate::metadata) placed_bytes: usize,
    /// An upper bound on the encoded size of the access table.
    pub(in crate::metadata) access_bytes: usize,
    /// The number of per-node entries in the move state.
    pub(in crate::metadata) relocated_nodes: usize,
    /// The load of each broker that has any.
    loads: BTreeMap<NodeId, BrokerLoad>,
}

/// The replicas of partitions and coordinators on one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::metadata) struct BrokerLoad {
    pub(in crate::metadata) replicas: usize,
    /// The replicas that are the preferred leader of their group.
    pub(in crate::metadata) leaders: usize,
    /// The replicas that a move in progress has added.
    pub(in crate::metadata) joining: usize,
}

impl Totals {
    /// Computes the totals from the rest of an image.
    pub(super) fn of(image: &Image) -> Self {
        let mut totals = Self { access_bytes: image.access.bytes_max(), ..Self::default() };
        for (name, topic) in image.topics() {
            totals.placed_bytes += empty_topic_bytes(name, &topic.settings);
            topic.partitions.iter().for_each(|placement| totals.add(placement));
        }
        image.coordinators.iter().for_each(|placement| totals.add(placement));
        totals.placed_bytes += image.key_homes.size() * KEY_HOMES_BYTES;
        totals.relocated_nodes = image.relocations.values().map(|it| it.node_count()).sum();
        totals
    }

    pub(in crate::metadata) fn load_of(&self, node: NodeId) -> BrokerLoad {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, placement: &Placement) {
        self.count(placement, |total, amount| *total += amount);
    }

    pub(super) fn remove(&mut self, placement: &Placement) {
        self.count(placement, |total, amount| *total -= amount);
        self.loads.retain(|_, load| *load != BrokerLoad::default());
    }

    fn count(&mut self, placement: &Placement, change: fn(&mut usize, usize)) {
        change(&mut self.placed_bytes, replica_list_bytes(placement.replicas.len()));
        for (position, node) in placement.replicas.iter().enumerate() {
            let load = self.loads.entry(*node).or_default();
            change(&mut load.replicas, 1);
            change(&mut load.leaders, usize::from(position == 0));
        }
        for node in &placement.joining {
            change(&mut self.loads.entry(*node).or_default().joining, 1);
        }
    }
}

/// Returns the maximum encoded size of a topic without its partitions.
pub(in crate::metadata) fn empty_topic_bytes(name: &TopicName, settings: &Settings) -> usize {
    let settings: usize =
        settings.stored().map(|(name, value)| string_bytes(name) + string_bytes(value)).sum();
    string_bytes(name.as_str()) + UUID_BYTES_MAX + settings + 2 * NUMBER_BYTES_MAX
}

/// Returns the maximum encoded size of a group id and its replica list.
pub(in crate::metadata) fn replica_list_bytes(replicas: usize) -> usize {
    (2 + replicas) * NUMBER_BYTES_MAX
}

pub(in crate::metadata) fn string_bytes(text: &str) -> usize {
    text.len() + NUMBER_BYTES_MAX
}
