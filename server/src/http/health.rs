//! What tools look at: `/livez`, `/readyz`, `/healthz`, `/metrics`, `/openapi.json`; and the probes of proxies
//! that stood here before: `/status/ready` (Redpanda), `/healthy` and `/ready` (Strimzi).

use super::boxed::routes;
use super::metrics::partitions;
use super::response::{json, typed};
use super::state::HttpState;
use crate::error::{Error, ErrorKind};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// All its routes.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(livez))
        .routes(routes!(readyz))
        .routes(routes!(healthz))
        .routes(routes!(status_ready))
        .routes(routes!(healthy))
        .routes(routes!(ready))
        .routes(routes!(metrics))
        .routes(routes!(metrics_of_partitions))
        .routes(routes!(openapi))
}

/// Whether this node can serve.
#[derive(Serialize, ToSchema)]
struct Readiness {
    /// No reasons against it.
    ready: bool,
    /// Why not, one sentence each.
    reasons: Vec<String>,
}

/// The process runs.
#[utoipa::path(
    get, path = "/livez", tag = "health",
    responses((status = 200, description = "It does", body = String, content_type = "text/plain"))
)]
async fn livez() -> &'static str {
    "ok\n"
}

/// This node can serve; if not, why not.
#[utoipa::path(
    get, path = "/readyz", tag = "health",
    responses(
        (status = 200, description = "It can", body = Readiness),
        (status = 503, description = "It cannot", body = Readiness),
    )
)]
async fn readyz(State(state): State<HttpState>) -> (StatusCode, Json<Readiness>) {
    match state.broker.cluster().ready() {
        Ok(()) => (StatusCode::OK, Json(Readiness { ready: true, reasons: Vec::new() })),
        Err(reasons) => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(Readiness { ready: false, reasons }))
        }
    }
}

/// The same as `/readyz`.
#[utoipa::path(
    get, path = "/healthz", tag = "health",
    responses(
        (status = 200, description = "It can serve", body = Readiness),
        (status = 503, description = "It cannot", body = Readiness),
    )
)]
async fn healthz(state: State<HttpState>) -> (StatusCode, Json<Readiness>) {
    readyz(state).await
}

/// The same as `/readyz`, where Redpanda's proxy has it.
#[utoipa::path(
    get, path = "/status/ready", tag = "health",
    responses(
        (status = 200, description = "It can serve", body = Readiness),
        (status = 503, description = "It cannot", body = Readiness),
    )
)]
async fn status_ready(state: State<HttpState>) -> (StatusCode, Json<Readiness>) {
    readyz(state).await
}

/// The process runs, where Strimzi's bridge says so.
#[utoipa::path(
    get, path = "/healthy", tag = "health",
    responses((status = 204, description = "It does"))
)]
async fn healthy() -> StatusCode {
    StatusCode::NO_CONTENT
}

/// This node can serve, where Strimzi's bridge says so.
#[utoipa::path(
    get, path = "/ready", tag = "health",
    responses(
        (status = 204, description = "It can"),
        (status = 503, description = "It cannot", body = Readiness),
    )
)]
async fn ready(state: State<HttpState>) -> Response {
    match readyz(state).await {
        (StatusCode::OK, _) => StatusCode::NO_CONTENT.into_response(),
        not_ready => not_ready.into_response(),
    }
}

/// Metrics in the text format of `OpenMetrics`.
#[utoipa::path(
    get, path = "/metrics", tag = "health",
    responses((status = 200, description = "Metrics", body = String, content_type = "application/openmetrics-text"))
)]
async fn metrics(State(state): State<HttpState>) -> Result<Response, Error> {
    let text = state.metrics.text();
    let text = text.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
    Ok(typed(OPENMETRICS, text))
}

/// Metrics of each partition that this node leads, in the same format.
#[utoipa::path(
    get, path = "/metrics/partitions", tag = "health",
    responses((status = 200, description = "Metrics", body = String, content_type = "application/openmetrics-text"))
)]
async fn metrics_of_partitions(State(state): State<HttpState>) -> Result<Response, Error> {
    let text = partitions(state.broker.cluster().led_here().await);
    let text = text.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
    Ok(typed(OPENMETRICS, text))
}

/// This description of the API.
#[utoipa::path(
    get, path = "/openapi.json", tag = "health",
    responses((status = 200, description = "OpenAPI 3.1", body = serde_json::Value))
)]
async fn openapi(State(state): State<HttpState>) -> Response {
    json(state.openapi.clone())
}
