//! The status call of feature level 5, whose encoding has no room for further fields.

use crate::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
use crate::tiering::{PartitionTierStatus, TierStatus, Tiering, UnreadableOffsets};
use serde::{Deserialize, Serialize};
use server_core::tier::LocationProblem;
use tokio::time::Instant;

/// Requests the fields of the status that feature level 5 has.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetLevel5TierStatus;

/// The fields of [`TierStatus`] up to its partitions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Level5TierStatus(u64, Option<LocationProblem>, [u64; 3], Vec<Level5Partition>);

/// The fields of [`PartitionTierStatus`] up to its unreadable offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Level5Partition(String, u32, [u64; 7], Option<String>, Vec<UnreadableOffsets>);

impl Call for GetLevel5TierStatus {
    type Reply = Level5TierStatus;
    const KIND: u8 = 151;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

plain_messages!(GetLevel5TierStatus, Level5TierStatus);

impl Serve<GetLevel5TierStatus> for Tiering {
    async fn serve(
        &self,
        _: &Target,
        _: GetLevel5TierStatus,
        _: Instant,
    ) -> Result<Level5TierStatus, NotServed> {
        let status = self.local_status();
        let partitions = status.partitions.into_iter().map(|it| {
            let figures = [
                it.local_start_offset,
                it.remote_end_offset,
                it.local_bytes,
                it.remote_bytes,
                it.objects,
                it.upload_lag_bytes,
                it.upload_lag_ms,
            ];
            Level5Partition(it.topic, it.partition, figures, it.error, it.unreadable)
        });
        let counters = [status.uploaded_bytes, status.downloaded_bytes, status.failed_requests];
        Ok(Level5TierStatus(status.node, status.error, counters, partitions.collect()))
    }
}

impl From<Level5TierStatus> for TierStatus {
    fn from(Level5TierStatus(node, error, counters, partitions): Level5TierStatus) -> Self {
        let [uploaded_bytes, downloaded_bytes, failed_requests] = counters;
        let partitions = partitions.into_iter().map(|it| {
            let Level5Partition(topic, partition, figures, error, unreadable) = it;
            let [local_start, remote_end, local_bytes, remote_bytes, objects, lag_bytes, lag_ms] =
                figures;
            PartitionTierStatus {
                topic,
                partition,
                local_start_offset: local_start,
                remote_end_offset: remote_end,
                local_bytes,
                remote_bytes,
                objects,
                upload_lag_bytes: lag_bytes,
                upload_lag_ms: lag_ms,
                error,
                unreadable,
                ..PartitionTierStatus::default()
            }
        });
        let partitions = partitions.collect();
        Self {
            node,
            error,
            uploaded_bytes,
            downloaded_bytes,
            failed_requests,
            partitions,
            ..Self::default()
        }
    }
}
