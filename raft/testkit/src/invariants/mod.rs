//! Raft's safety properties, one per file. A test records a `History` while it injects faults, and
//! checks it at the end.

pub mod acknowledged;
pub mod dense_offsets;
pub mod election_safety;
pub mod log_matching;
pub mod state_machine_safety;
pub mod watermark_order;

use raft::{Group, GroupId, NodeId, Role, Watermark};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// A watermark of a replica in one of its runs.
type WatermarkSample = (GroupId, NodeId, u64, Watermark);

/// The roles and watermarks observed during a test. Clones share the same history.
#[derive(Debug, Clone, Default)]
pub struct History {
    runs: Arc<AtomicU64>,
    roles: Arc<Mutex<Vec<(GroupId, NodeId, Role)>>>,
    watermarks: Arc<Mutex<Vec<WatermarkSample>>>,
}

impl History {
    /// Returns a new id for one run of one replica. A watermark may decrease between runs.
    pub fn new_run(&self) -> u64 {
        self.runs.fetch_add(1, Ordering::Relaxed)
    }

    /// Records that a replica has taken a role.
    pub fn record_role(&self, group: GroupId, node: NodeId, role: Role) {
        self.roles.lock().unwrap().push((group, node, role));
    }

    /// Records the watermark of a replica during the run `run`.
    pub fn record_watermark(&self, group: GroupId, node: NodeId, run: u64, watermark: Watermark) {
        self.watermarks.lock().unwrap().push((group, node, run, watermark));
    }

    /// Discards the watermarks that were already checked, to bound memory in long runs.
    pub fn clear_watermarks(&self) {
        self.watermarks.lock().unwrap().clear();
    }

    /// Returns the recorded roles, in order.
    pub fn roles(&self) -> Vec<(GroupId, NodeId, Role)> {
        self.roles.lock().unwrap().clone()
    }

    /// Returns the recorded watermarks, in order.
    pub fn watermarks(&self) -> Vec<WatermarkSample> {
        self.watermarks.lock().unwrap().clone()
    }
}

/// Checks all invariants on the recorded history and the current logs.
pub fn check(history: &History, replicas: &[Group]) {
    election_safety::check(history);
    watermark_order::check(history);
    log_matching::check(replicas);
    for replica in replicas {
        dense_offsets::check(replica);
    }
}
