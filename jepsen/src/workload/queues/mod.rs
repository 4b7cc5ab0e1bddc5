//! The clients of the `queues` workload.
//!
//! ```text
//!   producers ─► topic ─► queue ─► workers and holders
//!                           └────► dead-letter topic, which a blocker closes from time to time
//! ```
//!
//! A receive takes a short lock, because its response may be lost. Long locks come only from extensions, whose receipts
//! are known, so the final phase can release them.

mod client;
mod final_state;

use std::io;
use std::net::IpAddr;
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

use super::pace::{OperationSchedule, seeded_rng};
use crate::client::Client;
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
/// The only partition that is trimmed. In the others, no lost record can pass for an expired one.
const TRIMMED_PARTITION: u32 = PARTITIONS - 1;
/// One job in this many fails in every delivery.
const POISON_PERIOD: u64 = 17;
/// The first random stream of these clients, which is beyond those of all other clients.
const RNG_STREAM_FIRST: u64 = 1 << 41;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Producer,
    Worker,
    /// Extends its locks, and releases the records after a while.
    Holder,
    /// Makes the dead-letter topic reject writes for a while.
    Blocker,
}

/// The number of clients in each role.
const CLIENTS: [(Role, usize); 4] =
    [(Role::Producer, 2), (Role::Worker, 5), (Role::Holder, 2), (Role::Blocker, 1)];

/// The task of one client.
struct ClientTask {
    client: QueueClient,
    rng: ChaCha8Rng,
    pace: OperationSchedule,
    /// The number of the next job of any producer.
    jobs: Arc<AtomicU64>,
}

/// Starts the clients in `tasks`.
pub(super) fn start(
    seed: u64,
    http: &Client,
    source: Option<IpAddr>,
    recorder: &Arc<Recorder>,
    (tasks, stop): (&mut JoinSet<()>, &watch::Sender<bool>),
) -> io::Result<()> {
    let jobs = Arc::new(AtomicU64::new(1));
    let roles = CLIENTS.into_iter().flat_map(|(role, count)| std::iter::repeat_n(role, count));
    for (id, role) in (1..).zip(roles) {
        let http = http.with_new_connections(source)?;
        let interval = if role == Role::Producer { PRODUCER_INTERVAL } else { INTERVAL };
        let task = ClientTask {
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
                Role::Holder => Box::pin(self.hold(node)).await,
                Role::Blocker => Box::pin(self.block(node)).await,
            }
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
        if let Some(last) = self.client.produce(node, partition, &jobs).await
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
            let action = match self.rng.random_range(0..20) {
                0 => continue,
                _ if delivery.job.is_multiple_of(POISON_PERIOD) => Action::Release,
                1..3 => Action::Reject,
                3..6 => Action::Release,
                _ => Action::Acknowledge,
            };
            self.settle(action, vec![delivery]).await;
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
