//! The Confluent REST Proxy v2 API, plus Redpanda's stateless fetch. Existing clients work
//! unchanged. Ottla adds three extensions: `application/json` is treated as `json.v2`, fetched
//! records include their timestamp and headers, and a poll returns as soon as one record is
//! available.

mod brokers;
mod consumers;
mod fetch;
mod fetch_limits;
mod partitions;
mod produce;
mod root;
mod schema_formats;
mod topics;

use super::codec::media::MediaType;
use super::response::with_content_type;
use crate::routes::{Routes, routes};
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Serialize;
use server_core::error::Error;

/// Returns all REST Proxy v2 routes.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(root::get, root::post))
        .merge(routes!(brokers::brokers))
        .merge(routes!(topics::list))
        .merge(routes!(topics::describe, produce::to_topic))
        .merge(routes!(partitions::list))
        .merge(routes!(partitions::describe, produce::to_partition))
        .merge(routes!(partitions::offsets))
        .merge(routes!(fetch::fetch))
        .merge(consumers::routes())
}

/// Builds a JSON response with the content type that the client prefers, or the v2 type by default.
fn respond<T: Serialize>(headers: &HeaderMap, body: &T) -> Result<Response, Error> {
    let media = negotiate(headers)?;
    Ok(with_content_type(
        media.name(),
        serde_json::to_vec(body).expect("a response body serializes to JSON"),
    ))
}

fn negotiate(headers: &HeaderMap) -> Result<MediaType, Error> {
    let offered =
        [MediaType::V2, MediaType::Json, MediaType::V2Json, MediaType::V2Binary, MediaType::V2Text];
    MediaType::negotiate(headers, &offered)
}
