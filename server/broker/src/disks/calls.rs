//! The reports with which a broker tells the others that its disk is low.

use crate::routing::{declare_call, plain_messages};
use serde::{Deserialize, Serialize};
use storage::{DiskSpace, DiskState};

/// The disk usage of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsageReport {
    pub state: DiskState,
    pub free: u64,
    pub total: u64,
    /// The number of free inodes, if it is low. It travels in [`ReportScarceInodes`], because
    /// earlier releases reject a longer report.
    #[serde(skip)]
    pub(crate) scarce_inodes: Option<u64>,
}

impl From<DiskSpace> for DiskUsageReport {
    fn from(space: DiskSpace) -> Self {
        let scarce_inodes = space.free_inodes.filter(|_| space.inode_state != DiskState::Ample);
        Self { state: space.state, free: space.free, total: space.total, scarce_inodes }
    }
}

/// Notifies another broker of the caller's disk usage.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReportDiskUsage(pub(crate) DiskUsageReport);

declare_call!(ReportDiskUsage => (), 6, Safe);

/// Notifies another broker that the caller's disk has only this many free inodes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReportScarceInodes(pub u64);

declare_call!(ReportScarceInodes => (), 229, Safe);

plain_messages!(ReportDiskUsage, ReportScarceInodes);
