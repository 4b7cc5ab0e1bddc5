//! One replica's copy of one partition, read at the end of a run.

use serde::{Deserialize, Serialize};

use super::{Key, ReadRecord};

/// Where a term begins in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermStart {
    /// The Raft term that starts here.
    pub term: u64,
    /// The first offset written in it.
    pub offset: u64,
}

/// A part of one replica's copy of a partition. A long copy spans several events with ascending
/// offsets, and the last one sets `complete`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The node that has this copy.
    pub node: String,
    /// The key of the partition.
    pub key: Key,
    /// 0 before the final restart of all nodes, 1 after it.
    #[serde(default)]
    pub round: u32,
    /// The log start offset.
    #[serde(default)]
    pub log_start: u64,
    /// The high watermark known to this replica.
    pub high_watermark: u64,
    /// The records, in offset order.
    #[serde(default)]
    pub records: Vec<ReadRecord>,
    /// The first offset of each term in this replica's log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<TermStart>,
    /// Whether this is the last part.
    #[serde(default)]
    pub complete: bool,
}
