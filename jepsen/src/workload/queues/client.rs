//! A client of the queue that records its requests in the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use protocol::api::{JobStatus, ReceiptStatus};

use crate::client::{Client, ShareConsumer};
use crate::history::Note;
use crate::history::queue::{Action, Delivery, Position, QueueNote, QueueStep};
use crate::recorder::Recorder;

/// A client of the `queues` workload. Each method sends at most one request.
pub struct QueueClient {
    /// The number of the client, which no concurrent client shares.
    pub(super) id: u32,
    pub(super) http: Client,
    pub(super) recorder: Arc<Recorder>,
}

impl QueueClient {
    /// Creates a client for a time in which no other client is running.
    pub fn new(http: &Client, recorder: &Arc<Recorder>) -> Self {
        Self { id: 0, http: http.clone(), recorder: Arc::clone(recorder) }
    }

    /// Appends jobs, and returns the place of the last one if they were acknowledged.
    pub async fn produce(&self, node: u8, partition: u32, jobs: &[u64]) -> Option<Position> {
        self.produce_scheduled(node, partition, jobs, &BTreeMap::new()).await.last().copied()
    }

    /// Appends jobs like [`Self::produce`], and returns all their places. Those in `due_ms` get a
    /// delivery time.
    pub(super) async fn produce_scheduled(
        &self,
        node: u8,
        partition: u32,
        jobs: &[u64],
        due_ms: &BTreeMap<u64, i64>,
    ) -> Vec<Position> {
        for (&job, &due_ms) in due_ms {
            self.note(&QueueNote::Scheduling { job, due_ms });
        }
        let Ok(positions) = self.http.append_jobs(node, partition, jobs, due_ms).await else {
            return Vec::new();
        };
        self.record(QueueStep::Produced(jobs.iter().copied().zip(positions.clone()).collect()));
        positions
    }

    pub(super) async fn cancel(&self, node: u8, at: Position) {
        self.note(&QueueNote::Cancelling(at));
        match self.http.cancel_job(node, at).await {
            Ok(JobStatus::Cancelled) => self.note(&QueueNote::Cancelled(at)),
            Ok(JobStatus::Unknown) | Err(_) => {}
            Ok(_) => self.note(&QueueNote::NotCancelled(at)),
        }
    }

    /// Receives up to `max` records. A failed request returns none.
    pub async fn receive(&self, node: u8, max: usize) -> Vec<Delivery> {
        self.record(QueueStep::Receiving(self.id));
        let deliveries = self.http.receive(node, max).await.unwrap_or_default();
        self.record_received(&deliveries);
        deliveries
    }

    /// Receives like [`Self::receive`], through a share consumer.
    pub(super) async fn receive_shared(
        &self,
        consumer: &mut ShareConsumer,
        node: u8,
        max: usize,
    ) -> Vec<Delivery> {
        self.record(QueueStep::Receiving(self.id));
        let deliveries = consumer.fetch(node, max).await.unwrap_or_default();
        self.record_received(&deliveries);
        deliveries
    }

    fn record_received(&self, deliveries: &[Delivery]) {
        if !deliveries.is_empty() {
            self.record(QueueStep::Received(self.id, deliveries.to_vec()));
            let records = deliveries.iter().map(|delivery| delivery.at).collect();
            self.note(&QueueNote::Arrived { records, wall_ms: wall_ms() });
        }
    }

    /// Sends a decision, and returns the deliveries for which its outcome is unknown.
    pub async fn settle(&self, node: u8, action: Action, deliveries: &[Delivery]) -> Vec<Delivery> {
        if deliveries.is_empty() {
            return Vec::new();
        }
        for delivery in deliveries {
            self.record(QueueStep::Settling(action, delivery.clone()));
        }
        let mut statuses = self.http.settle(node, action, deliveries).await.unwrap_or_default();
        statuses.resize(deliveries.len(), ReceiptStatus::Unknown);
        let mut unknown = Vec::new();
        for (delivery, status) in deliveries.iter().zip(statuses) {
            self.record(QueueStep::Settled(action, delivery.clone(), status));
            if status == ReceiptStatus::Unknown {
                unknown.push(delivery.clone());
            }
        }
        unknown
    }

    /// Sends the decision of a share consumer.
    pub(super) async fn settle_shared(
        &self,
        consumer: &mut ShareConsumer,
        action: Action,
        delivery: Delivery,
    ) {
        self.record(QueueStep::Settling(action, delivery.clone()));
        let status = consumer.settle(action, &delivery).await;
        self.record(QueueStep::Settled(action, delivery, status));
    }

    /// Releases a delivery without counting it.
    pub(super) async fn release_uncounted(&self, node: u8, delivery: Delivery) {
        self.note(&QueueNote::Uncounting(delivery.clone()));
        self.record(QueueStep::Settling(Action::Release, delivery.clone()));
        let mut statuses = self.http.release_uncounted(node, &delivery).await.unwrap_or_default();
        let status = statuses.pop().unwrap_or(ReceiptStatus::Unknown);
        self.record(QueueStep::Settled(Action::Release, delivery, status));
    }

    pub(super) async fn redrive(&self, node: u8, at: Position) {
        self.note(&QueueNote::Redriving(at));
        if self.http.redrive(node, at).await == Ok(true) {
            self.note(&QueueNote::Redriven(at));
        }
    }

    /// Removes the records before `end`.
    pub(super) async fn trim(&self, node: u8, end: Position) {
        self.record(QueueStep::Trimming(end));
        drop(self.http.trim_jobs(node, end).await);
    }

    pub(super) fn record(&self, step: QueueStep) {
        self.recorder.record_queue_step(step);
    }

    fn note(&self, note: &QueueNote) {
        self.recorder.record_note(&Note::Queue(note.clone()));
    }
}

/// Returns the time in milliseconds since the Unix epoch. The brokers run on this machine, and read
/// the same clock.
pub(super) fn wall_ms() -> i64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}
