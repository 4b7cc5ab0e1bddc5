//! The request and result types of topic creation.

use protocol::TopicName;
use protocol::api::TopicSummary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// The name of the topic.
    pub name: TopicName,
    /// The number of partitions. Defaults to the node's setting.
    pub partitions: Option<u32>,
    /// The replication factor: 1, 3 or 5, and at most the number of brokers. Defaults to 3, or to 1
    /// until the cluster has three brokers.
    pub replication_factor: Option<u32>,
    /// The settings that override the defaults.
    pub config: BTreeMap<String, String>,
    /// Whether to validate the request without creating the topic.
    pub validate_only: bool,
}

/// The result of a topic creation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Created {
    /// The topic was created.
    New(TopicSummary),
    /// The topic already existed with exactly these settings.
    Existed(TopicSummary),
}

/// Converts a partition or replica count to `usize`.
pub fn count(number: u32) -> usize {
    usize::try_from(number).expect("usize has at least 32 bits")
}
