//! The producer of the failover benchmark. It retries each record, through other brokers if necessary, until the record
//! is acknowledged or the client's timeout expires. It is idempotent, so retries create no duplicates.

use super::producer::{RequestOutcome, judge};
use super::recorder::Recorder;
use crate::bench::options::{RECORD_BYTES, WritePath};
use crate::bench::wire::connection::Connection;
use crate::bench::wire::record::RecordWriter;
use crate::bench::wire::request;
use crate::bench::wire::target::Target;
use crate::cli::clock;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use parking_lot::{Mutex, MutexGuard};
use protocol::batch::{BatchBuilder, Compression};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// The timeout after which the producer tries the next broker, in case this one hangs. It limits the precision of
/// measured gaps.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
/// The delay before trying the next broker after a failure.
const NEXT_BROKER: Duration = Duration::from_millis(2);

/// The configuration and state of the producer.
#[derive(Debug)]
pub(in crate::bench) struct SteadyProducer {
    pub(in crate::bench) target: Target,
    /// The producer ID and epoch.
    pub(in crate::bench) identity: (i64, i16),
    /// The broker to write to, until it fails.
    pub(in crate::bench) targets: watch::Receiver<String>,
    pub(in crate::bench) stopped: watch::Receiver<bool>,
    pub(in crate::bench) acknowledged: Arc<AckTimes>,
    pub(in crate::bench) recorder: Arc<Recorder>,
}

/// The times of the acknowledgements since the list was last cleared.
#[derive(Debug, Default)]
pub(in crate::bench) struct AckTimes {
    times: Mutex<Vec<Instant>>,
    more: Notify,
}

/// The broker that the producer currently writes to, and the connection to it.
struct BrokerConnection {
    broker: String,
    connection: Option<Connection>,
    turn: usize,
}

impl SteadyProducer {
    /// Writes records until it is stopped. Returns the number of acknowledged records.
    pub(in crate::bench) async fn run(mut self) -> Result<u64, Failure> {
        let mut pen = RecordWriter::new(0, RECORD_BYTES, RecordWriter::filler(RECORD_BYTES));
        let broker = self.targets.borrow_and_update().clone();
        let mut line = BrokerConnection { broker, connection: None, turn: 0 };
        let mut sent = 0;
        while !*self.stopped.borrow() {
            let request = self.request(&mut pen, sent);
            let began = Instant::now();
            self.send(&request, &mut line, sent).await?;
            self.recorder.request(began.elapsed(), 1, 0);
            self.acknowledged.push(Instant::now());
            sent += 1;
        }
        Ok(sent)
    }

    fn request(&self, pen: &mut RecordWriter, sent: u64) -> bytes::Bytes {
        let mut value = Vec::with_capacity(RECORD_BYTES);
        pen.write(0, &mut value);
        let sequence = i32::try_from(sent % (1 << 31)).expect("below 2³¹");
        let (id, epoch) = self.identity;
        let mut batch = BatchBuilder::new().producer(id, epoch, sequence);
        batch.push(clock::now_ms(), None, Some(&value), std::iter::empty());
        let batch = batch.finish(Compression::None).into_bytes();
        let target = format!("/v1/topics/{}/partitions/0/records", self.target.topic);
        request::post(&target, request::BATCHES, &batch, &self.target.login.header())
    }

    async fn send(
        &mut self,
        request: &[u8],
        line: &mut BrokerConnection,
        number: u64,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + self.target.client.timeout();
        while Instant::now() < deadline {
            if self.targets.has_changed().unwrap_or(false) {
                let broker = self.targets.borrow_and_update().clone();
                (line.broker, line.connection) = (broker, None);
            }
            let opened = match line.connection.take() {
                Some(connection) => Ok(Ok(connection)),
                None => {
                    timeout(ATTEMPT_TIMEOUT, self.target.connect(&line.broker, WritePath::Raw))
                        .await
                }
            };
            let Ok(Ok(connection)) = opened else {
                self.next_broker(line).await;
                continue;
            };
            match timeout(ATTEMPT_TIMEOUT, connection.exchange(request)).await {
                Ok(Ok((answer, connection))) => {
                    let told = |why| Failure::new(Exit::Failed, format!("{}: {why}", line.broker));
                    match judge(&answer).map_err(told)? {
                        RequestOutcome::Acknowledged => {
                            line.connection = connection;
                            return Ok(());
                        }
                        RequestOutcome::Unknown | RequestOutcome::Refused => {
                            self.next_broker(line).await;
                        }
                    }
                }
                Ok(Err(_)) | Err(_) => self.next_broker(line).await,
            }
        }
        let seconds = self.target.client.timeout().as_secs();
        let why = format!("record {number} was not acknowledged within {seconds} s");
        Err(Failure::new(Exit::Unavailable, why))
    }

    async fn next_broker(&self, line: &mut BrokerConnection) {
        line.turn += 1;
        self.target.http.broker(line.turn).clone_into(&mut line.broker);
        sleep(NEXT_BROKER).await;
    }
}

impl AckTimes {
    fn push(&self, at: Instant) {
        self.times().push(at);
        self.more.notify_waiters();
    }

    /// Removes all times except the latest.
    pub(in crate::bench) fn clear(&self) {
        let mut times = self.times();
        let keep = times.len().saturating_sub(1);
        times.drain(..keep);
    }

    /// Waits for an acknowledgement later than `at`. Fails if none arrives within `patience` after that time.
    pub(in crate::bench) async fn after(
        &self,
        at: Instant,
        patience: Duration,
    ) -> Result<(), Failure> {
        let came = async {
            loop {
                let more = self.more.notified();
                if self.times().last().is_some_and(|last| *last > at) {
                    return;
                }
                more.await;
            }
        };
        let left = at.saturating_duration_since(Instant::now()) + patience;
        timeout(left, came).await.map_err(|_elapsed| {
            let why = format!("nothing was acknowledged for {} s", patience.as_secs());
            Failure::new(Exit::Unavailable, why)
        })
    }

    /// Returns the longest gap between consecutive acknowledgements that overlaps the period from `from` to `to`.
    pub(in crate::bench) fn gap(&self, from: Instant, to: Instant) -> Option<Duration> {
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
        let (log, zero) = (AckTimes::default(), Instant::now());
        let at = |ms| zero + Duration::from_millis(ms);
        for ms in [0, 90, 100, 150, 155, 300] {
            log.push(at(ms));
        }
        let gap = |from, to| log.gap(at(from), at(to)).map(|gap| gap.as_millis());
        assert_eq!(gap(105, 120), Some(50), "the gap contains the whole period");
        assert_eq!(gap(95, 152), Some(50));
        assert_eq!(gap(95, 299), Some(145));
        assert_eq!(gap(300, 400), None);
        log.clear();
        assert_eq!(gap(0, 400), None, "a single acknowledgement has no gap");
    }
}
