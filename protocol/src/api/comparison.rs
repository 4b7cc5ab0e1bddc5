//! The response types of `/v1/cluster/comparison` and `/v1/cluster/repair`.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The logs that have more than one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ComparableLogs {
    /// Their names: `metadata`, `coordinator n` or `topic-partition`.
    pub logs: Vec<String>,
}

/// The result of comparing one part of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ComparisonPage {
    /// The number of records in this part, on the replica that has the most.
    pub records: u64,
    /// The differences in this part.
    pub differences: Vec<ReplicaDifference>,
    /// The replicas that were left out. They may differ too.
    pub unchecked: Vec<UncheckedReplica>,
    /// The `from` of the next request, or null after the last part.
    pub next: Option<u64>,
    /// The `until` of the next request: the offset at which the comparison ends.
    pub until: u64,
}

/// A range of offsets, or the state, in which the replicas of a log differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReplicaDifference {
    /// The first offset that differs. Null if the difference is in the replicated state, such as
    /// the progress of queues or the committed offsets.
    pub first_offset: Option<u64>,
    /// The last offset that differs. Null if the difference is in the replicated state.
    pub last_offset: Option<u64>,
    /// The sets of replicas that agree with each other.
    pub sides: Vec<DifferenceSide>,
}

/// Replicas that agree with each other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DifferenceSide {
    /// The brokers of the replicas.
    pub brokers: Vec<u64>,
    /// The number of committed records that each has in the range.
    pub records: u64,
}

/// A replica that could not be compared.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct UncheckedReplica {
    /// The broker of the replica.
    pub broker: u64,
    /// The cause, for an operator. Its wording may change.
    pub reason: String,
}

/// A log whose replicas are known to differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DifferingReplicas {
    /// The name of the log: `metadata`, `coordinator n` or `topic-partition`.
    pub log: String,
    /// The first few differences. A comparison lists all.
    pub differences: Vec<ReplicaDifference>,
    /// The brokers whose replicas a repair has yet to replace.
    pub replacing: Vec<u64>,
}

/// A repair that has begun.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReplicaRepair {
    /// The brokers whose replicas will be replaced. Empty if no difference is known.
    pub replacing: Vec<u64>,
}

impl fmt::Display for ReplicaDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = self.first_offset.zip(self.last_offset);
        match offsets {
            Some((first, last)) if first == last => write!(f, "offset {first}:")?,
            Some((first, last)) => write!(f, "offsets {first} to {last}:")?,
            None => write!(f, "replicated state:")?,
        }
        for (index, side) in self.sides.iter().enumerate() {
            f.write_str(if index == 0 { " " } else { "; " })?;
            match (offsets, side.records) {
                (None, _) if index == 0 => write!(f, "one version")?,
                (None, _) => write!(f, "another")?,
                (Some(_), 1) => write!(f, "1 record")?,
                (Some(_), records) => write!(f, "{records} records")?,
            }
            let ids: Vec<String> = side.brokers.iter().map(u64::to_string).collect();
            let noun = if ids.len() == 1 { "broker" } else { "brokers" };
            write!(f, " on {noun} {}", ids.join(", "))?;
        }
        Ok(())
    }
}
