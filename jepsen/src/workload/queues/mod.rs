//! The clients of the `queues` workload.
//!
//! ```text
//!   producers ─► topic ─► queue ─► workers, share consumers, holders and a redriver
//!                           └────► dead-letter topic, which a blocker closes from time to time
//! ```
//!
//! Producers schedule some jobs at random times, and cancel some of those.
//!
//! A receive takes a short lock, because its response may be lost. Long locks come only from
//! extensions, whose receipts are known, so the final phase can release them.

mod client;
mod final_state;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub use self::client::QueueClient;
pub use final_state::{create_queue, drain_queue};

use self::client::wall_ms;
use super::pace::{OperationSchedule, seeded_rng};
use crate::client::{Client, ShareConsumer};
use crate::history::queue::{Action, Delivery, PARTITIONS};
use crate::recorder::Recorder;

/// The time between the operations of a worker.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time between the appends of a producer, at which the workers just keep up.
const PRODUCER_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of records in an append or a receive.
const RECORDS_MAX: usize = 4;
/// The maximum time for which a client stalls, holds its records, or lets dead letters pass.
const PAUSE_MS_MAX: u64 = 4000;
/// How long the dead-letter topic rejects writes.
const BLOCK_TIME: Duration = Duration::from_millis(700);
/// How far ahead a job is scheduled, in milliseconds.
const SCHEDULE_MS: Range<i64> = 0..5000;
/// The only partition that is trimmed, and that has no redrives. In the others, no lost record can
/// pass for an expired one.
const TRIMMED_PARTITION: u32 = PARTITIONS - 1;
/// One job in this many fails in every delivery.
const POISON_PERIOD: u64 = 17;
/// The first random stream of these clients, which is beyond those of all other clients.
const RNG_STREAM_FIRST: u64 = 1 << 41;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Producer,
    Worker,
    /// A worker that uses the Kafka protocol.
    ShareConsumer,
    /// Finishes records, and redrives them after a while.
    Redriver,
    /// Extends its locks, and releases the records after a while.
    Holder,
    /// Makes the dead-letter topic reject writes for a while.
    Blocker,
}

/// The number of clients in each role.
const CLIENTS: [(Role, usize); 6] = [
    (Role::Producer, 2),
    (Role::Worker, 5),
    (Role::Holder, 2),
    (Role::Blocker, 1),
    (Role::ShareConsumer, 2),
    (Role::Redriver, 1),
];

/// The task of one client.
struct ClientTask {
    client: QueueClient,
    rng: ChaCha8Rng,
    pace: OperationSchedule,
    /// The number of the next job of any producer.
    jobs: Arc<AtomicU64>,
    /// Present only in the role [`Role::ShareConsumer`].
    consumer: Option<ShareConsumer>,
}

/// Starts the clients in `tasks`.
pub(super) fn start(
    seed: u64,
    http: &Client,
    kafka: &Client,
    source: Option<IpAddr>,
    recorder: &Arc<Recorder>,
    tasks: &mut JoinSet<()>,
    stop: &watch::Sender<bool>,
) -> io::Result<()> {
    let jobs = Arc::new(AtomicU64::new(1));
    let roles = CLIENTS.into_iter().flat_map(|(role, count)| std::iter::repeat_n(role, count));
    for (id, role) in (1..).zip(roles) {
        let template = if role == Role::ShareConsumer { kafka } else { http };
        let http = template.with_new_connections(source)?;
        let interval = if role == Role::Producer { PRODUCER_INTERVAL } else { INTERVAL };
        let task = ClientTask {
            consumer: http.share_consumer(format!("member-{id}")),
            client: QueueClient { id, http, recorder: Arc::clone(recorder) },
            rng: seeded_rng(seed, RNG_STREAM_FIRST + u64::from(id)),
            pace: OperationSchedule { interval, next: Instant::now(), stop: stop.subscribe() },
            jobs: Arc::clone(&jobs),
        };
        tasks.spawn(task.run(role));
    }
    Ok(())
}

impl ClientTask {
    async fn run(mut self, role: Role) {
        while self.pace.next().await {
            let node = self.node();
            match role {
                Role::Producer => Box::pin(self.produce(node)).await,
                Role::Worker => Box::pin(self.work(node)).await,
                Role::ShareConsumer => Box::pin(self.consume(node)).await,
                Role::Redriver => Box::pin(self.redrive(node)).await,
                Role::Holder => Box::pin(self.hold(node)).await,
                Role::Blocker => Box::pin(self.block(node)).await,
            }
        }
        let node = self.node();
        if let Some(consumer) = &mut self.consumer {
            Box::pin(consumer.leave(node)).await;
        }
    }

