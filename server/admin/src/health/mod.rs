//! Judges the state of this node and of its cluster.
//!
//! ```text
//!   Health
//!     ├── restart ── the startup and shutdown checks of a rolling restart
//!     ├── safety ── the safe-to-stop check
//!     └── report ── the health report
//!           ├── blocked ── partitions that an old open transaction blocks
//!           ├── certificates ── the TLS files of every broker, and the checks before a reload
//!           ├── mismatches ── settings that must agree between brokers, but do not
//!           └── redundancy ── warnings about placements, and predictions of failures
//! ```

mod blocked;
mod certificates;
mod mismatches;
mod redundancy;
mod report;
mod restart;
mod safety;

pub use blocked::BLOCKING_AGE_MS;
pub(crate) use blocked::GetBlockers;
pub(crate) use certificates::{CheckTlsFiles, GetCertificates};
pub(crate) use mismatches::GetSharedSettings;
pub(crate) use redundancy::GetObstacles;

use crate::census::Census;
use crate::controller::Controller;
use raft::Group;
use server_broker::cluster::Cluster;
use server_broker::liveness::Liveness;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_broker::standing::Standing;
use server_core::security::Tls;
use std::sync::Arc;
use std::sync::OnceLock;
use thread_safe::ThreadSafe;
use tokio::sync::Semaphore;

/// The health of this node and of its cluster.
#[derive(ThreadSafe)]
pub struct Health {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    metadata: Group,
    cluster: Arc<Cluster>,
    liveness: Arc<Liveness>,
    standing: Arc<Standing>,
    census: Arc<Census>,
    controller: Arc<Controller>,
    /// Whether the replicas on this node have caught up with their leaders since it started.
    replica_catch_up: restart::CatchUp,
    /// Allows one prediction at a time, because each measures every log.
    prediction_lock: Semaphore,
    /// The TLS files of a secured node.
    tls: OnceLock<Arc<Tls>>,
}

impl Health {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        census: &Arc<Census>,
        controller: &Arc<Controller>,
    ) -> Self {
        Self {
            router: Arc::clone(cluster.router()),
            replicas: Arc::clone(cluster.replicas()),
            metadata: cluster.metadata_group().clone(),
            cluster: Arc::clone(cluster),
            liveness: Arc::clone(cluster.liveness()),
            standing: Arc::clone(cluster.standing()),
            census: Arc::clone(census),
            controller: Arc::clone(controller),
            replica_catch_up: restart::CatchUp::new(),
            prediction_lock: Semaphore::new(1),
            tls: OnceLock::new(),
        }
    }
}
