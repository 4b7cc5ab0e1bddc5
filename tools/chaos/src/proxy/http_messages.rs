//! Translates the requests and responses of the native API and REST Proxy v2 into operations.

use super::batches;
use super::http_records::{self, BATCHES, Encoding, NDJSON, RAW_VALUE, Target, header, media_type};
use crate::history::{
    Effect, Name, Operation, OperationKind, Outcome, Position, Reader, Refusal, SentRecord, hash,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use client::Acks;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

/// The code by which REST Proxy v2 marks the error of a record as retriable.
const V2_RETRIABLE: u32 = 50003;
/// The code for a key without a value, which is a regular result of a read.
const UNKNOWN_KEY: u32 = 40411;
const UNDECODED: Effect = Effect::Undecoded("HTTP bodies that the test could not decode");

/// The routes that matter for the verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    Produce(Target),
    ProduceV2(Target),
    Transaction,
    Read(Reader, Target),
    /// A read of the newest record of a key in this topic.
    ReadKey(Name),
    /// A commit whose body may have the next offsets to read.
    CommitOffsets(Name),
    /// A commit that is judged only by the final state.
    Commit(Reader),
    Other(Option<Effect>),
}

/// A record of a read, an offset of a commit, the result of a write, or an error.
#[derive(Default, Deserialize)]
struct Entry {
    topic: Option<Name>,
    partition: Option<u32>,
    offset: Option<u64>,
    /// The number of records, in the result for a whole batch.
    records: Option<u64>,
    error_code: Option<u32>,
    #[serde(alias = "error")]
    message: Option<String>,
    retriable: Option<bool>,
}

#[derive(Deserialize)]
struct Offsets {
    group: Option<Name>,
    offsets: Vec<Entry>,
}

#[derive(Deserialize)]
struct Page {
    records: Vec<Entry>,
}

impl Route {
    pub(super) fn of(method: &Method, uri: &Uri) -> Self {
        let segments = uri.path().trim_matches('/').split('/');
        let segments: Vec<_> =
            segments.map(|it| percent_decode_str(it).decode_utf8_lossy()).collect();
        let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
        let target = |topic: &str, rest: &[&str]| Target {
            topic: Some(topic.into()),
            partition: rest.get(1).and_then(|partition| partition.parse().ok()),
            key: None,
        };
        let any_topic = Target::default();
        let is_filtered = parameter(uri, "key").or(parameter(uri, "key_prefix")).is_some();
        match (method.as_str(), segments.as_slice()) {
            ("PUT" | "DELETE", &["v1", "topics", topic, "keys", key])
            | ("POST", &["v1", "topics", topic, "keys", key, "records"]) => {
                Self::Produce(Target { key: Some(key_bytes(key, uri)), ..target(topic, &[]) })
            }
            ("GET", &["v1", "topics", topic, "keys", _]) => Self::ReadKey(topic.into()),
            ("GET", &["v1", "topics", topic, ref rest @ .., "records"])
                if is_filtered || rest.first() == Some(&"keys") =>
            {
                Self::Read(Reader::Keys, target(topic, &[]))
            }
            ("POST", &["v1", "topics", topic, ref rest @ .., "records"]) => {
                Self::Produce(target(topic, rest))
            }
            ("POST", &["topics", topic, ref rest @ ..]) => Self::ProduceV2(target(topic, rest)),
            ("POST", ["v1", "transactions"]) => Self::Transaction,
            (
                "GET",
                &["v1", "topics", topic, ref rest @ .., "records"]
                | &["topics", topic, ref rest @ .., "records"],
            ) => Self::Read(Reader::Unnamed, target(topic, rest)),
            (
                "GET",
                &["v1", "groups", group, .., "records"] | &["consumers", group, .., "records"],
            ) => Self::Read(Reader::Group(group.into()), any_topic),
            ("POST", &["v1", "queues", queue, "receive"]) => {
                Self::Read(Reader::Queue(queue.into()), any_topic)
            }
            ("POST" | "PUT", &["v1", "groups", group, .., "offsets"]) => {
                Self::CommitOffsets(group.into())
            }
            ("POST", &["consumers", group, .., "offsets"]) => {
                Self::Commit(Reader::Group(group.into()))
            }
            ("POST", &["v1", "queues", queue, "ack" | "release" | "reject"]) => {
                Self::Commit(Reader::Queue(queue.into()))
            }
            ("POST", &["v1", "groups", group, "reset"])
            | ("DELETE", &["v1", "groups", group] | &["v1", "groups", group, "offsets"]) => {
                Self::Other(Some(Effect::ResetsGroups(vec![group.into()])))
            }
            ("DELETE", &["v1", "topics", topic] | &["v3", "clusters", _, "topics", topic]) => {
                Self::Other(Some(Effect::DeletesTopics(vec![topic.into()])))
            }
            ("POST", ["v3", .., "records" | "records:batch"]) => {
                Self::Other(Some(Effect::Undecoded("REST Proxy v3 to produce")))
            }
            _ => Self::Other(None),
        }
    }

