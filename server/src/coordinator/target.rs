//! The target of a group: the partitions that each member is to have, and the topics that they were computed from.
//!
//! The leader computes and proposes it, the fold takes it as it is: replicas of different versions never
//! disagree on it. It names what it was computed from, so one that came too late changes nothing.

use super::name::MemberId;
use crate::metadata::Image;
use protocol::{Assignor, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// What a group has to know of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicShape {
    /// The identity of the topic.
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: u32,
}

/// What a topic takes encoded, beside its name.
const SHAPE_BYTES_MAX: usize = 48;

/// Topics as of one revision of the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topics {
    /// The revision of the metadata that says so.
    pub revision: u64,
    /// The topics with their partitions.
    pub shapes: BTreeMap<TopicName, TopicShape>,
}

/// A group's new target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The group's revision that it was computed from.
    pub based_on: u64,
    /// How it was computed.
    pub assignor: Assignor,
    /// The topics that some member wants, as they were.
    pub topics: Topics,
    /// Who is to have what; a member that is not named is to have nothing.
    pub members: BTreeMap<MemberId, Share>,
}

/// What one member is to have; a type of its own for how it is encoded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Share(#[serde(with = "super::partitions::by_topic")] pub super::Partitions);

impl Topics {
    /// The topics of an image.
    pub fn of(image: &Image) -> Self {
        let shape = |(name, topic): (&TopicName, &std::sync::Arc<crate::metadata::Topic>)| {
            (name.clone(), TopicShape { id: topic.id, partitions: topic.partition_count() })
        };
        Self { revision: image.revision(), shapes: image.topics().map(shape).collect() }
    }

    /// The most bytes they take encoded.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        self.shapes.keys().map(|name| name.as_str().len() + SHAPE_BYTES_MAX).sum()
    }

    pub(super) fn has(&self, partition: &TopicPartition) -> bool {
        self.shapes
            .get(&partition.topic)
            .is_some_and(|shape| partition.partition.0 < shape.partitions)
    }
}
