//! `GET /topics/{topic}/partitions/{partition}/records`: Redpanda's stateless fetch, which
//! Confluent's v1 had and v2 dropped.

use super::fetch_limits;
use crate::codec::media::MediaType;
use crate::codec::offset;
use crate::codec::record::shape::V2Fetched;
use crate::derives::IntoParams;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::records::{PageBounds, PartitionRecords, fetch_until_shutdown, v2_page};
use crate::response::with_content_type;
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use protocol::api::Isolation;
use serde::Deserialize;
use server_broker::{Fetch, FetchFrom, Freshness, ReadSource};
use server_core::client_limits::ResponseBuffer;
use server_core::error::Error;

/// The available types. Base64 is the default, as in the Confluent REST Proxy. `application/json`
/// selects the v2 JSON format.
const OFFERED: &[MediaType] =
    &[MediaType::V2Binary, MediaType::V2Json, MediaType::V2Text, MediaType::Json];

/// The query parameters of a fetch. Values above the node's limits are clamped, because existing
/// clients send very large ones.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct FetchParams {
    /// The offset to start at. Defaults to `earliest`.
    #[param(example = "0")]
    offset: Option<String>,
    /// How long to wait for a record, in milliseconds. 1000 if omitted or negative.
    timeout: Option<i64>,
    /// The response ends with the record that reaches this size. If omitted or not positive, it has
    /// about 1048576 bytes of stored batches.
    max_bytes: Option<i64>,
}

/// Reads records from a partition.
#[openapi_macros::operation(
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
    QueryParams(query): QueryParams<FetchParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let response_type = MediaType::negotiate(&headers, OFFERED)?;
    let format = if response_type == MediaType::Json { MediaType::V2Json } else { response_type };
    let fetch = Fetch {
        topic: topic.clone(),
        partition,
        from: query.offset.as_deref().map_or(Ok(FetchFrom::Earliest), offset::parse)?,
        bytes_max: fetch_limits::bytes_max(&state, query.max_bytes),
        bytes_min: 1,
        wait: fetch_limits::wait(&state, &[query.timeout]),
        freshness: Freshness::Leader,
    };
    let fetched =
        fetch_until_shutdown(&state, ReadSource::Leader, fetch, Isolation::Committed).await?;
    let bounds = PageBounds {
        records_max: u64::MAX,
        page_bytes_max: fetch_limits::page_bytes_max(&state, query.max_bytes),
        decompressed_bytes_max: state.limits.inflated_bytes_max,
    };
    let mut buf = ResponseBuffer::new(&budget);
    let source = PartitionRecords { topic: &topic, partition, fetched: &fetched };
    let end = v2_page(&mut buf, format, source, bounds)?;
    state.metrics.record_fetch(end.records, buf.len());
    state.broker.replicas().record_sent(&topic, &fetched, end.next);
    let mut response = with_content_type(response_type.name(), buf.finish());
    state.add_partition_headers(response.headers_mut(), &fetched.tail, fetched.last_stable_offset);
    Ok(response)
}