    /// Returns whether the proxy must see the bodies.
    pub(super) fn is_decoded(&self) -> bool {
        !matches!(self, Self::Other(_))
    }

    /// Returns the operation, as far as the route determines it.
    pub(super) fn operation(&self) -> Operation {
        match self.clone() {
            Self::Produce(_) | Self::ProduceV2(_) | Self::Transaction => {
                Operation::new(OperationKind::Write, Reader::Unnamed)
            }
            Self::Read(reader, _) => Operation::new(OperationKind::Read, reader),
            Self::ReadKey(_) => Operation::new(OperationKind::Read, Reader::Keys),
            Self::CommitOffsets(group) => {
                Operation::new(OperationKind::Commit, Reader::Group(group))
            }
            Self::Commit(reader) => Operation::new(OperationKind::Commit, reader),
            Self::Other(effect) => Operation { effect, ..Operation::default() },
        }
    }

    /// Adds the records and offsets of a request to `operation`.
    pub(super) fn add_request(&self, head: &Parts, body: &Bytes, operation: &mut Operation) {
        if self.decode_request(head, body, operation).is_none() {
            operation.effect = Some(UNDECODED);
        }
    }

    /// Completes `operation` with the results in its response.
    pub(super) fn add_response(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        body: &Bytes,
        operation: &mut Operation,
    ) {
        if status.is_redirection() {
            operation.set_outcome(Outcome::NotSent);
        } else if status == StatusCode::PRECONDITION_FAILED
            && operation.kind == OperationKind::Write
        {
            operation.set_outcome(Outcome::Conflict);
        } else if !status.is_success() && !self.has_record_results(body) {
            let entry: Entry = serde_json::from_slice(body).unwrap_or_default();
            if entry.error_code == Some(UNKNOWN_KEY) {
                return;
            }
            let error = Refusal {
                message: entry.message.unwrap_or_else(|| status.to_string()),
                is_retriable: status.is_server_error() || entry.retriable == Some(true),
            };
            operation.set_outcome(error.outcome());
            if !error.is_retriable {
                operation.effect = None;
            }
            operation.error = Some(error);
        } else if self.decode_response(headers, body, operation).is_none() {
            operation.effect = Some(UNDECODED);
        }
    }

    /// Returns whether the body of an error lists the appended records.
    fn has_record_results(&self, body: &[u8]) -> bool {
        matches!(self, Self::Produce(_) | Self::ProduceV2(_))
            && serde_json::from_slice(body).is_ok_and(|parsed: Offsets| !parsed.offsets.is_empty())
    }

    /// Adds the records among whole lines of NDJSON or of server-sent events to `read`.
    pub(super) fn add_lines(&self, lines: &[u8], read: &mut Operation) {
        let Self::Read(_, source) = self else { return };
        for line in lines.split(|byte| *byte == b'\n') {
            if let Ok(entry) = serde_json::from_slice(line.strip_prefix(b"data:").unwrap_or(line)) {
                deliver(read, source, &entry);
                read.error = entry.refusal().or(read.error.take());
            }
        }
    }

    fn decode_request(&self, head: &Parts, body: &Bytes, operation: &mut Operation) -> Option<()> {
        let body = http_records::decompress(&head.headers, body)?;
        match self {
            Self::Produce(target) => add_records(target, head, &body, Encoding::Utf8, operation)?,
            Self::ProduceV2(target) => add_records(target, head, &body, Encoding::Json, operation)?,
            Self::Transaction => {
                add_records(&Target::default(), head, &body, Encoding::Utf8, operation)?;
                add_commits(&body, operation);
            }
            Self::CommitOffsets(_) => add_commits(&body, operation),
            Self::Read(..) | Self::ReadKey(_) | Self::Commit(_) | Self::Other(_) => {}
        }
        Some(())
    }

