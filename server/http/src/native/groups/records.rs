//! `GET /v1/groups/{group}/members/{member}/records`: polling for a member's records.
//!
//! A delivery has a number. A client confirms a delivery by sending that number with its next
//! request. An older number means that a response was lost, and those records are delivered again.
//! Without a number, the outcome is unknown, so the server refuses the request.

use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::codec::record::shape::{TopicRecord, V2Fetched};
use crate::decoding::Decode;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::{MemberPath, QueryParams};
use crate::native::held_back::HeldBack;
use crate::records::{GroupPage, NextPoll, PageBounds, PageLimits, PartitionPosition, poll_page};
use crate::response::with_content_type;
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use axum::response::Response;
use bytes::BufMut;
use serde::{Deserialize, Serialize};
use server_broker::{Confirmation, Delivered, Gaps, Poll};
use server_core::error::{Error, ErrorKind};
use std::io::Write;

const OFFERED: &[MediaType] = &[
    MediaType::Json,
    MediaType::Ndjson,
    MediaType::V2Json,
    MediaType::V2Binary,
    MediaType::V2Text,
];
const DEFAULT_FETCH_BYTES: usize = 1024 * 1024;
const GENERATION: HeaderName = HeaderName::from_static("generation");

/// The query parameters of a poll.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PollParams {
    /// How long to wait for the first record, in milliseconds. Defaults to 0.
    #[param(minimum = 0, maximum = 30000)]
    wait_ms: Option<u64>,
    /// Maximum bytes of batches, measured as stored. At least one batch is returned. Defaults
    /// to 1048576.
    #[param(minimum = 1, maximum = 67_108_864)]
    max_bytes: Option<usize>,
    /// Maximum number of records to return.
    #[param(minimum = 1)]
    max_records: Option<u64>,
    /// The number of the last delivery that the client has processed, or 0 in the first poll. If
    /// the server has made a later delivery, its records are delivered again. If omitted, the poll
    /// fails with 40011 while a delivery is neither confirmed nor committed.
    delivery: Option<u64>,
    /// The client's rack. A node in that rack reads from an in-sync replica in the rack, which may
    /// be slightly behind the leader. In every other case the leader serves the read.
    rack: Option<String>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    decode: Option<Decode>,
}

/// A member's records, in order within each partition.
#[derive(Serialize, ToSchema)]
#[allow(dead_code, reason = "the fields are used only by the OpenAPI description")]
#[schema(as = Delivered)]
pub(super) struct DeliveredBody {
    /// The records of this delivery.
    records: Vec<TopicRecord>,
    /// The group's generation.
    generation: u32,
    /// The number of this delivery.
    delivery: u64,
    /// The path and query of the next poll, which confirms this delivery. Repeat it until it
    /// succeeds.
    next: String,
    /// The offsets of the partitions that were read.
    partitions: Vec<PartitionPosition>,
    /// In a delivery without records, the open transactions in the member's partitions.
    #[serde(flatten)]
    held_back: HeldBack,
}

