//! A benchmark producer. It has one request in flight, and sends the next one at its scheduled
//! time.
//!
//! | response | action |
//! |---|---|
//! | 200, 202 | count the records as acknowledged |
//! | outcome `unknown`, timeout, or broken connection | count them as unknown and continue with the next records |
//! | retriable, `not_appended` | retry shortly; the latency includes the retries |
//! | any other error | fail the run |

use super::recorder::Recorder;
use super::schedule::{Pace, Schedule};
use crate::options::WritePath;
use crate::verify::write_outcomes::WriteOutcomeTracker;
use crate::wire::connection::{BrokerResponse, Connection};
use crate::wire::kafka;
use crate::wire::request::{Request, RequestEncoder};
use crate::wire::target::Target;
use bytes::Bytes;
use cli::exit::Exit;
use cli::failure::Failure;
use client::ErrorBody;
use protocol::kafka::ErrorCode;
use protocol::kafka::produce::PartitionProduceResponse;
use server_core::error::WriteOutcome;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The delay before retrying a rejected request.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
/// The delay before trying the next broker after a failed connection attempt.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(10);
/// The interval at which a producer that is too far ahead of verification checks again.
const VERIFY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How much longer than the broker's timeout the producer waits, so that it receives the broker's
/// error.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// The condition under which a producer stops.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ProducerStopCondition {
    /// Start no request after the end of the schedule.
    Time,
    /// Stop after this many requests.
    Requests(u64),
}

/// The configuration and state of one producer.
#[derive(Debug)]
pub(crate) struct Producer {
    /// The number of the producer, from 0.
    pub(crate) number: u32,
    pub(crate) target: Arc<Target>,
    pub(crate) path: WritePath,
    pub(crate) encoder: RequestEncoder,
    pub(crate) pace: Pace,
    pub(crate) schedule: Schedule,
    pub(crate) stop_condition: ProducerStopCondition,
    /// The producer pauses while more than this many bytes are acknowledged but not yet verified.
    pub(crate) ahead_bytes_max: Option<u64>,
    /// The partitions that the producer writes to, in round-robin order.
    pub(crate) partitions: Vec<u32>,
    pub(crate) outcomes: Arc<WriteOutcomeTracker>,
    pub(crate) recorder: Arc<Recorder>,
}

/// The outcome of a write request.
pub(crate) enum RequestOutcome {
    /// The records were acknowledged.
    Acknowledged,
    /// Whether the records were appended is not known.
    Unknown,
    /// The records were certainly not appended, and the request may be retried.
    Rejected,
}

impl Producer {
    /// Sends requests until the stop condition is met. Returns the number of records that were
    /// scheduled but not sent.
    pub(crate) async fn run(mut self) -> Result<u64, Failure> {
        let mut connections = HashMap::new();
        let mut sent = 0;
        let partitions = self.partitions.clone();
        let mut records = 0;
        for partition in partitions.into_iter().cycle() {
            self.wait_for_verification().await;
            let due = match self.pace.due(sent) {
                Some(delay) => self.schedule.start + delay,
                None => Instant::now(),
            };
            let should_stop = match self.stop_condition {
                ProducerStopCondition::Time => due.max(Instant::now()) >= self.schedule.end,
                ProducerStopCondition::Requests(requests) => sent >= requests,
            };
            if should_stop {
                break;
            }
            // Skip the sleep if the time has passed, because even an expired timer can take up to a
            // millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            let request =
                self.encoder.next_request(partition, self.schedule.micros_since_start(due));
            records = request.tally.records;
            self.send(&request, partition, due, &mut connections).await?;
            sent += 1;
        }
        let due =
            self.pace.due_within(self.schedule.end.saturating_duration_since(self.schedule.start));
        Ok(due.saturating_sub(sent) * records)
    }

    async fn wait_for_verification(&self) {
        let Some(limit) = self.ahead_bytes_max else { return };
        while self.outcomes.unverified_bytes() > limit && Instant::now() < self.schedule.end {
            self.recorder.record_verify_wait(VERIFY_POLL_INTERVAL);
            sleep(VERIFY_POLL_INTERVAL).await;
        }
    }

