//! `POST /v3/clusters/{cluster}/topics/{topic}/records` and `…/records:batch`.
//!
//! `records` accepts an unbounded stream of JSON documents, one per record, optionally separated by
//! whitespace. It responds with one document per record, in the same order:
//!
//! ```text
//!   request   {"value":{"type":"STRING","data":"a"}} {"value":{"type":"JSON","data":1}} …
//!   response  {"error_code":200,"partition_id":0,"offset":0,…}\r\n{"error_code":200,…}\r\n…
//! ```
//!
//! The status is 200 once the topic is known to exist. Each record's result is in its own document,
//! and a rejected record does not affect the others. Records that arrive together are appended
//! together. Input that is not a JSON object ends the stream, because the start of the next record
//! cannot be found.

use super::documents::DocumentSplitter;
use super::entry::{Entry, RecordDeliveryReport};
use super::link::Links;
use crate::auth::RequestPrincipal;
use crate::codec::{idempotence, media};
use crate::derives::ToSchema;
use crate::extract::document::check_utf8;
use crate::extract::{TopicPath, body};
use crate::records::Encoder;
use crate::response::with_content_type;
use crate::state::HttpState;
use axum::body::{Body, BodyDataStream};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use protocol::TopicName;
use protocol::batch::Compression;
use raft::Acks;
use serde::{Deserialize, Serialize};
use server_broker::{AppendOptions, Idempotence};
use server_core::client_limits::{Budget, ConcurrencyPermit, MemoryReservation};
use server_core::error::{Error, ErrorKind};
use server_core::stages::{self, Stage};
use server_core::strict_json;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;

/// The maximum number of streamed records in one append.
const RECORDS_PER_APPEND_MAX: usize = 1000;
/// The maximum number of entries in a batch request. The Confluent REST Proxy accepts 10.
const ENTRIES_MAX: usize = 1000;

/// How long a request stream may be idle before it is ended.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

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
#[openapi_macros::operation(
    post, path = "/v3/clusters/{cluster}/topics/{topic}/records", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    request_body(description = "One record, or several concatenated JSON documents", content((Entry = "application/json"))),
    responses((status = 200, description = "One result document per record", body = serde_json::Value))
)]
pub(super) async fn stream(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
    request: Request,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    check_headers(&parts.headers)?;
    body::check_uncompressed(&parts.headers)?;
    state.broker.cluster().topic(&topic)?;
    let stream_state = ProduceStreamState {
        reservation: state.request_budget(&parts.extensions).reservation(),
        chunks: body.into_data_stream(),
        splitter: DocumentSplitter::default(),
        reported: 0,
        is_finished: false,
        _permit: state.response_budget(&parts.extensions).try_acquire_stream()?,
        principal: RequestPrincipal::of(&parts)?.clone(),
        cluster: links.cluster,
        topic,
        state,
    };
    let reports = stream::unfold(stream_state, ProduceStreamState::step).map(Ok::<_, Infallible>);
    Ok(with_content_type("application/json", Body::from_stream(reports)))
}

