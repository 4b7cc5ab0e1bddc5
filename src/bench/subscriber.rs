//! A subscriber: it gets every record of the topic as a server-sent event, over one connection that stays open.

use super::connection::Connection;
use super::consumer::Ends;
use super::record::{self, Tally};
use super::recorder::Recorder;
use super::request;
use super::schedule::Schedule;
use super::target::Target;
use crate::exit::Exit;
use crate::failure::Failure;
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const EVENTS: &str = "text/event-stream";
/// What stands before a record's value in its event. Values of a benchmark are letters and digits: none of them is
/// written otherwise in JSON.
const VALUE: &str = "\"value\":\"";
const FAILED: &str = "event: error\n";

/// What it works with.
#[derive(Debug)]
pub(super) struct Subscriber {
    /// The number of the subscriber: they go to the brokers by turns.
    pub(super) number: u32,
    pub(super) target: Arc<Target>,
    pub(super) record_bytes: usize,
    pub(super) schedule: Schedule,
    pub(super) ends: Ends,
    pub(super) recorder: Arc<Recorder>,
}

impl Subscriber {
    /// Reads until it has as many records as there are, once that is known; gives what it got.
    pub(super) async fn run(mut self) -> Result<Tally, Failure> {
        let broker = usize::try_from(self.number).unwrap_or_default();
        let broker = self.target.http.broker(broker).to_owned();
        let failed = |sum: Tally, why: &str| {
            let (number, records) = (self.number, sum.records);
            let why = format!("subscriber {number} at {broker}, after {records} records: {why}");
            Failure::new(Exit::Unavailable, why)
        };
        let (mut sum, patience) = (Tally::default(), self.target.client.timeout());
        let mut connection =
            self.open(&broker).await.map_err(|error| failed(sum, &error.to_string()))?;
        let mut last = Instant::now();
        loop {
            let has_all = |ends: &Option<Arc<[u64]>>| {
                ends.as_ref().is_some_and(|ends| ends.iter().sum::<u64>() <= sum.records)
            };
            let chunk = tokio::select! {
                chunk = connection.chunk() => chunk,
                _all_or_ended = self.ends.wait_for(has_all) => return Ok(sum),
            };
            let chunk = match chunk {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Err(failed(sum, "the stream ended")),
                Err(error) => return Err(failed(sum, &error.to_string())),
            };
            let got = self.take(&chunk).map_err(|why| failed(sum, &why))?;
            sum += got;
            if got.records > 0 {
                last = Instant::now();
            } else if self.ends.borrow().is_some() && last.elapsed() > patience {
                return Err(failed(sum, "nothing more comes, and that is not all"));
            }
        }
    }

    async fn open(&self, broker: &str) -> io::Result<Connection> {
        let target = format!("/v1/topics/{}/records?offset=earliest", self.target.topic);
        let request = request::get(&target, EVENTS, &self.target.login.header());
        let opening = async {
            let mut connection = Connection::open(broker, &self.target.login).await?;
            connection.subscribe(&request).await?;
            Ok(connection)
        };
        timeout(self.target.client.timeout(), opening).await?
    }

    /// Counts the records of a chunk: a broker writes whole events into each.
    fn take(&self, events: &Bytes) -> Result<Tally, String> {
        let came = Instant::now();
        let text = str::from_utf8(events).map_err(|error| error.to_string())?;
        if let Some((_, why)) = text.split_once(FAILED) {
            return Err(why.trim().to_owned());
        }
        let (mut sum, mut latencies) = (Tally::default(), Vec::new());
        for value in values(text, self.record_bytes) {
            sum += Tally::of(value);
            let due = Duration::from_micros(record::due_us(value).unwrap_or_default());
            latencies.push(came.saturating_duration_since(self.schedule.began + due));
        }
        if sum.records > 0 {
            self.recorder.page(sum.bytes, latencies);
        }
        Ok(sum)
    }
}

/// The values of the records in some events. One that is cut off counts as another value than that which was written.
fn values(events: &str, record_bytes: usize) -> impl Iterator<Item = &[u8]> {
    let after = events.split(VALUE).skip(1).map(str::as_bytes);
    after.map(move |rest| rest.get(..record_bytes).unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_has_its_value() {
        let events = "id: 0:7\ndata: {\"partition\":0,\"value\":\"abcd\",\"headers\":[]}\n\n: hb\n\n\
                      id: 0:8\ndata: {\"partition\":0,\"value\":\"efgh\",\"headers\":[]}\n\n";
        assert_eq!(values(events, 4).collect::<Vec<_>>(), [b"abcd", b"efgh"]);
        assert_eq!(values(": hb\n\n", 4).count(), 0);
    }
}
