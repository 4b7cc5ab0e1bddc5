//! Topics to create, as the callers of a broker ask for them.

use protocol::TopicName;
use protocol::api::TopicSummary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The replication factors there are: odd, so that a majority is worth its cost.
pub(super) const REPLICATION_FACTORS: &[u32] = &[1, 3, 5];

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// The name of the topic.
    pub name: TopicName,
    /// How many partitions; as many as the node's settings say, if not said.
    pub partitions: Option<u32>,
    /// How many replicas: 1, 3 or 5, at most one a broker; 3 or what the cluster has, if not said.
    pub replication_factor: Option<u32>,
    /// Settings that are not the default.
    pub config: BTreeMap<String, String>,
    /// Checks the request and creates nothing.
    pub validate_only: bool,
}

/// What a create did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Created {
    /// It is new.
    New(TopicSummary),
    /// It existed with exactly these settings.
    Existed(TopicSummary),
}

/// A number of partitions or replicas, as a length.
pub(super) fn count(number: u32) -> usize {
    usize::try_from(number).expect("usize has at least 32 bits")
}