/// Checks the content type, and refuses an `Idempotency-Key`: each record of a request is appended
/// by itself, so no key can stand for all of them.
fn check_headers(headers: &HeaderMap) -> Result<(), Error> {
    if idempotence::has_key(headers) {
        let message =
            "v3 cannot deduplicate by Idempotency-Key; POST to /v1/topics/{topic}/records";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    media::check_json_content_type(headers)
}

/// Appends a batch of records, each of which succeeds or fails independently.
#[openapi_macros::operation(
    post, path = "/v3/clusters/{cluster}/topics/{topic}/records:batch", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    request_body = ProduceBatchRequest,
    responses((status = 207, description = "The result of each record, identified by its id", body = serde_json::Value))
)]
pub(super) async fn batch(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
    request: Request,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    check_headers(&parts.headers)?;
    state.broker.cluster().topic(&topic)?;
    let received = body::receive(&state, &parts, body).await?;
    let ProduceBatchRequest { entries } = strict_json::from_slice(check_utf8(&received.bytes)?)
        .map_err(|error| {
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
    let budget = received.reservation().budget();
    let reports =
        append(&state, RequestPrincipal::of(&parts)?, budget, &links.cluster, &topic, entries)
            .await;
    let reports = ids.into_iter().zip(reports).map(|(id, mut report)| {
        report.id = Some(id);
        report
    });
    let (failures, successes): (Vec<_>, Vec<_>) =
        reports.partition(RecordDeliveryReport::is_failure);
    let body = BTreeMap::from([("successes", successes), ("failures", failures)]);
    let body = serde_json::to_string(&body).expect("reports serialize to JSON");
    let mut response = with_content_type("application/json", body);
    *response.status_mut() = StatusCode::MULTI_STATUS;
    Ok(response)
}

/// Appends records and returns one report per entry, in order, including the entries that failed to
/// parse.
async fn append<'a>(
    state: &HttpState,
    principal: &RequestPrincipal,
    budget: &Budget,
    cluster: &'a str,
    topic: &'a TopicName,
    mut entries: Vec<Result<Entry, Error>>,
) -> Vec<RecordDeliveryReport<'a>> {
    let count = entries.len();
    let all_failed =
        |error: &Error| (0..count).map(|_| RecordDeliveryReport::failed(error)).collect();
    let replicas = state.broker.replicas();
    let started = replicas.append(topic.clone(), None, Compression::None, Idempotence::None);
    let mut append = match started {
        Ok(append) => append,
        Err(error) => return all_failed(&error),
    };
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let depth_max = state.limits.json_depth_max;
    let pushing = async {
        let mut encoder = Encoder::new(state, principal, budget, state.deadline(None)?);
        loop {
            for result in &mut entries {
                if let Ok(entry) = result
                    && let Err(error) = entry.resolve(&mut encoder, topic.as_str()).await
                {
                    *result = Err(error);
                }
            }
            let push_all = |encoder: &mut Encoder<'_>| {
                for result in &mut entries {
                    if let Ok(entry) = result
                        && let Err(error) = entry.push_into(&mut append, encoder, now_ms, depth_max)
                    {
                        *result = Err(error);
                    }
                }
                Ok(())
            };
            encoder.run(0, push_all).await?;
            if !encoder.end_preview() {
                return Ok::<(), Error>(());
            }
            append.clear();
        }
    };
    if let Err(error) = pushing.await {
        return all_failed(&error);
    }
    if entries.iter().all(Result::is_err) {
        return entries
            .iter()
            .filter_map(|entry| entry.as_ref().err())
            .map(RecordDeliveryReport::failed)
            .collect();
    }
    let sending = async {
        let deadline = state.deadline(None)?;
        append.send(AppendOptions { acks: Acks::Quorum, expected_end: None, deadline }).await
    };
    let result = match sending.await {
        Ok(result) => result,
        Err(error) => return all_failed(&error),
    };
    state.metrics.record_produce(result.record_count(), result.bytes);
    let mut records = result.records(Acks::Quorum);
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
    principal: RequestPrincipal,
    cluster: String,
    topic: TopicName,
    chunks: BodyDataStream,
    splitter: DocumentSplitter,
    reservation: MemoryReservation,
    /// The number of records that have been reported on.
    reported: u64,
    is_finished: bool,
    _permit: ConcurrencyPermit,
}

impl ProduceStreamState {
    /// Reads and appends the next records, and returns their reports.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.is_finished {
            return None;
        }
        let mut entries = Vec::new();
        let failure = self.read(&mut entries).await.err();
        self.reported += u64::try_from(entries.len()).unwrap_or(u64::MAX);
        let mut reports = Vec::new();
        if !entries.is_empty() {
            let principal = self.principal.refreshed(&self.state);
            reports = append(
                &self.state,
                &principal,
                self.reservation.budget(),
                &self.cluster,
                &self.topic,
                entries,
            )
            .await;
        }
        if let Some(failure) = &failure {
            self.is_finished = true;
            reports.push(RecordDeliveryReport::failed(failure));
        } else if self.is_finished && self.reported == 0 {
            let empty_body = Error::new(ErrorKind::MalformedJson, "the body is empty");
            reports.push(RecordDeliveryReport::failed(&empty_body));
        }
        let mut buf = Vec::new();
        for report in reports {
            serde_json::to_writer(&mut buf, &report).expect("reports serialize to JSON");
            buf.extend_from_slice(b"\r\n");
        }
        Some((buf.into(), self))
    }

    /// Parses the buffered records, and waits for more input only if there are none.
    async fn read(&mut self, entries: &mut Vec<Result<Entry, Error>>) -> Result<(), Error> {
        loop {
            while let Some(document) = self.splitter.next_document()? {
                entries.push(strict_json::from_slice(&document).map_err(|error| {
                    Error::new(ErrorKind::MalformedJson, format!("invalid record: {error}"))
                }));
                if entries.len() >= RECORDS_PER_APPEND_MAX {
                    return Ok(());
                }
            }
            if !entries.is_empty() {
                return Ok(());
            }
            let _stage = stages::begin(Stage::Wait, None);
            let stopping = self.state.stopping.clone();
            let next = stopping.run_until_cancelled(timeout(IDLE_TIMEOUT, self.chunks.next()));
            let chunk = match next.await {
                None => return Err(HttpState::shutting_down_error()),
                Some(Err(_elapsed)) => {
                    let message = format!("no record arrived for {IDLE_TIMEOUT:?}");
                    return Err(Error::new(ErrorKind::SlowRequest, message));
                }
                Some(Ok(None)) => {
                    self.is_finished = true;
                    return self.splitter.finish();
                }
                Some(Ok(Some(chunk))) => chunk.map_err(|error| {
                    Error::new(
                        ErrorKind::InvalidRequest,
                        format!("reading the body failed: {error}"),
                    )
                })?,
            };
            let buffered = self.splitter.len() + chunk.len();
            let limit = self.state.limits.body_bytes_max;
            if buffered > limit {
                let message = format!("a record has more than {limit} bytes");
                return Err(Error::new(ErrorKind::BodyTooLarge, message));
            }
            self.reservation.grow_to(buffered)?;
            self.splitter.extend(&chunk);
        }
    }
}
