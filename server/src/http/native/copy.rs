//! `POST /v1/topics/{topic}/partitions/{partition}/copy`.

use super::topic::TimeParams;
use super::trim::Ends;
use crate::error::Error;
use crate::http::body;
use crate::http::extract::{AtPartition, QueryParams};
use crate::http::media::Media;
use crate::http::state::HttpState;
use axum::Json;
use axum::extract::{Request, State};
use protocol::batch::RecordBatch;

/// Appends batches of another log at the offsets that they have there.
///
/// For backups and mirrors: the batches are those that a fetch of `application/vnd.kafka.recordbatch.v2` gives, with
/// their offsets, times and codecs. Batches that the partition has are left out, so that a request can be sent again;
/// offsets that are missing between two of them stay empty. One that begins before the end of the partition and ends
/// behind it is refused (412). Nobody else may write to the partition meanwhile.
#[utoipa::path(
    post, path = "/v1/topics/{topic}/partitions/{partition}/copy", tag = "records",
    params(
        ("topic" = String, Path, description = "The topic", pattern = "^[a-zA-Z0-9._-]{1,249}$"),
        ("partition" = u32, Path, description = "The partition"),
        TimeParams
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
    QueryParams(asks): QueryParams<TimeParams>,
    request: Request,
) -> Result<Json<Ends>, Error> {
    let (head, body) = request.into_parts();
    Media::of_body(&head.headers, &[Media::Batches, Media::Octets])?;
    let deadline = state.deadline(asks.timeout_ms)?;
    let received = body::receive(&state, &head, body).await?;
    let batches = RecordBatch::split_stored(received.bytes.clone());
    let batches = batches.map_err(|error| Error::new((&error).into(), error.to_string()))?;
    let tail = state.broker.replicas().copy(&topic, partition, batches, deadline).await?;
    Ok(Json(Ends::of(tail)))
}
