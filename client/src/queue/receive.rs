//! Receives and locks records of a queue.

use super::settle::qualify;
use super::{Queue, millis};
use crate::consumer::Record;
use crate::json_record::JsonRecord;
use crate::{Call, CallKind, Error};
use protocol::TopicName;
use protocol::api::ReceiptStatus;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The parameters of [`Queue::receive`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Receive {
    max: usize,
    wait_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lock_ms: Option<u64>,
}

impl Receive {
    /// Asks for at most this many records, from 1 to
    /// [`QUEUE_RECORDS_MAX`](crate::api::QUEUE_RECORDS_MAX).
    pub fn up_to(records: usize) -> Self {
        Self { max: records, wait_ms: 0, max_bytes: None, lock_ms: None }
    }

    /// Waits up to this long for the first record, in addition to the client's timeout. The default
    /// is zero, and the maximum is 30 seconds.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait_ms: millis(wait), ..self }
    }

    /// Sets the size at which the broker adds no more records.
    pub fn bytes_max(self, bytes: u64) -> Self {
        Self { max_bytes: Some(bytes), ..self }
    }

    /// Locks the records for this long, instead of the queue's `lock_ms`.
    pub fn lock(self, lock: Duration) -> Self {
        Self { lock_ms: Some(millis(lock)), ..self }
    }
}

/// One delivery of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// The record.
    pub record: Record,
    /// The token that acknowledges, releases, rejects or extends this delivery, through any broker.
    pub receipt: String,
    /// The number of this delivery, from 1.
    pub delivery_count: u32,
    /// When the lock ends unless it is extended, in milliseconds since the Unix epoch on the
    /// broker's clock.
    pub locked_until: i64,
}

/// The result of [`Queue::ack_and_receive`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Received {
    /// The new deliveries.
    pub jobs: Vec<Job>,
    /// The status of each acknowledgement.
    pub acks: Vec<ReceiptStatus>,
}

#[derive(Serialize)]
struct ReceiveRequest<'a> {
    #[serde(flatten)]
    receive: Receive,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ack: Vec<&'a str>,
}

#[derive(Deserialize)]
struct ReceiveResponse {
    records: Vec<JsonJob>,
    #[serde(default)]
    acks: Vec<ReceiptStatus>,
}

#[derive(Deserialize)]
struct JsonJob {
    topic: TopicName,
    receipt: String,
    delivery_count: u32,
    locked_until: i64,
    #[serde(flatten)]
    record: JsonRecord,
}

impl Queue {
    /// Locks and returns records. The result is empty if none became ready in time.
    ///
    /// If a response is lost or this future is dropped, its records are delivered again when their
    /// locks expire.
    pub async fn receive(&self, receive: Receive) -> Result<Vec<Job>, Error> {
        Ok(self.ack_and_receive::<&str>(&[], receive).await?.jobs)
    }

    /// Acknowledges earlier deliveries and receives new ones in one request.
    ///
    /// An acknowledgement with an unknown outcome is not retried, because the new locks would run
    /// down meanwhile. Pass its receipt again, and all receipts after an error.
    pub async fn ack_and_receive<R: AsRef<str>>(
        &self,
        receipts: &[R],
        receive: Receive,
    ) -> Result<Received, Error> {
        let request = ReceiveRequest { receive, ack: receipts.iter().map(AsRef::as_ref).collect() };
        let kind = if receive.wait_ms == 0 { CallKind::Request } else { CallKind::LongPoll };
        let call = Call::new(Method::POST, self.path("/receive"))
            .json(&request)
            .repeatable()
            .with_kind(kind);
        let timeout = self.client.timeout() + Duration::from_millis(receive.wait_ms);
        let response = self.client.call_within(&call, timeout).await?;
        let ReceiveResponse { records, acks } = response.json()?;
        let acks = acks.into_iter().map(|status| qualify(status, response.is_retry)).collect();
        let job = |JsonJob { topic, receipt, delivery_count, locked_until, record }| {
            Ok(Job { record: record.into_record(topic)?, receipt, delivery_count, locked_until })
        };
        Ok(Received { jobs: records.into_iter().map(job).collect::<Result<_, Error>>()?, acks })
    }
}
