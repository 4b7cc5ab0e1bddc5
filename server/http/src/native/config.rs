//! `GET` and `PATCH /v1/topics/{topic}/config`.

use super::topic::{TimeParams, settings_as_strings};
use crate::codec::strict_json::SettingText;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{QueryParams, TopicPath};
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{JobsAtRisk, SettingView};
use serde::Serialize;
use server_core::error::Error;
use std::collections::BTreeMap;

/// The settings of a topic or of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Settings {
    /// All settings, including those at their default value.
    config: Vec<SettingView>,
    /// After a change of a topic's retention, the scheduled jobs that it will remove before their
    /// time. Absent if there are none.
    #[serde(skip_serializing_if = "JobsAtRisk::is_none")]
    #[schema(required = false)]
    scheduled_lost: JobsAtRisk,
}

impl Settings {
    pub(super) fn of(config: Vec<SettingView>) -> Self {
        Self { config, scheduled_lost: JobsAtRisk::default() }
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
#[openapi_macros::operation(
    patch, path = "/v1/topics/{topic}/config", tag = "topics",
    params(TopicPath, TimeParams),
    request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, description = "All settings after the change", body = Settings))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(changes): JsonBody<BTreeMap<String, Option<SettingText>>>,
) -> Result<Json<Settings>, Error> {
    let changes = settings_as_strings(changes);
    // The change itself reports an invalid request.
    let at_risk = state.broker.queues().at_risk_from_settings(&topic, &changes).await;
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.cluster().alter_topic(&topic, changes, deadline).await.map_err(as_body_error)?;
    let config = state.broker.cluster().settings(&topic)?;
    Ok(Json(Settings { config, scheduled_lost: at_risk.unwrap_or(JobsAtRisk::unknown()) }))
}
