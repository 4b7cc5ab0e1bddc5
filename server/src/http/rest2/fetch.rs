//! `GET /topics/{topic}/partitions/{partition}/records`: Redpanda's stateless fetch, which Confluent's
//! v1 had and v2 dropped.

use super::fetch_limits;
use crate::broker::{Fetch, FetchFrom, Freshness};
use crate::client_limits::ResponseBuffer;
use crate::error::Error;
use crate::http::codec::media::Media;
use crate::http::codec::offset;
use crate::http::codec::record::shape::V2Fetched;
use crate::http::extract::{PartitionPath, QueryParams, TopicPath};
use crate::http::records::{PageBounds, PartitionRecords, v2_page, wait};
use crate::http::response::typed;
use crate::http::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;

/// The available types. Base64 is the default, as in the Confluent REST Proxy. `application/json` selects the v2 JSON
/// format.
const OFFERED: &[Media] = &[Media::V2Binary, Media::V2Json, Media::V2Text, Media::Json];

/// The query parameters of a fetch. Values above the node's limits are clamped, because existing clients send very
/// large ones.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct FetchParams {
    /// The offset to start at. Defaults to `earliest`.
    #[param(example = "0")]
    offset: Option<String>,
    /// How long to wait for a record, in milliseconds. 1000 if omitted or negative.
    timeout: Option<i64>,
    /// Maximum bytes to fetch. 1048576 if omitted or not positive.
    max_bytes: Option<i64>,
}

/// Reads records from a partition.
#[utoipa::path(
    get, path = "/topics/{topic}/partitions/{partition}/records", tag = "v2",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        FetchParams
    ),
    responses((status = 200, description = "Records, possibly none", content(
        (Vec<V2Fetched> = "application/vnd.kafka.binary.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.json.v2+json"),
        (Vec<V2Fetched> = "application/vnd.kafka.text.v2+json"),
        (Vec<V2Fetched> = "application/json"),
    )))
)]
pub(super) async fn fetch(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(asks): QueryParams<FetchParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let answered_as = Media::accepted(&headers, OFFERED)?;
    let form = if answered_as == Media::Json { Media::V2Json } else { answered_as };
    let fetch = Fetch {
        topic: topic.clone(),
        partition,
        from: asks.offset.as_deref().map_or(Ok(FetchFrom::Earliest), offset::read)?,
        bytes_max: fetch_limits::bytes_max(&state, asks.max_bytes),
        bytes_min: 1,
        wait: fetch_limits::wait(&state, &[asks.timeout]),
        freshness: Freshness::Leader,
    };
    let fetched = wait(&state, fetch).await?;
    let bounds = PageBounds {
        records_max: u64::MAX,
        page_bytes_max: state.limits.page_bytes_max,
        inflated_bytes_max: state.limits.inflated_bytes_max,
    };
    let mut to = ResponseBuffer::new(&budget);
    let source = PartitionRecords { topic: &topic, partition, fetched: &fetched };
    let end = v2_page(&mut to, form, source, bounds)?;
    state.metrics.fetched(end.records, to.len());
    let mut response = typed(answered_as.name(), to.finish());
    state.name_tail(response.headers_mut(), &fetched.tail);
    Ok(response)
}
