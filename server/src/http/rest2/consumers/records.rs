//! `GET …/records`: polling for an instance's records, in its embedded format.

use super::instance::{FORMAT, REQUEST_TIMEOUT};
use super::{InstancePath, as_v2};
use crate::broker::{Delivered, Poll};
use crate::error::{Error, ErrorKind};
use crate::http::auth::RequestPrincipal;
use crate::http::codec::media::{self, Media};
use crate::http::codec::record::shape::V2Fetched;
use crate::http::extract::QueryParams;
use crate::http::records::{PageBounds, PageLimits, next_of};
use crate::http::response::typed;
use crate::http::rest2::fetch_limits;
use crate::http::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::{BufMut, BytesMut};
use protocol::api::MemberView;
use serde::Deserialize;
use utoipa::IntoParams;

/// The query parameters of a poll. Values above the node's limits are clamped.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PollParams {
    /// How long to wait for a record, in milliseconds. If omitted or negative, the instance's
    /// `consumer.request.timeout.ms` applies.
    timeout: Option<i64>,
    /// Maximum bytes of batches, measured as stored. 1048576 if omitted or not positive.
    max_bytes: Option<i64>,
}

/// Polls for records from the partitions assigned to an instance.
#[utoipa::path(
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
        (Vec<V2Fetched> = "application/vnd.kafka.v2+json"),
        (Vec<V2Fetched> = "application/json"),
    )))
)]
pub(super) async fn poll(
    State(state): State<HttpState>,
    who: RequestPrincipal,
    InstancePath { group, member }: InstancePath,
    QueryParams(asks): QueryParams<PollParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let view = state.broker.groups().member(&group, &member).await.map_err(as_v2)?;
    let form = form(&view);
    let answered_as = accepted(&headers, form)?;
    if view.topics.is_empty() && view.topic_pattern.is_none() && view.manual.is_empty() {
        let message =
            format!("instance {member} is neither subscribed to topics nor assigned partitions");
        return Err(Error::new(ErrorKind::IllegalState, message));
    }
    let said = view.settings.get(REQUEST_TIMEOUT).and_then(|ms| ms.parse().ok());
    let poll = Poll {
        group,
        member,
        wait: fetch_limits::wait(&state, &[asks.timeout, said]),
        bytes_max: fetch_limits::bytes_max(&state, asks.max_bytes),
        delivered: None,
    };
    let bounds = PageBounds {
        records_max: u64::MAX,
        page_bytes_max: state.limits.page_bytes_max,
        inflated_bytes_max: state.limits.inflated_bytes_max,
    };
    let polled = next_of(&state, &who, poll, PageLimits { media: form, bounds, budget }).await;
    let Delivered { answer: page, receipt, .. } = polled.map_err(as_v2)?;
    state.metrics.fetched(page.records, page.to.len());
    let whole = page.to.replaced(|records| {
        let mut to = BytesMut::with_capacity(records.len() + 2);
        to.put_u8(b'[');
        to.put_slice(&records);
        to.put_u8(b']');
        to.freeze()
    });
    let mut response = typed(answered_as.name(), whole);
    if let Some(receipt) = receipt {
        response.extensions_mut().insert(receipt);
    }
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Returns the embedded format of an instance.
fn form(view: &MemberView) -> Media {
    match view.settings.get(FORMAT).map(String::as_str) {
        Some("json") => Media::V2Json,
        Some("text") => Media::V2Text,
        _ => Media::V2Binary,
    }
}

/// Negotiates the content type of the response. The body uses the instance's format, whichever type is chosen.
fn accepted(headers: &HeaderMap, form: Media) -> Result<Media, Error> {
    let offered = [form, Media::V2, Media::Json];
    Media::accepted(headers, &offered).map_err(|error| {
        let forms = [Media::V2Json, Media::V2Binary, Media::V2Text];
        if forms.iter().any(|other| media::asks_for(headers, other.name())) {
            let message = format!(
                "The requested embedded data format does not match the deserializer for this \
                 consumer instance: it reads {form}"
            );
            return Error::new(ErrorKind::NotAcceptable, message);
        }
        error
    })
}
