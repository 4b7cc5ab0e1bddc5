//! Finds the first record that a committed read from an offset returns, and its time.

use super::Replicas;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use protocol::api::Isolation;
use serde::{Deserialize, Serialize};
use server_core::partition::Partition;
use tokio::time::{Instant, timeout_at};

/// The maximum number of offsets in one call.
pub const OLDEST_STARTS_MAX: usize = 16;

/// A record, and the time from which its age is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedRecord {
    pub offset: u64,
    pub time_ms: i64,
}

/// Requests the first record from each offset on. An offset comes with the previous result, which
/// saves reading that record again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindOldest(Vec<(u64, Option<TimedRecord>)>);

declare_call!(FindOldest => Vec<Option<TimedRecord>>, 212, Safe);

plain_messages!(FindOldest);

impl Replicas {
    /// Returns the first record from each of `starts` on, according to the local replica or else
    /// the leader. A follower learns of a commit late, so it may lack a record that counts as lag.
    /// The result is empty if no replica responds.
    pub async fn find_oldest(
        &self,
        at: &TopicPartition,
        starts: Vec<(u64, Option<TimedRecord>)>,
        deadline: Instant,
    ) -> Vec<Option<TimedRecord>> {
        let Ok(target) = self.router.partition(&at.topic, at.partition) else { return Vec::new() };
        let call = FindOldest(starts);
        let local = self.serve(&target, call.clone(), deadline).await.unwrap_or_default();
        if !local.is_empty() && local.iter().all(Option::is_some) {
            return local;
        }
        Box::pin(self.router.route(self, &target, call, deadline)).await.unwrap_or(local)
    }
}

impl Serve<FindOldest> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: FindOldest,
        deadline: Instant,
    ) -> Result<Vec<Option<TimedRecord>>, NotServed> {
        let (partition, _) = self.partition(target)?;
        let mut found = Vec::new();
        for (start, known) in call.0.into_iter().take(OLDEST_STARTS_MAX) {
            let first = Box::pin(first_record(&partition, start, known));
            let Ok(record) = timeout_at(deadline, first).await else { break };
            found.push(record);
        }
        Ok(found)
    }
}

async fn first_record(
    partition: &Partition,
    start: u64,
    known: Option<TimedRecord>,
) -> Option<TimedRecord> {
    let stable = partition.local_ends();
    // Start at the known record, because no earlier one can have appeared. Search anyway, because
    // it may have been removed.
    let start = known.map_or(start, |known| known.offset).max(stable.ends.log_start);
    let readable = start..stable.last_stable_offset;
    if readable.is_empty() {
        return None;
    }
    let next = partition.skip_records(start, 1, readable, Isolation::Committed).await.ok()?;
    let offset = next.checked_sub(1)?;
    if known.is_some_and(|known| known.offset == offset) {
        return known;
    }
    Some(TimedRecord { offset, time_ms: partition.record_time(offset).await.ok()?? })
}
