//! The request and the report of a recovery of partitions and coordinators.

use super::cluster::SurvivorView;
use serde::{Deserialize, Serialize};
use std::ops::Not;

/// The scope of a recovery, and the losses that the operator accepts. Unset fields are not sent.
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

/// The outcome of recovering partitions that have permanently lost their quorum.
// Each finding, from `blocked` on, begins with the name of its partition or coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RecoveryView {
    /// The ids of the lost brokers.
    pub lost: Vec<u64>,
    /// The partitions and coordinators that continue from a surviving replica.
    pub survivors: Vec<SurvivorView>,
    /// The partitions and coordinators that have no surviving replica.
    pub nothing_left: Vec<String>,
    /// The groups that stay without a leader or an intact quorum, with the reasons.
    #[serde(default)]
    pub blocked: Vec<String>,
    /// The survivors that are damaged, unchecked or known to differ.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The entries that are lost with deleted replicas. They need `reuse_offsets`.
    #[serde(default)]
    pub dropped: Vec<String>,
    /// The coordinators among `nothing_left`.
    #[serde(default)]
    pub lost_coordinators: Vec<String>,
    /// The coordinators that start again empty.
    #[serde(default)]
    pub recreated: Vec<String>,
}

/// Another name for [`RecoveryView`].
pub type RecoveryReport = RecoveryView;

impl RecoveryView {
    /// Creates the outcome of losing the `lost` brokers, without affected groups.
    pub fn new(lost: Vec<u64>) -> Self {
        Self {
            lost,
            survivors: Vec::new(),
            nothing_left: Vec::new(),
            blocked: Vec::new(),
            warnings: Vec::new(),
            dropped: Vec::new(),
            lost_coordinators: Vec::new(),
            recreated: Vec::new(),
        }
    }
}