    fn node(&mut self) -> u8 {
        self.client.http.nodes().choose(&mut self.rng).copied().unwrap_or(1)
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.rng.random_range(0..PAUSE_MS_MAX))).await;
    }

    async fn produce(&mut self, node: u8) {
        let partition = self.rng.random_range(0..PARTITIONS);
        let count = self.rng.random_range(1..=RECORDS_MAX);
        let jobs: Vec<u64> =
            (0..count).map(|_| self.jobs.fetch_add(1, Ordering::Relaxed)).collect();
        let mut due_ms = BTreeMap::new();
        for job in &jobs {
            if self.rng.random_ratio(1, 6) {
                due_ms.insert(*job, wall_ms() + self.rng.random_range(SCHEDULE_MS));
            }
        }
        let places = self.client.produce_scheduled(node, partition, &jobs, &due_ms).await;
        for (job, at) in jobs.iter().zip(&places) {
            if due_ms.contains_key(job) && self.rng.random_ratio(1, 3) {
                let node = self.node();
                self.client.cancel(node, *at).await;
            }
        }
        if let Some(last) = places.last().copied()
            && partition == TRIMMED_PARTITION
            && self.rng.random_ratio(1, 15)
        {
            self.client.trim(node, last).await;
        }
    }

    /// Receives records and decides on each. Sometimes it outlives its locks, or forgets a record.
    async fn work(&mut self, node: u8) {
        let max = self.rng.random_range(1..=RECORDS_MAX);
        let deliveries = self.client.receive(node, max).await;
        if self.rng.random_ratio(1, 40) {
            self.pause().await;
        }
        for delivery in deliveries {
            if self.rng.random_ratio(1, 12) {
                self.client.release_uncounted(node, delivery).await;
            } else if let Some(action) = decide(&mut self.rng, &delivery) {
                self.settle(action, vec![delivery]).await;
            }
        }
    }

    /// Works in a share session, which sometimes ends while it holds records.
    async fn consume(&mut self, node: u8) {
        let Some(consumer) = &mut self.consumer else { return };
        let max = self.rng.random_range(1..=RECORDS_MAX);
        let deliveries = self.client.receive_shared(consumer, node, max).await;
        if self.rng.random_ratio(1, 15) {
            return consumer.disconnect().await;
        }
        for delivery in deliveries {
            if let Some(action) = decide(&mut self.rng, &delivery) {
                self.client.settle_shared(consumer, action, delivery).await;
            }
        }
    }

    /// Rejects records and redrives them. Sometimes it acknowledges them instead, and the redrive
    /// must do nothing.
    async fn redrive(&mut self, node: u8) {
        let deliveries = self.client.receive(node, RECORDS_MAX).await;
        if deliveries.is_empty() {
            return;
        }
        let action = if self.rng.random_ratio(1, 5) { Action::Acknowledge } else { Action::Reject };
        self.settle(action, deliveries.clone()).await;
        self.pause().await;
        for delivery in deliveries.iter().filter(|it| it.at.partition != TRIMMED_PARTITION) {
            let node = self.node();
            self.client.redrive(node, delivery.at).await;
        }
    }

    async fn hold(&mut self, node: u8) {
        let deliveries = self.client.receive(node, RECORDS_MAX).await;
        if !deliveries.is_empty() {
            self.settle(Action::Extend, deliveries.clone()).await;
            self.pause().await;
            self.settle(Action::Release, deliveries).await;
        }
    }

    async fn block(&mut self, node: u8) {
        drop(self.client.http.block_dead_letters(node, true).await);
        sleep(BLOCK_TIME).await;
        while self.pace.next().await {
            let node = self.node();
            if self.client.http.block_dead_letters(node, false).await.is_ok() {
                return self.pause().await;
            }
        }
    }

    /// Repeats a decision until its outcome is known, or until the client must stop.
    async fn settle(&mut self, action: Action, mut deliveries: Vec<Delivery>) {
        while !deliveries.is_empty() && self.pace.next().await {
            let node = self.node();
            deliveries = self.client.settle(node, action, &deliveries).await;
        }
    }
}

/// Returns a worker's decision, or `None` if it forgets the record.
fn decide(rng: &mut ChaCha8Rng, delivery: &Delivery) -> Option<Action> {
    match rng.random_range(0..20) {
        0 => None,
        _ if delivery.job.is_multiple_of(POISON_PERIOD) => Some(Action::Release),
        1..3 => Some(Action::Reject),
        3..6 => Some(Action::Release),
        _ => Some(Action::Acknowledge),
    }
}
