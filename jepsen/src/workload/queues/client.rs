//! A client of the queue that records its requests in the history.

use std::sync::Arc;

use protocol::api::ReceiptStatus;

use crate::client::Client;
use crate::history::queue::{Action, Delivery, Position, QueueStep};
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
        let positions = self.http.append_jobs(node, partition, jobs).await.ok()?;
        let last = positions.last().copied();
        self.record(QueueStep::Produced(jobs.iter().copied().zip(positions).collect()));
        last
    }

    /// Receives up to `max` records. A failed request returns none.
    pub async fn receive(&self, node: u8, max: usize) -> Vec<Delivery> {
        self.record(QueueStep::Receiving(self.id));
        let deliveries = self.http.receive(node, max).await.unwrap_or_default();
        if !deliveries.is_empty() {
            self.record(QueueStep::Received(self.id, deliveries.clone()));
        }
        deliveries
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

    /// Removes the records before `end`.
    pub(super) async fn trim(&self, node: u8, end: Position) {
        self.record(QueueStep::Trimming(end));
        drop(self.http.trim_jobs(node, end).await);
    }

    pub(super) fn record(&self, step: QueueStep) {
        self.recorder.record_queue_step(step);
    }
}
