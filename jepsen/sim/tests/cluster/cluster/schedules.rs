//! A receiver waits for a scheduled job that the queue's leader has inherited.
//!
//! That leader has not cached the job. The receiver's timer must start the read that finds it, and
//! the commit of that read's result must wake the receiver. Time is simulated, so the bound on the
//! delay does not depend on the machine.

use super::{CHANGE_TIMEOUT, Cluster};
use crate::faults::State;
use jepsen::workload::create_queue;
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::{PartitionId, TopicName};
use raft::Acks;
use rand::RngExt;
use server_admin::Broker;
use server_broker::{Produce, Receive};
use std::future::pending;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;

/// When a job is due. A new leader reads the jobs of the next minute at once, so this is later.
const DUE_IN_MS: Range<i64> = 100_000..101_000;
/// A few round trips. A receiver that is not woken looks again only once a second.
const LATE_MS_MAX: i64 = 250;

/// Returns whether the environment replaces the rounds of a run by this drill.
pub fn runs_schedules() -> bool {
    std::env::var_os("SIM_SCHEDULES").is_some()
}

impl Cluster {
    /// Runs the drill on a healthy cluster. `number` makes its queue and its topics unique.
    pub async fn schedule_drill(&mut self, number: u64) {
        let http = self.kafka_client(&format!("schedule-{number}"));
        create_queue(&http).await.unwrap();
        self.settle().await;
        self.coverage.record("inherited-schedule", &[State::Calm.name()]);
        let [name, _] = http.queue_topics();
        let due_ms = now_ms() + self.rng.random_range(DUE_IN_MS);
        schedule(&self.brokers().next().unwrap().1, &name, due_ms).await;

        let partitions = http.describe_queue(http.nodes()[0]).await.unwrap();
        self.replace_leader(partitions[0].leader.try_into().unwrap()).await;

        receive(&self.brokers().next().unwrap().1, &name).await;
        let late_ms = now_ms() - due_ms;
        assert!((0..=LATE_MS_MAX).contains(&late_ms), "the job is {late_ms} ms late");
        self.delete_queue(&http).await;
    }
}

async fn schedule(broker: &Broker, topic: &str, due_ms: i64) {
    let job = Record { timestamp: now_ms(), key: None, value: None, headers: Vec::new() };
    let produce = Produce {
        topic: TopicName::new(topic).unwrap(),
        partition: PartitionId(0),
        batch: RecordBatch::build(&[job.deliver_at(due_ms)], Compression::None),
        acks: Acks::Quorum,
        expected_end: None,
        deadline: Instant::now() + CHANGE_TIMEOUT,
    };
    broker.replicas().produce(produce).await.unwrap();
}

async fn receive(broker: &Broker, name: &str) {
    let queue = broker.queues().get(name).unwrap();
    let wait = Duration::from_millis(2 * DUE_IN_MS.end.unsigned_abs());
    let receive = Receive { records_max: 1, bytes_max: usize::MAX, lock_ms: None, wait };
    let acquired = broker.queues().receive(&queue, receive, pending()).await.unwrap();
    assert_eq!(acquired.len(), 1, "the job is not delivered");
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}
