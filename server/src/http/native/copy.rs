//! `POST /v1/topics/{topic}/partitions/{partition}/copy`.

use super::trim::Ends;
use crate::error::Error;
use crate::http::codec::media::MediaType;
use crate::http::codec::record::shape::Binary;
use crate::http::extract::body;
use crate::http::extract::{PartitionPath, QueryParams, TopicPath};
use crate::http::state::HttpState;
use axum::Json;
use axum::extract::{Request, State};
use protocol::batch::RecordBatch;
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

/// The query parameters of a copy request.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CopyParams {
    /// The session that has claimed the topic. The request is rejected (409) if the session no longer holds the claim.
    session: Option<Uuid>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Appends batches from another log, preserving their offsets.
///
/// Intended for backups and mirrors. The body holds batches as a fetch with `application/vnd.kafka.recordbatch.v2`
/// returns them; their offsets, timestamps and compression are preserved. Batches that the partition already has are
/// skipped, so the request can be retried. Offset gaps between batches are preserved. A batch that starts before the
/// end of the partition and ends after it is rejected (412). Claim the topic first, so that no other client writes to
/// it during the copy.
#[utoipa::path(
    post, path = "/v1/topics/{topic}/partitions/{partition}/copy", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        CopyParams
    ),
    request_body(description = "Record batches", content(
        (inline(Binary) = "application/vnd.kafka.recordbatch.v2"),
        (inline(Binary) = "application/octet-stream"),
    )),
    responses((status = 200, description = "The partition's start and end offsets after the copy", body = Ends))
)]
pub(super) async fn copy(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<CopyParams>,
    request: Request,
) -> Result<Json<Ends>, Error> {
    let (parts, body) = request.into_parts();
    MediaType::from_content_type(&parts.headers, &[MediaType::Batches, MediaType::Octets])?;
    // Only validates the timeout. The deadline starts after the body, which has its own time limit and could otherwise
    // use up the time for the append on a slow link.
    state.deadline(query.timeout_ms)?;
    let received = body::receive(&state, &parts, body).await?;
    let deadline = state.deadline(query.timeout_ms)?;
    let batches = RecordBatch::split_stored(received.bytes.clone());
    let batches = batches.map_err(|error| Error::new((&error).into(), error.to_string()))?;
    let replicas = state.broker.replicas();
    let tail = match query.session {
        Some(session) => {
            replicas.copy_claimed(session, (&topic, partition), batches, deadline).await?
        }
        None => replicas.copy(&topic, partition, batches, deadline).await?,
    };
    Ok(Json(Ends::from_log_ends(tail)))
}
