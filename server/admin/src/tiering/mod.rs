//! Keeps the [tiers](server_core::tier) of the partitions that this node leads. A produce never
//! waits for any of it.
//!
//! ```text
//!   location        checks that this node reaches the cluster's bucket
//!   ownership       proves that no copy of the cluster uses it
//!   fingerprint     detects a copy that starts while its original is stopped
//!   sealing         seals the segments that no append seals in time
//!   leader          begins and ends tiering, uploads records and evicts them
//!   manifests       describes each partition in the bucket
//!   moments         stores the ends at which a restore has whole transactions
//!   sweep           deletes the objects that a partition has dropped, and finds missing ones
//!   deleted_topics  deletes the objects of deleted topics
//!   status          reports sizes, lag and failures
//!   sources         lists the objects from which a stopped replica can be healed
//!   discard         gives up records that are lost
//!   recovery        finds the records that the bucket has beyond those of a survivor
//!   error           the failures that stall a partition
//! ```

mod deleted_topics;
mod discard;
mod error;
mod fingerprint;
mod leader;
mod location;
mod manifests;
mod moments;
mod ownership;
mod recovery;
mod sealing;
mod status;
mod sweep;

pub(crate) use discard::{DiscardOffsets, ForceDiscard};
pub(crate) use fingerprint::CheckFingerprint;
pub use fingerprint::NodeFingerprint;
pub(crate) use location::CheckLocation;
pub(crate) use ownership::ChangeLocation;
pub use recovery::StoredPartition;
pub(crate) use status::GetTierStatus;
pub use status::{TierBounds, TierStatus};

use crate::census::Census;
use crate::controller::Controller;
use crate::controller::has_tiered_topic;
use location::LocationState;
use manifests::Described;
use parking_lot::Mutex;
use raft::GroupId;
use server_broker::cluster::Cluster;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_broker::transactions::Transactions;
use server_core::config::{Config, LiveConfig};
use server_core::partition::Partition;
use server_core::tier::{OBJECT_BYTES_MAX, ObjectStore, RemoteTier};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use sweep::Deletions;
use thread_safe::ThreadSafe;
use tokio::sync::{Notify, Semaphore};

const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Returns the interval at which the location and the partitions are checked.
fn check_interval(config: &Config) -> Duration {
    config.retention_check.min(CHECK_INTERVAL_MAX)
}

/// The tiered storage of a broker.
#[derive(ThreadSafe)]
pub struct Tiering {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    census: Arc<Census>,
    controller: Arc<Controller>,
    live: LiveConfig,
    /// One for each object that fits into the memory for uploads. Each is built as a whole.
    upload_permits: Semaphore,
    uploads_max: usize,
    object_bytes_max: u64,
    has_new_store: Notify,
    location: Mutex<LocationState>,
    /// Keeps an older row of the fingerprint from replacing a newer one.
    fingerprint_lock: tokio::sync::Mutex<()>,
    /// The newest manifest of each partition that this node leads.
    manifests: Mutex<BTreeMap<GroupId, Described>>,
    /// When this node first saw records in each segment that is not uploaded, by its first offset.
    segment_times: Mutex<BTreeMap<GroupId, BTreeMap<u64, i64>>>,
    deletions: Mutex<Deletions>,
}

impl Tiering {
    pub(crate) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        census: Arc<Census>,
        controller: Arc<Controller>,
        live: LiveConfig,
    ) -> Self {
        let memory = u64::try_from(replicas.node_memory().budgets.tier_uploads).unwrap_or(u64::MAX);
        let object_bytes_max = OBJECT_BYTES_MAX.min(memory);
        let uploads_max = usize::try_from(memory / object_bytes_max).unwrap_or(1);
        Self {
            router,
            replicas,
            cluster,
            census,
            controller,
            live,
            upload_permits: Semaphore::new(uploads_max),
            uploads_max,
            object_bytes_max,
            has_new_store: Notify::new(),
            location: Mutex::default(),
            fingerprint_lock: tokio::sync::Mutex::new(()),
            manifests: Mutex::default(),
            segment_times: Mutex::default(),
            deletions: Mutex::default(),
        }
    }

    /// Runs for the lifetime of the broker.
    pub(crate) async fn run(self: Arc<Self>, transactions: &Transactions) {
        // Without a location, a tier that was disabled must still be ended.
        while !self.has_store()
            && !has_tiered_topic(&self.router.image())
            && self.led_partitions().is_empty()
        {
            tokio::select! {
                () = self.has_new_store.notified() => {}
                () = self.live.pause(check_interval) => {}
            }
        }
        tokio::join!(
            Box::pin(self.watch_location()),
            Box::pin(self.watch_peers()),
            Box::pin(self.settle_fingerprint()),
            Box::pin(self.keep_sealing()),
            Box::pin(self.maintain_all()),
            Box::pin(self.keep_storing_moments(transactions)),
            Box::pin(self.keep_sweeping()),
            Box::pin(self.keep_removing_topics())
        );
    }

    /// Sets the location of the tier. Only the first call has an effect.
    pub fn set_store(&self, store: Arc<dyn ObjectStore>) {
        self.remote().set_store(store);
        self.has_new_store.notify_one();
    }

    /// Returns whether this node has a location.
    pub fn has_store(&self) -> bool {
        self.remote().has_store()
    }

    pub(crate) fn memory(&self) -> Vec<MemoryPart> {
        if !self.has_store() {
            return Vec::new();
        }
        let object_bytes = usize::try_from(self.object_bytes_max).unwrap_or(0);
        let uploads = self.uploads_max - self.upload_permits.available_permits();
        let uploads = MemoryPart::new(
            "tier_uploads",
            uploads * object_bytes,
            self.uploads_max * object_bytes,
        );
        self.remote().memory().into_iter().chain([uploads]).collect()
    }

    fn remote(&self) -> &Arc<RemoteTier> {
        self.replicas.remote_tier()
    }

    /// Returns the partitions that this node leads, and that are or once were tiered.
    fn led_partitions(&self) -> Vec<Partition> {
        let image = self.router.image();
        let mut partitions = self.replicas.open_partitions();
        let stored = self.deletions.lock().stored_topics.clone();
        partitions.retain(|partition| {
            let Some((_, _, topic, _)) = image.group(partition.raft_group().id()) else {
                return false;
            };
            let was_tiered = partition.tier().snapshot().revision > 0 || stored.contains(&topic.id);
            (topic.settings.is_tiered() || was_tiered) && partition.is_leader()
        });
        partitions
    }
}