    async fn send(
        &self,
        request: &Request,
        partition: u32,
        due: Instant,
        connections: &mut HashMap<String, Connection>,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + self.target.client.timeout();
        let mut broker_index = usize::try_from(self.number).unwrap_or_default();
        let addresses = self.target.addresses(self.path);
        let mut broker = match self.path {
            WritePath::Raw | WritePath::Kafka => addresses.leader(partition),
            WritePath::Json | WritePath::Ndjson | WritePath::Single | WritePath::Keyless => {
                addresses.broker(broker_index)
            }
        };
        while Instant::now() < deadline {
            let pooled = connections.remove(broker);
            let opened = async { self.target.connect(broker, self.path).await.ok() };
            let Some(connection) = (match pooled {
                Some(pooled) => Some(pooled),
                None => opened.await,
            }) else {
                broker_index += 1;
                broker = addresses.broker(broker_index);
                sleep(RECONNECT_BACKOFF).await;
                continue;
            };
            let remaining = deadline.saturating_duration_since(Instant::now()) + TIMEOUT_MARGIN;
            let result = timeout(remaining, self.exchange(connection, &request.bytes)).await;
            let outcome = match result {
                Ok(Ok((outcome, connection))) => {
                    connections.extend(connection.map(|pooled| (broker.to_owned(), pooled)));
                    outcome.map_err(|reason| broker_failure(broker, &reason))?
                }
                Ok(Err(_)) | Err(_) => RequestOutcome::Unknown,
            };
            match outcome {
                RequestOutcome::Acknowledged => {
                    self.outcomes.record_acknowledged(request.tally, &request.numbers);
                    let tally = request.tally;
                    self.recorder.record_request(due.elapsed(), tally.records, tally.bytes);
                    return Ok(());
                }
                RequestOutcome::Unknown => return self.outcomes.record_unknown(&request.numbers),
                RequestOutcome::Rejected => {
                    self.recorder.record_rejection();
                    sleep(RETRY_BACKOFF).await;
                    if self.path == WritePath::Kafka {
                        // Another broker is the leader, and brokers do not forward Kafka protocol
                        // requests.
                        broker_index += 1;
                        broker = addresses.broker(broker_index);
                    }
                }
            }
        }
        let seconds = self.target.client.timeout().as_secs();
        let message =
            format!("producer {}: no broker accepted a request for {seconds} s", self.number);
        Err(Failure::new(Exit::Unavailable, message))
    }

    /// Sends a request. Returns its outcome or a fatal error message, and the connection if it can
    /// be reused.
    async fn exchange(
        &self,
        connection: Connection,
        request: &Bytes,
    ) -> io::Result<(Result<RequestOutcome, String>, Option<Connection>)> {
        if self.path == WritePath::Kafka {
            let (response, connection) = kafka::send(connection, request.clone()).await?;
            return Ok((classify_kafka_response(&response), Some(connection)));
        }
        let (response, connection) = connection.exchange(request).await?;
        Ok((classify_response(&response), connection))
    }

    /// Returns the request timeout to pass to the broker, given the client's timeout.
    pub(crate) fn broker_timeout(client_timeout: Duration) -> Duration {
        client_timeout.min(Duration::from_mins(2)).max(TIMEOUT_MARGIN)
    }
}

/// Classifies an HTTP response according to the table in the module documentation. A fatal error is
/// returned as its message.
pub(crate) fn classify_response(response: &BrokerResponse) -> Result<RequestOutcome, String> {
    if matches!(response.status, 200 | 202) {
        return Ok(RequestOutcome::Acknowledged);
    }
    let status = response.status;
    let error: ErrorBody = serde_json::from_slice(&response.body).map_err(|error| {
        let excerpt: String = String::from_utf8_lossy(&response.body).chars().take(80).collect();
        format!("HTTP {status}: {error}: {excerpt:?}")
    })?;
    match (error.outcome, error.retriable) {
        (Some(WriteOutcome::Unknown), _) => Ok(RequestOutcome::Unknown),
        (_, true) => Ok(RequestOutcome::Rejected),
        (_, false) => Err(format!("HTTP {status}: {}", error.message)),
    }
}

/// Classifies a Kafka protocol produce response. A fatal error is returned as its message.
fn classify_kafka_response(response: &PartitionProduceResponse) -> Result<RequestOutcome, String> {
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(RequestOutcome::Acknowledged),
        ErrorCode::REQUEST_TIMED_OUT | ErrorCode::UNKNOWN_SERVER_ERROR => {
            Ok(RequestOutcome::Unknown)
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::NOT_ENOUGH_REPLICAS => {
            Ok(RequestOutcome::Rejected)
        }
        error => {
            let message = response.error_message.as_deref().unwrap_or_default();
            Err(format!("{}: {message}", error.name().unwrap_or("an unknown error")))
        }
    }
}

fn broker_failure(broker: &str, reason: &str) -> Failure {
    Failure::new(Exit::Failed, format!("{broker}: {reason}"))
}
