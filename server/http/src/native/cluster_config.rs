//! `GET` and `PATCH /v1/cluster/config`: cluster-wide broker settings that can be changed at
//! runtime.

use super::config::Settings;
use super::topic::{TimeParams, settings_as_strings};
use crate::codec::strict_json::SettingText;
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use server_core::error::Error;
use std::collections::BTreeMap;

/// Returns the cluster-wide settings that can be changed at runtime.
///
/// The default of each setting comes from this node's flags, environment or configuration file.
#[openapi_macros::operation(
    get, path = "/v1/cluster/config", tag = "cluster",
    responses((status = 200, description = "All dynamic settings", body = Settings))
)]
pub(super) async fn show(State(state): State<HttpState>) -> Json<Settings> {
    Json(Settings::of(state.broker.cluster().live_settings()))
}

/// Changes dynamic settings on all brokers; `null` reverts a setting to each broker's own value.
#[openapi_macros::operation(
    patch, path = "/v1/cluster/config", tag = "cluster", params(TimeParams),
    request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, description = "All dynamic settings after the change", body = Settings))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(changes): JsonBody<BTreeMap<String, Option<SettingText>>>,
) -> Result<Json<Settings>, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let cluster = state.broker.cluster();
    cluster
        .alter_live_settings(settings_as_strings(changes), deadline)
        .await
        .map_err(as_body_error)?;
    Ok(show(State(state)).await)
}
