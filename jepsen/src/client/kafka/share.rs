//! A share consumer (KIP-932) of the queue in the `queues` workload.
//!
//! ```text
//!   ShareGroupHeartbeat ─► ShareFetch opens a session on one node ─► ShareAcknowledge, ShareFetch …
//!           ▲                                                                    │
//!           └───── a request fails, or the node leads none of the partitions ────┘
//! ```

use std::sync::Arc;
use std::time::Duration;

use protocol::api::ReceiptStatus;
use protocol::kafka::consumer_group_heartbeat::TopicPartitions;
use protocol::kafka::share_fetch::{AcknowledgementBatch, Partition, PartitionData, Topic};
use protocol::kafka::{ErrorCode, share_acknowledge, share_fetch, share_group_heartbeat};

use super::super::queue::{WAIT_MS, parse_job};
use super::super::{Client, Failure, ReportedState};
use super::{BYTES_MAX, KafkaClient, decode_page, error_name};
use crate::history::queue::{Action, Delivery, Position, SHARE_RECEIPT_PREFIX};

/// The version of `ShareFetch` and `ShareAcknowledge`.
const VERSION: i16 = 2;
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// A member of the share group whose name and only topic are both `queue`.
pub(crate) struct ShareConsumer {
    kafka: Arc<KafkaClient>,
    queue: String,
    member: String,
    member_epoch: i32,
    /// The latest assignment. The consumer keeps it while the coordinator is unavailable.
    assigned: Option<TopicPartitions>,
    session: Option<ShareSession>,
    /// The number of fetches, which makes the receipts unique.
    fetches: u64,
}

#[derive(Clone, Copy)]
struct ShareSession {
    node: u8,
    /// The epoch of the next request.
    epoch: i32,
}

impl ShareSession {
    fn advanced(self) -> Self {
        Self { epoch: self.epoch + 1, ..self }
    }
}

impl Client {
    /// Returns a share consumer of the queue, if this client uses the Kafka protocol.
    pub(crate) fn share_consumer(&self, member: String) -> Option<ShareConsumer> {
        let [queue, _] = self.queue_topics();
        Some(ShareConsumer::new(self.kafka.clone()?, queue, member))
    }
}

impl ShareConsumer {
    pub(in crate::client) fn new(kafka: Arc<KafkaClient>, queue: String, member: String) -> Self {
        let member_epoch = JOIN_EPOCH;
        Self { kafka, queue, member, member_epoch, assigned: None, session: None, fetches: 0 }
    }

    /// Locks up to `max` records. Without a session, it first sends a heartbeat and opens one on
    /// `node`.
    pub(crate) async fn fetch(&mut self, node: u8, max: usize) -> Result<Vec<Delivery>, Failure> {
        if self.session.is_none() {
            self.heartbeat(node, self.member_epoch).await;
        }
        let session = self.session.take().unwrap_or(ShareSession { node, epoch: 0 });
        let Some(assigned) = &self.assigned else { return Ok(Vec::new()) };
        let partition = |&partition_index| Partition { partition_index, ..Default::default() };
        let partitions = assigned.partitions.iter().map(partition).collect();
        let max_records = i32::try_from(max).unwrap_or(i32::MAX);
        let request = share_fetch::Request {
            group_id: Some(self.queue.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: WAIT_MS.into(),
            min_bytes: 1,
            max_bytes: i32::try_from(BYTES_MAX).unwrap_or(i32::MAX),
            max_records,
            batch_size: max_records,
            topics: vec![Topic { topic_id: assigned.topic_id, partitions }],
            ..Default::default()
        };
        let wait = Duration::from_millis(WAIT_MS.into());
        let response = self.kafka.connections.call(session.node, VERSION, &request, wait).await?;
        if response.error_code != 0 {
            return Err(Failure::Fail(error_name(ErrorCode(response.error_code))));
        }

        self.fetches += 1;
        let mut deliveries = Vec::new();
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            if data.error_code == 0 {
                self.session = Some(session.advanced());
                deliveries.extend(self.deliveries_in(data)?);
            }
        }
        Ok(deliveries)
    }

