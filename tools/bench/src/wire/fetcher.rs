//! Fetches pages of record batches in their stored format. It uses the benchmark's minimal
//! connections, so that reads measure the cluster rather than the client.

use super::connection::{BrokerResponse, Connection};
use super::kafka;
use super::request::{self, BATCH_MEDIA_TYPE};
use super::target::Target;
use crate::options::WritePath;
use bytes::{Buf, Bytes};
use cli::exit::Exit;
use cli::failure::Failure;
use client::{Backoff, ErrorBody};
use protocol::batch::{BatchError, RecordBatch};
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::PartitionData;
use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The position of a batch's length field, which follows the base offset and counts the bytes after
/// itself.
const LENGTH_RANGE: std::ops::Range<usize> = 8..12;

/// The connections of one reader, which sends one request at a time.
#[derive(Debug)]
pub(crate) struct Fetcher<'a> {
    target: &'a Target,
    path: WritePath,
    /// The maximum size of a page.
    bytes_max: u64,
    connections: HashMap<String, Connection>,
}

/// The batches returned by one fetch from a partition.
#[derive(Debug, Clone)]
pub(crate) struct Page {
    /// The first offset that can be read.
    pub(crate) log_start: u64,
    /// The offset at which the next page starts.
    pub(crate) next: u64,
    /// Complete record batches, concatenated. The first may start before the requested offset.
    pub(crate) batches: Bytes,
}

/// The reason why a fetch returned no page.
#[derive(Debug, PartialEq, Eq)]
enum FetchFailure {
    /// A retriable error.
    Retriable(String),
    Fatal(String),
}

impl<'a> Fetcher<'a> {
    /// Creates an HTTP fetcher for pages of at most `bytes_max` bytes.
    pub(crate) fn new(target: &'a Target, bytes_max: u64) -> Self {
        Self { target, path: WritePath::Raw, bytes_max, connections: HashMap::new() }
    }

    /// Makes the fetcher use the Kafka protocol if the producers use it.
    pub(crate) fn with_write_path(self, path: WritePath) -> Self {
        Self { path, ..self }
    }

    /// Fetches a page from the partition's leader. After a retriable error, tries each broker in
    /// turn until the timeout expires.
    pub(crate) async fn fetch_page(
        &mut self,
        partition: u32,
        offset: u64,
        wait: Duration,
    ) -> Result<Page, Failure> {
        let target = self.target;
        let addresses = target.addresses(self.path);
        let deadline = Instant::now() + wait + target.client.timeout();
        let to_failure = |exit, broker: &str, reason: &str| {
            let location = format!("{} partition {partition} offset {offset}", target.topic);
            Failure::new(exit, format!("{location}: {broker}: {reason}"))
        };
        let mut broker = addresses.leader(partition);
        let mut backoff = Backoff::default();
        for attempt in 0.. {
            let result =
                timeout_at(deadline, self.try_fetch(broker, partition, offset, wait)).await;
            let reason = match result {
                Ok(Ok(Ok(page))) => return Ok(page),
                Ok(Ok(Err(FetchFailure::Retriable(reason)))) => reason,
                Ok(Ok(Err(FetchFailure::Fatal(reason)))) => {
                    return Err(to_failure(Exit::Failed, broker, &reason));
                }
                Ok(Err(error)) => error.to_string(),
                Err(_elapsed) => "the request timed out".to_owned(),
            };
            let delay = backoff.next(None);
            if Instant::now() + delay >= deadline {
                return Err(to_failure(Exit::Unavailable, broker, &reason));
            }
            sleep(delay).await;
            broker = addresses.broker(attempt);
        }
        unreachable!("the loop over an unbounded range only exits by returning")
    }

    async fn try_fetch(
        &mut self,
        broker: &str,
        partition: u32,
        offset: u64,
        wait: Duration,
    ) -> io::Result<Result<Page, FetchFailure>> {
        let connection = match self.connections.remove(broker) {
            Some(cached) => cached,
            None => self.target.connect(broker, self.path).await?,
        };
        let topic = &self.target.topic;
        let bytes_max = self.bytes_max;
        let (page, connection) = if self.path == WritePath::Kafka {
            let (response, cached) =
                kafka::fetch(connection, topic, partition, offset, bytes_max, wait).await?;
            (Page::from_kafka(&response, offset), Some(cached))
        } else {
            let wait_ms = wait.as_millis();
            let path = format!(
                "/v1/topics/{topic}/partitions/{partition}/records?offset={offset}\
                 &max_bytes={bytes_max}&wait_ms={wait_ms}"
            );
            let request = request::get(&path, BATCH_MEDIA_TYPE, &self.target.login.auth_header());
            let (response, cached) = connection.exchange(&request).await?;
            (Page::from_http(response), cached)
        };
        if let Some(connection) = connection {
            self.connections.insert(broker.to_owned(), connection);
        }
        Ok(page)
    }

