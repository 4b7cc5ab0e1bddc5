//! The first line of a history, which describes the run.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Key;

/// The version of the format that this crate writes.
pub(super) const FORMAT_VERSION: u32 = 1;

/// The topic partition that a key identifies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The topic of the partition.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
}

/// How consumers obtained their partitions. Skips and repeats between polls are errors only with
/// `assign`, because a rebalance moves a subscriber's position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SubscribedBy {
    /// The consumers chose their partitions.
    #[default]
    Assign,
    /// The consumers were assigned partitions through their group.
    Subscribe,
}

/// The rebalance protocol, which determines when an old generation is fenced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupProtocol {
    /// An old generation is fenced as soon as any member receives a newer one.
    Eager,
    /// An old generation is fenced for a member once it has acknowledged a newer one, and for a
    /// partition once it has a new owner.
    #[default]
    Cooperative,
}

/// The mechanisms that may delete records during a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RetentionMode {
    /// Both retention and trims delete records, so a log may start at any offset.
    #[default]
    Limited,
    /// Only trims that a client requests delete records.
    UntilTrimmed,
}

impl RetentionMode {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
    fn is_limited(&self) -> bool {
        *self == Self::Limited
    }
}

/// The parameters of a run that the checks need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    /// The version of the format.
    pub history: u32,
    /// The seed for all random choices in the run.
    pub seed: u64,
    /// The name of the workload, such as `log`, `group`, `idempotent` or `topics`.
    pub workload: String,
    /// A free-form description of the environment, kernel, commit, binary, engine and file system.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// The names of the nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The topic partition of each key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<Key, Partition>,
    /// How consumers obtained their partitions.
    pub subscribed_by: SubscribedBy,
    /// The rebalance protocol of groups that are not in `eager_groups`.
    pub group_protocol: GroupProtocol,
    /// The groups that use the eager protocol regardless of `group_protocol`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub eager_groups: BTreeSet<String>,
    /// Whether cycle detection derives write-write dependencies from offsets.
    pub ww_deps: bool,
    /// The faults that must have had an effect for the run to be conclusive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub required_faults: Vec<String>,
    /// The number of distinct record keys per partition, if only compaction deletes records. A
    /// record's key is its value modulo this number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compacted: Option<u64>,
    /// The mechanisms that may delete records.
    #[serde(skip_serializing_if = "RetentionMode::is_limited")]
    pub kept: RetentionMode,
    /// How many replicas of each partition are read at the end; 0 if the run plans no final reads.
    pub final_replicas: u32,
}

impl Default for Header {
    fn default() -> Header {
        Header {
            history: FORMAT_VERSION,
            seed: 0,
            workload: "log".to_owned(),
            environment: BTreeMap::new(),
            nodes: Vec::new(),
            keys: BTreeMap::new(),
            subscribed_by: SubscribedBy::Assign,
            group_protocol: GroupProtocol::Cooperative,
            eager_groups: BTreeSet::new(),
            ww_deps: true,
            required_faults: Vec::new(),
            compacted: None,
            kept: RetentionMode::Limited,
            final_replicas: 0,
        }
    }
}

impl Header {
    /// Returns the rebalance protocol of `group`.
    pub fn protocol_of(&self, group: &str) -> GroupProtocol {
        if self.eager_groups.contains(group) { GroupProtocol::Eager } else { self.group_protocol }
    }

    /// Returns the display name of a key, such as `orders/3` or `partition 3`.
    pub fn name_of(&self, key: Key) -> String {
        match self.keys.get(&key) {
            Some(Partition { topic, partition }) => format!("{topic}/{partition}"),
            None => format!("partition {key}"),
        }
    }
}
