//! Counts the records of any partition, and converts a number of records into an offset.

use super::{READ_TIMEOUT, Replicas};
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use protocol::api::Isolation;
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::partition::{Freshness, Partition, StableEnds};
use server_core::tasks::boxed;
use tokio::time::Instant;

/// Counts the records that a committed read from each of `starts` would return now.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CountRecords {
    starts: Vec<u64>,
    /// Whether only the leader may respond. Any other replica may be slightly behind, but does not
    /// wake an idle group.
    needs_leader: bool,
}

/// The offsets of a partition, and the number of records from each requested offset on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Counted {
    pub log_start: u64,
    pub high_watermark: u64,
    pub records: Vec<u64>,
}

/// Finds the offset that is a number of records after or before another, within the readable log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SkipRecords {
    from: u64,
    records: i64,
    isolation: Isolation,
}

/// The offset that [`SkipRecords`] has found.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Skipped(u64);

declare_call!(CountRecords => Counted, 13, Safe);

declare_call!(SkipRecords => Skipped, 14, Safe);

plain_messages!(CountRecords, Counted, SkipRecords, Skipped);

impl Replicas {
    /// Returns the number of records that a committed read from `start` would return, according to
    /// the leader.
    #[boxed]
    pub async fn count_from(&self, at: &TopicPartition, start: u64) -> Result<Counted, Error> {
        self.count_from_each(at, vec![start]).await
    }

    /// Like [`Self::count_from`], for each of `starts`.
    pub async fn count_from_each(
        &self,
        at: &TopicPartition,
        starts: Vec<u64>,
    ) -> Result<Counted, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = CountRecords { starts, needs_leader: true };
        Box::pin(self.router.route(self, &target, call, Instant::now() + READ_TIMEOUT)).await
    }

    /// Returns the number of records from each of `starts` on, according to the local replica or
    /// else any other.
    pub async fn sample_counts(
        &self,
        at: &TopicPartition,
        starts: Vec<u64>,
        deadline: Instant,
    ) -> Option<Vec<u64>> {
        let target = self.router.partition(&at.topic, at.partition).ok()?;
        let call = CountRecords { starts, needs_leader: false };
        let counted = match self.serve(&target, call.clone(), deadline).await {
            Ok(counted) => counted,
            Err(_) => Box::pin(self.router.route(self, &target, call, deadline)).await.ok()?,
        };
        Some(counted.records)
    }

    /// Returns the offset that is `records` records after `from`, or before it if that number is
    /// negative. Both `from` and the result are moved into the readable log.
    pub(crate) async fn skip_records(
        &self,
        at: &TopicPartition,
        from: u64,
        records: i64,
        isolation: Isolation,
    ) -> Result<u64, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = SkipRecords { from, records, isolation };
        let deadline = Instant::now() + READ_TIMEOUT;
        Ok(Box::pin(self.router.route(self, &target, call, deadline)).await?.0)
    }

    /// Returns the offset of the first of a partition's last `count` records, or its log start if
    /// it has fewer.
    #[boxed]
    pub async fn offset_of_last(
        &self,
        at: &TopicPartition,
        count: u64,
        isolation: Isolation,
    ) -> Result<u64, Error> {
        let back = i64::try_from(count).map_or(i64::MIN, |count| -count);
        self.skip_records(at, u64::MAX, back, isolation).await
    }

    /// Returns the open replicas of partitions on this node.
    pub fn open_partitions(&self) -> Vec<Partition> {
        self.router.node().groups().into_iter().filter_map(|it| self.partition_of(it)).collect()
    }
}

impl Serve<CountRecords> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: CountRecords,
        deadline: Instant,
    ) -> Result<Counted, NotServed> {
        let (partition, _) = self.partition(target)?;
        let to_error = |error| self.router.read_error(target, error);
        let StableEnds { ends, last_stable_offset } = if call.needs_leader {
            partition.stable_ends(Freshness::Leader, deadline).await.map_err(to_error)?
        } else {
            partition.local_ends()
        };
        // Records that were deleted before they were read are not counted.
        let ranges = call.starts.iter().map(|start| ends.log_start.max(*start)..last_stable_offset);
        let records = match partition.count_records(ranges.collect()).await {
            Ok(records) => records,
            // A purge removed records during the count. Make the caller retry with the new log
            // start.
            Err(_) if partition.local_ends().ends.log_start > ends.log_start => {
                return Err(NotServed::no_leader());
            }
            Err(error) => return Err(to_error(error)),
        };
        Ok(Counted { log_start: ends.log_start, high_watermark: ends.high_watermark, records })
    }
}

impl Serve<SkipRecords> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: SkipRecords,
        deadline: Instant,
    ) -> Result<Skipped, NotServed> {
        let SkipRecords { from, records, isolation } = call;
        let (partition, _) = self.partition(target)?;
        let to_error = |error| self.router.read_error(target, error);
        let stable =
            partition.stable_ends(Freshness::Linearizable, deadline).await.map_err(to_error)?;
        let readable = stable.ends.log_start..stable.end(isolation);
        let offset = partition.skip_records(from, records, readable, isolation).await;
        offset.map(Skipped).map_err(to_error)
    }
}
