//! A client of the `topics` workload that adds partitions between two attempts of a request.
//!
//! It uses one short-lived topic after another, and records each once it has read it back.

use std::io;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::pace::{OperationSchedule, seeded_rng};
use crate::client::Client;
use crate::history::Note;
use crate::history::growth::Growth;
use crate::recorder::Recorder;

const INTERVAL: Duration = Duration::from_millis(200);
const PARTITIONS_MAX: u32 = 3;
/// The client's random stream, which is beyond those of all other clients.
const RNG_STREAM: u64 = 1 << 43;

struct Grower {
    http: Client,
    rng: ChaCha8Rng,
    pace: OperationSchedule,
    next_value: u64,
}

/// Starts the client in `tasks`.
pub(super) fn start(
    seed: u64,
    http: &Client,
    source: Option<IpAddr>,
    recorder: &Arc<Recorder>,
    tasks: &mut JoinSet<()>,
    stop: &watch::Sender<bool>,
) -> io::Result<()> {
    let grower = Grower {
        http: http.with_new_connections(source)?,
        rng: seeded_rng(seed, RNG_STREAM),
        pace: OperationSchedule {
            interval: INTERVAL,
            next: Instant::now(),
            stop: stop.subscribe(),
        },
        next_value: 0,
    };
    tasks.spawn(grower.run(Arc::clone(recorder)));
    Ok(())
}

impl Grower {
    async fn run(mut self, recorder: Arc<Recorder>) {
        while self.pace.next().await {
            let topic = format!("grown-{:08x}", self.rng.random::<u32>());
            if let Some(growth) = Box::pin(self.grow(&topic)).await {
                recorder.record_note(&Note::Growth(growth));
            }
            for node in self.http.nodes() {
                if self.http.delete_topic(node, &topic).await.is_ok() {
                    break;
                }
            }
        }
    }

    /// Returns the node for the next request when that is due, or `None` if the load has ended.
    async fn next_node(&mut self) -> Option<u8> {
        let node = self.http.nodes().choose(&mut self.rng).copied()?;
        self.pace.next().await.then_some(node)
    }

    async fn grow(&mut self, topic: &str) -> Option<Growth> {
        let http = self.http.clone();
        let mut growth = Growth::default();
        while http.create_topic(self.next_node().await?, topic).await.is_err() {}
        for partitions in 2..=PARTITIONS_MAX {
            let values = self.next_value..self.next_value + self.rng.random_range(1..8);
            self.next_value = values.end;
            self.attempt(topic, values.clone(), &mut growth).await?;
            // A repeated request may be refused, so only a read shows that the partition exists.
            loop {
                let node = self.next_node().await?;
                drop(http.add_partitions(node, topic, partitions).await);
                if http.read_placed(node, topic, partitions - 1).await.is_ok() {
                    break;
                }
            }
            while !self.attempt(topic, values.clone(), &mut growth).await? {}
        }
        let mut partition = 0;
        while partition < PARTITIONS_MAX {
            if let Ok(records) = http.read_placed(self.next_node().await?, topic, partition).await {
                growth.stored.extend(records);
                partition += 1;
            }
        }
        Some(growth)
    }

    /// Sends a request unless it was refused for good, and returns whether that has settled it.
    async fn attempt(
        &mut self,
        topic: &str,
        values: Range<u64>,
        growth: &mut Growth,
    ) -> Option<bool> {
        if values.clone().any(|value| growth.refused.contains(&value)) {
            return Some(true);
        }
        let node = self.next_node().await?;
        let Some(reports) = self.http.produce_keyed(node, topic, values.clone()).await else {
            return Some(false);
        };
        for (value, report) in values.zip(&reports) {
            if let Some(offset) = report.offset {
                growth.acknowledged.push((value, report.partition, offset));
            } else if report.outcome.as_deref() == Some("not_appended") {
                growth.refused.push(value);
            }
        }
        Some(reports.iter().all(|report| report.offset.is_some()))
    }
}