impl PollParams {
    /// Validates `max_bytes` and applies its default.
    pub(super) fn bytes_max(requested: Option<usize>, state: &HttpState) -> Result<usize, Error> {
        let bytes = requested.unwrap_or(DEFAULT_FETCH_BYTES);
        let limit = state.limits.fetch_bytes_max;
        if bytes == 0 || bytes > limit {
            let message = format!("max_bytes {bytes}: must be from 1 to {limit}");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(bytes)
    }
}

/// Polls for records from the partitions assigned to a member.
///
/// The request counts as a heartbeat and takes part in rebalances. If the member joined with
/// `auto_commit`, it also commits the delivery that it confirms. Responds as soon as records are
/// available, or without records after `wait_ms`. If retention or a trim has removed records that
/// the group had not read, one poll fails with 41601, and the next continues after them.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/members/{member}/records", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
        PollParams
    ),
    responses((status = 200, description = "Records, possibly none",
        content(
            (DeliveredBody = "application/json"),
            (String = "application/x-ndjson"),
            (Vec<V2Fetched> = "application/vnd.kafka.json.v2+json"),
            (Vec<V2Fetched> = "application/vnd.kafka.binary.v2+json"),
        ),
    ))
)]
pub(super) async fn poll(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    MemberPath(group, member): MemberPath,
    QueryParams(query): QueryParams<PollParams>,
    ResponseBudget(budget): ResponseBudget,
    (headers, uri): (HeaderMap, Uri),
) -> Result<Response, Error> {
    let media = MediaType::negotiate(&headers, OFFERED)?;
    Decode::check(query.decode, media)?;
    if query.max_records == Some(0) {
        let message = "max_records 0: must be at least 1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let poll = Poll {
        group,
        member,
        wait: state.wait(query.wait_ms.unwrap_or(0))?,
        bytes_max: PollParams::bytes_max(query.max_bytes, &state)?,
        records_max: query.max_records.unwrap_or(u64::MAX),
        confirmation: query.delivery.map_or(Confirmation::Missing, Confirmation::Delivery),
        gaps: Gaps::REPORT,
    };
    let bounds = PageBounds {
        records_max: poll.records_max,
        page_bytes_max: state.limits.page_bytes_max,
        decompressed_bytes_max: state.limits.inflated_bytes_max,
    };
    let source = state.broker.replicas().read_source(query.rack.as_deref());
    let limits = PageLimits { media, bounds, budget };
    let polled = poll_page(&state, &principal, poll, source, limits, query.decode).await;
    let Delivered { answer: page, number: delivery, .. } =
        polled.map_err(|error| with_remedy(error, &uri))?;
    let generation = page.generation;
    state.metrics.record_fetch(page.records, page.buf.len());
    let idle = page.idle.iter().filter(|_| media == MediaType::Json);
    let idle = idle.map(|it| (it.topic.as_str(), it.partition.0)).collect();
    let held_back = HeldBack::of_partitions(&state, &principal, idle).await;
    let next = NextPoll::new(&uri, delivery);
    let body = finish_body(media, page, &next, &held_back);
    let mut response = with_content_type(media.name(), body);
    let response_headers = response.headers_mut();
    response_headers.insert(GENERATION, generation.into());
    next.add_headers(response_headers);
    response_headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response_headers.insert(header::VARY, HeaderValue::from_static("accept"));
    Ok(response)
}

/// Adds the URL to use to the error for a poll without `delivery`.
fn with_remedy(mut error: Error, uri: &Uri) -> Error {
    if error.kind == ErrorKind::Unconfirmed {
        error.message = format!(
            "{}: poll the path in `next` of the last response that you have processed, or {} to \
             receive those records again",
            error.message,
            NextPoll::new(uri, 0).target
        );
    }
    error
}

/// Wraps the rendered records in the envelope of the media type.
fn finish_body(
    media: MediaType,
    page: GroupPage,
    next: &NextPoll,
    held_back: &HeldBack,
) -> bytes::Bytes {
    let GroupPage { buf: records, positions, generation, .. } = page;
    if matches!(media, MediaType::Ndjson | MediaType::EventStream) {
        return records.finish();
    }
    records.finish_with(|records| {
        wrap_in_envelope(media, &records, &positions, generation, next, held_back)
    })
}

fn wrap_in_envelope(
    media: MediaType,
    records: &[u8],
    positions: &[PartitionPosition],
    generation: u32,
    next: &NextPoll,
    held_back: &HeldBack,
) -> bytes::Bytes {
    let mut buf = bytes::BytesMut::with_capacity(records.len() + 128);
    match media {
        MediaType::Ndjson | MediaType::EventStream => buf.put_slice(records),
        MediaType::V2Json | MediaType::V2Binary | MediaType::V2Text => {
            buf.put_u8(b'[');
            buf.put_slice(records);
            buf.put_u8(b']');
        }
        MediaType::Json | MediaType::V2 | MediaType::Octets | MediaType::Batches => {
            buf.put_slice(b"{\"records\":[");
            buf.put_slice(records);
            let positions = serde_json::to_string(&positions).expect("positions serialize to JSON");
            let held_back = held_back.to_json_field();
            let (delivery, next) = (next.delivery, serde_json::Value::from(next.target.as_str()));
            write!(
                (&mut buf).writer(),
                "],\"generation\":{generation},\"delivery\":{delivery},\"next\":{next},\"partitions\":{positions}{held_back}}}"
            )
            .expect("writing to a buffer cannot fail");
        }
    }
    buf.freeze()
}
