//! The producer of the failover benchmark. It retries each record, through other brokers if
//! necessary, until the record is acknowledged or the client's timeout expires. It is idempotent,
//! so retries create no duplicates.

use super::producer::{RequestOutcome, classify_response};
use super::recorder::Recorder;
use crate::options::{RECORD_BYTES, WritePath};
use crate::wire::connection::Connection;
use crate::wire::record::RecordWriter;
use crate::wire::request;
use crate::wire::target::Target;
use cli::clock;
use cli::exit::Exit;
use cli::failure::Failure;
use parking_lot::{Mutex, MutexGuard};
use protocol::batch::{BatchBuilder, Compression};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// The timeout after which the producer tries the next broker, in case this one hangs. It limits
/// the precision of measured gaps.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
/// The delay before trying the next broker after a failure.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(2);

/// The configuration and state of the producer.
#[derive(Debug)]
pub(crate) struct SteadyProducer {
    pub(crate) target: Target,
    /// The producer ID and epoch.
    pub(crate) identity: (i64, i16),
    /// The broker to write to, until it fails.
    pub(crate) preferred_broker: watch::Receiver<String>,
    pub(crate) stopped: watch::Receiver<bool>,
    pub(crate) acknowledged: Arc<AckTimes>,
    pub(crate) recorder: Arc<Recorder>,
}

/// The times of the acknowledgements since the list was last cleared.
#[derive(Debug, Default)]
pub(crate) struct AckTimes {
    times: Mutex<Vec<Instant>>,
    notify: Notify,
}

/// The broker that the producer currently writes to, and the connection to it.
struct BrokerConnection {
    broker: String,
    connection: Option<Connection>,
    broker_index: usize,
}

impl SteadyProducer {
    /// Writes records until it is stopped. Returns the number of acknowledged records.
    pub(crate) async fn run(mut self) -> Result<u64, Failure> {
        let mut writer = RecordWriter::new(0, RECORD_BYTES, RecordWriter::filler(RECORD_BYTES));
        let broker = self.preferred_broker.borrow_and_update().clone();
        let mut link = BrokerConnection { broker, connection: None, broker_index: 0 };
        let mut sent = 0;
        while !*self.stopped.borrow() {
            let request = self.request(&mut writer, sent);
            let started = Instant::now();
            self.send(&request, &mut link, sent).await?;
            self.recorder.record_request(started.elapsed(), 1, 0);
            self.acknowledged.push(Instant::now());
            sent += 1;
        }
        Ok(sent)
    }

    fn request(&self, writer: &mut RecordWriter, sent: u64) -> bytes::Bytes {
        let mut value = Vec::with_capacity(RECORD_BYTES);
        writer.write(0, &mut value);
        let sequence = i32::try_from(sent % (1 << 31)).expect("below 2³¹");
        let (id, epoch) = self.identity;
        let mut batch = BatchBuilder::new().producer(id, epoch, sequence);
        batch.push(clock::now_ms(), None, Some(&value), std::iter::empty());
        let batch = batch.finish(Compression::None).into_bytes();
        let target = format!("/v1/topics/{}/partitions/0/records", self.target.topic);
        request::post(&target, request::BATCH_MEDIA_TYPE, &batch, &self.target.login.auth_header())
    }

    async fn send(
        &mut self,
        request: &[u8],
        link: &mut BrokerConnection,
        number: u64,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + self.target.client.timeout();
        while Instant::now() < deadline {
            if self.preferred_broker.has_changed().unwrap_or(false) {
                let broker = self.preferred_broker.borrow_and_update().clone();
                link.broker = broker;
                link.connection = None;
            }
            let opened = match link.connection.take() {
                Some(connection) => Ok(Ok(connection)),
                None => {
                    timeout(ATTEMPT_TIMEOUT, self.target.connect(&link.broker, WritePath::Raw))
                        .await
                }
            };
            let Ok(Ok(connection)) = opened else {
                self.next_broker(link).await;
                continue;
            };
            match timeout(ATTEMPT_TIMEOUT, connection.exchange(request)).await {
                Ok(Ok((response, connection))) => {
                    let to_failure =
                        |reason| Failure::new(Exit::Failed, format!("{}: {reason}", link.broker));
                    match classify_response(&response).map_err(to_failure)? {
                        RequestOutcome::Acknowledged => {
                            link.connection = connection;
                            return Ok(());
                        }
                        RequestOutcome::Unknown | RequestOutcome::Rejected => {
                            self.next_broker(link).await;
                        }
                    }
                }
                Ok(Err(_)) | Err(_) => self.next_broker(link).await,
            }
        }
        let seconds = self.target.client.timeout().as_secs();
        let message = format!("record {number} was not acknowledged within {seconds} s");
        Err(Failure::new(Exit::Unavailable, message))
    }

    async fn next_broker(&self, link: &mut BrokerConnection) {
        link.broker_index += 1;
        self.target.http.broker(link.broker_index).clone_into(&mut link.broker);
        sleep(RECONNECT_BACKOFF).await;
    }
}

impl AckTimes {
    fn push(&self, at: Instant) {
        self.times().push(at);
        self.notify.notify_waiters();
    }

    /// Removes all times except the latest.
    pub(crate) fn clear(&self) {
        let mut times = self.times();
        let keep = times.len().saturating_sub(1);
        times.drain(..keep);
    }

    /// Waits for an acknowledgement later than `at`. Fails if none arrives within `ack_timeout`
    /// after that time.
    pub(crate) async fn wait_after(
        &self,
        at: Instant,
        ack_timeout: Duration,
    ) -> Result<(), Failure> {
        let acknowledged = async {
            loop {
                let notified = self.notify.notified();
                if self.times().last().is_some_and(|last| *last > at) {
                    return;
                }
                notified.await;
            }
        };
        let remaining = at.saturating_duration_since(Instant::now()) + ack_timeout;
        timeout(remaining, acknowledged).await.map_err(|_elapsed| {
            let message = format!("nothing was acknowledged for {} s", ack_timeout.as_secs());
            Failure::new(Exit::Unavailable, message)
        })
    }

    /// Returns the longest gap between consecutive acknowledgements that overlaps the period from
    /// `from` to `to`.
    pub(crate) fn longest_gap(&self, from: Instant, to: Instant) -> Option<Duration> {
        let times = self.times();
        let pairs = times.iter().zip(times.iter().skip(1));
        let within = pairs.filter(|(before, after)| **after > from && **before < to);
        within.map(|(before, after)| *after - *before).max()
    }

    fn times(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.times.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_overlapping_the_interval_is_reported() {
        let log = AckTimes::default();
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        for ms in [0, 90, 100, 150, 155, 300] {
            log.push(at(ms));
        }
        let gap = |from, to| log.longest_gap(at(from), at(to)).map(|gap| gap.as_millis());
        assert_eq!(gap(105, 120), Some(50), "the gap contains the whole period");
        assert_eq!(gap(95, 152), Some(50));
        assert_eq!(gap(95, 299), Some(145));
        assert_eq!(gap(300, 400), None);
        log.clear();
        assert_eq!(gap(0, 400), None, "a single acknowledgement has no gap");
    }
}
