//! Fetches pages of record batches in their stored format. It uses the benchmark's minimal connections, so that reads
//! measure the cluster rather than the client.

use super::connection::{BrokerResponse, Connection};
use super::kafka;
use super::request::{self, BATCHES};
use super::target::Target;
use crate::bench::options::WritePath;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use bytes::{Buf, Bytes};
use client::{Backoff, ErrorBody};
use protocol::batch::{BatchError, RecordBatch};
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::PartitionData;
use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The position of a batch's length field, which follows the base offset and counts the bytes after itself.
const LENGTH: std::ops::Range<usize> = 8..12;

/// The connections of one reader, which sends one request at a time.
#[derive(Debug)]
pub(in crate::bench) struct Fetcher<'a> {
    target: &'a Target,
    path: WritePath,
    /// The maximum size of a page.
    bytes_max: u64,
    connections: HashMap<String, Connection>,
}

/// The batches returned by one fetch from a partition.
#[derive(Debug, Clone)]
pub(in crate::bench) struct Page {
    /// The first offset that can be read.
    pub(in crate::bench) log_start: u64,
    /// The offset at which the next page starts.
    pub(in crate::bench) next: u64,
    /// Complete record batches, concatenated. The first may start before the requested offset.
    pub(in crate::bench) batches: Bytes,
}

/// The reason why a fetch returned no page.
#[derive(Debug, PartialEq, Eq)]
enum FetchFailure {
    /// A retriable error.
    Again(String),
    Never(String),
}

impl<'a> Fetcher<'a> {
    /// Creates an HTTP fetcher for pages of at most `bytes_max` bytes.
    pub(in crate::bench) fn new(target: &'a Target, bytes_max: u64) -> Self {
        Self { target, path: WritePath::Raw, bytes_max, connections: HashMap::new() }
    }

    /// Makes the fetcher use the Kafka protocol if the producers use it.
    pub(in crate::bench) fn like_writers(self, path: WritePath) -> Self {
        Self { path, ..self }
    }

    /// Fetches a page from the partition's leader. After a retriable error, tries each broker in turn until the timeout
    /// expires.
    pub(in crate::bench) async fn page(
        &mut self,
        partition: u32,
        offset: u64,
        wait: Duration,
    ) -> Result<Page, Failure> {
        let target = self.target;
        let addresses = target.addresses(self.path);
        let deadline = Instant::now() + wait + target.client.timeout();
        let failed = |exit, broker: &str, why: &str| {
            let at = format!("{} partition {partition} offset {offset}", target.topic);
            Failure::new(exit, format!("{at}: {broker}: {why}"))
        };
        let (mut broker, mut backoff) = (addresses.leader(partition), Backoff::default());
        for turn in 0.. {
            let answered = timeout_at(deadline, self.ask(broker, partition, offset, wait)).await;
            let why = match answered {
                Ok(Ok(Ok(page))) => return Ok(page),
                Ok(Ok(Err(FetchFailure::Again(why)))) => why,
                Ok(Ok(Err(FetchFailure::Never(why)))) => {
                    return Err(failed(Exit::Failed, broker, &why));
                }
                Ok(Err(error)) => error.to_string(),
                Err(_elapsed) => "the request timed out".to_owned(),
            };
            let pause = backoff.next(None);
            if Instant::now() + pause >= deadline {
                return Err(failed(Exit::Unavailable, broker, &why));
            }
            sleep(pause).await;
            broker = addresses.broker(turn);
        }
        unreachable!("the loop over an unbounded range only exits by returning")
    }

    async fn ask(
        &mut self,
        broker: &str,
        partition: u32,
        offset: u64,
        wait: Duration,
    ) -> io::Result<Result<Page, FetchFailure>> {
        let connection = match self.connections.remove(broker) {
            Some(kept) => kept,
            None => self.target.connect(broker, self.path).await?,
        };
        let (topic, bytes_max) = (&self.target.topic, self.bytes_max);
        let (page, connection) = if self.path == WritePath::Kafka {
            let (answer, kept) =
                kafka::fetch(connection, topic, partition, offset, bytes_max, wait).await?;
            (Page::of_partition(&answer, offset), Some(kept))
        } else {
            let wait_ms = wait.as_millis();
            let path = format!(
                "/v1/topics/{topic}/partitions/{partition}/records?offset={offset}\
                 &max_bytes={bytes_max}&wait_ms={wait_ms}"
            );
            let request = request::get(&path, BATCHES, &self.target.login.header());
            let (answer, kept) = connection.exchange(&request).await?;
            (Page::of(answer), kept)
        };
        if let Some(connection) = connection {
            self.connections.insert(broker.to_owned(), connection);
        }
        Ok(page)
    }

