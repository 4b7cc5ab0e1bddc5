//! Predicts which records a retention would remove.

use super::Replicas;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use raft::Group;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::partition::Freshness;
use server_core::retention::{Extent, Removals, Retention};
use server_core::tasks::{blocking, boxed};
use server_core::tier::Tier;
use std::time::Duration;
use tokio::time::Instant;

/// Requests the offset below which these limits would remove all records within `horizon`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetExpiryEnd {
    ms: Option<u64>,
    bytes: Option<u64>,
    horizon: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ExpiryEnd(u64);

declare_call!(GetExpiryEnd => ExpiryEnd, 110, Safe);
plain_messages!(GetExpiryEnd, ExpiryEnd);

impl Replicas {
    /// Returns the offset below which `retention` would remove all records within `horizon`.
    #[boxed]
    pub async fn expiry_end(
        &self,
        at: &TopicPartition,
        retention: Retention,
        horizon: Duration,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = GetExpiryEnd { ms: retention.ms, bytes: retention.bytes, horizon };
        Ok(Box::pin(self.router.route(self, &target, call, deadline)).await?.0)
    }

    /// Returns the log start of a local replica after the next removal by `retention`, and the time
    /// of that removal.
    #[boxed]
    pub async fn next_removal(&self, group: &Group, retention: Retention) -> Option<(u64, i64)> {
        let tier = self.local_replica(group.id())?.tier().snapshot();
        removals_of(group, &tier, retention).await.ok()?.first()
    }
}

impl Serve<GetExpiryEnd> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        GetExpiryEnd { ms, bytes, horizon }: GetExpiryEnd,
        deadline: Instant,
    ) -> Result<ExpiryEnd, NotServed> {
        let (partition, _) = self.partition(target)?;
        let confirmed = partition.stable_ends(Freshness::Leader, deadline).await;
        confirmed.map_err(|error| self.router.read_error(target, error))?;
        let tier = partition.tier().snapshot();
        let horizon_ms = i64::try_from(horizon.as_millis()).unwrap_or(i64::MAX);
        let time_ms = self.now_ms().saturating_add(horizon_ms);
        let end = with_extent(partition.raft_group(), &tier, |log| {
            let segments = log.sealed.iter().chain(&log.active);
            let sizes = segments.map(|end| (end.marker.next_offset.get(), end.bytes));
            let by_size = bytes.map_or(0, |limit| excess_end(sizes, limit));
            Retention { ms, bytes }.removals(log).end_before(time_ms).max(by_size)
        });
        Ok(ExpiryEnd(end.await?))
    }
}

/// Returns the end of the newest segment that has records older than the last `limit` bytes of a
/// log. Those records survive only because retention removes whole segments, so later writes or a
/// smaller segment size can remove them. Each item of `segments` is an end offset and a size.
fn excess_end(segments: impl DoubleEndedIterator<Item = (u64, u64)>, limit: u64) -> u64 {
    let mut total = 0;
    let excess = segments.rev().find(|(_, bytes)| {
        total += bytes;
        total > limit
    });
    excess.map_or(0, |(end, _)| end)
}

/// Returns when `retention` removes the records of a replica, including the evicted ones.
pub(crate) async fn removals_of(
    replica: &Group,
    tier: &Tier,
    retention: Retention,
) -> Result<Removals, Error> {
    with_extent(replica, tier, |log| retention.removals(log)).await
}

async fn with_extent<T>(
    replica: &Group,
    tier: &Tier,
    read: impl FnOnce(Extent<'_>) -> T,
) -> Result<T, Error> {
    let watermark = replica.watermark();
    let log = replica.log().clone();
    let local_start = log.first_offset().get();
    let ends = blocking(move || log.record_ends()).await;
    let failed = |reason: &dyn std::fmt::Display| {
        Error::new(ErrorKind::PartitionBroken, format!("{}: {reason}", replica.name()))
    };
    let (sealed, active) = ends.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    let (sealed, active) = tier.extent_with(local_start, &sealed, active);
    let (log_start, high_watermark) = (watermark.log_start, watermark.high_watermark);
    Ok(read(Extent { sealed: &sealed, active, log_start, high_watermark }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_limit_endangers_every_segment_that_it_does_not_cover() {
        for (limit, end) in [(0, 20), (99, 20), (100, 10), (199, 10), (200, 0)] {
            assert_eq!(excess_end([(10, 100), (20, 100)].into_iter(), limit), end, "{limit}");
        }
    }
}
