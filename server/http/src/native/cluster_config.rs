//! `GET` and `PATCH /v1/cluster/config`: cluster-wide broker settings that can be changed at
//! runtime.

use super::config::Settings;
use super::guard::{GuardParams, Guarded};
use super::topic::settings_as_strings;
use crate::auth::RequestPrincipal;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use server_admin::GuardedChange;
use server_core::error::Error;
use server_core::strict_json::SettingText;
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
///
/// A dry run returns the unchanged settings.
#[openapi_macros::operation(
    patch, path = "/v1/cluster/config", tag = "cluster", params(GuardParams),
    request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, description = "All dynamic settings after the change", body = Settings))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    query: GuardParams,
    JsonBody(changes): JsonBody<BTreeMap<String, Option<SettingText>>>,
) -> Result<Json<Guarded<Settings>>, Error> {
    let changes = settings_as_strings(changes);
    let deadline = state.deadline(query.timeout_ms)?;
    let cluster = state.broker.cluster();
    let change = GuardedChange::ClusterSettings(changes.clone());
    let report = query.check(&state, &principal, &[change]).await?;
    if !query.is_dry_run() {
        cluster.alter_live_settings(changes, deadline).await.map_err(as_body_error)?;
    }
    Ok(report.with(Settings::of(cluster.live_settings())))
}
