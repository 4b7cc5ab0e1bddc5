//! `POST /v1/producers`.

use super::topic::TimeParams;
use crate::derives::ToSchema;
use crate::extract::QueryParams;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Serialize;
use server_core::error::Error;

/// An idempotent producer.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Producer {
    /// The producer id. Ids are never reused.
    #[schema(example = 7000, minimum = 0)]
    producer_id: i64,
    /// The initial producer epoch.
    #[schema(example = 0)]
    epoch: i16,
}

/// Allocates an id for an idempotent producer.
///
/// Use the id in the `Producer-Id` header, or in record batches that the client builds itself. A
/// producer that identifies itself by name does not need an id.
#[openapi_macros::operation(
    post, path = "/v1/producers", tag = "records",
    params(TimeParams),
    responses((status = 201, description = "A new producer", body = Producer))
)]
pub(super) async fn create(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<(StatusCode, Json<Producer>), Error> {
    let id = state.broker.cluster().new_producer(state.deadline(query.timeout_ms)?).await?;
    Ok((StatusCode::CREATED, Json(Producer { producer_id: id.get(), epoch: 0 })))
}
