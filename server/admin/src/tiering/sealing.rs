//! Seals the active segment of a tiered partition once it is old enough, because only sealed
//! segments are uploaded and an idle partition has no append that seals one.
//!
//! Every replica seals its own, so that it can delete the segment after the eviction.

use super::{Tiering, check_interval};
use server_core::maps::CollectMap;
use server_core::partition::Partition;
use std::ops::Range;

impl Tiering {
    pub(super) async fn keep_sealing(&self) {
        loop {
            self.live.pause(check_interval).await;
            let mut partitions = self.replicas.open_partitions();
            partitions.retain(|partition| partition.tier().evicted().is_some());
            let mut previous = self.segment_times.lock().clone();
            let times = partitions.iter().map(|partition| {
                let group = partition.raft_group().id();
                (group, previous.remove(&group).unwrap_or_default())
            });
            *self.segment_times.lock() = times.collect_map();
            for partition in partitions.into_iter().filter(|it| self.is_due_for_sealing(it)) {
                // Ignore an error, because a failed log stops its replica, which reports the cause.
                drop(partition.raft_group().seal().await);
            }
        }
    }

    /// Also records when the active segment was first seen with records, because a segment keeps
    /// only the time of its last append.
    fn is_due_for_sealing(&self, partition: &Partition) -> bool {
        let Some(policy) = self.policy_of(partition) else { return false };
        let log = partition.raft_group().log();
        let (sealed, active) = log.segment_ends();
        let first = sealed.last().map_or(log.first_offset(), |it| it.marker.next_offset);
        let Some(active) = active.filter(|it| it.marker.next_offset > first) else { return false };
        let last_ms = active.appended_ms.unwrap_or_else(|| self.cluster.liveness().now_ms());
        let uploaded_end = partition.tier().snapshot().end;
        let mut times = self.segment_times.lock();
        let times = times.entry(partition.raft_group().id()).or_default();
        let first_ms = *times.entry(first.get()).or_insert(last_ms);
        while times.keys().nth(1).is_some_and(|next| *next <= uploaded_end) {
            times.pop_first();
        }
        policy.is_due_for_sealing(self.age_ms(first_ms), self.age_ms(last_ms))
    }

    /// Returns the age of the oldest local record among `offsets`, to within one check.
    pub(super) fn oldest_age_ms(&self, partition: &Partition, offsets: Range<u64>) -> u64 {
        let log = partition.raft_group().log();
        let (sealed, active) = log.segment_ends();
        let mut first = log.first_offset().get();
        for segment in sealed.iter().chain(&active).filter(|_| !offsets.is_empty()) {
            if segment.marker.next_offset.get() > offsets.start {
                let times = self.segment_times.lock();
                let seen = times.get(&partition.raft_group().id()).and_then(|it| it.get(&first));
                return seen.copied().or(segment.appended_ms).map_or(0, |ms| self.age_ms(ms));
            }
            first = segment.marker.next_offset.get();
        }
        0
    }

    pub(super) fn age_ms(&self, time_ms: i64) -> u64 {
        u64::try_from(self.cluster.liveness().now_ms().saturating_sub(time_ms)).unwrap_or(0)
    }
}
