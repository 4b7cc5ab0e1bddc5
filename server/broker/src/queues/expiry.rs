//! Counts the unread records that retention or a trim has removed from a queue.
//!
//! The queue passes their offsets only with the count, and both the replicas and the tier keep the
//! records until then. A count that has to wait for the tier therefore delays the later unread
//! records, but no acknowledgement.

use super::Queues;
use super::leader::QueueLeader;
use crate::routing::NotServed;
use server_core::partition::PartitionReadError;
use std::time::Duration;
use tokio::time::sleep;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

impl Queues {
    /// Counts expired records even if the queue has no receiver, so that their space is freed. It
    /// never returns.
    pub(super) async fn keep_counting_expired(&self, leader: &QueueLeader) {
        loop {
            match self.count_expired(leader).await {
                Ok(()) => leader.has_uncounted.notified().await,
                Err(_) => sleep(RETRY_BACKOFF).await,
            }
        }
    }

    /// Adds the trimmed unread records to the queue's total. Fails if that needs the tier and the
    /// tier is unavailable.
    pub(super) async fn count_expired(&self, leader: &QueueLeader) -> Result<(), NotServed> {
        while let Some(offsets) = leader.update(|dispatcher, _| dispatcher.uncounted()) {
            let records = match leader.count_records(&offsets).await {
                Ok(records) => records,
                Err(error @ PartitionReadError::Tier(_)) if !leader.log.has_lost(&offsets) => {
                    return Err(self.router.read_error(&leader.target, error));
                }
                // No retry can read these records, so use the number of offsets as an upper bound.
                Err(_) => offsets.end - offsets.start,
            };
            leader.update(|dispatcher, _| dispatcher.count_expired(&offsets, records));
        }
        Ok(())
    }
}
