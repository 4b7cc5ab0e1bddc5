//! Reports the sizes, the lag and the failures of tiered partitions.

use super::Tiering;
use crate::controller::has_tiered_topic;
use serde::{Deserialize, Serialize};
use server_broker::replicas::LocalPartition;
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::partition::Partition;
use server_core::tasks::boxed;
use server_core::tier::DiscardedOffsets;
use server_core::tier::PartitionTierStatus;
use server_core::tier::UnreadableOffsets;
use server_core::tier::{LocationProblem, Object};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long a report of the whole cluster waits for a broker.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the two tiers of a partition overlap. Both offsets are at least the log start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TierBounds {
    /// The first offset that is read from the disk.
    pub local_start: u64,
    /// The first offset that is not uploaded.
    pub remote_end: u64,
}

/// The tiered storage of one broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TierStatus {
    /// The id of the broker.
    pub node: u64,
    /// Why the broker cannot use the location.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub error: Option<LocationProblem>,
    /// The bytes that it has uploaded since it started.
    pub uploaded_bytes: u64,
    /// The bytes that it has downloaded since it started.
    pub downloaded_bytes: u64,
    /// The number of its requests to the location that have failed.
    pub failed_requests: u64,
    /// The tiered partitions that it leads.
    pub partitions: Vec<PartitionTierStatus>,
    /// The number of objects that it has deleted since it started.
    pub deleted_objects: u64,
    /// Their size.
    pub deleted_bytes: u64,
    /// The size of the unused objects that its last sweep has left in the location.
    pub undeleted_bytes: u64,
    /// Why its last sweep has failed.
    pub deletion_error: Option<String>,
    /// The first directories in the location with records that no tiered partition has, and that
    /// were not deleted.
    pub unknown_topics: Vec<String>,
}

impl TierStatus {
    /// Returns whether `error` stops all use of the location, and so explains the other failures.
    pub fn is_unusable(&self) -> bool {
        matches!(self.error, Some(LocationProblem::Unusable(_)))
    }
}

/// Requests a broker's tiering status.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetTierStatus;

declare_call!(GetTierStatus => TierStatus, 153, Safe);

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
        let is_used = has_tiered_topic(&image) || !self.deletions.lock().stored_topics.is_empty();
        let led = if is_used { self.led_partitions() } else { Vec::new() };
        let untiered = led.iter().filter(|it| self.policy_of(it).is_none());
        let stranded = untiered
            .filter_map(|it| self.described(it))
            .filter(|described| described.abandoned > 0);
        let mut unknown_topics: Vec<String> = stranded.map(|it| it.directory).collect();
        let partitions = led.iter().filter_map(|it| self.partition_status(&image, it)).collect();
        let error = {
            let location = self.location.lock();
            let stale = location.ownership.write_failure().filter(|_| has_tiered_topic(&image));
            location.error.clone().map(LocationProblem::Unusable).or(stale)
        };
        let deletions = self.deletions.lock();
        let (of_partitions, of_topics) = (&deletions.of_partitions, &deletions.of_topics);
        unknown_topics.extend_from_slice(&deletions.unknown_topics);
        TierStatus {
            node: self.router.id().0,
            error,
            uploaded_bytes: remote.uploaded_bytes.load(Ordering::Relaxed),
            downloaded_bytes: remote.downloaded_bytes.load(Ordering::Relaxed),
            failed_requests: remote.failed_requests.load(Ordering::Relaxed),
            partitions,
            deleted_objects: deletions.objects,
            deleted_bytes: deletions.bytes,
            undeleted_bytes: of_partitions.bytes + of_topics.bytes,
            deletion_error: of_partitions.error.clone().or_else(|| of_topics.error.clone()),
            unknown_topics,
        }
    }

    /// Returns the name of each partition that this node leads, with the length of its object list.
    pub(crate) fn list_lengths(&self) -> Vec<(String, usize)> {
        let is_needed = has_tiered_topic(&self.router.image());
        let led = if is_needed { self.led_partitions() } else { Vec::new() };
        let length = |partition: Partition| {
            (
                self.router.name_of(partition.raft_group().id()),
                partition.tier().snapshot().objects.len(),
            )
        };
        led.into_iter().map(length).collect()
    }

    /// Returns the status of every broker that responds, or nothing if the cluster has never used a
    /// location.
    #[boxed]
    pub async fn cluster_status(&self) -> Vec<TierStatus> {
        let image = self.router.image();
        if !has_tiered_topic(&image) && image.tier_location().number() == 0 {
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
        let local_bytes = sealed.iter().chain(&active).map(|segment| segment.bytes).sum();
        // Segments that the policy holds back on purpose do not count as lag, but those behind an
        // open transaction do.
        let is_due = policy.next_object(&tier, &sealed, u64::MAX).is_some();
        sealed.retain(|it| is_due && it.marker.next_offset.get() > remote_end);
        let oldest_ms = sealed.iter().find_map(|it| it.appended_ms);
        let described = self.described(partition);
        let newest = described.as_ref().and_then(|it| it.newest.as_ref());
        let watermark = group.watermark();
        let restorable_end = newest.map(|(_, it)| it.tier.end.max(watermark.log_start.get()));
        let unsaved = restorable_end.unwrap_or(remote_end)..watermark.high_watermark.get();
        let discarded = tier.discarded.iter();
        let discarded = discarded
            .map(|it| DiscardedOffsets { first_offset: it.start, last_offset: it.end - 1 });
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
            objects: tier.object_count(),
            upload_lag_bytes: sealed.iter().map(|it| it.bytes).sum(),
            upload_lag_ms: oldest_ms.map_or(0, |ms| self.age_ms(ms)),
            error: partition.tier().upload_error.lock().clone(),
            unreadable: unreadable.collect(),
            restorable_end_offset: restorable_end,
            unsaved_ms: self.oldest_age_ms(partition, unsaved),
            discarded: discarded.collect(),
            abandoned_histories: described.and_then(|it| it.abandoned.try_into().ok()).unwrap_or(0),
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
