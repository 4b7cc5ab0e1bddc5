//! The values of consumer group operations in a history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Key;

/// A join, heartbeat or leave: the member and, on completion, its assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The name of the consumer group.
    pub group: String,
    /// The member ID, which is empty until the coordinator has assigned one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub member: String,
    /// The generation in the request (on invocation) or in the response (on completion).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The partitions the member may read from now on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assigned: Vec<Key>,
}

/// The coordinator's own view of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupView {
    /// The name of the consumer group.
    pub group: String,
    /// Its generation; `None` in an invocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Whether every member has taken over its target assignment.
    #[serde(default)]
    pub stable: bool,
    /// The target assignment of each member in this generation.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, Vec<Key>>,
    /// The partitions that the members subscribe to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribed: Vec<Key>,
}

/// A commit of offsets: the next offset to read, per partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The consumer group that the commit is for.
    pub group: String,
    /// The committing member, or empty for a caller outside the group.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub member: String,
    /// The last generation that the member knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The next offset to read, per partition.
    pub offsets: BTreeMap<Key, u64>,
    /// Whether this is an explicit reset, which may lower the offsets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reset: bool,
}

/// An offset fetch. The response has `None` for a partition without a committed offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The consumer group whose offsets are read.
    pub group: String,
    /// The committed offset of each partition. It is empty in an invocation.
    #[serde(default)]
    pub offsets: BTreeMap<Key, Option<u64>>,
}
