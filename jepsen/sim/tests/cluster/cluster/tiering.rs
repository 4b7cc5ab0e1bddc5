//! The tiered mode: injects faults into the bucket, and checks evictions and garbage collection.

use super::{Cluster, TierDrill};
use crate::bucket::{Bucket, BucketFault};
use protocol::TopicName;
use raft::NodeId;
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The environment variable that gives the cluster a bucket, and tiers the topics of every round.
const TIERING_VARIABLE: &str = "SIM_TIERING";
/// The duration of a fault of the bucket, in milliseconds. The longest ones cover two sweeps.
const FAULT_MS: Range<u64> = 200..15_000;
/// How long a healthy cluster may take to upload, evict or sweep.
const TIERING_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns whether the environment selects the tiered mode.
pub fn is_tiered() -> bool {
    std::env::var(TIERING_VARIABLE).is_ok_and(|value| value == "1")
        || !TierDrill::selected().is_empty()
}

impl Cluster {
    pub(super) fn bucket(&self) -> &Bucket {
        self.topology.bucket.as_ref().unwrap()
    }

    /// Accompanies every second fault with one of the bucket, so that shrinking a run removes both.
    pub(super) fn inject_bucket_fault(&mut self, node: NodeId, states: &[&str]) {
        if self.topology.bucket.is_none() || self.rng.random() {
            return;
        }
        let (fault, name) = *BucketFault::ALL.choose(&mut self.rng).unwrap();
        let time = Duration::from_millis(self.rng.random_range(FAULT_MS));
        self.trace.record_node_event(node, format!("bucket: {name} for {time:?}"));
        self.coverage.record(name, states);
        self.bucket().inject(fault, time);
    }

    /// Returns the first offset on the disk of each replica of a partition.
    pub(super) fn disk_starts(&self, topic: &TopicName, partition: u32) -> Vec<u64> {
        let starts = self.processes().filter_map(|(node, process)| {
            let image = process.server.broker().cluster().metadata();
            let placement = &image.topic(topic).unwrap().partitions[partition as usize];
            let start = || process.life.store.log(placement.group).unwrap().first_offset().get();
            placement.replicas.contains(&node).then(start)
        });
        starts.collect()
    }

    /// Waits until every sealed segment is evicted, so that later reads need the bucket. After a
    /// fault of a clock it waits only for the uploads, because a segment whose append time is in
    /// the future is not due.
    pub async fn wait_evicted(&mut self) {
        let is_due = self.clock_shift_ms == 0;
        let deadline = Instant::now() + TIERING_TIMEOUT;
        loop {
            sleep(POLL_INTERVAL).await;
            let statuses = self.brokers().map(|(_, broker)| broker.tiering().local_status());
            let partitions: Vec<_> = statuses.flat_map(|status| status.partitions).collect();
            let pending = partitions.iter().find(|partition| {
                let is_local = partition.local_start_offset < partition.remote_end_offset
                    || partition.unsaved_ms > 0;
                partition.upload_lag_bytes > 0 || (is_due && is_local)
            });
            if pending.is_none() && !partitions.is_empty() {
                for partition in partitions.into_iter().filter(|it| it.objects > 0) {
                    let topic = TopicName::new(&partition.topic).unwrap();
                    let start = self.disk_starts(&topic, partition.partition).into_iter().min();
                    self.evicted.insert((topic, partition.partition), start.unwrap());
                }
                return;
            }
            assert!(Instant::now() < deadline, "sealed segments stay local: {pending:?}");
        }
    }

    /// Waits until the bucket has the number and the size of the objects that the partitions list.
    pub async fn wait_swept(&self) {
        let deadline = Instant::now() + TIERING_TIMEOUT;
        loop {
            let mut partitions = Vec::new();
            for (_, broker) in self.brokers() {
                let status = broker.tiering().local_status();
                // The cluster cannot delete objects that a listing hid from it. It must report them
                // later, and the test then removes them.
                for directory in &status.unknown_topics {
                    self.bucket().remove_if_unlisted(directory);
                }
                partitions.extend(status.partitions);
            }
            let count: u64 = partitions.iter().map(|it| it.objects).sum();
            let bytes: u64 = partitions.iter().map(|it| it.remote_bytes).sum();
            let stored = self.bucket().record_objects();
            if stored.len() as u64 == count
                && stored.iter().map(|object| object.1).sum::<u64>() == bytes
            {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "the bucket has {} objects, and the partitions list {count}\n{partitions:?}\n{stored:?}",
                stored.len()
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that the run has used the bucket and left nothing in it, and returns the figures for
    /// its summary.
    pub async fn finish_tiering(&self) -> [(&'static str, u64); 4] {
        self.wait_swept().await;
        let requests = self.bucket().requests();
        let figures = [
            ("uploads", requests.uploads),
            ("records evicted", self.evicted.values().sum()),
            ("downloads", requests.downloads),
            ("objects deleted", requests.deletions),
        ];
        assert!(figures.iter().all(|(_, count)| *count > 0), "tiering was not tested: {figures:?}");
        figures
    }
}
