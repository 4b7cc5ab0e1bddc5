//! `GET …/records`: polling for an instance's records, in its embedded format.

use super::instance::{FORMAT_KEY, REQUEST_TIMEOUT_KEY};
use super::{InstancePath, v2_error};
use crate::auth::RequestPrincipal;
use crate::codec::media::{self, MediaType};
use crate::codec::record::shape::V2Fetched;
use crate::decoding::Decode;
use crate::derives::IntoParams;
use crate::extract::QueryParams;
use crate::records::{NextPoll, PageBounds, PageLimits, poll_page};
use crate::response::with_content_type;
use crate::rest2::fetch_limits;
use crate::rest2::schema_formats::SchemaFormat;
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Uri, header};
use axum::response::Response;
use bytes::{BufMut, BytesMut};
use protocol::api::MemberView;
use serde::Deserialize;
use server_broker::{Confirmation, Delivered, Gaps, Poll, ReadSource};
use server_core::error::{Error, ErrorKind};

/// The query parameters of a poll. Values above the node's limits are clamped.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PollParams {
    /// How long to wait for a record, in milliseconds. If omitted or negative, the instance's
    /// `consumer.request.timeout.ms` applies.
    timeout: Option<i64>,
    /// The response ends with the record that reaches this size. If omitted or not positive, it has
    /// about 1048576 bytes of stored batches.
    max_bytes: Option<i64>,
    /// The `Delivery` header of the last response that the client received, or 0. The records of a
    /// later response are delivered again.
    delivery: Option<u64>,
}

/// Polls for records from the partitions assigned to an instance.
#[openapi_macros::operation(
    get, path = "/consumers/{group}/instances/{instance}/records", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
        PollParams
    ),
    responses((status = 200, description = "Records, possibly none", content(
        (Vec<V2Fetched> = "application/vnd.kafka.binary.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.json.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.text.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.avro.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.protobuf.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.jsonschema.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.v2+json"),
        (Vec<V2Fetched> = "application/json"),
    )))
)]
pub(super) async fn poll(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    InstancePath { group, member }: InstancePath,
    QueryParams(query): QueryParams<PollParams>,
    ResponseBudget(budget): ResponseBudget,
    (headers, uri): (HeaderMap, Uri),
) -> Result<Response, Error> {
    let view = state.broker.groups().member(&group, &member).await.map_err(v2_error)?;
    let schema_format = view.settings.get(FORMAT_KEY).and_then(|name| SchemaFormat::named(name));
    let format = if schema_format.is_some() { MediaType::V2Json } else { embedded_format(&view) };
    let response_type = match schema_format {
        Some(format) if media::accepts_explicitly(&headers, format.media_type) => format.media_type,
        Some(_) => MediaType::negotiate(&headers, &[MediaType::V2, MediaType::Json])?.name(),
        None => negotiate(&headers, format)?.name(),
    };
    if view.topics.is_empty() && view.topic_pattern.is_none() && view.manual.is_empty() {
        let message =
            format!("instance {member} is neither subscribed to topics nor assigned partitions");
        return Err(Error::new(ErrorKind::IllegalState, message));
    }
    let configured_ms = view.settings.get(REQUEST_TIMEOUT_KEY).and_then(|ms| ms.parse().ok());
    let poll = Poll {
        group,
        member,
        wait: fetch_limits::wait(&state, &[query.timeout, configured_ms]),
        bytes_max: fetch_limits::bytes_max(&state, query.max_bytes),
        records_max: u64::MAX,
        confirmation: query.delivery.map_or(Confirmation::Connection, Confirmation::Delivery),
        gaps: Gaps::Skip,
    };
    let bounds = PageBounds {
        records_max: u64::MAX,
        page_bytes_max: fetch_limits::page_bytes_max(&state, query.max_bytes),
        decompressed_bytes_max: state.limits.inflated_bytes_max,
    };
    let limits = PageLimits { media: format, bounds, budget };
    let decode = schema_format.map(|_| Decode::RestProxy);
    let polled = poll_page(&state, &principal, poll, ReadSource::Leader, limits, decode).await;
    let Delivered { answer: page, receipt, number } = polled.map_err(v2_error)?;
    state.metrics.record_fetch(page.records, page.buf.len());
    let body = page.buf.finish_with(|records| {
        let mut buf = BytesMut::with_capacity(records.len() + 2);
        buf.put_u8(b'[');
        buf.put_slice(&records);
        buf.put_u8(b']');
        buf.freeze()
    });
    let mut response = with_content_type(response_type, body);
    if let Some(receipt) = receipt {
        response.extensions_mut().insert(receipt);
    }
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    NextPoll::new(&uri, number).add_headers(response.headers_mut());
    Ok(response)
}

/// Returns the embedded format of an instance.
fn embedded_format(view: &MemberView) -> MediaType {
    match view.settings.get(FORMAT_KEY).map(String::as_str) {
        Some("json") => MediaType::V2Json,
        Some("text") => MediaType::V2Text,
        _ => MediaType::V2Binary,
    }
}

/// Negotiates the content type of the response. The body uses the instance's format, whichever type
/// is chosen.
fn negotiate(headers: &HeaderMap, format: MediaType) -> Result<MediaType, Error> {
    let offered = [format, MediaType::V2, MediaType::Json];
    MediaType::negotiate(headers, &offered).map_err(|error| {
        let formats = [MediaType::V2Json, MediaType::V2Binary, MediaType::V2Text];
        if formats.iter().any(|other| media::accepts_explicitly(headers, other.name())) {
            let message = format!(
                "The requested embedded data format does not match the deserializer for this \
                 consumer instance: it reads {format}"
            );
            return Error::new(ErrorKind::NotAcceptable, message);
        }
        error
    })
}
