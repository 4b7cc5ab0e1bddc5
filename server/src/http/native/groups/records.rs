//! `GET /v1/groups/{group}/members/{member}/records`: polling for a member's records.
//!
//! A delivery has a number. A client confirms a delivery by sending that number with its next request. An older number
//! means that a response was lost, and those records are delivered again.

use crate::broker::{Delivered, Poll};
use crate::error::{Error, ErrorKind};
use crate::http::auth::RequestPrincipal;
use crate::http::codec::media::Media;
use crate::http::codec::record::shape::{TopicRecord, V2Fetched};
use crate::http::extract::{MemberPath, QueryParams};
use crate::http::records::{GroupPage, PageBounds, PageLimits, PartitionPosition, next_of};
use crate::http::response::typed;
use crate::http::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::Response;
use bytes::BufMut;
use serde::{Deserialize, Serialize};
use std::io::Write;
use utoipa::{IntoParams, ToSchema};

const OFFERED: &[Media] =
    &[Media::Json, Media::Ndjson, Media::V2Json, Media::V2Binary, Media::V2Text];
const BYTES_DEFAULT: usize = 1024 * 1024;
const GENERATION: HeaderName = HeaderName::from_static("generation");
const DELIVERY: HeaderName = HeaderName::from_static("delivery");

/// The query parameters of a poll.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PollParams {
    /// How long to wait for the first record, in milliseconds. Defaults to 0.
    #[param(minimum = 0, maximum = 30000)]
    wait_ms: Option<u64>,
    /// Maximum bytes of batches, measured as stored. At least one batch is returned. Defaults to 1048576.
    #[param(minimum = 1, maximum = 67_108_864)]
    max_bytes: Option<usize>,
    /// Maximum number of records to return.
    #[param(minimum = 1)]
    max_records: Option<u64>,
    /// The number of the last delivery that the client received. If the server has made a later delivery, that one was
    /// lost and its records are delivered again. If omitted, the last delivery counts as received if its response was
    /// written completely.
    delivery: Option<u64>,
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
    /// The offsets of the partitions that were read.
    partitions: Vec<PartitionPosition>,
}

impl PollParams {
    /// Validates `max_bytes` and applies its default.
    pub(super) fn bytes_max(asked: Option<usize>, state: &HttpState) -> Result<usize, Error> {
        let (bytes, most) = (asked.unwrap_or(BYTES_DEFAULT), state.limits.fetch_bytes_max);
        if bytes == 0 || bytes > most {
            let message = format!("max_bytes {bytes}: must be from 1 to {most}");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(bytes)
    }
}

/// Polls for records from the partitions assigned to a member.
///
/// The request counts as a heartbeat and takes part in rebalances. If the member joined with `auto_commit`, it also
/// commits the previous delivery. Responds as soon as records are available, or without records after `wait_ms`.
#[utoipa::path(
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
        headers(
            ("Generation" = u32, description = "The group's generation"),
            ("Delivery" = u64, description = "The number of this delivery"),
        )
    ))
)]
pub(super) async fn poll(
    State(state): State<HttpState>,
    who: RequestPrincipal,
    MemberPath(group, member): MemberPath,
    QueryParams(asks): QueryParams<PollParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let media = Media::accepted(&headers, OFFERED)?;
    if asks.max_records == Some(0) {
        let message = "max_records 0: must be at least 1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let poll = Poll {
        group,
        member,
        wait: state.wait(asks.wait_ms.unwrap_or(0))?,
        bytes_max: PollParams::bytes_max(asks.max_bytes, &state)?,
        delivered: asks.delivery,
    };
    let bounds = PageBounds {
        records_max: asks.max_records.unwrap_or(u64::MAX),
        page_bytes_max: state.limits.page_bytes_max,
        inflated_bytes_max: state.limits.inflated_bytes_max,
    };
    let room = PageLimits { media, bounds, budget };
    let Delivered { answer: page, number: delivery, receipt } =
        next_of(&state, &who, poll, room).await?;
    let generation = page.generation;
    state.metrics.fetched(page.records, page.to.len());
    let mut response = typed(media.name(), whole(media, page, delivery));
    if let Some(receipt) = receipt {
        response.extensions_mut().insert(receipt);
    }
    let to = response.headers_mut();
    to.insert(GENERATION, generation.into());
    to.insert(DELIVERY, delivery.into());
    to.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    to.insert(header::VARY, HeaderValue::from_static("accept"));
    Ok(response)
}

/// Wraps the rendered records in the envelope of the media type.
fn whole(media: Media, page: GroupPage, delivery: u64) -> bytes::Bytes {
    let GroupPage { to: records, stands, generation, .. } = page;
    if matches!(media, Media::Ndjson | Media::EventStream) {
        return records.finish();
    }
    records.replaced(|records| surrounded(media, &records, &stands, generation, delivery))
}

fn surrounded(
    media: Media,
    records: &[u8],
    stands: &[PartitionPosition],
    generation: u32,
    delivery: u64,
) -> bytes::Bytes {
    let mut to = bytes::BytesMut::with_capacity(records.len() + 128);
    match media {
        Media::Ndjson | Media::EventStream => to.put_slice(records),
        Media::V2Json | Media::V2Binary | Media::V2Text => {
            to.put_u8(b'[');
            to.put_slice(records);
            to.put_u8(b']');
        }
        Media::Json | Media::V2 | Media::Octets | Media::Batches => {
            to.put_slice(b"{\"records\":[");
            to.put_slice(records);
            let stands = serde_json::to_string(&stands).expect("positions serialize to JSON");
            write!(
                (&mut to).writer(),
                "],\"generation\":{generation},\"delivery\":{delivery},\"partitions\":{stands}}}"
            )
            .expect("writing to a buffer cannot fail");
        }
    }
    to.freeze()
}
