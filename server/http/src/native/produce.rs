//! `POST /v1/topics/{topic}/records` and `POST /v1/topics/{topic}/partitions/{partition}/records`.
//!
//! | `acks` | the response is sent once the records are | status |
//! |---|---|---|
//! | `quorum` (`all`, `-1`) | committed | 200 |
//! | `leader` (`1`) | in the leader's log | 200 |
//! | `none` (`0`) | submitted for appending | 202 |
//!
//! Headers may identify the producer (see `idempotence`). A repeated request is then appended only
//! once, and gets the same response as the first, with `Duplicate: true`.
//!
//! A request with an invalid record appends nothing. If records fail for different reasons, or only
//! some fail, the error has a result per record.

use super::redirect;
use crate::codec::idempotence;
use crate::codec::media::MediaType;
use crate::codec::record::shape::{Binary, Offsets, Records, V2Records};
use crate::derives::IntoParams;
use crate::extract::body;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::records::{Incarnation, Sent, Submission, Submitted, hold_results, recreated};
use crate::response::{RecordError, json, with_results, with_unknown_outcome};
use crate::state::HttpState;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName};
use raft::{Acks, Offset};
use serde::Deserialize;
use server_broker::{AppendOptions, AppendResult, RecordResult};
use server_core::error::{Error, ErrorKind};
use std::io::Write;
use uuid::Uuid;

/// The response header that marks the response to a repeated request.
pub(super) const DUPLICATE: HeaderName = HeaderName::from_static("duplicate");
const DURABILITY: HeaderName = HeaderName::from_static("durability");

/// The content types accepted on a topic's URL.
const TOPIC_CONTENT_TYPES: &[MediaType] = &[
    MediaType::Json,
    MediaType::Ndjson,
    MediaType::Octets,
    MediaType::V2Json,
    MediaType::V2Binary,
    MediaType::V2Text,
];
/// The content types accepted on a partition's URL.
const PARTITION_CONTENT_TYPES: &[MediaType] = &[
    MediaType::Json,
    MediaType::Ndjson,
    MediaType::Octets,
    MediaType::V2Json,
    MediaType::V2Binary,
    MediaType::V2Text,
    MediaType::Batches,
];

/// The query parameters of a produce request.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ProduceParams {
    /// The acknowledgement to wait for: `quorum` (default), `leader` or `none`.
    #[param(pattern = "^(quorum|all|-1|leader|1|none|0)$", example = "quorum")]
    pub(crate) acks: Option<String>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    pub(crate) timeout_ms: Option<u64>,
    /// The compression codec of the stored batches: `none` (default), `gzip`, `snappy`, `lz4` or
    /// `zstd`.
    #[param(pattern = "^(none|gzip|snappy|lz4|zstd)$", example = "zstd")]
    pub(crate) compression: Option<String>,
    /// The target partition, if the path does not specify one.
    pub(crate) partition: Option<u32>,
    /// The `Topic-Id` of the response that `If-Match` came from. The request fails with 404 if the
    /// topic was recreated since.
    #[param(value_type = Option<String>, format = "uuid")]
    pub(crate) topic_id: Option<Uuid>,
}

/// Appends records to a topic.
///
/// A record goes to the partition that it or `?partition=` specifies. Otherwise its key is hashed
/// with murmur2, as in Kafka's Java client. Records with neither stay together: those of one
/// request go to one partition, and those of the next request to the next partition. Concurrent
/// small requests share a partition, up to 16 KiB.
///
/// With an `Idempotency-Key`, a retried request appends nothing. The response has the original
/// offsets and `Duplicate: true`, also if partitions were added in between. Each user has their own
/// keys, and the same key with another body is rejected with 422. Records without a key go to a
/// partition derived from the idempotency key. The request is limited to one batch per partition. A
/// partition remembers an idempotency key for the topic's `idempotency.window.ms`, ten minutes by
/// default.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/records", tag = "records",
    params(
        TopicPath,
        ("If-Match" = Option<String>, Header, description = "With `partition`: the last record's offset, quoted"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
        ProduceParams
    ),
    request_body(description = "Records, or one record as raw bytes", content(
        (Records = "application/json"),
        (String = "application/x-ndjson"),
        (V2Records = "application/vnd.kafka.json.v2+json"),
        (V2Records = "application/vnd.kafka.binary.v2+json"),
        (V2Records = "application/vnd.kafka.text.v2+json"),
        (inline(Binary) = "application/octet-stream"),
    )),
    responses(
        (status = 200, description = "All records were appended", body = Offsets),
        (status = 202, description = "All records were accepted without waiting for the append (acks=none)", body = Offsets),
        (status = 307, description = "Another node is the leader (only with Prefer: redirect)"),
    )
)]
pub(super) async fn to_topic(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    QueryParams(query): QueryParams<ProduceParams>,
    request: Request,
) -> Result<Response, Error> {
    let target = ProduceTarget {
        topic,
        partition: query.partition.map(PartitionId),
        content_types: TOPIC_CONTENT_TYPES,
    };
    produce(&state, target, &query, request).await
}

