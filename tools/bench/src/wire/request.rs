//! Encodes write requests, each with its headers and body in a single buffer.

use super::kafka;
use super::record::{RecordWriter, Tally};
use super::target::Target;
use crate::options::{Load, WritePath};
use bytes::Bytes;
use cli::clock;
use protocol::TopicName;
use protocol::batch::BatchBuilder;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The estimated framing overhead of a record, in addition to its value.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// The media type of record batches encoded by the client.
pub(crate) const BATCH_MEDIA_TYPE: &str = "application/vnd.kafka.recordbatch.v2";

/// An encoded request and a description of its records.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) bytes: Bytes,
    pub(crate) tally: Tally,
    /// The range of record numbers in the request.
    pub(crate) numbers: Range<u64>,
}

/// An encoder for the requests of one producer.
#[derive(Debug)]
pub(crate) struct RequestEncoder {
    load: Arc<Load>,
    topic: TopicName,
    query: String,
    /// The `authorization` header line of each request.
    auth_header: String,
    /// The request timeout that is passed to the broker.
    timeout: Duration,
    writer: RecordWriter,
    value: Vec<u8>,
}

impl RequestEncoder {
    /// Creates the encoder for one producer. `timeout` is the request timeout to pass to the
    /// broker.
    pub(crate) fn new(
        load: Arc<Load>,
        target: &Target,
        writer: RecordWriter,
        timeout: Duration,
    ) -> Self {
        let acks = load.acks.as_str();
        let query = format!("acks={acks}&timeout_ms={}", timeout.as_millis());
        let topic = target.topic.clone();
        let auth_header = target.login.auth_header();
        Self { load, topic, query, auth_header, timeout, writer, value: Vec::new() }
    }

    /// Encodes the next request. `partition` is ignored if the path writes to the topic rather than
    /// to a partition.
    pub(crate) fn next_request(&mut self, partition: u32, due_us: u64) -> Request {
        let first = self.writer.next_number();
        let (media_type, body, tally) = match self.load.path {
            WritePath::Raw => self.encode_batch(due_us),
            WritePath::Kafka => {
                let (_, batch, tally) = self.encode_batch(due_us);
                let bytes = kafka::encode_produce(
                    &self.topic,
                    partition,
                    batch,
                    self.load.acks,
                    self.timeout,
                );
                return Request { bytes, tally, numbers: first..self.writer.next_number() };
            }
            WritePath::Json | WritePath::Single | WritePath::Keyless => self.encode_json(due_us),
            WritePath::Ndjson => self.encode_ndjson(due_us),
        };
        let topic = &self.topic;
        let target = match self.load.path {
            WritePath::Raw | WritePath::Kafka | WritePath::Single => {
                format!("/v1/topics/{topic}/partitions/{partition}/records")
            }
            WritePath::Json | WritePath::Keyless | WritePath::Ndjson => {
                format!("/v1/topics/{topic}/records")
            }
        };
        let bytes = post(&format!("{target}?{}", self.query), media_type, &body, &self.auth_header);
        Request { bytes, tally, numbers: first..self.writer.next_number() }
    }

    fn encode_batch(&mut self, due_us: u64) -> (&'static str, Bytes, Tally) {
        let mut tally = Tally::default();
        let now = clock::now_ms();
        let records = self.load.records_per_request;
        let capacity = records * (self.load.record_bytes + RECORD_OVERHEAD_BYTES);
        let mut batch = BatchBuilder::with_capacity(capacity);
        for _ in 0..records {
            self.value.clear();
            tally += self.writer.write(due_us, &mut self.value);
            batch.push(now, None, Some(&self.value), std::iter::empty());
        }
        let batch = batch.finish(self.load.compression).into_bytes();
        (BATCH_MEDIA_TYPE, batch, tally)
    }

    fn encode_json(&mut self, due_us: u64) -> (&'static str, Bytes, Tally) {
        let mut tally = Tally::default();
        let mut text = self.new_buffer();
        text.extend_from_slice(br#"{"records":["#);
        for index in 0..self.load.records_per_request {
            text.extend_from_slice(if index == 0 { br#"{"value":""# } else { br#",{"value":""# });
            tally += self.writer.write(due_us, &mut text);
            text.extend_from_slice(br#""}"#);
        }
        text.extend_from_slice(b"]}");
        ("application/json", text.into(), tally)
    }

    fn encode_ndjson(&mut self, due_us: u64) -> (&'static str, Bytes, Tally) {
        let mut tally = Tally::default();
        let mut text = self.new_buffer();
        for _ in 0..self.load.records_per_request {
            text.extend_from_slice(br#"{"value":""#);
            tally += self.writer.write(due_us, &mut text);
            text.extend_from_slice(b"\"}\n");
        }
        ("application/x-ndjson", text.into(), tally)
    }

    fn new_buffer(&self) -> Vec<u8> {
        let records = self.load.records_per_request;
        Vec::with_capacity(
            records * (self.load.record_bytes + RECORD_OVERHEAD_BYTES) + RECORD_OVERHEAD_BYTES,
        )
    }
}

/// Encodes a complete HTTP/1.1 `GET` request.
pub(crate) fn get(target: &str, media_type: &str, auth_header: &str) -> Bytes {
    format!("GET {target} HTTP/1.1\r\nhost: localhost\r\naccept: {media_type}\r\n{auth_header}\r\n")
        .into()
}

/// Encodes a complete HTTP/1.1 `POST` request.
pub(crate) fn post(target: &str, media_type: &str, body: &[u8], auth_header: &str) -> Bytes {
    let header = format!(
        "POST {target} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {media_type}\r\ncontent-length: {}\r\n{auth_header}\r\n",
        body.len()
    );
    [header.as_bytes(), body].concat().into()
}
