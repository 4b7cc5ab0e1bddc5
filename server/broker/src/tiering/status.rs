//! Reports the sizes, the lag and the failures of tiered partitions.

use super::Tiering;
use crate::cluster::has_tiered_topic;
use crate::replicas::LocalPartition;
use crate::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::partition::Partition;
use server_core::tier::Object;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use utoipa::ToSchema;

/// How long a report of the whole cluster waits for a broker.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the two tiers of a partition overlap. Both offsets are at least the log start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TierBounds {
    /// The first offset that is read from the disk.
    pub local_start: u64,
    /// The first offset that is not uploaded.
    pub remote_end: u64,
}

/// The tiered storage of one broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TierStatus {
    /// The id of the broker.
    pub node: u64,
    /// Why the broker cannot use the location.
    pub error: Option<String>,
    /// The bytes that it has uploaded since it started.
    pub uploaded_bytes: u64,
    /// The bytes that it has downloaded since it started.
    pub downloaded_bytes: u64,
    /// The number of its requests to the location that have failed.
    pub failed_requests: u64,
    /// The tiered partitions that it leads.
    pub partitions: Vec<PartitionTierStatus>,
}

/// A tiered partition, according to its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionTierStatus {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// The first offset that is read from the disk.
    pub local_start_offset: u64,
    /// The first offset that is not uploaded.
    pub remote_end_offset: u64,
    /// The size of the leader's segments.
    pub local_bytes: u64,
    /// The size of the listed objects.
    pub remote_bytes: u64,
    /// The number of listed objects.
    pub objects: u64,
    /// The size of the sealed segments that wait for their upload.
    pub upload_lag_bytes: u64,
    /// The age of the oldest of these segments.
    pub upload_lag_ms: u64,
    /// Why uploads or evictions fail.
    pub error: Option<String>,
    /// The first offsets whose objects are known to be missing or damaged.
    pub unreadable: Vec<UnreadableOffsets>,
}

/// Offsets that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnreadableOffsets {
    /// The first of them.
    pub first_offset: u64,
    /// The last of them.
    pub last_offset: u64,
    /// The error message, with the path of the object.
    pub reason: String,
}

/// Requests a broker's tiering status.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetTierStatus;

impl Call for GetTierStatus {
    type Reply = TierStatus;
    const KIND: u8 = 151;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

plain_messages!(GetTierStatus, TierStatus);

impl Serve<GetTierStatus> for Tiering {
    async fn serve(
        &self,
        _: &Target,
        _: GetTierStatus,
        _: Instant,
    ) -> Result<TierStatus, NotServed> {
        Ok(self.local_status())
    }
}

impl Tiering {
    /// Returns the status of this broker, without any I/O.
    pub fn local_status(&self) -> TierStatus {
        let image = self.router.image();
        let remote = self.remote();
        let led = if has_tiered_topic(&image) { self.led_partitions() } else { Vec::new() };
        TierStatus {
            node: self.router.id().0,
            error: self.location_error.lock().clone(),
            uploaded_bytes: remote.uploaded_bytes.load(Ordering::Relaxed),
            downloaded_bytes: remote.downloaded_bytes.load(Ordering::Relaxed),
            failed_requests: remote.failed_requests.load(Ordering::Relaxed),
            partitions: led.iter().filter_map(|it| self.partition_status(&image, it)).collect(),
        }
    }

    /// Returns the status of every broker that responds, or nothing if no topic is tiered.
    pub async fn cluster_status(&self) -> Vec<TierStatus> {
        let image = self.router.image();
        if !has_tiered_topic(&image) {
            return Vec::new();
        }
        let deadline = Instant::now() + STATUS_TIMEOUT;
        let node = self.router.node();
        let brokers: Vec<_> = image
            .brokers()
            .map(|broker| broker.id)
            .filter(|id| {
                *id == self.router.id() || (node.reachable(*id).is_ok() && !node.is_silent(*id))
            })
            .collect();
        let queries = brokers.into_iter().map(|broker| async move {
            if broker == self.router.id() {
                return Some(self.local_status());
            }
            self.router
                .call_broker(broker, METADATA_GROUP, GetTierStatus, deadline)
                .await
                .ok()?
                .ok()
        });
        join_all(queries).await.into_iter().flatten().collect()
    }

    /// Returns the bounds of a partition's local replica, or `None` if it is not tiered.
    pub fn bounds(&self, partition: &LocalPartition) -> Option<TierBounds> {
        let replica = self.replicas.local_replica(partition.target().group)?;
        replica.tier().evicted().map(|_| bounds_of(&replica))
    }

    fn partition_status(
        &self,
        image: &Image,
        partition: &Partition,
    ) -> Option<PartitionTierStatus> {
        let group = partition.raft_group();
        let (name, number, topic, _) = image.group(group.id())?;
        let policy = topic.settings.tier_policy()?;
        let tier = partition.tier().snapshot();
        let TierBounds { local_start, remote_end } = bounds_of(partition);
        let (mut sealed, active) = group.log().segment_ends();
        let local_bytes = sealed.iter().chain(&active).map(|it| it.bytes).sum();
        // Segments that the policy keeps back on purpose do not lag. Those behind an open
        // transaction do.
        let is_due = policy.next_object(&tier, &sealed, u64::MAX).is_some();
        sealed.retain(|it| is_due && it.marker.next_offset.get() > remote_end);
        let oldest_ms = sealed.iter().find_map(|it| it.appended_ms);
        let age_ms =
            oldest_ms.and_then(|ms| u64::try_from(self.cluster.now_ms().saturating_sub(ms)).ok());
        let unreadable = partition.unreadable_offsets().into_iter().map(|(offsets, reason)| {
            UnreadableOffsets { first_offset: offsets.start, last_offset: offsets.end - 1, reason }
        });
        Some(PartitionTierStatus {
            topic: name.to_string(),
            partition: number.0,
            local_start_offset: local_start,
            remote_end_offset: remote_end,
            local_bytes,
            remote_bytes: tier.objects.iter().map(Object::bytes).sum(),
            objects: tier.objects.len().try_into().unwrap_or(u64::MAX),
            upload_lag_bytes: sealed.iter().map(|it| it.bytes).sum(),
            upload_lag_ms: age_ms.unwrap_or(0),
            error: partition.tier().upload_error.lock().clone(),
            unreadable: unreadable.collect(),
        })
    }
}

fn bounds_of(partition: &Partition) -> TierBounds {
    let log_start = partition.raft_group().watermark().log_start.get();
    TierBounds {
        local_start: partition.local_start().max(log_start),
        remote_end: partition.tier().snapshot().end.max(log_start),
    }
}