    fn decode_response(
        &self,
        headers: &HeaderMap,
        body: &Bytes,
        operation: &mut Operation,
    ) -> Option<()> {
        match self {
            Self::Produce(_) | Self::ProduceV2(_) => add_outcomes(body, operation)?,
            Self::Transaction => operation.set_outcome(Outcome::Appended(None)),
            Self::Read(..) if is_line_based(headers) => self.add_lines(body, operation),
            Self::Read(_, source) => add_page(source, headers, body, operation)?,
            Self::ReadKey(topic) => add_version(topic, headers, operation)?,
            Self::CommitOffsets(_) | Self::Commit(_) | Self::Other(_) => {}
        }
        Some(())
    }
}

impl Entry {
    fn position(&self) -> Option<Position> {
        Some(Position { partition: self.partition?, offset: self.offset? })
    }

    fn refusal(&self) -> Option<Refusal> {
        let is_retriable = self.retriable.unwrap_or(self.error_code? == V2_RETRIABLE);
        Some(Refusal { message: self.message.clone().unwrap_or_default(), is_retriable })
    }
}

/// Returns whether a response has one record per line.
pub(super) fn is_line_based(headers: &HeaderMap) -> bool {
    matches!(media_type(headers).as_str(), NDJSON | "text/event-stream")
}

fn parameter<'a>(uri: &'a Uri, name: &str) -> Option<&'a str> {
    let mut pairs = uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
    pairs.find_map(|(key, value)| (key == name).then_some(value))
}

/// Returns the key that a segment of a path stands for. The node rejects invalid base64.
fn key_bytes(segment: &str, uri: &Uri) -> Vec<u8> {
    if parameter(uri, "key_encoding") == Some("base64") {
        URL_SAFE_NO_PAD.decode(segment.trim_end_matches('=')).unwrap_or_default()
    } else {
        segment.as_bytes().to_vec()
    }
}

fn add_records(
    target: &Target,
    head: &Parts,
    body: &Bytes,
    plain_json: Encoding,
    write: &mut Operation,
) -> Option<()> {
    let headers = &head.headers;
    let partition = target.partition.or_else(|| parameter(&head.uri, "partition")?.parse().ok());
    let target = Target { partition, ..target.clone() };
    let tokens = ["idempotency-key", "producer-id", "producer-epoch", "producer-seq"];
    let tokens = tokens.map(|name| headers.get(name));
    let acks = match parameter(&head.uri, "acks") {
        Some("leader" | "1") => Acks::Leader,
        Some("none" | "0") => Acks::None,
        _ => Acks::Quorum,
    };
    write.records = if head.method == Method::POST {
        http_records::decode(&target, headers, body, plain_json)?
    } else {
        let value: Option<&[u8]> = if head.method == Method::PUT { Some(body) } else { None };
        vec![SentRecord::new(target.topic.as_ref()?, target.key.as_deref(), value)]
    };
    for (index, record) in write.records.iter_mut().enumerate() {
        record.acks = acks;
        if tokens.iter().any(Option::is_some) {
            record.retry_token = Some(hash((&target.topic, partition, tokens, index)));
        }
    }
    Some(())
}

fn add_commits(body: &[u8], operation: &mut Operation) {
    // The body may be absent or lack offsets: both commits and transactions allow that.
    let Ok(Offsets { group, offsets }) = serde_json::from_slice(body) else { return };
    if let Some(group) = group {
        operation.reader = Reader::Group(group);
    }
    let commits = offsets.iter().filter_map(|entry| entry.topic.clone().zip(entry.position()));
    operation.commits = commits.collect();
}

fn add_outcomes(body: &[u8], write: &mut Operation) -> Option<()> {
    let Offsets { offsets, .. } = serde_json::from_slice(body).ok()?;
    write.error = offsets.iter().find_map(Entry::refusal);
    let mut records = write.records.iter_mut();
    for entry in &offsets {
        let failure = entry.refusal().map(|error| error.outcome());
        for delta in 0..entry.records.unwrap_or(1) {
            let position = entry.position().map(|it| Position { offset: it.offset + delta, ..it });
            records.next()?.outcome = failure.unwrap_or(Outcome::Appended(position));
        }
    }
    records.next().is_none().then_some(())
}

fn add_page(
    source: &Target,
    headers: &HeaderMap,
    body: &Bytes,
    read: &mut Operation,
) -> Option<()> {
    let records: Vec<Entry> = match (media_type(headers).as_str(), body.first()) {
        (RAW_VALUE, _) => {
            vec![Entry {
                offset: header(headers, "record-offset").parse().ok(),
                ..Entry::default()
            }]
        }
        (_, None) => Vec::new(),
        (BATCHES, _) => {
            return batches::deliver(read, source.topic.as_ref()?, source.partition?, body.clone());
        }
        (_, Some(b'[')) => serde_json::from_slice(body).ok()?,
        _ => serde_json::from_slice::<Page>(body).ok()?.records,
    };
    records.iter().try_for_each(|record| deliver(read, source, record))
}

