//! The workers of `ottla bench queue`.

use super::recorder::Recorder;
use crate::options::WritePath;
use crate::wire::connection::Connection;
use crate::wire::record::Tally;
use crate::wire::request::post;
use crate::wire::target::Target;
use bytes::Bytes;
use cli::exit::Exit;
use cli::failure::Failure;
use client::Backoff;
use protocol::api::ReceiptStatus;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::{Instant, sleep, timeout_at};

/// How long a worker that has nothing to acknowledge waits for records, in milliseconds.
const WAIT_MS: u64 = 20;

/// The state that all workers share. The queue has the name of its topic.
#[derive(Debug)]
pub(crate) struct QueueLoad {
    pub(crate) target: Arc<Target>,
    pub(crate) per_receive: u16,
    /// The number of records at the start.
    pub(crate) backlog: u64,
    /// When the workers stop receiving.
    pub(crate) end: Instant,
    pub(crate) acknowledged: AtomicU64,
    /// The requests that confirmed acknowledgements.
    pub(crate) recorder: Recorder,
}

#[derive(Serialize)]
#[serde(untagged)]
enum QueueRequest<'a> {
    Receive { max: u16, wait_ms: u64, ack: Vec<&'a str> },
    Ack { receipts: Vec<&'a str> },
}

#[derive(Deserialize)]
struct QueueResponse<'a> {
    #[serde(borrow, default)]
    records: Vec<Delivery<'a>>,
    #[serde(alias = "results")]
    acks: Vec<ReceiptStatus>,
}

#[derive(Deserialize)]
struct Delivery<'a> {
    value: &'a str,
    receipt: String,
}

impl QueueLoad {
    /// Runs one worker until the time is up or the backlog is finished. Returns the records that it
    /// acknowledged, which are all that it received.
    pub(crate) async fn work(self: Arc<Self>, number: u16) -> Result<Tally, Failure> {
        let broker = self.target.http.broker(number.into());
        let auth_header = self.target.login.auth_header();
        let mut connection = None;
        let mut total = Tally::default();
        let mut held: Vec<(String, Tally)> = Vec::new();
        loop {
            let started = Instant::now();
            let receipts = held.iter().map(|(receipt, _)| receipt.as_str()).collect();
            let has_backlog = self.acknowledged.load(Ordering::Relaxed) < self.backlog;
            let (action, body) = if has_backlog && started < self.end {
                let wait_ms = if held.is_empty() { WAIT_MS } else { 0 };
                ("receive", QueueRequest::Receive { max: self.per_receive, wait_ms, ack: receipts })
            } else if held.is_empty() {
                return Ok(total);
            } else if started < self.end + self.target.client.timeout() {
                ("ack", QueueRequest::Ack { receipts })
            } else {
                return Err(failure(broker, "the last acknowledgements were not confirmed"));
            };
            let path = format!("/v1/queues/{}/{action}", self.target.topic);
            let body = serde_json::to_vec(&body).expect("numbers and strings");
            let request = post(&path, "application/json", &body, &auth_header);
            let response = self.exchange(broker, &mut connection, &request).await?;
            let QueueResponse { records, acks } =
                serde_json::from_slice(&response).map_err(|error| failure(broker, error))?;
            let mut confirmed = Tally::default();
            for ((receipt, tally), status) in std::mem::take(&mut held).into_iter().zip(acks) {
                match status {
                    ReceiptStatus::Ok => confirmed += tally,
                    ReceiptStatus::Unknown => held.push((receipt, tally)),
                    ReceiptStatus::LockLost => {
                        return Err(failure(broker, format!("receipt {receipt} lost its lock")));
                    }
                }
            }
            if confirmed.records > 0 {
                total += confirmed;
                self.acknowledged.fetch_add(confirmed.records, Ordering::Relaxed);
                self.recorder.record_request(started.elapsed(), confirmed.records, confirmed.bytes);
            }
            held.extend(records.into_iter().map(|it| (it.receipt, Tally::of(it.value.as_bytes()))));
        }
    }

    /// Sends a request, and repeats it while the broker is busy or does not know the queue yet.
    async fn exchange(
        &self,
        broker: &str,
        connection: &mut Option<Connection>,
        request: &[u8],
    ) -> Result<Bytes, Failure> {
        let deadline = Instant::now() + self.target.client.timeout();
        let mut backoff = Backoff::default();
        loop {
            let attempt = async {
                let open = match connection.take() {
                    Some(open) => open,
                    None => Box::pin(self.target.connect(broker, WritePath::Json)).await?,
                };
                open.exchange(request).await
            };
            let (response, reusable) = timeout_at(deadline, attempt)
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
                .map_err(|error| failure(broker, error))?;
            *connection = reusable;
            if response.status == 200 {
                return Ok(response.body);
            }
            let status = response.status;
            let delay = backoff.next(None);
            if !matches!(status, 404 | 429 | 503 | 504) || Instant::now() + delay >= deadline {
                let body = String::from_utf8_lossy(&response.body);
                return Err(failure(broker, format!("HTTP {status}: {body}")));
            }
            self.recorder.record_rejection();
            sleep(delay).await;
        }
    }
}

fn failure(broker: &str, reason: impl Display) -> Failure {
    Failure::new(Exit::Failed, format!("a worker at {broker} failed: {reason}"))
}