/// Appends records to a partition.
///
/// With `If-Match: "N"`, the records are appended only if N is the offset of the partition's last
/// record ("-1" if it has never had one). Pass `topic_id` with it, because a recreated topic
/// can reach the same offset. The `ETag` of a page stands for the offset at which that page ends.
///
/// `Producer-Id` and `Producer-Seq` identify an idempotent producer, which numbers its records in
/// each partition from 0. Any of its last five batches may be retried, and gets the original
/// response with `Duplicate: true`. A sequence gap is rejected with 409, and
/// `Producer-Expected-Seq` gives the expected number. An epoch below the latest is rejected with
/// 403, and `Producer-Epoch` gives the latest. A higher epoch restarts the sequence at 0.
///
/// Several requests may be in flight; they are appended in sequence order. If the outcome of a
/// request is unknown, retry it until the outcome is known. `Idempotency-Key` gives the same
/// guarantee for a single request. Both mechanisms require `acks=quorum` and are limited to one
/// batch. Pre-built record batches may instead carry the producer in their batch headers.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/partitions/{partition}/records", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        ("If-Match" = Option<String>, Header, description = "The last record's offset, quoted"),
        ("Producer-Id" = Option<String>, Header, description = "An id from POST /v1/producers, or a non-numeric name of 1 to 128 bytes"),
        ("Producer-Epoch" = Option<u16>, Header, description = "The producer epoch, at most 32767; defaults to 0"),
        ("Producer-Seq" = Option<u32>, Header, description = "The sequence number of the first record; wraps to 0 after 2147483647"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes; cannot be combined with Producer-Id"),
        ProduceParams
    ),
    request_body(description = "Records, one record as raw bytes, or record batches", content(
        (Records = "application/json"),
        (String = "application/x-ndjson"),
        (V2Records = "application/vnd.kafka.json.v2+json"),
        (V2Records = "application/vnd.kafka.binary.v2+json"),
        (V2Records = "application/vnd.kafka.text.v2+json"),
        (inline(Binary) = "application/octet-stream"),
        (inline(Binary) = "application/vnd.kafka.recordbatch.v2"),
    )),
    responses(
        (status = 200, description = "All records were appended", body = Offsets),
        (status = 202, description = "All records were accepted without waiting for the append (acks=none)", body = Offsets),
        (status = 307, description = "Another node is the leader (only with Prefer: redirect)"),
    )
)]
pub(super) async fn to_partition(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<ProduceParams>,
    request: Request,
) -> Result<Response, Error> {
    if query.partition.is_some_and(|requested| requested != partition.0) {
        let message = "the path and ?partition= name different partitions";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let target =
        ProduceTarget { topic, partition: Some(partition), content_types: PARTITION_CONTENT_TYPES };
    produce(&state, target, &query, request).await
}

/// The destination of a request's records, and the content types accepted for it.
struct ProduceTarget {
    topic: TopicName,
    partition: Option<PartitionId>,
    content_types: &'static [MediaType],
}

async fn produce(
    state: &HttpState,
    target: ProduceTarget,
    query: &ProduceParams,
    request: Request,
) -> Result<Response, Error> {
    let cluster = state.broker.cluster();
    let keyed =
        idempotence::has_key(request.headers()).then(|| (target.topic.clone(), cluster.metadata()));
    let result = append_records(state, target, query, request).await;
    // With a key, `not_appended` covers all attempts, and a node with newer metadata may have
    // served an earlier one.
    if let (Err(error), Some((topic, seen))) = (&result, &keyed)
        && matches!(error.kind, ErrorKind::UnknownTopic | ErrorKind::UnknownPartition)
    {
        cluster.confirm_missing(topic, seen).await?;
    }
    result
}

async fn append_records(
    state: &HttpState,
    target: ProduceTarget,
    query: &ProduceParams,
    request: Request,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    let Parts { headers, .. } = &parts;
    let media = MediaType::from_content_type(headers, target.content_types)?;
    let acks = parse_acks(query.acks.as_deref())?;
    let page = headers.get(header::IF_MATCH).and_then(|tag| PageTag::parse(tag.to_str().ok()?));
    let expected_end = page.map_or_else(|| expected_end(headers), |page| Ok(Some(page.next)))?;
    if headers.contains_key(header::IF_MATCH) && target.partition.is_none() {
        let message = "If-Match needs a partition: POST to …/partitions/{partition}/records";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let terms = AppendOptions { acks, expected_end, deadline: state.deadline(query.timeout_ms)? };
    if let Some(partition) = target.partition
        && let Some(redirection) =
            redirect::to_leader(state, &parts, &target.topic, partition).await?
    {
        return Ok(redirection);
    }
    let idempotence = idempotence::parse(headers, target.partition.is_some())?;
    let replicas = state.broker.replicas();
    let append = replicas.append(
        target.topic,
        target.partition,
        parse_compression(query.compression.as_deref())?,
        idempotence,
    )?;
    let topic = Incarnation { id: append.topic_id() };
    if query.topic_id.into_iter().chain(page.map(|page| page.topic)).any(|id| id != topic.id) {
        return Err(recreated(append.topic_name()));
    }
    if let Some(page) = page.filter(|page| Some(page.partition) != target.partition) {
        let message = format!("If-Match is a tag of partition {}", page.partition);
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let received = body::receive(state, &parts, body).await?;
    let submission = Submission { state, parts: &parts, received, terms };
    match submission.send(media, append).await? {
        Submitted::Sent(sent) => respond(state, sent, acks, topic.id, headers),
        Submitted::Unrepeatable(error) => Ok(with_unknown_outcome(error)),
    }
}

/// Returns the response to an append to the topic with this id, given the request's headers.
pub(super) fn respond(
    state: &HttpState,
    (result, counts, memory): Sent<Vec<u32>>,
    acks: Acks,
    id: Uuid,
    headers: &HeaderMap,
) -> Result<Response, Error> {
    if let Some(error) = result.common_error() {
        return Err(error.clone());
    }
    let body = render_offsets(&result, acks, &counts, idempotence::has_key(headers));
    let mut response = build_response(state, &result, acks, hold_results(body.freeze(), memory));
    Incarnation { id }.add_header(response.headers_mut());
    Ok(response)
}

fn build_response(state: &HttpState, result: &AppendResult, acks: Acks, body: Bytes) -> Response {
    let mut response = match result.failure() {
        Some((error, is_retriable)) => with_results(error, is_retriable, body),
        None if acks == Acks::None => (StatusCode::ACCEPTED, json(body)).into_response(),
        None => json(body),
    };
    let headers = response.headers_mut();
    if let Some(durability) = result.durability() {
        let name = serde_json::to_string(&durability).expect("a durability serializes to its name");
        if let Ok(value) = HeaderValue::from_str(name.trim_matches('"')) {
            headers.insert(DURABILITY, value);
        }
    }
    if result.is_duplicate() {
        headers.insert(DUPLICATE, HeaderValue::from_static("true"));
    }
    let mut produced = result.produced();
    if let (Some(only), None) = (produced.next(), produced.next()) {
        state.add_leader_headers(headers, only.leader, only.leader_epoch);
    }
    response
}

/// For pre-built batches, `counts` holds the number of records in each batch.
fn render_offsets(result: &AppendResult, acks: Acks, counts: &[u32], has_key: bool) -> BytesMut {
    const ESTIMATED_BYTES_PER_RECORD: usize = 32;
    let mut buf = BytesMut::with_capacity(16 + result.record_count() * ESTIMATED_BYTES_PER_RECORD);
    let mut counts = counts.iter();
    buf.put_slice(b"{\"offsets\":[");
    for (index, RecordResult { partition, offset, duplicate }) in result.records(acks).enumerate() {
        if index > 0 {
            buf.put_u8(b',');
        }
        let count = counts.next();
        let mut writer = (&mut buf).writer();
        let written = match offset {
            Ok(Some(offset)) => write!(writer, "{{\"partition\":{partition},\"offset\":{offset}"),
            Ok(None) => write!(writer, "{{\"partition\":{partition},\"offset\":null"),
            Err(error) => {
                serde_json::to_writer(writer, &RecordError::new(partition, error, has_key))
                    .expect("a record error serializes to JSON");
                continue;
            }
        };
        written.expect("writing to a buffer cannot fail");
        if let Some(count) = count {
            write!((&mut buf).writer(), ",\"records\":{count}")
                .expect("writing to a buffer cannot fail");
        }
        if duplicate {
            buf.put_slice(b",\"duplicate\":true");
        }
        buf.put_u8(b'}');
    }
    buf.put_slice(b"]}");
    buf
}

fn parse_acks(text: Option<&str>) -> Result<Acks, Error> {
    match text {
        None | Some("quorum" | "all" | "-1") => Ok(Acks::Quorum),
        Some("leader" | "1") => Ok(Acks::Leader),
        Some("none" | "0") => Ok(Acks::None),
        Some(other) => {
            let message = format!("acks {other:?}: expected quorum, leader or none");
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
    }
}

/// Parses the `compression` parameter.
pub(super) fn parse_compression(name: Option<&str>) -> Result<Compression, Error> {
    name.map_or(Ok(Compression::None), |name| {
        name.parse().map_err(|error: protocol::batch::UnknownCompression| {
            Error::new(ErrorKind::InvalidRequest, error.to_string())
        })
    })
}

/// The parts of the `ETag` of a page or a partition that identify its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PageTag {
    topic: Uuid,
    partition: PartitionId,
    next: Offset,
}

impl PageTag {
    /// Parses `"ID.PARTITION.FROM-NEXT.…"` or `"LAST.PARTITION.ID"`, which a compressing proxy may
    /// have weakened.
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_start_matches("W/").strip_prefix('"')?.strip_suffix('"')?;
        let mut parts = text.split('.');
        let first = parts.next()?;
        let partition = PartitionId(parts.next()?.parse().ok()?);
        let third = parts.next()?;
        if let Ok(last) = first.parse::<i64>() {
            let next = Offset::new(last.checked_add(1)?.try_into().ok()?);
            return Some(Self { topic: third.parse().ok()?, partition, next });
        }
        Some(Self {
            topic: first.parse().ok()?,
            partition,
            next: Offset::new(third.split_once('-')?.1.parse().ok()?),
        })
    }
}

/// Parses `If-Match` into the expected end offset. `If-Match: "41"` appends only if the next record
/// gets offset 42.
fn expected_end(headers: &HeaderMap) -> Result<Option<Offset>, Error> {
    let Some(value) = headers.get(header::IF_MATCH) else { return Ok(None) };
    let text = value.to_str().unwrap_or("").trim();
    if text == "*" {
        return Ok(None);
    }
    let quoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    let last: Option<i64> = quoted.and_then(|text| text.parse().ok());
    last.and_then(|last| last.checked_add(1))
        .and_then(|end| u64::try_from(end).ok())
        .map(|end| Some(Offset::new(end)))
        .ok_or_else(|| {
            let message = format!(
                "If-Match {text:?}: expected the last record's offset in quotes (\"-1\" if there is none), \
                 or the ETag of the partition or a page; the version of a key is for …/keys/{{key}}"
            );
            Error::new(ErrorKind::InvalidRequest, message)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_match_specifies_the_expected_last_offset() {
        let cases: [(&'static str, Option<Option<u64>>); 9] = [
            ("\"41\"", Some(Some(42))),
            ("\"-1\"", Some(Some(0))),
            ("\"0\"", Some(Some(1))),
            ("*", Some(None)),
            ("41", None),
            ("W/\"41\"", None),
            ("\"-2\"", None),
            ("\"9223372036854775807\"", None),
            ("\"x\"", None),
        ];
        for (text, expected) in cases {
            let mut headers = HeaderMap::new();
            headers.insert(header::IF_MATCH, HeaderValue::from_static(text));
            let actual = expected_end(&headers).ok().map(|end| end.map(Offset::get));
            assert_eq!(actual, expected, "{text}");
        }
    }
}