/// Adds the record of a key to `read`. A raw value has its partition only in the version, which
/// ends with the partition and the offset.
fn add_version(topic: &str, headers: &HeaderMap, read: &mut Operation) -> Option<()> {
    let mut parts = header(headers, "etag").trim_matches('"').rsplit('.');
    let offset: u64 = parts.next()?.parse().ok()?;
    read.deliver(topic, parts.next()?.parse().ok()?, offset..offset + 1);
    Some(())
}

/// Adds a record to `read`. Returns `None` if the entry is not a record.
fn deliver(read: &mut Operation, source: &Target, record: &Entry) -> Option<()> {
    let topic = record.topic.as_ref().or(source.topic.as_ref())?;
    let offset = record.offset?;
    read.deliver(topic, record.partition.or(source.partition)?, offset..offset + 1);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Content, Span};
    use hyper::Request;

    const STORED: &str = r#"{"offsets":[{"partition":3,"offset":41}]}"#;

    /// Returns the operation for a request line below `/v1/`, its body and its response.
    fn observe(line: &str, body: &'static str, status: u16, answer: &'static str) -> Operation {
        let (method, path) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(format!("/v1/{path}"));
        let (head, ()) = request.body(()).unwrap().into_parts();
        let route = Route::of(&head.method, &head.uri);
        let mut operation = route.operation();
        route.add_request(&head, &Bytes::from(body), &mut operation);
        let mut headers = HeaderMap::new();
        headers.insert("etag", "\"67777b55.3.41\"".parse().unwrap());
        let status = StatusCode::from_u16(status).unwrap();
        route.add_response(status, &headers, &Bytes::from(answer), &mut operation);
        assert_eq!(operation.effect, None, "{line}");
        operation
    }

    #[test]
    fn a_write_by_key_is_a_record_with_that_key() {
        let stored = Outcome::Appended(Some(Position { partition: 3, offset: 41 }));
        for (line, body, key, value) in [
            ("PUT topics/t/keys/a%2Fb", "{ }", "a/b", Some("{ }")),
            ("PUT topics/t/keys/records", "", "records", Some("")),
            ("PUT topics/t/keys/Pz8_YQ?key_encoding=base64", "v", "???a", Some("v")),
            ("PUT topics/t/keys/=?key_encoding=base64", "v", "", Some("v")),
            ("DELETE topics/t/keys/k", "", "k", None),
            ("POST topics/t/keys/7/records", r#"{"records":[{"value":"v"}]}"#, "7", Some("v")),
        ] {
            let records = observe(line, body, 200, STORED).records;
            let found: Vec<_> = records.iter().map(|it| (it.content, it.outcome)).collect();
            let content = Content::of(Some(key.as_bytes()), value.map(str::as_bytes));
            assert_eq!(found, [(content, stored)], "{line}");
        }
    }

    #[test]
    fn a_read_by_key_delivers_its_records() {
        let page = r#"{"records":[{"partition":3,"offset":41}],"next":null}"#;
        for (line, answer, reader) in [
            ("GET topics/t/keys/k", "any value", Reader::Keys),
            ("GET topics/t/keys/records", "any value", Reader::Keys),
            ("GET topics/t/keys/7/records", page, Reader::Keys),
            ("GET topics/t/records?key_prefix=k", page, Reader::Keys),
            ("GET topics/t/records?offset=0", page, Reader::Unnamed),
        ] {
            let read = observe(line, "", 200, answer);
            let span = Span { topic: "t".into(), partition: 3, offsets: 41..42 };
            assert_eq!((read.reader, read.deliveries), (reader, vec![span]), "{line}");
        }
    }

    #[test]
    fn conflicts_and_missing_keys_are_not_errors() {
        let body = r#"{"records":[{"topic":"t","key":"k","value":"v","if_match":"*"}]}"#;
        for line in
            ["PUT topics/t/keys/k", "POST topics/t/partitions/0/records", "POST transactions"]
        {
            let write = observe(line, body, 412, r#"{"error_code":41202}"#);
            assert_eq!(
                (write.records[0].outcome, write.error),
                (Outcome::Conflict, None),
                "{line}"
            );
        }
        for (answer, is_error) in
            [(r#"{"error_code":40411}"#, false), (r#"{"error_code":40401}"#, true)]
        {
            let read = observe("GET topics/t/keys/k", "", 404, answer);
            assert_eq!(read.error.is_some(), is_error, "{answer}");
        }
    }
}
