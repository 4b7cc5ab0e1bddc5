//! Operational endpoints: `/livez`, `/readyz`, `/healthz`, `/metrics` and `/openapi.json`. For
//! compatibility, also the probes of other HTTP proxies: `/status/ready` (Redpanda), `/healthy` and
//! `/ready` (Strimzi).

use super::openapi::{STORED, compact, native_only};
use super::response::{json, with_content_type};
use super::state::HttpState;
use crate::derives::ToSchema;
use crate::node_metrics::encode_partitions;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use server_broker::Unready;
use server_core::error::{Error, ErrorKind};
use std::sync::LazyLock;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns the health, metrics and OpenAPI routes.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(livez))
        .merge(routes!(readyz))
        .merge(routes!(readyz_caught_up))
        .merge(routes!(healthz))
        .merge(routes!(status_ready))
        .merge(routes!(healthy))
        .merge(routes!(ready))
        .merge(routes!(metrics))
        .merge(routes!(metrics_of_partitions))
        .merge(routes!(openapi))
        .merge(routes!(native_openapi))
}

/// Whether this node is ready to serve requests.
#[derive(Serialize, ToSchema)]
struct Readiness {
    /// True if the node is ready.
    ready: bool,
    /// The reasons why the node is not ready, one sentence each.
    reasons: Vec<String>,
}

/// Reports that the process is running.
#[openapi_macros::operation(
    get, path = "/livez", tag = "health",
    responses((status = 200, description = "The process is running", body = String, content_type = "text/plain"))
)]
async fn livez() -> &'static str {
    "ok\n"
}

/// Reports whether this node is ready to serve requests.
#[openapi_macros::operation(
    get, path = "/readyz", tag = "health",
    responses(
        (status = 200, description = "The node is ready", body = Readiness),
        (status = 503, description = "The node is not ready; the body lists the reasons", body = Readiness),
    )
)]
async fn readyz(State(state): State<HttpState>) -> (StatusCode, Json<Readiness>) {
    readiness(state.broker.cluster().ready())
}

/// Reports whether this node is ready, and its replicas have caught up since it started.
///
/// Use this as the readiness probe if an orchestrator restarts the next node as soon as this one is
/// ready. Once the replicas have been in sync, the response is that of `/readyz` until the node
/// restarts.
#[openapi_macros::operation(
    get, path = "/readyz/caught-up", tag = "health",
    responses(
        (status = 200, description = "The node is ready and has caught up", body = Readiness),
        (status = 503, description = "The node is not ready or has not caught up; the body lists the reasons", body = Readiness),
    )
)]
async fn readyz_caught_up(State(state): State<HttpState>) -> (StatusCode, Json<Readiness>) {
    readiness(state.broker.health().ready_and_caught_up().await)
}

fn readiness(check: Result<(), Vec<Unready>>) -> (StatusCode, Json<Readiness>) {
    match check {
        Ok(()) => (StatusCode::OK, Json(Readiness { ready: true, reasons: Vec::new() })),
        Err(reasons) => {
            let reasons = reasons.iter().map(ToString::to_string).collect();
            (StatusCode::SERVICE_UNAVAILABLE, Json(Readiness { ready: false, reasons }))
        }
    }
}

/// Reports readiness (alias of `/readyz`).
#[openapi_macros::operation(
    get, path = "/healthz", tag = "health",
    responses(
        (status = 200, description = "The node is ready", body = Readiness),
        (status = 503, description = "The node is not ready; the body lists the reasons", body = Readiness),
    )
)]
async fn healthz(state: State<HttpState>) -> (StatusCode, Json<Readiness>) {
    readyz(state).await
}

/// Reports readiness (alias of `/readyz`, compatible with Redpanda's HTTP proxy).
#[openapi_macros::operation(
    get, path = "/status/ready", tag = "health",
    responses(
        (status = 200, description = "The node is ready", body = Readiness),
        (status = 503, description = "The node is not ready; the body lists the reasons", body = Readiness),
    )
)]
async fn status_ready(state: State<HttpState>) -> (StatusCode, Json<Readiness>) {
    readyz(state).await
}

/// Reports that the process is running (compatible with the Strimzi bridge).
#[openapi_macros::operation(
    get, path = "/healthy", tag = "health",
    responses((status = 204, description = "The process is running"))
)]
async fn healthy() -> StatusCode {
    StatusCode::NO_CONTENT
}

/// Reports readiness (compatible with the Strimzi bridge).
#[openapi_macros::operation(
    get, path = "/ready", tag = "health",
    responses(
        (status = 204, description = "The node is ready"),
        (status = 503, description = "The node is not ready; the body lists the reasons", body = Readiness),
    )
)]
async fn ready(state: State<HttpState>) -> Response {
    match readyz(state).await {
        (StatusCode::OK, _) => StatusCode::NO_CONTENT.into_response(),
        not_ready => not_ready.into_response(),
    }
}

/// Returns this node's metrics in the `OpenMetrics` text format.
#[openapi_macros::operation(
    get, path = "/metrics", tag = "health",
    responses((status = 200, description = "Metrics", body = String, content_type = "application/openmetrics-text"))
)]
async fn metrics(State(state): State<HttpState>) -> Result<Response, Error> {
    // Counting may read records. With a slow disk, the scrape reports the last counts.
    if !state.broker.cluster().liveness().is_disk_slow() {
        state.broker.queues().count_backlogs().await;
    }
    let text = state.metrics.encode();
    let text = text.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
    Ok(with_content_type(OPENMETRICS, text))
}

/// Returns metrics for each partition that this node leads, in the `OpenMetrics` text format.
#[openapi_macros::operation(
    get, path = "/metrics/partitions", tag = "health",
    responses((status = 200, description = "Metrics", body = String, content_type = "application/openmetrics-text"))
)]
async fn metrics_of_partitions(State(state): State<HttpState>) -> Result<Response, Error> {
    let text = encode_partitions(state.broker.census().led_partitions().await);
    let text = text.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
    Ok(with_content_type(OPENMETRICS, text))
}

/// Returns the OpenAPI description of this API.
#[openapi_macros::operation(
    get, path = "/openapi.json", tag = "health",
    responses((status = 200, description = "OpenAPI 3.1", body = serde_json::Value))
)]
async fn openapi() -> Response {
    // Most nodes are never asked for the description, so they do not render it at startup.
    static JSON: LazyLock<Bytes> = LazyLock::new(|| compact().into());
    json(JSON.clone())
}

/// Returns the OpenAPI description of the native API with only its JSON bodies, for generators of
/// typed clients.
#[openapi_macros::operation(
    get, path = "/v1/openapi.json", tag = "health",
    responses((status = 200, description = "OpenAPI 3.1", body = serde_json::Value))
)]
async fn native_openapi() -> Response {
    static JSON: LazyLock<Bytes> = LazyLock::new(|| {
        let full = serde_json::from_str(STORED).expect("a test parses the stored description");
        native_only(full).to_string().into()
    });
    json(JSON.clone())
}