    /// Sends a decision on one delivery of the current session.
    pub(crate) async fn settle(&mut self, action: Action, delivery: &Delivery) -> ReceiptStatus {
        let (Some(session), Some(assigned)) = (self.session.take(), &self.assigned) else {
            return ReceiptStatus::LockLost;
        };
        let offset = i64::try_from(delivery.at.offset).unwrap_or(i64::MAX);
        let batch = AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![acknowledge_type(action)],
        };
        let partition = Partition {
            partition_index: i32::try_from(delivery.at.partition).unwrap_or(i32::MAX),
            acknowledgement_batches: vec![batch],
        };
        let request = share_acknowledge::Request {
            group_id: Some(self.queue.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: session.epoch,
            is_renew_ack: action == Action::Extend,
            topics: vec![Topic { topic_id: assigned.topic_id, partitions: vec![partition] }],
        };
        let response =
            self.kafka.connections.call(session.node, VERSION, &request, Duration::ZERO).await;
        let Some(response) = response.ok().filter(|it| it.error_code == 0) else {
            return ReceiptStatus::Unknown;
        };
        self.session = Some(session.advanced());
        let result = response.responses.first().and_then(|topic| topic.partitions.first());
        match result.map(|it| ErrorCode(it.error_code)) {
            Some(ErrorCode::NONE) => ReceiptStatus::Ok,
            Some(ErrorCode::INVALID_RECORD_STATE) => ReceiptStatus::LockLost,
            Some(_) | None => ReceiptStatus::Unknown,
        }
    }

    /// Closes the connection of the session, as a consumer does when it crashes.
    pub(crate) async fn disconnect(&mut self) {
        if let Some(session) = self.session.take() {
            drop(self.kafka.connections.detach(session.node).await);
        }
    }

    pub(crate) async fn leave(&mut self, node: u8) {
        self.heartbeat(node, LEAVE_EPOCH).await;
    }

    /// Sends a heartbeat. After a failure, the next one joins again.
    async fn heartbeat(&mut self, node: u8, member_epoch: i32) {
        let request = share_group_heartbeat::Request {
            group_id: self.queue.clone(),
            member_id: self.member.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec![self.queue.clone()]),
        };
        let Ok(response) = self.kafka.call_coordinator(node, &request, Duration::ZERO).await else {
            self.member_epoch = JOIN_EPOCH;
            return;
        };
        self.member_epoch = response.member_epoch;
        if let Some(mut assignment) = response.assignment.0 {
            self.assigned = assignment.topic_partitions.pop();
        }
    }

    /// Returns the acquired records. One that the response lacks has job 0, which the checker
    /// reports.
    fn deliveries_in(&self, data: &PartitionData) -> Result<Vec<Delivery>, Failure> {
        let records =
            decode_page(&data.records.chunks, 0, u32::MAX, ReportedState::default())?.records;
        let partition = data.partition_index.cast_unsigned();
        let mut deliveries = Vec::new();
        for range in &data.acquired_records {
            for offset in range.first_offset.cast_unsigned()..=range.last_offset.cast_unsigned() {
                let record = records.iter().find(|(at, _)| *at == offset);
                deliveries.push(Delivery {
                    at: Position { partition, offset },
                    job: record.map_or(0, |(_, value)| parse_job(value)),
                    count: range.delivery_count.cast_unsigned(),
                    receipt: format!("{SHARE_RECEIPT_PREFIX}{}:{}", self.member, self.fetches),
                });
            }
        }
        Ok(deliveries)
    }
}

/// Returns the number of a decision in the Kafka protocol.
const fn acknowledge_type(action: Action) -> i8 {
    match action {
        Action::Acknowledge => 1,
        Action::Release => 2,
        Action::Reject => 3,
        Action::Extend => 4,
    }
}
