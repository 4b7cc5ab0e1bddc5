//! The request and the report of a recovery of partitions and coordinators.

use super::cluster::RecoveryView;
use serde::{Deserialize, Serialize};
use std::ops::Not;

/// The scope of a recovery, and the losses that the operator accepts. Unset fields are not sent,
/// because a broker of an earlier release would reject them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RecoveryRequest {
    /// The ids of the permanently lost brokers.
    pub lost: Vec<u64>,
    /// The only partition or coordinator to recover, such as `orders-3` or `coordinator 2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// The broker from whose replica `partition` continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// Whether new records may get offsets that the tier location or a deleted replica has used.
    #[serde(skip_serializing_if = "Not::not")]
    pub reuse_offsets: bool,
    /// Whether coordinators without a usable replica start again empty.
    #[serde(skip_serializing_if = "Not::not")]
    pub recreate_coordinators: bool,
}

/// A recovery or its plan. Each finding begins with the name of its partition or coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecoveryReport {
    /// The groups that continue from a survivor, and those that have none.
    #[serde(flatten)]
    pub view: RecoveryView,
    /// The groups that stay without a leader or an intact quorum, each with the reason.
    #[serde(default)]
    pub blocked: Vec<String>,
    /// The survivors that are damaged, unchecked or known to differ.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The entries that are lost with the deleted replicas. They require `reuse_offsets`.
    #[serde(default)]
    pub dropped: Vec<String>,
    /// The coordinators among `nothing_left`.
    #[serde(default)]
    pub lost_coordinators: Vec<String>,
    /// The coordinators that start again empty.
    #[serde(default)]
    pub recreated: Vec<String>,
}

impl From<RecoveryView> for RecoveryReport {
    fn from(view: RecoveryView) -> Self {
        Self {
            view,
            blocked: Vec::new(),
            warnings: Vec::new(),
            dropped: Vec::new(),
            lost_coordinators: Vec::new(),
            recreated: Vec::new(),
        }
    }
}
