//! Identifiers of topics and partitions. They are plain values, validated on construction.

use crate::{ErrorKind, InvalidValue};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The maximum number of partitions in a topic.
pub const PARTITIONS_MAX: u32 = 4000;
/// The maximum length of a topic name in bytes (Kafka's limit).
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// A topic's name: `[a-zA-Z0-9._-]{1,249}`, neither `.` nor `..` (Kafka's rule).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// Validates `name` and creates a topic name from it.
    pub fn new(name: &str) -> Result<Self, InvalidValue> {
        let reason = if name.is_empty() {
            "is empty".to_owned()
        } else if name.len() > TOPIC_NAME_BYTES_MAX {
            format!("has {} bytes; the limit is {TOPIC_NAME_BYTES_MAX}", name.len())
        } else if name == "." || name == ".." {
            "is reserved because it is a special directory name".to_owned()
        } else if let Some(invalid) =
            name.chars().find(|c| !(c.is_ascii_alphanumeric() || "._-".contains(*c)))
        {
            format!("contains {invalid:?}; only a-z, A-Z, 0-9, '.', '_' and '-' are allowed")
        } else {
            return Ok(Self(name.into()));
        };
        let truncated: String = name.chars().take(60).collect();
        Err(InvalidValue::new(
            ErrorKind::InvalidTopic,
            format!("topic name {truncated:?} {reason}"),
        ))
    }

    /// Returns the name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for TopicName {
    type Error = InvalidValue;
    fn try_from(name: String) -> Result<Self, InvalidValue> {
        Self::new(&name)
    }
}

impl From<TopicName> for String {
    fn from(name: TopicName) -> Self {
        name.as_str().to_owned()
    }
}

/// The number of a partition within its topic, starting at 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(transparent)]
pub struct PartitionId(pub u32);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic that the partition belongs to.
    pub topic: TopicName,
    /// The number of the partition within its topic.
    pub partition: PartitionId,
}

impl TopicPartition {
    /// Creates the identifier of `partition` in `topic`.
    pub const fn new(topic: TopicName, partition: PartitionId) -> Self {
        Self { topic, partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
