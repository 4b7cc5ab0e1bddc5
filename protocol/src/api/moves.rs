//! Reassignments, which move replicas between brokers.

use serde::{Deserialize, Serialize};

/// A planned reassignment of the replicas of a partition or coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedMove {
    /// The name of the partition, such as `orders-3`, or of the consumer group coordinator, such as
    /// `coordinator 2`.
    pub name: String,
    /// The topic of the partition, or null for a coordinator.
    pub topic: Option<String>,
    /// The partition number, or null for a coordinator.
    pub partition: Option<u32>,
    /// The brokers that currently hold the replicas, with the preferred leader first.
    pub from: Vec<u64>,
    /// The brokers that will hold the replicas after the reassignment.
    pub to: Vec<u64>,
}

/// A reassignment that is in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MoveView {
    /// The name of the partition, such as `orders-3`, or of the consumer group coordinator, such as
    /// `coordinator 2`.
    pub name: String,
    /// The topic of the partition, or null for a coordinator.
    pub topic: Option<String>,
    /// The partition number, or null for a coordinator.
    pub partition: Option<u32>,
    /// The brokers that currently hold the replicas, with the preferred leader first.
    pub from: Vec<u64>,
    /// The brokers that will hold the replicas after the reassignment.
    pub to: Vec<u64>,
    /// The cause of the reassignment: `operator`, `balance`, `decommission` or `repair`.
    pub cause: String,
    /// The id of the current leader, if there is one.
    pub leader: Option<u64>,
    /// The approximate number of bytes copied to the new replicas so far.
    pub copied_bytes: u64,
    /// The approximate number of bytes that the new replicas will hold when the copy is complete.
    pub total_bytes: u64,
    /// The conditions that currently block the reassignment, if any.
    pub waits_for: Vec<String>,
}
