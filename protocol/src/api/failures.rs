//! The response types of `/v1/cluster/what-if`.

use super::health::RaftGroupName;
use serde::{Deserialize, Serialize};

/// The predicted effects of broker failures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FailureReport {
    /// The requested scenario, or one for each broker and each rack if the request named none.
    pub scenarios: Vec<FailureScenario>,
}

/// The predicted effects if some brokers fail together, in addition to those that are down now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FailureScenario {
    /// The ids of the brokers that fail.
    pub brokers: Vec<u64>,
    /// The rack that fails, or null if the scenario is not the failure of one rack.
    pub rack: Option<String>,
    /// Whether the metadata group would lose its quorum.
    pub metadata_stops: bool,
    /// The partitions (`topic-partition`) and coordinators (`coordinator n`) that would accept no
    /// writes. It lists at most 1,000, and omits topics that the caller may not describe.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub stopped: Vec<RaftGroupName>,
    /// The number of stopped partitions and coordinators, including those that are not listed.
    pub stopped_count: u64,
    /// The number of stopped partitions and coordinators whose replication factor is 1.
    pub unreplicated_count: u64,
    /// The stopped partitions and coordinators that would have no replica left, with the limits of
    /// `stopped`.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub without_copy: Vec<RaftGroupName>,
    /// The number of those without a replica, including those that are not listed.
    pub without_copy_count: u64,
    /// The number of partitions and coordinators that would lose a replica but keep a quorum.
    pub under_replicated: u64,
    /// Whether the remaining brokers could replace the lost replicas: `fits`, `lacks_space`,
    /// `lacks_brokers`, `needs_recovery` or `unknown`. Later versions may add values.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub repair: RepairOutlook,
    /// The approximate number of bytes that the repair would have to copy.
    pub repair_bytes: u64,
    /// The approximate number of bytes that would not fit on the remaining disks.
    pub missing_bytes: u64,
}

/// Whether the remaining brokers could replace the replicas that a failure removes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RepairOutlook {
    /// Every lost replica fits on another broker.
    Fits,
    /// The remaining disks have too little free space.
    LacksSpace,
    /// There is no spare broker, which is normal for three replicas on three brokers.
    LacksBrokers,
    /// The metadata group, a partition or a coordinator would have no quorum.
    NeedsRecovery,
    /// A broker reports no sizes.
    #[default]
    #[serde(other)]
    Unknown,
}
