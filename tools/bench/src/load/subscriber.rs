//! A subscriber that receives every record of the topic as a server-sent event, over one long-lived
//! connection.

use super::consumer::FinalEndOffsets;
use super::recorder::Recorder;
use super::schedule::Schedule;
use crate::wire::connection::Connection;
use crate::wire::record::{self, Tally};
use crate::wire::request;
use crate::wire::target::Target;
use bytes::Bytes;
use cli::exit::Exit;
use cli::failure::Failure;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const EVENT_STREAM: &str = "text/event-stream";
/// The text that precedes a record's value in its event. Benchmark values contain only letters and
/// digits, which JSON does not escape.
const VALUE_PREFIX: &str = "\"value\":\"";
const ERROR_EVENT: &str = "event: error\n";

/// The configuration and state of one subscriber.
#[derive(Debug)]
pub(crate) struct Subscriber {
    /// The number of the subscriber, which assigns it to a broker in round-robin order.
    pub(crate) number: u32,
    pub(crate) target: Arc<Target>,
    pub(crate) record_bytes: usize,
    pub(crate) schedule: Schedule,
    pub(crate) ends: FinalEndOffsets,
    pub(crate) recorder: Arc<Recorder>,
}

impl Subscriber {
    /// Reads until the final record count is known and reached. Returns the tally of the records
    /// received.
    pub(crate) async fn run(mut self) -> Result<Tally, Failure> {
        let broker = usize::try_from(self.number).unwrap_or_default();
        let broker = self.target.http.broker(broker).to_owned();
        let failed = |sum: Tally, reason: &str| {
            let number = self.number;
            let records = sum.records;
            let reason =
                format!("subscriber {number} at {broker}, after {records} records: {reason}");
            Failure::new(Exit::Unavailable, reason)
        };
        let mut sum = Tally::default();
        let idle_timeout = self.target.client.timeout();
        let mut connection =
            self.open(&broker).await.map_err(|error| failed(sum, &error.to_string()))?;
        let mut last_record_at = Instant::now();
        loop {
            let has_all = |ends: &Option<Arc<[u64]>>| {
                ends.as_ref().is_some_and(|ends| ends.iter().sum::<u64>() <= sum.records)
            };
            let chunk = tokio::select! {
                chunk = connection.next_chunk() => chunk,
                _all_or_ended = self.ends.wait_for(has_all) => return Ok(sum),
            };
            let chunk = match chunk {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Err(failed(sum, "the stream ended")),
                Err(error) => return Err(failed(sum, &error.to_string())),
            };
            let received = self.count_records(&chunk).map_err(|reason| failed(sum, &reason))?;
            sum += received;
            if received.records > 0 {
                last_record_at = Instant::now();
            } else if self.ends.borrow().is_some() && last_record_at.elapsed() > idle_timeout {
                return Err(failed(sum, "timed out waiting for the remaining records"));
            }
        }
    }

    async fn open(&self, broker: &str) -> io::Result<Connection> {
        let target = format!("/v1/topics/{}/records?offset=earliest", self.target.topic);
        let request = request::get(&target, EVENT_STREAM, &self.target.login.auth_header());
        let opening = async {
            let mut connection = Connection::open(broker, &self.target.login).await?;
            connection.subscribe(&request).await?;
            Ok(connection)
        };
        timeout(self.target.client.timeout(), opening).await?
    }

    /// Counts the records in a chunk. A broker writes only complete events into each chunk.
    fn count_records(&self, events: &Bytes) -> Result<Tally, String> {
        let received_at = Instant::now();
        let text = str::from_utf8(events).map_err(|error| error.to_string())?;
        if let Some((_, reason)) = text.split_once(ERROR_EVENT) {
            return Err(reason.trim().to_owned());
        }
        let mut sum = Tally::default();
        let mut latencies = Vec::new();
        for value in values(text, self.record_bytes) {
            sum += Tally::of(value);
            let due = Duration::from_micros(record::parse_due_us(value).unwrap_or_default());
            latencies.push(received_at.saturating_duration_since(self.schedule.start + due));
        }
        if sum.records > 0 {
            self.recorder.record_page(sum.bytes, latencies);
        }
        Ok(sum)
    }
}

/// Extracts the record values from a sequence of events. A truncated value is returned as is, and
/// so fails verification.
fn values(events: &str, record_bytes: usize) -> impl Iterator<Item = &[u8]> {
    let remainders = events.split(VALUE_PREFIX).skip(1).map(str::as_bytes);
    remainders.map(move |rest| rest.get(..record_bytes).unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_of_each_sse_event_is_extracted() {
        let events = "id: 0:7\ndata: {\"partition\":0,\"value\":\"abcd\",\"headers\":[]}\n\n: hb\n\n\
                      id: 0:8\ndata: {\"partition\":0,\"value\":\"efgh\",\"headers\":[]}\n\n";
        assert_eq!(values(events, 4).collect::<Vec<_>>(), [b"abcd", b"efgh"]);
        assert_eq!(values(": hb\n\n", 4).count(), 0);
    }
}
