//! `POST /v3/clusters/{cluster}/topics/{topic}/records` and `…/records:batch`.
//!
//! `records` accepts an unbounded stream of JSON documents, one per record, optionally separated by whitespace. It
//! responds with one document per record, in the same order:
//!
//! ```text
//!   request   {"value":{"type":"STRING","data":"a"}} {"value":{"type":"JSON","data":1}} …
//!   response  {"error_code":200,"partition_id":0,"offset":0,…}\r\n{"error_code":200,…}\r\n…
//! ```
//!
//! The status is 200 once the topic is known to exist. Each record's result is in its own document, and a rejected
//! record does not affect the others. Records that arrive together are appended together. Input that is not a JSON
//! object ends the stream, because the start of the next record cannot be found.

use super::documents::DocumentSplitter;
use super::entry::{Entry, RecordDeliveryReport};
use super::link::Links;
use crate::broker::{AppendTerms, Idempotence};
use crate::client_limits::{ConcurrencyPermit, MemoryReservation};
use crate::error::{Error, ErrorKind};
use crate::http::codec::media;
use crate::http::codec::strict_json;
use crate::http::extract::TopicPath;
use crate::http::extract::body;
use crate::http::extract::document::text;
use crate::http::response::typed;
use crate::http::state::HttpState;
use crate::stages::{self, Stage};
use axum::body::{Body, BodyDataStream};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use futures::stream;
use protocol::TopicName;
use protocol::batch::Compression;
use raft::Acks;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;
use utoipa::ToSchema;

/// The maximum number of streamed records in one append.
const TOGETHER_MAX: usize = 1000;
/// The maximum number of entries in a batch request. The Confluent REST Proxy accepts 10.
const ENTRIES_MAX: usize = 1000;

/// How long a request stream may be idle before it is ended.
const PAUSE_MAX: Duration = Duration::from_mins(5);

/// A request to append a batch of records.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProduceBatchRequest {
    /// From 1 to 1000 records, each with a unique `id`.
    #[schema(min_items = 1, max_items = 1000)]
    #[serde(deserialize_with = "strict_json::at_most::<ENTRIES_MAX, _, _>")]
    entries: Vec<Entry>,
}

/// Appends a stream of records, one JSON document per record.
#[utoipa::path(
    post, path = "/v3/clusters/{cluster}/topics/{topic}/records", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    request_body(description = "One record, or several concatenated JSON documents", content((Entry = "application/json"))),
    responses((status = 200, description = "One result document per record", body = Value))
)]
pub(super) async fn stream(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
    request: Request,
) -> Result<Response, Error> {
    let (head, body) = request.into_parts();
    media::check_document(&head.headers)?;
    body::plain(&head.headers)?;
    state.broker.cluster().topic(&topic)?;
    let coming = ProduceStreamState {
        share: state.bodies(&head.extensions).share(),
        chunks: body.into_data_stream(),
        documents: DocumentSplitter::default(),
        answered: 0,
        is_over: false,
        _place: state.answers(&head.extensions).follow()?,
        cluster: links.cluster,
        topic,
        state,
    };
    let reports = stream::unfold(coming, ProduceStreamState::step).map(Ok::<_, Infallible>);
    Ok(typed("application/json", Body::from_stream(reports)))
}

