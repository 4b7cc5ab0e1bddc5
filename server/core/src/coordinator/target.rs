//! The target assignment of a group: the intended partitions of each member, and the topics that
//! they were computed from.
//!
//! The leader computes and proposes the target, and replicas apply it unchanged, so replicas of
//! different versions never disagree on it. The target records the revisions that it is based on,
//! so an outdated one is ignored.

use super::apply_limits::SHAPE_BYTES_MAX;
use super::name::MemberId;
use crate::maps::CollectMap;
use crate::metadata::Image;
use protocol::{Assignor, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The properties of a topic that affect assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicShape {
    /// The topic id, which changes if the topic is recreated.
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: u32,
}

/// Topics as of one revision of the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topics {
    /// The metadata revision that the topics were read from.
    pub revision: u64,
    /// The id and partition count of each topic.
    pub shapes: BTreeMap<TopicName, TopicShape>,
}

/// A group's new target assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The group revision that the target was computed from.
    pub based_on: u64,
    /// The assignor that computed the target.
    pub assignor: Assignor,
    /// The subscribed topics at the time of the computation.
    pub topics: Topics,
    /// The partitions of each member. A member without an entry gets none.
    pub members: BTreeMap<MemberId, TargetPartitions>,
}

/// The target partitions of one member. The newtype selects the encoding that groups them by topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TargetPartitions(#[serde(with = "super::partitions::by_topic")] pub super::Partitions);

impl Topics {
    /// Returns the topics of a metadata image.
    pub fn of(image: &Image) -> Self {
        let shape = |(name, topic): (&TopicName, &std::sync::Arc<crate::metadata::Topic>)| {
            (name.clone(), TopicShape { id: topic.id, partitions: topic.partition_count() })
        };
        Self { revision: image.revision(), shapes: image.topics().map(shape).collect_map() }
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        self.shapes.keys().map(|name| name.as_str().len() + SHAPE_BYTES_MAX).sum()
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.shapes
            .get(&partition.topic)
            .is_some_and(|shape| partition.partition.0 < shape.partitions)
    }
}
