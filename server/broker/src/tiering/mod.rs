//! Keeps the [tiers](server_core::tier) of the partitions that this node leads. A produce never
//! waits for any of it.
//!
//! ```text
//!   location  checks that this node reaches the cluster's bucket
//!   leader    begins and ends tiering, uploads records and evicts them
//!   sweep     deletes the objects that nothing lists, and finds missing ones
//!   status    reports sizes, lag and failures
//!   discard   gives up records that are lost
//!   error     the failures that stall a partition
//! ```

mod discard;
mod error;
mod leader;
mod location;
mod status;
mod sweep;

pub(crate) use discard::DiscardOffsets;
pub(crate) use status::GetTierStatus;
pub use status::{PartitionTierStatus, TierBounds, TierStatus, UnreadableOffsets};

use crate::cluster::Cluster;
use crate::replicas::Replicas;
use crate::routing::Router;
use parking_lot::Mutex;
use server_core::config::{Config, LiveConfig};
use server_core::partition::Partition;
use server_core::tier::{OBJECT_BYTES_MAX, ObjectStore, RemoteTier};
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use tokio::sync::Semaphore;

/// The maximum number of objects that are built and uploaded at a time. Each is in memory as a
/// whole.
const UPLOADS_MAX: usize = 2;

const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Returns the interval at which the location and the partitions are checked.
fn check_interval(config: &Config) -> Duration {
    config.retention_check.min(CHECK_INTERVAL_MAX)
}

/// The tiered storage of a broker.
pub struct Tiering {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    live: LiveConfig,
    upload_permits: Semaphore,
    /// Why this node could not use the location when it last checked.
    location_error: Mutex<Option<String>>,
}

impl Tiering {
    pub(crate) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        live: LiveConfig,
    ) -> Self {
        let upload_permits = Semaphore::new(UPLOADS_MAX);
        Self { router, replicas, cluster, live, upload_permits, location_error: Mutex::default() }
    }

    /// Sets the location of the tier. Only the first call has an effect.
    pub fn set_store(&self, store: Arc<dyn ObjectStore>) {
        self.remote().set_store(store);
    }

    /// Returns whether this node has a location.
    pub fn has_store(&self) -> bool {
        self.remote().has_store()
    }

    pub(crate) fn memory(&self) -> Vec<MemoryPart> {
        if !self.has_store() {
            return Vec::new();
        }
        let object_bytes = usize::try_from(OBJECT_BYTES_MAX).unwrap_or(0);
        let uploads = UPLOADS_MAX - self.upload_permits.available_permits();
        let uploads =
            MemoryPart::new("tier_uploads", uploads * object_bytes, UPLOADS_MAX * object_bytes);
        self.remote().memory().into_iter().chain([uploads]).collect()
    }

    fn remote(&self) -> &Arc<RemoteTier> {
        self.replicas.remote_tier()
    }

    /// Returns the partitions that this node leads, and that are or once were tiered.
    fn led_partitions(&self) -> Vec<Partition> {
        let image = self.router.image();
        let mut partitions = self.replicas.open_partitions();
        partitions.retain(|partition| {
            let Some((_, _, topic, _)) = image.group(partition.raft_group().id()) else {
                return false;
            };
            (topic.settings.is_tiered() || partition.tier().snapshot().revision > 0)
                && partition.is_leader()
        });
        partitions
    }
}
