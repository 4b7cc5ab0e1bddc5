//! `GET` and `PATCH /v1/cluster/config`: settings of all brokers that can change while they run.

use super::config::Settings;
use super::topic::{TimeParams, plain};
use crate::error::Error;
use crate::http::document::Document;
use crate::http::extract::QueryParams;
use crate::http::objects::Scalar;
use crate::http::response::in_body;
use crate::http::state::HttpState;
use axum::Json;
use axum::extract::State;
use std::collections::BTreeMap;

/// Tells the settings of all brokers that can change while they run.
///
/// The default of each is what this node's own flags, environment or file say.
#[utoipa::path(
    get, path = "/v1/cluster/config", tag = "cluster",
    responses((status = 200, description = "All such settings", body = Settings))
)]
pub(super) async fn show(State(state): State<HttpState>) -> Json<Settings> {
    Json(Settings { config: state.broker.cluster().live_settings() })
}

/// Changes such settings on all brokers; `null` has each broker take its own value again.
#[utoipa::path(
    patch, path = "/v1/cluster/config", tag = "cluster", params(TimeParams),
    request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, description = "All such settings as they are now", body = Settings))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(changes): Document<BTreeMap<String, Option<Scalar>>>,
) -> Result<Json<Settings>, Error> {
    let deadline = state.deadline(asks.timeout_ms)?;
    let cluster = state.broker.cluster();
    cluster.alter_live_settings(plain(changes), deadline).await.map_err(in_body)?;
    Ok(show(State(state)).await)
}