/// Appends a batch of records, each of which succeeds or fails independently.
#[utoipa::path(
    post, path = "/v3/clusters/{cluster}/topics/{topic}/records:batch", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    request_body = ProduceBatchRequest,
    responses((status = 207, description = "The result of each record, identified by its id", body = Value))
)]
pub(super) async fn batch(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
    request: Request,
) -> Result<Response, Error> {
    let (head, body) = request.into_parts();
    media::check_document(&head.headers)?;
    state.broker.cluster().topic(&topic)?;
    let received = body::receive(&state, &head, body).await?;
    let ProduceBatchRequest { entries } =
        strict_json::from_slice(text(&received.bytes)?).map_err(|error| {
            Error::new(ErrorKind::MalformedJson, format!("invalid request body: {error}"))
        })?;
    let count = entries.len();
    let ids: Vec<String> = entries.iter().filter_map(|entry| entry.id.clone()).collect();
    if count == 0 || ids.iter().collect::<BTreeSet<_>>().len() < count {
        let message =
            format!("{count} entries: 1 to {ENTRIES_MAX} are allowed, each with its own id");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let entries = entries.into_iter().map(Ok).collect();
    let reports = append(&state, &links.cluster, &topic, entries).await;
    let (mut successes, mut failures) = (Vec::new(), Vec::new());
    for (id, report) in ids.into_iter().zip(reports) {
        let is_failure = report.is_failure();
        let mut report = report.into_value();
        if let Value::Object(fields) = &mut report {
            fields.insert("id".to_owned(), id.into());
        }
        if is_failure { failures.push(report) } else { successes.push(report) }
    }
    let body = serde_json::json!({ "successes": successes, "failures": failures });
    let mut response = typed("application/json", body.to_string());
    *response.status_mut() = StatusCode::MULTI_STATUS;
    Ok(response)
}

/// Appends records and returns one report per entry, in order, including the entries that failed to parse.
async fn append(
    state: &HttpState,
    cluster: &str,
    topic: &TopicName,
    entries: Vec<Result<Entry, Error>>,
) -> Vec<RecordDeliveryReport> {
    let count = entries.len();
    let all_failed =
        |error: &Error| (0..count).map(|_| RecordDeliveryReport::failed(error)).collect();
    let replicas = state.broker.replicas();
    let begun = replicas.append(topic.clone(), None, Compression::None, Idempotence::None);
    let mut append = match begun {
        Ok(append) => append,
        Err(error) => return all_failed(&error),
    };
    let (now_ms, depth_max) =
        (jiff::Timestamp::now().as_millisecond(), state.limits.json_depth_max);
    let push = |entry: Result<Entry, Error>| {
        let mut entry = entry?;
        entry.push_into(&mut append, now_ms, depth_max).map(|()| entry)
    };
    let entries: Vec<Result<Entry, Error>> = entries.into_iter().map(push).collect();
    if entries.iter().all(Result::is_err) {
        return entries
            .iter()
            .filter_map(|entry| entry.as_ref().err())
            .map(RecordDeliveryReport::failed)
            .collect();
    }
    let sending = async {
        let deadline = state.deadline(None)?;
        append.send(AppendTerms { acks: Acks::Quorum, expected_end: None, deadline }).await
    };
    let sent = match sending.await {
        Ok(sent) => sent,
        Err(error) => return all_failed(&error),
    };
    state.metrics.produced(sent.record_count(), sent.bytes);
    let mut records = sent.records(Acks::Quorum);
    let report = |entry: &Result<Entry, Error>| {
        let entry = match entry {
            Ok(entry) => entry,
            Err(error) => return RecordDeliveryReport::failed(error),
        };
        let record = records.next().expect("every accepted record has a result");
        match record.offset {
            Ok(offset) => RecordDeliveryReport::appended(
                cluster,
                topic.as_str(),
                entry,
                record.partition,
                offset,
            ),
            Err(error) => RecordDeliveryReport::failed(error),
        }
    };
    entries.iter().map(report).collect()
}

/// The state of a streaming produce request.
struct ProduceStreamState {
    state: HttpState,
    cluster: String,
    topic: TopicName,
    chunks: BodyDataStream,
    documents: DocumentSplitter,
    share: MemoryReservation,
    /// The number of records that have been reported on.
    answered: u64,
    is_over: bool,
    _place: ConcurrencyPermit,
}

impl ProduceStreamState {
    /// Reads and appends the next records, and returns their reports.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.is_over {
            return None;
        }
        let mut entries = Vec::new();
        let failure = self.read(&mut entries).await.err();
        self.answered += u64::try_from(entries.len()).unwrap_or(u64::MAX);
        let mut reports = Vec::new();
        if !entries.is_empty() {
            reports = append(&self.state, &self.cluster, &self.topic, entries).await;
        }
        if let Some(failure) = &failure {
            self.is_over = true;
            reports.push(RecordDeliveryReport::failed(failure));
        } else if self.is_over && self.answered == 0 {
            let nothing = Error::new(ErrorKind::MalformedJson, "the body is empty");
            reports.push(RecordDeliveryReport::failed(&nothing));
        }
        let mut to = BytesMut::new();
        for report in reports {
            serde_json::to_writer((&mut to).writer(), &report.into_value())
                .expect("JSON values serialize");
            to.put_slice(b"\r\n");
        }
        Some((to.freeze(), self))
    }

    /// Parses the buffered records, and waits for more input only if there are none.
    async fn read(&mut self, to: &mut Vec<Result<Entry, Error>>) -> Result<(), Error> {
        loop {
            while let Some(document) = self.documents.cut()? {
                to.push(strict_json::from_slice(&document).map_err(|error| {
                    Error::new(ErrorKind::MalformedJson, format!("invalid record: {error}"))
                }));
                if to.len() >= TOGETHER_MAX {
                    return Ok(());
                }
            }
            if !to.is_empty() {
                return Ok(());
            }
            let _waits = stages::begin(Stage::Wait, None);
            let stopping = self.state.stopping.clone();
            let next = stopping.run_until_cancelled(timeout(PAUSE_MAX, self.chunks.next()));
            let chunk = match next.await {
                None => return Err(HttpState::closing()),
                Some(Err(_elapsed)) => {
                    let message = format!("no record arrived for {PAUSE_MAX:?}");
                    return Err(Error::new(ErrorKind::SlowRequest, message));
                }
                Some(Ok(None)) => {
                    self.is_over = true;
                    return self.documents.finish();
                }
                Some(Ok(Some(chunk))) => chunk.map_err(|error| {
                    Error::new(
                        ErrorKind::InvalidRequest,
                        format!("reading the body failed: {error}"),
                    )
                })?,
            };
            let (held, most) =
                (self.documents.len() + chunk.len(), self.state.limits.body_bytes_max);
            if held > most {
                let message = format!("a record has more than {most} bytes");
                return Err(Error::new(ErrorKind::BodyTooLarge, message));
            }
            self.share.cover(held)?;
            self.documents.extend(&chunk);
        }
    }
}
