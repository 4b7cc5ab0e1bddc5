//! `HEAD /v1/topics/{topic}/partitions/{partition}`: a partition's start and end offsets, in response headers.

use crate::broker::Freshness;
use crate::error::{Error, ErrorKind};
use crate::http::extract::{PartitionPath, QueryParams, TopicPath};
use crate::http::state::HttpState;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;

/// The query parameters of a request for a partition's offsets.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TailParams {
    /// Read consistency: `leader` (default) or `linearizable`.
    #[param(pattern = "^(leader|linearizable)$", example = "leader")]
    read: Option<String>,
}

/// Returns a partition's log start offset and high watermark.
///
/// `ETag` is the last record's offset in quotes ("-1" if there has never been one). Send it as `If-Match` in a produce
/// request to append only if no other record has been appended since.
#[utoipa::path(
    head, path = "/v1/topics/{topic}/partitions/{partition}", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        TailParams
    ),
    responses((status = 200, description = "The partition exists", headers(
        ("High-Watermark" = u64, description = "The offset after the last committed record"),
        ("Log-Start-Offset" = u64, description = "The first offset that can be read"),
        ("Leader-Epoch" = u64, description = "The leader epoch (Raft term)"),
        ("ETag" = String, description = "The last record's offset, quoted"),
    )))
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
    let tail = state.broker.replicas().tail(&topic, partition, freshness).await?;
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    state.add_partition_headers(headers, &tail);
    headers.insert("next-offset", tail.high_watermark.into());
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let last = tail.high_watermark.checked_sub(1);
    let etag = last.map_or("\"-1\"".to_owned(), |last| format!("\"{last}\""));
    if let Ok(etag) = HeaderValue::from_str(&etag) {
        headers.insert(header::ETAG, etag);
    }
    Ok(response)
}
