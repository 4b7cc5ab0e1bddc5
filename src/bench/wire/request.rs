//! Encodes write requests, each with its headers and body in a single buffer.

use super::kafka;
use super::record::{RecordWriter, Tally};
use super::target::Target;
use crate::bench::options::{Load, WritePath};
use crate::cli::clock;
use bytes::Bytes;
use protocol::TopicName;
use protocol::batch::BatchBuilder;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The estimated framing overhead of a record, in addition to its value.
const FRAME_BYTES: usize = 16;

/// The media type of record batches encoded by the client.
pub(in crate::bench) const BATCHES: &str = "application/vnd.kafka.recordbatch.v2";

/// An encoded request and a description of its records.
#[derive(Debug)]
pub(in crate::bench) struct Request {
    pub(in crate::bench) bytes: Bytes,
    pub(in crate::bench) tally: Tally,
    /// The range of record numbers in the request.
    pub(in crate::bench) numbers: Range<u64>,
}

/// An encoder for the requests of one producer.
#[derive(Debug)]
pub(in crate::bench) struct RequestEncoder {
    load: Arc<Load>,
    topic: TopicName,
    query: String,
    /// The `authorization` header line of each request.
    login: String,
    /// The request timeout that is passed to the broker.
    timeout: Duration,
    pen: RecordWriter,
    value: Vec<u8>,
}

impl RequestEncoder {
    /// Creates the encoder for one producer. `timeout` is the request timeout to pass to the broker.
    pub(in crate::bench) fn new(
        load: Arc<Load>,
        target: &Target,
        pen: RecordWriter,
        timeout: Duration,
    ) -> Self {
        let acks = load.acks.as_str();
        let query = format!("acks={acks}&timeout_ms={}", timeout.as_millis());
        let (topic, login) = (target.topic.clone(), target.login.header());
        Self { load, topic, query, login, timeout, pen, value: Vec::new() }
    }

    /// Encodes the next request. `partition` is ignored if the path writes to the topic rather than to a partition.
    pub(in crate::bench) fn request(&mut self, partition: u32, due_us: u64) -> Request {
        let first = self.pen.next();
        let (media, body, tally) = match self.load.path {
            WritePath::Raw => self.batch(due_us),
            WritePath::Kafka => {
                let (_, batch, tally) = self.batch(due_us);
                let bytes =
                    kafka::produce(&self.topic, partition, batch, self.load.acks, self.timeout);
                return Request { bytes, tally, numbers: first..self.pen.next() };
            }
            WritePath::Json | WritePath::Single | WritePath::Keyless => self.json(due_us),
            WritePath::Ndjson => self.lines(due_us),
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
        let bytes = post(&format!("{target}?{}", self.query), media, &body, &self.login);
        Request { bytes, tally, numbers: first..self.pen.next() }
    }

    fn batch(&mut self, due_us: u64) -> (&'static str, Bytes, Tally) {
        let (mut tally, now) = (Tally::default(), clock::now_ms());
        let records = self.load.records_per_request;
        let room = records * (self.load.record_bytes + FRAME_BYTES);
        let mut batch = BatchBuilder::with_capacity(room);
        for _ in 0..records {
            self.value.clear();
            tally += self.pen.write(due_us, &mut self.value);
            batch.push(now, None, Some(&self.value), std::iter::empty());
        }
        let batch = batch.finish(self.load.compression).into_bytes();
        (BATCHES, batch, tally)
    }

    fn json(&mut self, due_us: u64) -> (&'static str, Bytes, Tally) {
        let (mut tally, mut text) = (Tally::default(), self.room());
        text.extend_from_slice(br#"{"records":["#);
        for at in 0..self.load.records_per_request {
            text.extend_from_slice(if at == 0 { br#"{"value":""# } else { br#",{"value":""# });
            tally += self.pen.write(due_us, &mut text);
            text.extend_from_slice(br#""}"#);
        }
        text.extend_from_slice(b"]}");
        ("application/json", text.into(), tally)
    }

    fn lines(&mut self, due_us: u64) -> (&'static str, Bytes, Tally) {
        let (mut tally, mut text) = (Tally::default(), self.room());
        for _ in 0..self.load.records_per_request {
            text.extend_from_slice(br#"{"value":""#);
            tally += self.pen.write(due_us, &mut text);
            text.extend_from_slice(b"\"}\n");
        }
        ("application/x-ndjson", text.into(), tally)
    }

    fn room(&self) -> Vec<u8> {
        let records = self.load.records_per_request;
        Vec::with_capacity(records * (self.load.record_bytes + FRAME_BYTES) + FRAME_BYTES)
    }
}

/// Encodes a complete HTTP/1.1 `GET` request.
pub(in crate::bench) fn get(target: &str, media: &str, login: &str) -> Bytes {
    format!("GET {target} HTTP/1.1\r\nhost: localhost\r\naccept: {media}\r\n{login}\r\n").into()
}

/// Encodes a complete HTTP/1.1 `POST` request.
pub(in crate::bench) fn post(target: &str, media: &str, body: &[u8], login: &str) -> Bytes {
    let head = format!(
        "POST {target} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {media}\r\ncontent-length: {}\r\n{login}\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat().into()
}
