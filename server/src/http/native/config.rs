//! `GET` and `PATCH /v1/topics/{topic}/config`.

use super::topic::{TimeParams, plain};
use crate::error::Error;
use crate::http::codec::strict_json::SettingText;
use crate::http::extract::document::Document;
use crate::http::extract::{QueryParams, TopicPath};
use crate::http::response::in_body;
use crate::http::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::SettingView;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The settings of a topic or of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Settings {
    /// All settings, including those at their default value.
    pub(super) config: Vec<SettingView>,
}

/// Returns a topic's settings.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/config", tag = "topics",
    params(TopicPath),
    responses((status = 200, description = "All settings", body = Settings))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
) -> Result<Json<Settings>, Error> {
    Ok(Json(Settings { config: state.broker.cluster().settings(&topic)? }))
}

/// Changes a topic's settings; `null` resets one to its default.
#[utoipa::path(
    patch, path = "/v1/topics/{topic}/config", tag = "topics",
    params(TopicPath, TimeParams),
    request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, description = "All settings after the change", body = Settings))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(changes): Document<BTreeMap<String, Option<SettingText>>>,
) -> Result<Json<Settings>, Error> {
    let deadline = state.deadline(asks.timeout_ms)?;
    state.broker.cluster().alter_topic(&topic, plain(changes), deadline).await.map_err(in_body)?;
    Ok(Json(Settings { config: state.broker.cluster().settings(&topic)? }))
}
