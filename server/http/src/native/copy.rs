//! `POST /v1/topics/{topic}/partitions/{partition}/copy` and `…/copy/end`.

use super::topic::TimeParams;
use super::trim::Ends;
use crate::codec::media::MediaType;
use crate::codec::record::shape::Binary;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::body;
use crate::extract::document::JsonBody;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use protocol::batch::RecordBatch;
use serde::Deserialize;
use server_broker::EndCopied;
use server_core::error::{Error, ErrorKind};
use uuid::Uuid;

/// The query parameters of a copy request.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CopyParams {
    /// The session that has claimed the topic. The request is rejected (409) if the session no
    /// longer holds the claim.
    session: Option<Uuid>,
    /// Keeps the transactions of batches that were fetched with `markers=true`, and hides each
    /// until its marker is appended. Needs `session`.
    transactions: Option<bool>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Appends batches from another log, preserving their offsets.
///
/// Intended for backups and mirrors. The body holds batches as a fetch with
/// `application/vnd.kafka.recordbatch.v2` returns them; their offsets, timestamps and compression
/// are preserved. Batches that the partition already has are skipped, so the request can be
/// retried. Offset gaps between batches are preserved. A batch that starts before the end of the
/// partition and ends after it is rejected (412). Claim the topic first, so that no other client
/// writes to it during the copy.
#[openapi_macros::operation(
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
    // Only validates the timeout. The deadline starts after the body, which has its own time limit
    // and could otherwise use up the time for the append on a slow link.
    state.deadline(query.timeout_ms)?;
    let received = body::receive(&state, &parts, body).await?;
    let deadline = state.deadline(query.timeout_ms)?;
    let batches = RecordBatch::split_stored(received.bytes.clone());
    let batches = batches.map_err(|error| Error::new((&error).into(), error.to_string()))?;
    let replicas = state.broker.replicas();
    let tail = match (query.session, query.transactions.unwrap_or(false)) {
        (Some(session), true) => {
            replicas.copy_transactions(session, &topic, partition, batches, deadline).await?
        }
        (Some(session), false) => {
            replicas.copy_claimed(session, (&topic, partition), batches, deadline).await?
        }
        (None, true) => {
            return Err(Error::new(ErrorKind::InvalidRequest, "transactions=true needs a session"));
        }
        (None, false) => replicas.copy(&topic, partition, batches, deadline).await?,
    };
    Ok(Json(Ends::from_log_ends(tail)))
}

/// A request to end the transactions that a copy has only in part.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyEnd {
    /// The session that has claimed the topic.
    session: Uuid,
    /// Commits the transactions that began below this offset, because the source no longer has
    /// their markers. Without this field, all are aborted, and the copy cannot continue.
    commit_below: Option<u64>,
}

/// Ends the transactions that a copy has only in part.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/partitions/{partition}/copy/end", tag = "copies",
    params(TopicPath, ("partition" = u32, Path, description = "The partition"), TimeParams),
    request_body = CopyEnd,
    responses((status = 204, description = "The transactions have ended"))
)]
pub(super) async fn end_transactions(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(CopyEnd { session, commit_below }): JsonBody<CopyEnd>,
) -> Result<StatusCode, Error> {
    let end = commit_below.map_or(EndCopied::Abort, EndCopied::CommitBelow);
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.replicas().end_copied(session, &topic, partition, end, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}
