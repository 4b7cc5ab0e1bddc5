//! Gathers the state of brokers, disks and replicas from the whole cluster.
//!
//! ```text
//!   Census
//!     ├── status ── the state of every replica, and descriptions of topics
//!     ├── log_ends ── the positions of replicas, with or without a leader
//!     ├── probe ── on-demand liveness probes
//!     ├── differences ── the replicas that are known to differ
//!     ├── snapshots ── the brokers, disks and logs, as input for the planner
//!     ├── capacity ── the limit that open files put on replicas
//!     └── inventory ── all topics with their offsets, for backups and mirrors
//! ```

pub(crate) mod capacity;
mod differences;
mod inventory;
mod log_ends;
pub(crate) mod probe;
mod snapshots;
mod status;

pub(crate) use differences::{
    GetDifferences, GetDistrusted, METADATA_LOG, difference_view, move_obstacle,
};
pub(crate) use log_ends::{GetReplicaEnds, ReplicaEnd, ReplicaLogEnds};
pub(crate) use probe::{Probe, Survey};
pub(crate) use snapshots::{GetDisk, MEASURE_TIMEOUT, default_replication_factor};
pub use status::LedPartition;
pub(crate) use status::{ClusterStatusReports, Diagnoses, in_sync};

use crate::planner::History;
use parking_lot::{Mutex, MutexGuard};
use raft::Group;
use server_broker::cluster::Cluster;
use server_broker::cluster::NodeStartupOptions;
use server_broker::liveness::Liveness;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use std::sync::Arc;
use std::sync::{OnceLock, Weak};
use thread_safe::ThreadSafe;

/// Reports on the cluster's brokers and replicas, from any node.
#[derive(ThreadSafe)]
pub struct Census {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    metadata: Group,
    cluster: Arc<Cluster>,
    liveness: Arc<Liveness>,
    startup: Arc<NodeStartupOptions>,
    /// The maximum number of replicas per broker.
    replicas_max: usize,
    /// The planner's history, recorded while this node is the controller.
    history: Mutex<History>,
    diagnoses: OnceLock<Weak<dyn Diagnoses>>,
}

impl Census {
    pub(crate) fn new(cluster: &Arc<Cluster>, replicas_max: usize) -> Self {
        Self {
            router: Arc::clone(cluster.router()),
            replicas: Arc::clone(cluster.replicas()),
            metadata: cluster.metadata_group().clone(),
            cluster: Arc::clone(cluster),
            liveness: Arc::clone(cluster.liveness()),
            startup: Arc::clone(cluster.startup()),
            replicas_max,
            history: Mutex::default(),
            diagnoses: OnceLock::new(),
        }
    }

    /// Returns the planner's history, which the controller keeps up to date.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }
}
