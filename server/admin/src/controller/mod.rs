//! The controller: the leader of the metadata group.
//!
//! ```text
//!   Controller
//!     ├── changes ── plans and proposes the changes that brokers request
//!     │     ├── topic_plans ── new topics and partitions
//!     │     ├── single_replicas ── the requests that keep a topic from growing with the cluster
//!     │     └── tier_probe ── checks that all brokers use the same location for tiered storage
//!     ├── automatic_moves ── runs the planner, and starts its moves
//!     ├── holds ── records the running time of the cluster, and the holds of mirrors
//!     ├── name_release ── frees the names of deleted topics
//!     └── recreation ── empty coordinators in place of lost ones
//! ```

mod automatic_moves;
mod changes;
mod holds;
mod name_release;
mod recreation;
mod single_replicas;
mod tier_probe;
mod topic_plans;

pub(crate) use automatic_moves::run_planner;
pub(crate) use holds::ChangeHolds;
pub(crate) use name_release::ConfirmDeletions;
pub(crate) use recreation::RecreateCoordinators;
pub(crate) use tier_probe::{ReadProbe, has_tiered_topic, marker_path};

use crate::census::Census;
use parking_lot::Mutex;
use raft::Group;
use server_broker::cluster::Cluster;
use server_broker::cluster::NodeStartupOptions;
use server_broker::liveness::Liveness;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use std::sync::Arc;
use thread_safe::ThreadSafe;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Decides the changes of the metadata while this node leads its group.
#[derive(ThreadSafe)]
pub(crate) struct Controller {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    metadata: Group,
    cluster: Arc<Cluster>,
    liveness: Arc<Liveness>,
    census: Arc<Census>,
    startup: Arc<NodeStartupOptions>,
    /// The number of consumer group coordinators to create.
    coordinators: u32,
    /// Held while a change is planned and proposed.
    change_lock: Semaphore,
    /// The start of the current interval between balance checks.
    balanced_at: Mutex<Instant>,
    /// The obstacles of the last plan.
    obstacles: Mutex<Vec<String>>,
}

impl Controller {
    pub(crate) fn new(cluster: &Arc<Cluster>, census: &Arc<Census>, coordinators: u32) -> Self {
        Self {
            router: Arc::clone(cluster.router()),
            replicas: Arc::clone(cluster.replicas()),
            metadata: cluster.metadata_group().clone(),
            cluster: Arc::clone(cluster),
            liveness: Arc::clone(cluster.liveness()),
            census: Arc::clone(census),
            startup: Arc::clone(cluster.startup()),
            coordinators,
            change_lock: Semaphore::new(1),
            balanced_at: Mutex::new(Instant::now()),
            obstacles: Mutex::default(),
        }
    }
}