    /// Creates the failure for a page with corrupt data.
    pub(crate) fn corruption_failure(
        &self,
        partition: u32,
        offset: u64,
        error: &dyn Display,
    ) -> Failure {
        let location = format!("{} partition {partition} from offset {offset}", self.target.topic);
        Failure::new(Exit::Failed, format!("{location}: {error}"))
    }
}

impl Page {
    fn from_http(response: BrokerResponse) -> Result<Self, FetchFailure> {
        let BrokerResponse { status, next_offset, log_start, body } = response;
        if status == 200 {
            let offsets = next_offset.zip(log_start);
            let (next, log_start) = offsets.ok_or_else(|| {
                FetchFailure::Fatal("the response has no offset headers".to_owned())
            })?;
            return Ok(Self { log_start, next, batches: body });
        }
        match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(error) if error.retriable => Err(FetchFailure::Retriable(error.message)),
            Ok(error) => Err(FetchFailure::Fatal(format!("HTTP {status}: {}", error.message))),
            Err(_unreadable) => Err(FetchFailure::Retriable(format!("HTTP {status}"))),
        }
    }

    /// Converts the Kafka protocol response to a fetch from `offset` into a page.
    fn from_kafka(response: &PartitionData, offset: u64) -> Result<Self, FetchFailure> {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {
                let batches = match response.records.chunks.as_slice() {
                    [chunk] => chunk.clone(),
                    chunks => chunks.concat().into(),
                };
                let log_start = u64::try_from(response.log_start_offset).unwrap_or(0);
                let page = Self { log_start, next: offset, batches };
                let last = page.clone().unchecked_batches().filter_map(Result::ok).last();
                let next = last.and_then(|last| u64::try_from(last.next_offset()).ok());
                Ok(Self { next: next.unwrap_or(offset), ..page })
            }
            ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                Err(FetchFailure::Retriable("the broker is not the leader".to_owned()))
            }
            error => {
                Err(FetchFailure::Fatal(error.name().unwrap_or("an unknown error").to_owned()))
            }
        }
    }

    /// Splits the page into batches and verifies the checksum of each.
    pub(crate) fn checked_batches(self) -> Result<Vec<RecordBatch>, BatchError> {
        RecordBatch::split_stored(self.batches)
    }

    /// Splits the page into batches using only their headers, without decoding records or verifying
    /// checksums.
    pub(crate) fn unchecked_batches(self) -> impl Iterator<Item = Result<RecordBatch, BatchError>> {
        let mut remaining = self.batches;
        std::iter::from_fn(move || {
            if remaining.is_empty() {
                return None;
            }
            let length = remaining.get(LENGTH_RANGE).and_then(|length| length.try_into().ok());
            let body_bytes = usize::try_from(i32::from_be_bytes(length.unwrap_or_default()));
            let batch_bytes = body_bytes.unwrap_or(usize::MAX).saturating_add(LENGTH_RANGE.end);
            // A truncated batch ends the iteration with the error from parsing its header.
            let batch = remaining.split_to(batch_bytes.min(remaining.remaining()));
            Some(RecordBatch::stored(batch).inspect_err(|_| remaining.clear()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};

    fn response(status: u16, body: &[u8]) -> BrokerResponse {
        let body = Bytes::copy_from_slice(body);
        BrokerResponse { status, next_offset: Some(9), log_start: Some(2), body }
    }

    #[test]
    fn fetch_errors_are_classified_as_retriable_or_fatal() {
        let page = Page::from_http(response(200, b"")).unwrap();
        assert_eq!((page.log_start, page.next), (2, 9));
        let error = |retriable: bool| {
            format!(r#"{{"error_code":1,"message":"m","retriable":{retriable}}}"#).into_bytes()
        };
        for (status, body, expected) in [
            (503, error(true), FetchFailure::Retriable("m".to_owned())),
            (404, error(false), FetchFailure::Fatal("HTTP 404: m".to_owned())),
            (502, b"<html>".to_vec(), FetchFailure::Retriable("HTTP 502".to_owned())),
        ] {
            assert_eq!(Page::from_http(response(status, &body)).unwrap_err(), expected);
        }
        let no_offset = BrokerResponse { next_offset: None, ..response(200, b"") };
        Page::from_http(no_offset).unwrap_err();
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
        let unchecked: Result<Vec<_>, _> = page(&bytes).unchecked_batches().collect();
        assert_eq!(unchecked.unwrap(), page(&bytes).checked_batches().unwrap());
        for length in [1, 11, 30, 70, bytes.len() - 1] {
            let truncated: Vec<_> = page(&bytes[..length]).unchecked_batches().collect();
            assert!(truncated.last().unwrap().is_err(), "{length}");
        }
    }
}
