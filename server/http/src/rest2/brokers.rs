//! `GET /brokers`.

use super::respond;
use crate::derives::ToSchema;
use crate::state::HttpState;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Serialize;
use server_core::error::Error;

/// The brokers' ids.
#[derive(Serialize, ToSchema)]
#[schema(as = V2Brokers)]
pub(super) struct Brokers {
    brokers: Vec<u64>,
}

/// Lists the brokers.
#[openapi_macros::operation(
    get, path = "/brokers", tag = "v2",
    responses((status = 200, description = "The broker ids", content(
        (Brokers = "application/vnd.kafka.v2+json"), (Brokers = "application/json"),
    )))
)]
pub(super) async fn brokers(
    State(state): State<HttpState>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let brokers = state.broker.cluster().view().brokers.iter().map(|broker| broker.id).collect();
    respond(&headers, &Brokers { brokers })
}
