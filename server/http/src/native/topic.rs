//! `PUT`, `GET`, `PATCH` and `DELETE /v1/topics/{topic}`.

#[cfg(test)]
use super::guard::Preview;
use super::guard::{GuardParams, Guarded};
use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{QueryParams, TopicPath};
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use protocol::api::{TopicSummary, TopicView};
use serde::{Deserialize, Serialize};
use server_admin::GuardedChange;
use server_broker::{Created, MoveRequest, NewTopic};
use server_core::error::Error;
use server_core::maps::CollectMap;
use server_core::security::Operation;
use server_core::strict_json::SettingText;
use std::collections::BTreeMap;

/// A request to create a topic.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct TopicToMake {
    /// The number of partitions, from 1 to 4000. Defaults to 1.
    #[schema(minimum = 1, maximum = 4000, example = 6)]
    partitions: Option<u32>,
    /// The number of replicas per partition: 1, 3 or 5, with at most one per broker. Defaults to 3,
    /// or to 1 until the cluster has three brokers.
    #[schema(minimum = 1, maximum = 5, example = 1)]
    replication_factor: Option<u32>,
    /// Settings that override the defaults. A value may be a string, a number or a boolean.
    #[schema(value_type = BTreeMap<String, String>)]
    config: BTreeMap<String, SettingText>,
    /// Validate the request without creating the topic.
    validate_only: bool,
}

/// A request to change a topic.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct TopicChange {
    /// The new number of partitions, which must be greater than the current number.
    #[schema(minimum = 1, maximum = 4000)]
    partitions: Option<u32>,
    /// The new number of replicas per partition: 1, 3 or 5. `GET /v1/moves` reports the progress of
    /// the change.
    #[schema(minimum = 1, maximum = 5)]
    replication_factor: Option<u32>,
    /// Settings to change; `null` resets one to its default.
    #[schema(value_type = BTreeMap<String, Option<String>>)]
    config: BTreeMap<String, Option<SettingText>>,
}

/// The timeout parameter of a request.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TimeParams {
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    pub(crate) timeout_ms: Option<u64>,
}

/// Describes a topic.
///
/// `config` is empty unless the caller has `DescribeConfigs` on the topic.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}", tag = "topics",
    params(TopicPath),
    responses((status = 200, description = "The topic", body = TopicView))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(topic): TopicPath,
) -> Result<Json<TopicView>, Error> {
    principal.describe_topic(&state, &topic).await.map(Json)
}

/// Creates a topic.
///
/// The request is idempotent: it returns 200 if the topic already exists with exactly these
/// settings.
#[openapi_macros::operation(
    put, path = "/v1/topics/{topic}", tag = "topics",
    params(TopicPath, TimeParams),
    request_body = TopicToMake,
    responses(
        (status = 201, description = "The topic was created", body = TopicSummary),
        (status = 200, description = "The topic already exists with exactly these settings, or the request is valid (validate_only)", body = TopicSummary),
    )
)]
pub(super) async fn create(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(name): TopicPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(request): JsonBody<TopicToMake>,
) -> Result<(StatusCode, Json<TopicSummary>), Error> {
    let TopicToMake { partitions, replication_factor, config, validate_only } = request;
    let config = config.into_iter().map(|(name, SettingText(value))| (name, value)).collect_map();
    let topic = NewTopic { name, partitions, replication_factor, config, validate_only };
    let deadline = state.deadline(query.timeout_ms)?;
    let created = state.broker.access().create_topic(principal.requester(), topic, deadline).await;
    Ok(match created.map_err(as_body_error)? {
        Created::New(summary) if validate_only => (StatusCode::OK, Json(summary)),
        Created::New(summary) => (StatusCode::CREATED, Json(summary)),
        Created::Existed(summary) => (StatusCode::OK, Json(summary)),
    })
}

/// Changes a topic's settings, partition count or replication factor.
///
/// A dry run returns the unchanged topic.
#[openapi_macros::operation(
    patch, path = "/v1/topics/{topic}", tag = "topics",
    params(TopicPath, GuardParams),
    request_body = TopicChange,
    responses((status = 200, description = "The topic was changed", body = TopicSummary))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(name): TopicPath,
    query: GuardParams,
    JsonBody(change): JsonBody<TopicChange>,
) -> Result<Json<Guarded<TopicSummary>>, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let cluster = state.broker.cluster();
    let settings = settings_as_strings(change.config);
    let mut changes = Vec::new();
    if !settings.is_empty() {
        principal.check_topics(Operation::AlterConfigs, [&name])?;
        cluster.check_topic_changes(&name, &settings).map_err(as_body_error)?;
        changes.push(GuardedChange::Settings(name.clone(), settings.clone()));
    }
    if let Some(count) = change.partitions {
        cluster.check_growth(&name, count)?;
        changes.push(GuardedChange::AddPartitions(name.clone()));
    }
    let report = query.check(&state, &principal, &changes).await?;
    if query.is_dry_run() {
        return Ok(report.with(cluster.topic(&name)?));
    }
    if !settings.is_empty() {
        cluster.alter_topic(&name, settings, deadline).await.map_err(as_body_error)?;
    }
    if let Some(factor) = change.replication_factor {
        let request = MoveRequest::ReplicationFactor { topic: name.clone(), factor };
        state.broker.moves().move_replicas(request, deadline).await.map_err(as_body_error)?;
    }
    Ok(report.with(match change.partitions {
        Some(count) => {
            state
                .broker
                .add_partitions(principal.requester(), (&name, count), None, deadline)
                .await?
        }
        None => cluster.topic(&name)?,
    }))
}

/// Converts the values of setting changes to strings.
pub(super) fn settings_as_strings(
    changes: BTreeMap<String, Option<SettingText>>,
) -> BTreeMap<String, Option<String>> {
    let text = |value: Option<SettingText>| value.map(|SettingText(text)| text);
    changes.into_iter().map(|(name, value)| (name, text(value))).collect_map()
}

/// Deletes a topic and all its records.
#[openapi_macros::operation(
    delete, path = "/v1/topics/{topic}", tag = "topics",
    params(TopicPath, GuardParams),
    responses((status = 200, description = "The result of a dry run", body = Preview), (status = 204, description = "The topic was deleted"))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(name): TopicPath,
    query: GuardParams,
) -> Result<Response, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let deletion = state.broker.access().delete_topic(principal.requester(), &name, deadline);
    query.delete(&state, &principal, GuardedChange::DeleteTopic(name.clone()), deletion).await
}
