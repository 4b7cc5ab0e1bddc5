//! `HEAD /v1/topics/{topic}/partitions/{partition}`: a partition's start and end offsets, in
//! response headers.

use crate::codec::key::add_version;
use crate::derives::IntoParams;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::records::Incarnation;
use crate::state::HttpState;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use protocol::api::Isolation;
use serde::Deserialize;
use server_broker::Freshness;
use server_core::error::{Error, ErrorKind};

/// The query parameters of a request for a partition's offsets.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TailParams {
    /// Read consistency: `leader` (default) or `linearizable`.
    #[param(pattern = "^(leader|linearizable)$", example = "leader")]
    read: Option<String>,
    /// Selects `Next-Offset`: the last stable offset for `committed` (default), the high watermark
    /// for `uncommitted`.
    #[param(inline)]
    isolation: Option<Isolation>,
}

/// Returns a partition's log start offset, last stable offset and high watermark.
///
/// `ETag` identifies the topic and the partition's last record. Send it as `If-Match` in a produce
/// request to append only if no other record has been appended since. Here, the records of open and
/// aborted transactions count, and so does the marker that ends a transaction.
#[openapi_macros::operation(
    head, path = "/v1/topics/{topic}/partitions/{partition}", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        TailParams
    ),
    responses((status = 200, description = "The partition exists"))
)]
pub(super) async fn tail(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<TailParams>,
) -> Result<Response, Error> {
    let freshness = match query.read.as_deref() {
        None | Some("leader") => Freshness::Leader,
        Some("linearizable") => Freshness::Linearizable,
        Some(other) => {
            let message = format!("read {other:?}: expected leader or linearizable");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    };
    let incarnation = Incarnation::of(&state, &topic)?;
    let stable = state.broker.replicas().stable_ends(&topic, partition, freshness).await?;
    incarnation.confirm(&state, &topic)?;
    let tail = stable.ends;
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    state.add_partition_headers(headers, &tail, stable.last_stable_offset);
    headers.insert("next-offset", stable.end(query.isolation.unwrap_or_default()).into());
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    incarnation.add_header(headers);
    let last = i128::from(tail.high_watermark) - 1;
    add_version(headers, format_args!("{last}.{partition}.{}", incarnation.id));
    Ok(response)
}