    /// Creates the failure for a page with corrupt data.
    pub(in crate::bench) fn damaged(
        &self,
        partition: u32,
        offset: u64,
        error: &dyn Display,
    ) -> Failure {
        let at = format!("{} partition {partition} from offset {offset}", self.target.topic);
        Failure::new(Exit::Failed, format!("{at}: {error}"))
    }
}

impl Page {
    fn of(answer: BrokerResponse) -> Result<Self, FetchFailure> {
        let BrokerResponse { status, next_offset, log_start, body } = answer;
        if status == 200 {
            let offsets = next_offset.zip(log_start);
            let (next, log_start) = offsets.ok_or_else(|| {
                FetchFailure::Never("the response has no offset headers".to_owned())
            })?;
            return Ok(Self { log_start, next, batches: body });
        }
        match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(error) if error.retriable => Err(FetchFailure::Again(error.message)),
            Ok(error) => Err(FetchFailure::Never(format!("HTTP {status}: {}", error.message))),
            Err(_unreadable) => Err(FetchFailure::Again(format!("HTTP {status}"))),
        }
    }

    /// Converts the Kafka protocol response to a fetch from `offset` into a page.
    fn of_partition(answer: &PartitionData, offset: u64) -> Result<Self, FetchFailure> {
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE => {
                let batches = match answer.records.0.as_slice() {
                    [one] => one.clone(),
                    pieces => pieces.concat().into(),
                };
                let log_start = u64::try_from(answer.log_start_offset).unwrap_or(0);
                let page = Self { log_start, next: offset, batches };
                let last = page.clone().heads().filter_map(Result::ok).last();
                let next = last.and_then(|last| u64::try_from(last.next_offset()).ok());
                Ok(Self { next: next.unwrap_or(offset), ..page })
            }
            ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                Err(FetchFailure::Again("the broker is not the leader".to_owned()))
            }
            error => {
                Err(FetchFailure::Never(error.name().unwrap_or("an unknown error").to_owned()))
            }
        }
    }

    /// Splits the page into batches and verifies the checksum of each.
    pub(in crate::bench) fn checked(self) -> Result<Vec<RecordBatch>, BatchError> {
        RecordBatch::split_stored(self.batches)
    }

    /// Splits the page into batches using only their headers, without decoding records or verifying checksums.
    pub(in crate::bench) fn heads(self) -> impl Iterator<Item = Result<RecordBatch, BatchError>> {
        let mut left = self.batches;
        std::iter::from_fn(move || {
            if left.is_empty() {
                return None;
            }
            let length = left.get(LENGTH).and_then(|length| length.try_into().ok());
            let after = usize::try_from(i32::from_be_bytes(length.unwrap_or_default()));
            let need = after.unwrap_or(usize::MAX).saturating_add(LENGTH.end);
            // A truncated batch ends the iteration with the error from parsing its header.
            let batch = left.split_to(need.min(left.remaining()));
            Some(RecordBatch::stored(batch).inspect_err(|_| left.clear()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};

    fn answer(status: u16, body: &[u8]) -> BrokerResponse {
        let body = Bytes::copy_from_slice(body);
        BrokerResponse { status, next_offset: Some(9), log_start: Some(2), body }
    }

    #[test]
    fn a_temporarily_failing_fetch_is_retried() {
        let page = Page::of(answer(200, b"")).unwrap();
        assert_eq!((page.log_start, page.next), (2, 9));
        let error = |retriable: bool| {
            format!(r#"{{"error_code":1,"message":"m","retriable":{retriable}}}"#).into_bytes()
        };
        for (status, body, refusal) in [
            (503, error(true), FetchFailure::Again("m".to_owned())),
            (404, error(false), FetchFailure::Never("HTTP 404: m".to_owned())),
            (502, b"<html>".to_vec(), FetchFailure::Again("HTTP 502".to_owned())),
        ] {
            assert_eq!(Page::of(answer(status, &body)).unwrap_err(), refusal);
        }
        let without = BrokerResponse { next_offset: None, ..answer(200, b"") };
        Page::of(without).unwrap_err();
    }

    #[test]
    fn batch_headers_match_full_parsing_and_a_truncated_batch_is_an_error() {
        let batch = |records: u32| {
            let mut batch = BatchBuilder::new();
            for _ in 0..records {
                batch.push(1, None, Some(b"value"), std::iter::empty());
            }
            batch.finish(Compression::None).into_bytes()
        };
        let bytes = [batch(3), batch(1), batch(40)].concat();
        let page =
            |bytes: &[u8]| Page { log_start: 0, next: 0, batches: Bytes::copy_from_slice(bytes) };
        let heads: Result<Vec<_>, _> = page(&bytes).heads().collect();
        assert_eq!(heads.unwrap(), page(&bytes).checked().unwrap());
        for cut in [1, 11, 30, 70, bytes.len() - 1] {
            let torn: Vec<_> = page(&bytes[..cut]).heads().collect();
            assert!(torn.last().unwrap().is_err(), "{cut}");
        }
    }
}
