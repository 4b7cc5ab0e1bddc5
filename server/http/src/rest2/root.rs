//! `GET` and `POST /`: the connectivity check of v2 clients. A browser gets the console.

use super::respond;
use crate::codec::media::{REGISTRY_JSON, accepts_explicitly};
use crate::derives::ToSchema;
use crate::response::with_content_type;
use crate::state::HttpState;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Serialize;
use server_core::error::Error;

/// An empty object.
#[derive(Serialize, ToSchema)]
pub(super) struct Nothing {}

/// Returns an empty object as a connectivity check, or the console if the client accepts
/// `text/html`.
#[openapi_macros::operation(
    get, path = "/", tag = "v2",
    responses((status = 200, description = "The server is reachable", content(
        (Nothing = "application/vnd.kafka.v2+json"), (Nothing = "application/json"),
    )))
)]
pub(super) async fn get(
    State(state): State<HttpState>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    // Clients of the schema registry check their connection here too.
    if accepts_explicitly(&headers, REGISTRY_JSON) {
        return Ok(with_content_type(REGISTRY_JSON, "{}"));
    }
    state.console.index(&headers).map_or_else(|| respond(&headers, &Nothing {}), Ok)
}

/// Returns an empty object as a connectivity check.
#[openapi_macros::operation(
    post, path = "/", tag = "v2",
    responses((status = 200, description = "The server is reachable", content(
        (Nothing = "application/vnd.kafka.v2+json"), (Nothing = "application/json"),
    )))
)]
pub(super) async fn post(headers: HeaderMap) -> Result<Response, Error> {
    respond(&headers, &Nothing {})
}
