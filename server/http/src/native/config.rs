//! `GET` and `PATCH /v1/topics/{topic}/config`.

use super::guard::{GuardParams, Guarded};
use super::topic::settings_as_strings;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::TopicPath;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::SettingView;
use serde::Serialize;
use server_admin::GuardedChange;
use server_core::error::Error;
use server_core::strict_json::SettingText;
use std::collections::BTreeMap;

/// The settings of a topic or of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Settings {
    /// All settings, including those at their default value.
    config: Vec<SettingView>,
}

impl Settings {
    pub(super) fn of(config: Vec<SettingView>) -> Self {
        Self { config }
    }
}

/// Returns a topic's settings.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/config", tag = "topics",
    params(TopicPath),
    responses((status = 200, description = "All settings", body = Settings))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
) -> Result<Json<Settings>, Error> {
    Ok(Json(Settings::of(state.broker.cluster().settings(&topic)?)))
}

/// Changes a topic's settings; `null` resets one to its default.
///
/// A dry run returns the unchanged settings.
#[openapi_macros::operation(
    patch, path = "/v1/topics/{topic}/config", tag = "topics",
    params(TopicPath, GuardParams),
    request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, description = "All settings after the change", body = Settings))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(topic): TopicPath,
    query: GuardParams,
    JsonBody(changes): JsonBody<BTreeMap<String, Option<SettingText>>>,
) -> Result<Json<Guarded<Settings>>, Error> {
    let changes = settings_as_strings(changes);
    let deadline = state.deadline(query.timeout_ms)?;
    let cluster = state.broker.cluster();
    cluster.check_topic_changes(&topic, &changes).map_err(as_body_error)?;
    let change = GuardedChange::Settings(topic.clone(), changes.clone());
    let report = query.check(&state, &principal, &[change]).await?;
    if !query.is_dry_run() {
        cluster.alter_topic(&topic, changes, deadline).await.map_err(as_body_error)?;
    }
    Ok(report.with(Settings::of(cluster.settings(&topic)?)))
}
