//! `POST /v1/topics/{topic}/partitions/{partition}/copy`.

use super::trim::Ends;
use crate::error::Error;
use crate::http::body;
use crate::http::extract::{AtPartition, QueryParams};
use crate::http::media::Media;
use crate::http::state::HttpState;
use axum::Json;
use axum::extract::{Request, State};
use protocol::batch::RecordBatch;
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

/// The parameters of a copy.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CopyParams {
    /// The session that has claimed the topic. The request is refused (409) if it no longer holds the claim.
    session: Option<Uuid>,
    /// How long the request may take, at most 120000; 30000 if missing.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Appends batches of another log at the offsets that they have there.
///
/// For backups and mirrors: the batches are those that a fetch of `application/vnd.kafka.recordbatch.v2` gives, with
/// their offsets, times and codecs. Batches that the partition has are left out, so that a request can be sent again;
/// offsets that are missing between two of them stay empty. One that begins before the end of the partition and ends
/// behind it is refused (412). Claim the topic first, so that nobody else writes to it meanwhile.
#[utoipa::path(
    post, path = "/v1/topics/{topic}/partitions/{partition}/copy", tag = "records",
    params(
        ("topic" = String, Path, description = "The topic", pattern = "^[a-zA-Z0-9._-]{1,249}$"),
        ("partition" = u32, Path, description = "The partition"),
        CopyParams
    ),
    request_body(description = "Record batches", content(
        (Vec<u8> = "application/vnd.kafka.recordbatch.v2"),
        (Vec<u8> = "application/octet-stream"),
    )),
    responses((status = 200, description = "The ends as they are now", body = Ends))
)]
pub(super) async fn copy(
    State(state): State<HttpState>,
    AtPartition(topic, partition): AtPartition,
    QueryParams(asks): QueryParams<CopyParams>,
    request: Request,
) -> Result<Json<Ends>, Error> {
    let (head, body) = request.into_parts();
    Media::of_body(&head.headers, &[Media::Batches, Media::Octets])?;
    // The body has a time limit of its own. On a slow link it would use up the time of the append.
    state.deadline(asks.timeout_ms)?;
    let received = body::receive(&state, &head, body).await?;
    let deadline = state.deadline(asks.timeout_ms)?;
    let batches = RecordBatch::split_stored(received.bytes.clone());
    let batches = batches.map_err(|error| Error::new((&error).into(), error.to_string()))?;
    let replicas = state.broker.replicas();
    let tail = match asks.session {
        Some(session) => {
            replicas.copy_claimed(session, (&topic, partition), batches, deadline).await?
        }
        None => replicas.copy(&topic, partition, batches, deadline).await?,
    };
    Ok(Json(Ends::of(tail)))
}
