//! The Confluent REST Proxy v2 API without schemas, plus Redpanda's stateless fetch. Existing clients work unchanged.
//! Ottla adds three extensions: `application/json` is treated as `json.v2`, fetched records include their timestamp and
//! headers, and a poll returns as soon as one record is available.

mod brokers;
mod consumers;
mod fetch;
mod fetch_limits;
mod partitions;
mod produce;
mod root;
mod topics;

use super::boxed::routes;
use super::codec::media::Media;
use super::response::typed;
use super::state::HttpState;
use crate::error::Error;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Serialize;
use utoipa_axum::router::OpenApiRouter;

/// Returns all REST Proxy v2 routes.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(root::get, root::post))
        .routes(routes!(brokers::brokers))
        .routes(routes!(topics::list))
        .routes(routes!(topics::describe, produce::to_topic))
        .routes(routes!(partitions::list))
        .routes(routes!(partitions::describe, produce::to_partition))
        .routes(routes!(partitions::offsets))
        .routes(routes!(fetch::fetch))
        .merge(consumers::routes())
}

/// Builds a JSON response with the content type that the client prefers, or the v2 type by default.
fn answer<T: Serialize>(headers: &HeaderMap, body: &T) -> Result<Response, Error> {
    let media = media(headers)?;
    Ok(typed(media.name(), serde_json::to_vec(body).expect("a response body serializes to JSON")))
}

fn media(headers: &HeaderMap) -> Result<Media, Error> {
    let offered = [Media::V2, Media::Json, Media::V2Json, Media::V2Binary, Media::V2Text];
    Media::accepted(headers, &offered)
}
